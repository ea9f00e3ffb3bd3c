//! Between the backups of seconds 5 and 65, `orders` gains two partitions, and the topic `later` is created at second 7.

use super::*;
use balsa_common::ids::TopicId;
use balsa_state::catalog::{CatalogCommand, TopicSettings};
use balsa_state::loss::AbsentKind::{self, CommittedOffsets, Partition, Records, Topic};

/// `orders/2` has records of seconds 10 to 40, and `orders/3` has none.
async fn grown() -> Story {
    let mut story = Story::of(&[(5, (1, 2))]).await;
    let grow = CatalogCommand::AlterTopic { name: "orders".into(), partitions: Some(4), batch_bytes_max: None };
    let (topic, name, settings) = (TopicId([8; 16]), "later".into(), TopicSettings::default());
    let create =
        CatalogCommand::CreateTopic { topic, name, partitions: 1, replication: 1, batch_bytes_max: 0, settings };
    story.logs.catalog.add(6, grow.encode());
    story.logs.catalog.add(7, create.encode());
    story.added = [(5, 4), (6, 0), (7, 1)].map(|(group, records)| Log::of_records(GroupId(group), records)).into();
    story.back_up(CLUSTER, 65, (1, 8)).await;
    story
}

/// The number of records in each added partition that is restored.
async fn added_records(story: &Story, restored: &SurvivingData) -> Vec<u64> {
    let mut records = Vec::new();
    for group in &restored.catalog.topic("orders").unwrap().groups[2..] {
        assert!(restored.catalog.partition(*group).is_some() && restored.catalog.next_group() > *group);
        records.push(match restored.logs.get(group) {
            Some(log) => copier(&story.disk).of_stored((*group, Vec::new()), log).await.unwrap().at().tail.0,
            None => 0,
        });
    }
    records
}

fn absent(restored: &SurvivingData, kind: AbsentKind) -> Vec<&str> {
    restored.absent.iter().filter(|it| it.kind == kind).map(|it| it.name.as_str()).collect()
}

#[tokio::test]
async fn added_partitions_are_restored_together_once_one_has_a_record_and_the_rest_is_named() {
    let (story, both) = (grown().await, ["orders/2", "orders/3"]);
    for (at, records, topics) in [
        (5_000, &[][..], &[][..]),
        (9_999, &[], &["later"]),
        (10_000, &[1, 0], &["later"]),
        (39_999, &[3, 0], &["later"]),
    ] {
        let restored = story.restore("", Some(at)).await.unwrap();
        assert_eq!(added_records(&story, &restored).await, records, "{at}");
        assert_eq!(absent(&restored, Topic), topics, "{at}");
        assert_eq!(absent(&restored, if records.is_empty() { Partition } else { CommittedOffsets }), both, "{at}");
        assert_eq!(restored.absent.len(), topics.len() + 2, "{at}");
    }
}

#[tokio::test]
async fn an_added_partition_that_no_intact_backup_has_up_to_the_time_is_named() {
    for (lost, records) in [("000000000005-000000000006", 2), ("000000000002-000000000004", 0)] {
        let story = grown().await;
        assert!(story.disk.lose_file(&folder().join(format!("{CLUSTER}/5/{lost}.seg"))));
        let restored = story.restore("", Some(50_000)).await.unwrap();
        assert_eq!(added_records(&story, &restored).await, [records, 0]);
        assert_eq!(absent(&restored, Records), ["orders/2"]);
    }
}

#[tokio::test]
async fn one_topic_has_its_added_partitions_and_names_the_groups_whose_offsets_it_lacks() {
    let story = grown().await;
    let (copier, choice) = (copier(&story.disk), Choice { at: Some(TimestampMs(20_000)), ..Choice::default() });
    let topic = BackedUpTopic::open(&copier, folder(), "orders", &choice).await.unwrap();
    assert_eq!(Vec::from_iter(topic.partitions.iter().map(|it| it.ending.tail.0)), [2, 1, 2, 0]);
    assert_eq!(
        (topic.consumer_groups.map(|all| Vec::from_iter(all.into_keys())), topic.absent),
        (Some(vec!["billing".into()]), vec![])
    );

    assert!(story.disk.lose_file(&folder().join(format!("{CLUSTER}/4/000000000005-000000000004.seg"))));
    let topic = BackedUpTopic::open(&copier, folder(), "orders", &choice).await.unwrap();
    assert_eq!(topic.consumer_groups, None, "the records do not need them");
}

#[tokio::test]
async fn added_partitions_are_named_if_the_catalog_that_has_them_is_lost() {
    let story = grown().await;
    let dir = folder().join(format!("{CLUSTER}/0"));
    let newest =
        story.disk.list(&dir).await.unwrap().into_iter().filter(|path| path.extension() == Some("seg".as_ref())).max();
    assert!(story.disk.lose_file(&dir.join(newest.unwrap())));
    let restored = story.restore("", Some(50_000)).await.unwrap();
    assert!(absent(&restored, Records).contains(&"orders/2"), "{:?}", restored.absent);
}
