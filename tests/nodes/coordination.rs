//! Coordination from the command line and from Rust: keys, locks whose holders a log can tell apart, elections, leaders,
//! and names that are given once.

#[path = "../../examples/unique_names.rs"]
#[allow(dead_code)]
mod unique_names;

use crate::support::{
    expect, json_lines, printed, said, send_signal, wait_for, wait_until, Cluster, Signal, BALSA, TIMEOUT,
};
use balsa::client::{
    Condition, Is, KeyEvent, KeyOutcome, KeyRange, LockOptions, NewTopic, Operation, Reason, Transaction,
};
use balsa::common::wire::etcd::etcdserverpb::{
    watch_client::WatchClient, watch_request::RequestUnion, WatchCreateRequest, WatchRequest,
};
use futures::stream::{self, StreamExt};
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::transport::Endpoint;

/// A command that goes on, with its output.
fn begin(cluster: &Cluster, arguments: &[&str]) -> Child {
    let mut command = Command::new(BALSA);
    let command = command.args(arguments).env("BALSA_SERVERS", cluster.servers().join(","));
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the command runs")
}

fn lines(child: &mut Child) -> impl Iterator<Item = String> {
    BufReader::new(child.stdout.take().expect("its output")).lines().map_while(Result::ok)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_put_read_compared_and_watched_from_the_command_line() {
    let cluster = Cluster::start("kv", 3).await;
    let mut watch = begin(&cluster, &["kv", "watch", "app/", "--prefix", "--revision", "2"]);
    let mut seen = lines(&mut watch);
    expect(&cluster.balsa(&["kv", "put", "app/leader", "node-7"]), 0, &[]);
    assert_eq!(printed(&cluster.balsa(&["kv", "get", "app/leader"])), "node-7\n");
    expect(&cluster.balsa_fed(&["kv", "put", "app/config"], b"a\nb"), 0, &[]);
    let listed = json_lines(&cluster.balsa(&["kv", "get", "app/", "--prefix", "-o", "json"]));
    assert_eq!((&listed[0]["key"], &listed[0]["value"]), (&"app/config".into(), &"a\nb".into()));
    assert_eq!((&listed[1]["version"], &listed[1]["created"]), (&1.into(), &2.into()));
    expect(&cluster.balsa(&["kv", "get", "app/nothing"]), 3, &["there is no key \"app/nothing\""]);

    let script = b"value(app/leader) = node-7\ncreated(app/new) = 0\n\nput app/new \"x y\"\n\nget app/leader\n";
    expect(&cluster.balsa_fed(&["kv", "txn"], script), 0, &[]);
    let second = cluster.balsa_fed(&["kv", "txn"], script);
    expect(&second, 4, &["a condition of the transaction is false"]);
    assert_eq!(printed(&second), "app/leader\tnode-7\n");
    expect(&cluster.balsa_fed(&["kv", "txn"], b"size(a) = 1"), 2, &["line 1", "expected value, version"]);
    expect(&cluster.balsa(&["kv", "delete", "app/", "--prefix"]), 0, &["deleted 3 keys"]);
    let expected = ["app/leader\tnode-7", "app/config\ta", "b", "app/new\tx y", "app/config", "app/leader", "app/new"];
    assert_eq!(seen.by_ref().take(expected.len()).collect::<Vec<_>>(), expected);
    send_signal(watch.id(), Signal::Interrupt);
    assert_eq!(watch.wait().expect("it ends").code(), Some(0));
    cluster.nobody_panicked();
}

/// What a holder of the lock does: it shuts out those before it, says that it begins, waits, and appends.
fn worker(dir: &str, name: &str) -> String {
    format!(
        "'{BALSA}' topic fence jobs nightly && echo $PPID $$ > {dir}/{name}.pid && touch {dir}/{name}.began && \
         while [ ! -e {dir}/{name}.goes ]; do sleep 0.02; done; \
         '{BALSA}' append jobs {name} --fence nightly 2> {dir}/{name}.said; echo $? > {dir}/{name}.ended"
    )
}

/// The documented example: the machine of a lock's holder stalls, another one takes over, the first wakes up, and the log
/// refuses what it appends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_lost_a_lock_without_noticing_is_refused_by_the_log() {
    let cluster = Cluster::start("fenced", 3).await;
    cluster.client().create_topic("jobs", &NewTopic::default()).await.expect("the topic is created");
    let dir = cluster.scratch.0.display().to_string();
    let there = |name: &str| fs::metadata(format!("{dir}/{name}")).is_ok().then_some(());
    let hold = |name: &str, lease: &str| {
        begin(&cluster, &["lock", "nightly", "--lease", lease, "--", "sh", "-c", &worker(&dir, name)])
    };
    let mut first = hold("first", "5s");
    wait_for("the first to begin", || there("first.began"));
    let ids = fs::read_to_string(format!("{dir}/first.pid")).expect("its process ids");
    let ids = Vec::from_iter(ids.split_whitespace().map(|id| id.parse::<u32>().expect("a process id")));
    let (supervisor, worker) = (ids[0], ids[1]);
    for process in [supervisor, first.id(), worker] {
        send_signal(process, Signal::Stop);
    }

    let mut second = hold("second", "10m");
    wait_for("the second to begin", || there("second.began"));
    fs::write(format!("{dir}/second.goes"), "").expect("written");
    assert_eq!(second.wait().expect("it ends").code(), Some(0));

    fs::write(format!("{dir}/first.goes"), "").expect("written");
    send_signal(worker, Signal::Continue);
    wait_for("the first to be refused", || there("first.ended"));
    let refused = fs::read_to_string(format!("{dir}/first.said")).expect("what it was told");
    assert!(refused.contains("a later lock holder has token"), "{refused}");
    send_signal(supervisor, Signal::Continue);
    send_signal(first.id(), Signal::Continue);
    assert_eq!(first.wait().expect("it ends").code(), Some(4), "it is told that it lost the lock");
    assert_eq!(printed(&cluster.balsa(&["read", "jobs"])), "second\n");
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fences_take_the_holders_of_locks_after_the_keys_were_made_again() {
    let cluster = Cluster::start("keys-again", 3).await;
    cluster.client().create_topic("jobs", &NewTopic::default()).await.expect("the topic is created");
    let append = "'$0' append jobs $BALSA_LOCK_TOKEN --fence it";
    let locked = || cluster.balsa(&["lock", "it", "--", "sh", "-c", &append.replace("$0", BALSA)]);
    let keys = cluster.client().keys();
    for _ in 0..3 {
        keys.put("a", "b", 0).await.expect("it is put"); // so that the first token is higher than 2
    }
    expect(&locked(), 0, &[]);
    for _ in 0..2 {
        expect(&cluster.balsa(&["topic", "delete", ":keys"]), 2, &["--force"]);
        expect(&cluster.balsa(&["topic", "delete", ":keys", "--force"]), 0, &["deleted"]);
        expect(&locked(), 0, &[]);
    }
    let read = printed(&cluster.balsa(&["read", "jobs"]));
    let tokens: Vec<u64> = read.lines().map(|token| token.parse().expect("a token")).collect();
    assert_eq!(tokens.iter().map(|token| token >> 44).collect::<Vec<_>>(), [0, 1, 2]);

    let before = keys.read(&KeyRange::one("a"), Some(2), None).await.expect_err("nobody knows those keys any more");
    assert!(before.to_string().contains("compacted"), "{before}");
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_runs_once_at_a_time_and_its_code_is_passed_on() {
    let mut cluster = Cluster::start("lock", 3).await;
    cluster.client().keys().put("x", "", 0).await.expect("it is put");
    let leader = json_lines(&cluster.balsa(&["status", "-o", "json"]))[0]["partitions"][0]["leader"].as_u64();
    let leader = leader.expect("the keys have a leader") as usize - 1;
    let (server, command) = (&cluster.servers()[leader], "echo $BALSA_LOCK_TOKEN; exec sleep 600");
    let mut held = begin(&cluster, &["lock", "it", "--servers", server, "--lease", "6s", "--", "sh", "-c", command]);
    let mut told = lines(&mut held);
    let first: u64 = told.next().expect("its token").parse().expect("a number");
    let (holder, token) = (format!("process {} on ", held.id()), format!("fencing token {first}"));
    expect(&cluster.balsa(&["lock", "it", "--wait", "200ms", "--", "true"]), 4, &[&holder, &token]);
    // Losing the leader does not cost the lock, even if the holder was given only its address.
    cluster.nodes[leader].kill();
    wait_until("another leader", || async { cluster.client().keys().get("x").await.ok() }).await;
    expect(&cluster.balsa(&["lock", "it", "--wait", "7s", "--", "true"]), 4, &["held by another client"]);
    cluster.nodes[leader].start();
    send_signal(held.id(), Signal::Terminate);
    held.wait().expect("it ends");
    let next = cluster.balsa(&["lock", "it", "--wait", "1ms", "--", "sh", "-c", "echo $BALSA_LOCK_TOKEN; exit 42"]);
    assert_eq!(next.status.code(), Some(42), "{}", said(&next));
    assert!(printed(&next).trim().parse::<u64>().expect("a number") > first, "tokens only rise");
    expect(&cluster.balsa(&["lock", "it", "--", "/nowhere/to/be/found"]), 1, &["cannot run"]);
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_process_of_a_terminated_command_outlives_its_lock() {
    let cluster = Cluster::start("lock-children", 1).await;
    let done = cluster.scratch.0.join("done").display().to_string();
    let job = format!(
        "setsid sh -c \"trap 'echo terminated' TERM; echo begun; until [ -e {done} ]; do sleep 0.02; done\"; :"
    );
    for name in ["killed", "finished"] {
        let mut held = Command::new(BALSA);
        let held = held.args(["lock", name, "--", "sh", "-c", &job]).env("BALSA_SERVERS", cluster.servers().join(","));
        let mut held = held.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it runs");
        let mut output = lines(&mut held);
        assert_eq!(output.next().as_deref(), Some("begun"));
        send_signal(held.id(), Signal::Terminate);
        assert_eq!(output.next().as_deref(), Some("terminated"));
        expect(&cluster.balsa(&["lock", name, "--wait", "200ms", "--", "true"]), 4, &["held"]);
        match name {
            "killed" => send_signal(held.id(), Signal::Kill),
            _ => fs::write(&done, "").expect("written"),
        }
        let closed = std::thread::spawn(move || output.count());
        wait_for("all processes to close their output", || closed.is_finished().then_some(()));
        held.wait().expect("it ends");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_request_of_a_new_cluster_may_be_a_watch_that_demands_a_leader() {
    let cluster = Cluster::start("first-watch", 3).await;
    for server in cluster.servers() {
        let endpoint = Endpoint::from_shared(format!("http://{server}")).expect("an address");
        let mut client = WatchClient::new(endpoint.connect().await.expect("it listens"));
        let create = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut request = tonic::Request::new(stream::iter([create]).chain(stream::pending()));
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true")); // as etcdctl does
        let mut answers = client.watch(request).await.expect("a leader is elected").into_inner();
        assert!(answers.message().await.expect("it goes on").expect("an answer").created);
    }
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rust_programs_have_keys_watches_locks_and_elections() {
    let cluster = Cluster::start("rust-keys", 3).await;
    let keys = cluster.client().keys();
    let mut watch = keys.watch(KeyRange::prefix("a"), Some(2));
    assert_eq!(keys.put("a1", "x", 0).await.expect("it is put"), None);
    let transaction = Transaction::new()
        .when("a1", Is::Equal, Condition::Version(1))
        .then(Operation::Put { key: "a2".into(), value: "y".into(), lease: 0 })
        .then(Operation::Delete(KeyRange::one("a1")));
    let done = keys.transact(&transaction).await.expect("it is carried out");
    assert!(done.succeeded && matches!(&done.outcomes[1], KeyOutcome::Deleted(gone) if gone[0].value == "x"));
    for expected in [vec!["a1"], vec!["a2", "a1"]] {
        let events = watch.next().await.expect("what changed at a revision");
        let names = events.iter().map(|event| match event {
            KeyEvent::Put { key, .. } | KeyEvent::Deleted { key, .. } => key.key.clone(),
            other => panic!("{other:?}"),
        });
        assert_eq!(names.collect::<Vec<_>>(), expected);
    }
    let refused = keys.read(&KeyRange::one("a1"), Some(999), None).await.expect_err("it is in the future");
    assert_eq!(refused.reason(), Some(Reason::FutureRevision));

    let lease = keys.lease(Duration::from_secs(10)).await.expect("it is granted");
    keys.put("b", "1", lease.id()).await.expect("it is put");
    let options = LockOptions::default();
    let first = keys.lock("l", &options).await.expect("it is free");
    let waits = tokio::spawn({
        let (keys, options) = (keys.clone(), options.clone());
        async move { keys.lock("l", &options).await }
    });
    wait_until("both to stand in the queue", || async {
        (keys.read(&KeyRange::prefix("l/"), None, None).await.ok()?.count == 2).then_some(())
    })
    .await;
    let token = first.token();
    first.release().await.expect("it is released");
    let second = waits.await.expect("it ends").expect("it is free now");
    assert!(second.token() > token);
    drop(second);

    let leads = keys.elect("chief", "me", &options).await.expect("nobody else wants it");
    assert_eq!(keys.leader("chief").await.expect("it is read").expect("somebody leads").value, "me");
    leads.proclaim("still me").await.expect("it is said");
    assert_eq!(keys.leader("chief").await.expect("it is read").expect("somebody leads").value, "still me");
    assert!(keys.get("b").await.expect("it is read").is_some(), "the lease was renewed all the while");
    lease.revoke().await.expect("it is revoked");
    assert!(keys.get("b").await.expect("it is read").is_none());
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_are_told_as_they_change() {
    let mut cluster = Cluster::start("leaders", 3).await;
    let new = NewTopic { partitions: Some(2), ..NewTopic::default() };
    cluster.client().create_topic("access", &new).await.expect("the topic is created");
    assert_eq!(printed(&cluster.balsa(&["leaders"])).lines().count(), 2);
    let leader = cluster.leader_of("access", 0).await;
    let mut follow = begin(&cluster, &["leaders", "access", "--follow"]);
    let mut told = lines(&mut follow);
    let now = cluster.nodes[leader].id.to_string();
    assert!(told.by_ref().take(2).any(|line| line.starts_with("access/0\t") && line.contains(&now)));
    cluster.nodes[leader].kill();
    assert!(told.any(|line| line.starts_with("access/0\t")), "another one leads");
    send_signal(follow.id(), Signal::Interrupt);
    follow.wait().expect("it ends");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_name_that_many_claim_at_once_belongs_to_one_of_them() {
    let cluster = Cluster::start("names", 3).await;
    let new = NewTopic { partitions: Some(3), ..NewTopic::default() };
    cluster.client().create_topic("names", &new).await.expect("the topic is created");
    let claims = (0..24).map(|number| {
        let (servers, dir) = (cluster.servers(), cluster.scratch.0.join(format!("views{number}")));
        let (name, who) = (format!("name{}", number % 4), number.to_string());
        async move {
            let claimed = unique_names::claim(servers, "names", &name, &who, &dir);
            let owner = tokio::time::timeout(TIMEOUT, claimed).await.expect("in time");
            (name, owner.expect("it is claimed"))
        }
    });
    let mut owners: Vec<(String, String)> = futures::future::join_all(claims).await;
    owners.sort();
    owners.dedup();
    assert_eq!(owners.len(), 4, "all agree on each name: {owners:?}");
}
