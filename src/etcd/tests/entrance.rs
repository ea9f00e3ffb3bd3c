//! Which requests get in: before the node serves, at the nodes' port, without a leader, and without keys here.

use super::*;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_listener::stub::link;
use balsa_server::hop::{ARRIVED, ON_BEHALF_OF, PASSED_ON};
use balsa_server::stub::at_once;
use balsa_server::stub::callers::grant;
use balsa_server::stub::serving::once_answered;

const STARTING: &str =
    "Unavailable: the node is starting: it is waiting for the other initial members or loading its data; try another \
     node";

fn get() -> Value {
    json!({"key": "a"})
}

#[tokio::test]
async fn a_node_that_starts_refuses_clients_at_once_and_lets_other_nodes_wait() {
    let (stub, entrance) = (ServingNode::with_keys(1).await, Entrance::default());
    assert_eq!(Client::at(&entrance, Port::Clients).begin("Range", get()).heard().await, [STARTING]);
    let mut passed_on = Client::at(&entrance, Port::Nodes).with(PASSED_ON, "1").begin("Range", get());
    assert_eq!(passed_on.heard().await, NOTHING);
    entrance.open(stub.service.of_nobody());
    assert_eq!(passed_on.heard().await, [json!({"revision": 1})]);
}

#[tokio::test]
async fn the_nodes_port_takes_what_was_passed_on_until_it_is_drained_and_draining_waits_for_that() {
    let (stub, entrance) = (ServingNode::with_keys(1).await, Entrance::default());
    entrance.open(stub.service.of_nobody());
    let astray = Client::at(&entrance, Port::Nodes);
    assert_eq!(astray.ask("Range", get()).await, "Unimplemented: ");

    stub.node.driver().group(KEYS).lags = true;
    let node = astray.with(PASSED_ON, "1");
    let mut put = node.begin("Put", get());
    assert_eq!(put.heard().await, NOTHING);
    let mut drained = Box::pin(entrance.drain());
    assert!(futures::poll!(&mut drained).is_pending());
    catch_up(&stub);
    assert_eq!(put.heard().await, [json!({"revision": 2})]);
    at_once(drained).await;
    assert_eq!(node.ask("Range", get()).await, STARTING);
    Client::at(&entrance, Port::Clients).must("Range", get()).await;
}

#[tokio::test]
async fn a_request_that_was_passed_on_has_the_rights_of_its_client() {
    let (stub, entrance) = (ServingNode::with_keys(1).await, Entrance::default());
    stub.administer([grant("ann", Operation::Read, Kind::Keys, "a"), AccessChange::SwitchKeys(true)]).await;
    entrance.open(stub.service.of_nobody());
    let mut node = Client::at(&entrance, Port::Nodes).with(PASSED_ON, "1");
    node.arrival = Arrival::new(String::new(), Port::Nodes, Proof::Node);
    let ann = client(Proof::Client("ann".into())).to_header();
    let for_ann = [node.with(ON_BEHALF_OF, "0 true host certificate 0 YW5u"), node.with(ARRIVED, &ann)];
    for node in for_ann {
        node.must("Range", get()).await;
        assert_eq!(node.ask("Put", get()).await, DENIED);
    }
    for (header, value) in [(ON_BEHALF_OF, "unreadable"), (ON_BEHALF_OF, "é"), (ARRIVED, "host tls"), (ARRIVED, "")] {
        assert_eq!(node.with(header, value).ask("Range", get()).await, NO_USER, "{header}: {value}");
    }
    let both = node.with(ARRIVED, &ann).with(ON_BEHALF_OF, "0 true host node 0");
    assert_eq!(both.ask("Put", get()).await, DENIED);
}

#[tokio::test]
async fn a_client_that_demands_a_leader_gets_no_answer_without_one() {
    let (stub, etcd) = start().await;
    let (demanding, local) = (etcd.with("hasleader", "true"), json!({"key": "a", "serializable": true}));
    stub.node.driver().group(KEYS).elect(None);
    demanding.must("Range", local.clone()).await; // a majority answers, so one is elected
    stub.node.set_majority(KEYS, false);
    assert_eq!(demanding.ask("Range", local.clone()).await, NO_LEADER);
    assert_eq!(demanding.open("Watch").heard().await, [NO_LEADER]);
    etcd.must("Range", local.clone()).await;
    etcd.with("hasleader", "false").must("Range", local).await;
    etcd.watch([get()]).await;
    etcd.with("hasleader", "false").watch([get()]).await;
}

#[tokio::test]
async fn a_node_that_reaches_no_keys_still_speaks_of_users_and_members() {
    let stub = ServingNode::among(4).await;
    stub.node.create_topic("before", 1);
    stub.create_keys(1);
    let etcd = Client::of(&stub);
    assert_eq!(etcd.begin("Range", get()).heard().await, [NO_LEADER]);
    etcd.must("MemberList", json!({})).await;
    etcd.must("UserAdd", json!({"name": "ann"})).await;
    assert_eq!(etcd.must("UserList", json!({})).await["users"], json!(["ann"]));
}

#[tokio::test]
async fn a_node_without_the_keys_passes_a_request_on_unless_another_has() {
    let (stub, other) = (ServingNode::among(2).await, ServingNode::with_keys(1).await);
    stub.create_topic("before", 1);
    stub.create_keys(1);
    Client::of(&other).put("a", "1").await;
    let (_ports, etcd) = (link(&stub, 2, &other).await, Client::of(&stub));
    let found = once_answered(async || Some(etcd.ask("Range", get()).await).filter(Value::is_object)).await;
    assert_eq!(found, json!({"revision": 2, "kvs": [kv("a", "1", [2, 2, 1])], "count": 1}));
    for (call, request) in [("Range", get()), ("Status", json!({}))] {
        assert_eq!(etcd.with(PASSED_ON, "1").ask(call, request).await, NO_LEADER, "{call}");
    }
}
