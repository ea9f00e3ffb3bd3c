//! Which switch guards what, and what each kind of caller gets through.

use super::*;
use crate::stub::callers::right;
use balsa_access::Right;

#[tokio::test]
async fn each_switch_guards_its_own_kinds_and_either_guards_administration() {
    let stub = ServingNode::among(1).await;
    stub.administer([]).await;
    let (nobody, ann) = (stub.service.of_nobody(), stub.user("ann").await);
    for (keys, rest) in [(false, false), (true, false), (false, true), (true, true)] {
        stub.change_rights([SwitchKeys(keys), SwitchRest(rest)]).await;
        for caller in [&nobody, &ann] {
            let of_keys = [
                caller.access().permit_keys(Operation::Read, b"a", b""),
                caller.access().permit_all_keys(Operation::Write),
            ];
            let of_rest = [
                caller.access().permit(Operation::Read, Kind::Topic, "t"),
                caller.access().permit(Operation::Read, Kind::Group, "g"),
                caller.access().permit_cluster(Operation::Describe),
                caller.access().permit_creation("t"),
                caller.access().permit_producer(),
            ];
            let of_both = [caller.access().permit_administration(Operation::Describe), caller.access().permit_node()];
            assert_eq!(of_keys.map(|it| it.is_err()), [keys; 2]);
            assert_eq!(of_rest.map(|it| it.is_err()), [rest; 5]);
            assert_eq!(of_both.map(|it| it.is_err()), [keys || rest; 2]);
            assert_eq!(
                [caller.access().may(Operation::Read, Kind::Topic, "t"), caller.access().may_describe_cluster()],
                [!rest; 2]
            );
        }
        let requests = ["/etcdserverpb.KV/Put", "Fetch", "a request without a row", "/metrics"];
        assert_eq!(requests.map(|it| nobody.access().admit_request(it).is_err()), [keys, rest, rest, false]);
        assert!(requests.iter().all(|it| ann.access().admit_request(it).is_ok()));
        assert_eq!([Kind::Keys, Kind::Topic].map(|kind| nobody.access().admit(kind).is_err()), [keys, rest]);
        assert_eq!(nobody.access().all_rights_are_on(), keys && rest);
        assert!(stub.service.access().permit_administration(Operation::Alter).is_ok(), "the node itself may do all");
    }
}

#[tokio::test]
async fn a_nodes_key_joins_nodes_and_has_no_other_right() {
    let holder = guarded([]).await.enter(Proof::Node, None).await;
    assert_eq!([outcome(holder.access().admit(Kind::Cluster)), outcome(holder.access().permit_node())], ["ok"; 2]);
    assert_eq!(outcome(holder.access().permit_administration(Operation::Describe)), NO_NAME);
    assert_eq!(outcome(holder.access().permit_keys(Operation::Read, b"a", b"")), NO_NAME);
    assert_eq!(outcome(holder.access().permit(Operation::Read, Kind::Topic, "t")), NO_NAME);
}

#[tokio::test]
async fn topics_are_created_and_producers_named_as_in_kafka() {
    let denial = Right { denies: true, ..right("banned", Operation::Write, Kind::Topic, "*") };
    let stub = guarded([
        grant("builder", Operation::Create, Kind::Cluster, "*"),
        grant("owner", Operation::Create, Kind::Topic, "mine*"),
        grant("writer", Operation::Write, Kind::Topic, "t"),
        grant("legacy", Operation::IdempotentWrite, Kind::Cluster, "*"),
        grant("reader", Operation::Read, Kind::Topic, "t"),
        grant("reader", Operation::Write, Kind::Keys, "t"),
        grant("reader", Operation::Describe, Kind::Cluster, "*"),
        grant("banned", Operation::Write, Kind::Topic, "t"),
        AccessChange::Grant(denial),
    ])
    .await;
    for (name, expected) in [
        ("builder", [true, true, false, false]),
        ("owner", [true, false, false, false]),
        ("writer", [false, false, true, false]),
        ("legacy", [false, false, true, false]),
        ("reader", [false; 4]),
        ("banned", [false; 4]),
        ("admin", [true; 4]),
    ] {
        let user = stub.user(name).await;
        let asked = [
            user.access().permit_creation("mine-1"),
            user.access().permit_creation("other"),
            user.access().permit_producer(),
            user.access().permit_node(),
        ];
        assert_eq!(asked.map(|it| it.is_ok()), expected, "{name}");
    }
}

#[tokio::test]
async fn open_streams_are_woken_by_rights_and_by_no_other_change_of_the_catalog() {
    let stub = guarded([]).await;
    let mut changes = stub.service.access().access_changes();
    stub.node.create_topic("t", 1);
    crate::stub::settle().await;
    assert!(futures::poll!(Box::pin(changes.changed())).is_pending());
    stub.change_rights([AddUser("ann".into())]).await;
    assert!(futures::poll!(Box::pin(changes.changed())).is_ready());
}
