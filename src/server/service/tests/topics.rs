//! Settings of a topic that come together, in clusters of each level.

use super::*;
use balsa_state::catalog::{ConfigureTopic, SettingsChange};

fn configure(name: &str, batch_bytes_max: Option<u32>) -> ConfigureTopic {
    ConfigureTopic { name: name.into(), batch_bytes_max, ..ConfigureTopic::default() }
}

#[tokio::test]
async fn settings_beyond_their_bounds_never_come_to_the_catalog() {
    let change = SettingsChange { retention_ms: Some(Some(5)), ..SettingsChange::default() };
    let stub = ServingNode::among(1).await;
    stub.topic("t", 1, 1);
    let refused =
        async |configure| refusal(stub.service.topics().configure_topic(ConfigureTopic { change, ..configure })).await;
    assert!(refused(configure(&"t".repeat(250), None)).await.contains("249"));
    assert!(stub.proposed(GroupId::CATALOG).is_empty());
}

#[tokio::test]
async fn a_limit_on_batches_above_the_highest_is_lowered_by_each_call_that_sets_it() {
    let stub = ServingNode::among(1).await;
    stub.lead_new_partitions();
    let (topics, wanted) = (stub.service.topics(), Some(50 << 20));
    let new = balsa_client::NewTopic { batch_bytes_max: wanted, ..Default::default() };
    topics.create_topic("created", &new, Default::default()).await.unwrap();
    for name in ["altered", "configured"] {
        topics.create_topic(name, &Default::default(), Default::default()).await.unwrap();
    }
    topics.alter_topic("altered", None, wanted).await.unwrap();
    topics.configure_topic(configure("configured", wanted)).await.unwrap();
    for name in ["created", "altered", "configured"] {
        assert_eq!(stub.catalog().topic(name).unwrap().batch_bytes_max, 16 << 20, "{name}");
    }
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
