//! ACLs on subjects and on the registry's global settings.

use crate::rights::caller::Caller;
use crate::support::secure::Secure;
use balsa::kafka::apis::DESCRIBE_ACLS;
use balsa::kafka::messages::{AclFilter, DescribeAclsResponse};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_needs_its_permission_also_on_a_node_without_a_replica() {
    let secure = Secure::start("schemas-acls", 2, "");
    secure.add_user("producer", &["write subject orders-*", "all subject orders-secret --deny"]);
    secure.add_user("consumer", &["read topic * subject orders-value"]);
    secure.add_user("owner", &["all subject orders-*"]);
    secure.add_user("operator", &["alter-configs subject *"]);
    let administrator = Caller::administrator(&secure).await;
    let (int, level) = (json!({"schema": "\"int\""}), json!({"compatibility": "FULL"}));
    let secret = json!({"schema": "\"string\""});
    assert_eq!(administrator.http("/subjects/orders-secret/versions", Some(&secret)).await.0, 200);

    for node in 0..2 {
        let caller = Caller::at(&secure, node, "").await;
        for (user, method, path, body, status) in [
            ("", "GET", "/subjects", None, 401),
            ("producer", "POST", "/subjects/orders-value/versions", Some(&int), 200),
            ("producer", "POST", "/subjects/orders-value", Some(&int), 200),
            ("producer", "POST", "/subjects/payroll/versions", Some(&int), 403),
            ("producer", "GET", "/subjects/orders-secret/versions/1", None, 403),
            ("producer", "DELETE", "/subjects/orders-value", None, 403),
            ("producer", "PUT", "/config/orders-value", Some(&level), 403),
            ("consumer", "GET", "/schemas/ids/2", None, 200),
            ("consumer", "GET", "/schemas/ids/1", None, 403),
            ("consumer", "POST", "/subjects/orders-value/versions", Some(&secret), 403),
            ("owner", "PUT", "/config/orders-value", Some(&level), 200),
            ("owner", "PUT", "/config", Some(&level), 403),
            ("owner", "POST", "/schemas/reserved", Some(&json!({"ids": {"9": "0".repeat(64)}})), 403),
            ("consumer", "GET", "/schemas/ids/1/resolved", None, 403),
            ("consumer", "GET", "/schemas/ids/1/fingerprint", None, 403),
            ("operator", "PUT", "/config", Some(&level), 200),
        ] {
            assert_eq!(caller.as_user(user).status(method, path, body).await, status, "{user}: {method} {path}");
        }
        assert_eq!(caller.as_user("consumer").http("/subjects", None).await.1.trim(), r#"["orders-value"]"#);
    }

    assert!(!secure.balsa_as("consumer", "read :schemas").status.success());
    assert!(secure.administer("rights").contains("orders-value"));
    let any = AclFilter {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let listed: DescribeAclsResponse = administrator.kafka().await.ask(DESCRIBE_ACLS, &any).await.expect("a list");
    assert_eq!(
        Vec::from_iter(listed.resources.iter().map(|it| &*it.resource_name)),
        ["*"],
        "Kafka sees only the topics"
    );
}
