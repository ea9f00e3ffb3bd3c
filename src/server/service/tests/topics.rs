//! Settings of a topic that come together, in clusters of each level.

use super::*;
use crate::stub::registration;
use balsa_common::level::Program;
use balsa_state::catalog::{ConfigureTopic, NodeRegistration, SettingsChange};

fn configure(name: &str, batch_bytes_max: Option<u32>) -> ConfigureTopic {
    ConfigureTopic { name: name.into(), batch_bytes_max, ..ConfigureTopic::default() }
}

#[tokio::test]
async fn settings_beyond_their_bounds_never_come_to_the_catalog() {
    let change = SettingsChange { retention_ms: Some(Some(5)), ..SettingsChange::default() };
    for level in [Level(2), Level(3)] {
        let stub = ServingNode::at(1, level).await;
        stub.topic("t", 1, 1);
        let refused = async |configure| {
            refusal(stub.service.topics().configure_topic(ConfigureTopic { change, ..configure })).await
        };
        assert!(refused(configure(&"t".repeat(250), None)).await.contains("249"));
        let too_large = "the maximum batch size in bytes is 16777217; at most 16777216 is allowed";
        assert_eq!(refused(configure("t", Some((16 << 20) + 1))).await, too_large);
        assert!(stub.proposed(GroupId::CATALOG).is_empty());
    }
}

#[tokio::test]
async fn a_cluster_of_level_two_is_sent_only_the_settings_that_change() {
    let stub = ServingNode::at(1, Level(2)).await;
    let group = stub.topic("t", 1, 1)[0];
    stub.give_away(group, 1);
    at_once(stub.service.topics().configure_topic(configure("t", None))).await.unwrap();
    at_once(stub.service.topics().configure_topic(configure("t", Some(700)))).await.unwrap();
    let altered = CatalogCommand::AlterTopic { name: "t".into(), partitions: None, batch_bytes_max: Some(700) };
    assert_eq!(stub.proposed(GroupId::CATALOG), [altered.encode()]);
    assert!(refusal(stub.service.topics().configure_topic(configure("u", None)))
        .await
        .starts_with("there is no topic \"u\""));
}

#[tokio::test]
async fn a_change_of_a_retention_that_partitions_could_not_be_told_names_the_nodes_that_they_miss() {
    let stub = ServingNode::among(2).await;
    stub.give_away(stub.topic("t", 2, 1)[1], 2);
    let change = SettingsChange { retention_bytes: Some(None), ..SettingsChange::default() };
    let expected =
        "topic \"t\": the outcome is unknown (the new settings are saved, but these partitions could not be notified \
         and may still delete records under the old retention: 1; repeat the change once they have a leader); it may \
         have happened; cannot reach node 2";
    assert_eq!(refusal(stub.service.topics().set_topic("t", change)).await, expected);
}

#[tokio::test]
async fn a_new_cluster_keeps_settings_that_arrive_before_its_feature_level() {
    let running = |level| {
        let version = Program { version: env!("CARGO_PKG_VERSION"), written: level, known: Level::NEWEST };
        NodeRegistration { version: version.to_string().into(), ..registration(1, level) }
    };
    let stub = ServingNode::at(1, Level::FIRST).await;
    stub.change(CatalogCommand::RegisterNode(running(Level::FIRST)));
    stub.topic("t", 1, 1);
    let kept = [("flush.ms".into(), Some("7".into()))].into();
    let raise = async {
        crate::stub::settle().await;
        stub.change(CatalogCommand::RegisterNode(running(Level::NEWEST)));
    };
    let configure = stub.service.topics().configure_topic(ConfigureTopic { kept, ..configure("t", None) });
    tokio::join!(configure, raise).0.unwrap();
    assert!(stub.service.topics().kept_settings("t").contains_key("flush.ms"));
}
