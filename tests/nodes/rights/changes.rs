//! Rights are switched on, changed and written down, also while nodes are away.

use super::caller::{base64, Caller};
use super::cases::kafka::{acls_of, reading_acl};
use crate::support::secure::{Secure, ADMINISTRATOR, PASSWORD};
use crate::support::{expect, json_lines, printed, wait_for, Cluster, Node, Signal};
use balsa::kafka::apis::{CREATE_ACLS, DESCRIBE_ACLS, DESCRIBE_USER_SCRAM_CREDENTIALS};
use balsa::kafka::messages::*;
use serde_json::{json, Value};
use std::collections::BTreeMap;
use tonic::Code;

/// The exit code of a command that lacks a name or a right.
pub const REFUSED: i32 = 9;

/// A node's lines of the audit.
fn audit(node: &Node) -> Vec<Value> {
    node.logged()
        .lines()
        .filter(|line| line.starts_with('{'))
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_lists_what_all_nodes_would_refuse_and_only_an_administrator_switches_rights_on() {
    let secure = Secure::start("rights-dry-run", 3, "");
    secure.administer("rights off");
    secure.add_user("ann", &["write topic orders"]);
    secure.administer("topic create orders");
    secure.administer("topic create others");
    for node in 0..3 {
        let ann = Caller::at(&secure, node, "ann").await;
        ann.call("/balsa.v1.Records/AppendRecords", &json!({"topic": "orders", "records": [{}]}))
            .await
            .expect("it may");
        ann.call("/balsa.v1.Topics/DescribeTopic", &json!({"name": "others"})).await.expect("access control is off");
        ann.as_user("")
            .call("/etcdserverpb.KV/Put", &json!({"key": base64("/k")}))
            .await
            .expect("access control is off");
    }
    let refusals = || {
        let listed = json_lines(&secure.balsa_as(ADMINISTRATOR, "rights on --dry-run -o json")).remove(0);
        let row =
            |one: &Value| ["user", "operation", "kind", "names", "count"].map(|field| one[field].to_string()).join(" ");
        listed["refusals"]
            .as_array()
            .expect("a list")
            .iter()
            .map(row)
            .map(|row| row.replace('"', ""))
            .collect::<Vec<_>>()
    };
    let of_the_three = |rows: Vec<String>| rows.into_iter().filter(|row| !row.contains("cluster")).collect::<Vec<_>>();
    assert_eq!(of_the_three(refusals()), ["null write keys /k 3", "ann describe topic others 3"]);
    secure.administer("grant ann describe topic others");
    assert_eq!(of_the_three(refusals()), ["null write keys /k 3"]);

    expect(&secure.balsa_as("", "rights on"), REFUSED, &["has no credentials"]);
    expect(&secure.balsa_as("ann", "rights on"), REFUSED, &["user ann may not alter cluster"]);
    assert!(secure.administer("rights").starts_with("access control is off"));
    assert_eq!(secure.administer("rights on"), "access control is on; administrators: admin\n");
    expect(&secure.balsa_as("", "topic list"), REFUSED, &["has no credentials"]);
    expect(&secure.balsa_as("ann", "rights off"), REFUSED, &[]);
    assert!(
        !secure.balsa_as(ADMINISTRATOR, "role unassign root admin").status.success(),
        "the last administrator stays"
    );
    secure.administer("rights off");
    expect(&secure.balsa_as("", "topic list"), 0, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rights_stay_off_while_nodes_speak_without_tls() {
    let cluster = Cluster::start("rights-plain", 1).await;
    wait_for("the level of users", || {
        cluster.balsa(&["user", "add", "root", "--role", "root"]).status.success().then_some(())
    });
    let (status, text) = crate::support::http::post(cluster.nodes[0].client, "/v3/auth/enable", "{}");
    assert!(status == 400 && text.contains("permissions require TLS-only connections between all nodes"), "{text}");
    assert!(printed(&cluster.balsa(&["rights"])).starts_with("access control is off"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoke_names_who_has_not_heard_and_without_a_majority_known_users_get_in_and_nothing_changes() {
    let mut secure = Secure::start("rights-away", 3, "");
    secure.add_user("ann", &["read keys /a keys /b"]);
    secure.administer("kv put /a 1");
    let servers = secure.cluster.servers();
    let at = |secure: &Secure, node: usize, line: &str| secure.balsa_at(&servers[node], ADMINISTRATOR, line, b"");
    secure.cluster.nodes[2].signal(Signal::Stop);
    wait_for("two nodes to agree", || at(&secure, 0, "topic list").status.success().then_some(()));
    let revoked = at(&secure, 0, "revoke ann read keys /b -o json");
    expect(&revoked, 0, &["these nodes have not applied the change", "the old permissions: 3"]);
    assert_eq!(json_lines(&revoked)[0]["lagging_nodes"], json!([3]));
    expect(&at(&secure, 0, "rights check"), 8, &["latest permissions: 3"]);
    secure.cluster.nodes[2].signal(Signal::Continue);
    wait_for("all nodes to have heard", || at(&secure, 0, "rights check").status.success().then_some(()));

    // The node that heard last comes back from a crash, alone.
    secure.cluster.nodes.iter_mut().for_each(Node::kill);
    secure.cluster.nodes[2].start();
    wait_for("the node to serve", || at(&secure, 2, "status --local").stdout.first().map(drop));
    let ann = Caller::at(&secure, 2, "ann").await;
    let login = json!({"name": "ann", "password": PASSWORD});
    let token = ann.as_user("").call("/etcdserverpb.Auth/Authenticate", &login).await.expect("a token")["token"].take();
    let get = |key: &str| json!({"key": base64(key), "serializable": true});
    for caller in [&ann, &ann.with_authorization(token.as_str().unwrap())] {
        caller.call("/etcdserverpb.KV/Range", &get("/a")).await.expect("it may");
        assert_eq!(caller.call("/etcdserverpb.KV/Range", &get("/b")).await.unwrap_err().code(), Code::PermissionDenied);
    }
    ann.kafka().await;
    assert!(ann.as_user("").call("/etcdserverpb.KV/Range", &get("/a")).await.is_err());
    assert!(!at(&secure, 2, "grant ann read keys /b --timeout 1s").status.success());
    secure.cluster.nodes[..2].iter_mut().for_each(Node::start);
    wait_for("a majority", || at(&secure, 2, "rights check").status.success().then_some(()));
    assert!(secure.administer("rights").ends_with("admin\nUser:ann may read keys '/a'\n"));

    // Beside a majority, even its first response follows what changed while it was down.
    secure.cluster.nodes[2].kill();
    wait_for("two nodes to agree", || at(&secure, 0, "topic list").status.success().then_some(()));
    expect(&at(&secure, 0, "revoke ann read keys /a"), 0, &[]);
    secure.cluster.nodes[2].start();
    expect(&secure.balsa_at(&servers[2], "ann", "kv get /a", b""), REFUSED, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_says_who_did_what_and_counts_repeated_refusals() {
    let mut secure = Secure::start("rights-audit", 1, "");
    secure.add_user("ann", &["create topic orders"]);
    let ann = Caller::at(&secure, 0, "ann").await;
    for _ in 0..2 {
        let _ = ann.call("/balsa.v1.Topics/CreateTopic", &json!({"name": "orders"})).await;
    }
    for _ in 0..50 {
        ann.call("/balsa.v1.Topics/DeleteTopic", &json!({"name": "orders"})).await.expect_err("it may not");
    }
    let wrong = ann.with_authorization(&format!("Basic {}", base64("ann:a-wrong-guess")));
    wrong.call("/balsa.v1.Topics/ListTopics", &json!({})).await.expect_err("it is wrong");
    for line in ["topic alter orders --partitions 2", "topic defaults --topic-partitions 4", "topic delete orders"] {
        secure.administer(line);
    }
    secure.cluster.nodes[0].stop();
    let lines = audit(&secure.cluster.nodes[0]);
    assert!(lines.iter().all(|line| line["host"] == "127.0.0.1" && line["node"] == 1 && line["time_ms"].is_u64()));
    let short = |line: &Value| {
        let what = line.get("action").unwrap_or(&line["more"]);
        format!("{} {} {what}", line["audit"], line["user"]).replace('"', "")
    };
    let lines: Vec<String> = lines.iter().map(short).skip_while(|line| !line.contains("switch")).collect();
    let expected = [
        "done admin switch permissions on keys on",
        "done admin add user ann",
        "done admin grant that User:ann may create topic 'orders'",
        "done ann create topic orders",
        "failed ann create topic orders",
        "refused ann delete topic 'orders'",
        "refused null log in as ann",
        "done admin alter topic orders",
        "done admin set ",
        "done admin delete topic orders",
        "refused null 1",
        "refused ann 49",
    ];
    let fit =
        lines.len() == expected.len() && lines.iter().zip(expected).all(|(line, begins)| line.starts_with(begins));
    assert!(fit, "{lines:#?}");
    let log = secure.cluster.nodes[0].logged();
    assert!(!log.contains(PASSWORD) && !log.contains("a-wrong-guess"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_one_tool_wrote_the_others_show() {
    let secure = Secure::start("rights-views", 1, "");
    let administrator = Caller::administrator(&secure).await;
    let mut kafka = administrator.kafka().await;
    let etcd = async |call: &str, message: Value| {
        administrator.call(&format!("/etcdserverpb.Auth/{call}"), &message).await.unwrap()
    };
    let apps = json!({"permType": "READWRITE", "key": base64("/app/"), "range_end": base64("/app0")});
    etcd("UserAdd", json!({"name": "ann", "password": PASSWORD})).await;
    etcd("RoleAdd", json!({"name": "apps"})).await;
    etcd("RoleGrantPermission", json!({"name": "apps", "perm": apps})).await;
    kafka.ask::<CreateAclsResponse>(CREATE_ACLS, &reading_acl("Role:apps", "orders.")).await.expect("an answer");
    for line in ["role assign apps ann", "grant role:apps write keys /lock", "grant ann --deny delete group *"] {
        secure.administer(line);
    }

    let rights = secure.administer("rights");
    let expected = [
        "User:ann may not delete group '*'",
        "Role:apps may read topic 'orders.*'",
        "Role:apps may write keys '/lock'",
        "Role:apps may read keys '/app/*'",
        "Role:apps may write keys '/app/*'",
    ];
    assert_eq!(rights.lines().skip(1).collect::<Vec<_>>(), expected);
    assert_eq!(etcd("UserGet", json!({"name": "ann"})).await["roles"], json!(["apps"]));
    let lock = json!({"permType": "WRITE", "key": base64("/lock")});
    assert_eq!(etcd("RoleGet", json!({"role": "apps"})).await["perm"], json!([apps, lock]));
    let acls: DescribeAclsResponse = kafka.ask(DESCRIBE_ACLS, &acls_of("User:ann")).await.expect("an answer");
    let (group, literal, delete, deny) = (3, 3, 6, 2);
    let acls_of_ann =
        vec![AclEntry { principal: "User:ann".into(), host: "*".into(), operation: delete, permission_type: deny }];
    let resource =
        AclResource { resource_type: group, resource_name: "*".into(), pattern_type: literal, acls: acls_of_ann };
    assert_eq!(acls.resources, [resource]);
    let all = DescribeCredentialsRequest::default();
    let users: DescribeCredentialsResponse = kafka.ask(DESCRIBE_USER_SCRAM_CREDENTIALS, &all).await.expect("an answer");
    let users: Vec<_> = users.results.iter().map(|one| (one.user.as_str(), one.credential_infos.len())).collect();
    assert_eq!(users, [(ADMINISTRATOR, 2), ("ann", 2)]);
    // The password that etcd's API took counts in Kafka's protocol.
    administrator.as_user("ann").kafka().await;

    etcd("AuthDisable", json!({})).await;
    assert!(secure.administer("rights").starts_with("access control is on, but not for keys"));
    expect(&secure.balsa_as("", "kv put /k v"), 0, &[]);
    expect(&secure.balsa_as("", "topic list"), REFUSED, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; run: cargo test --test nodes a_dry_run_lists_schemas -- --ignored"]
async fn a_dry_run_lists_schemas_read_by_id_and_the_keys_of_leases() {
    let secure = Secure::start("rights-dry-run-indirect", 1, "");
    secure.add_user("ann", &[]);
    let admin = Caller::at(&secure, 0, ADMINISTRATOR).await;
    admin.call("/etcdserverpb.Lease/LeaseGrant", &json!({"ID": 7, "TTL": 600})).await.unwrap();
    admin.call("/etcdserverpb.KV/Put", &json!({"key": base64("/lock"), "lease": 7})).await.unwrap();
    secure.administer("rights off");
    expect(&secure.balsa_fed(&["schema", "register", "orders-value", "-", "--format", "avro"], b"\"string\""), 0, &[]);
    for _ in 0..2 {
        expect(&secure.balsa_as("ann", "schema get --id 1"), 0, &[]); // the second time from the cache
    }
    admin.as_user("ann").call("/etcdserverpb.Lease/LeaseRevoke", &json!({"ID": 7})).await.unwrap();
    let listed = json_lines(&secure.balsa_as(ADMINISTRATOR, "rights on --dry-run -o json")).remove(0);
    let of_ann = listed["refusals"].as_array().unwrap().iter().filter(|it| it["user"] == "ann");
    let counts = BTreeMap::from_iter(of_ann.map(|it| (it["names"].as_str().unwrap(), it["count"].as_u64().unwrap())));
    assert!(counts.contains_key("/lock") && counts.get("orders-value") >= Some(&2), "{listed}");
}
