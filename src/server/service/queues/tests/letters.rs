//! Dead letters have no more authority than their author has now, survive compaction, and carry their reason.

use super::*;
use crate::stub::callers::{grant, right};
use balsa_access::AccessChange;
use balsa_access::Operation::{AlterConfigs, Read, Write};

const PERMISSIONS: [(Operation, Kind, &str); 3] =
    [(AlterConfigs, Kind::Group, "g"), (Write, Kind::Topic, "dead"), (Read, Kind::Topic, "t")];

impl Leader {
    async fn set_as(&self, user: &str, setting: &str) {
        let (name, value) = setting.split_once('=').unwrap();
        let (service, values) = (self.stub.user(user).await, [(name.to_owned(), Some(value.to_owned()))]);
        service.consumer_groups().configure_group("g", &values, false).await.unwrap();
    }
}

#[tokio::test]
async fn letters_wait_while_an_author_lacks_a_permission_or_is_removed() {
    let revoke = |index: usize| {
        let (operation, kind, name) = PERMISSIONS[index];
        vec![AccessChange::Revoke(right("ann", operation, kind, name))]
    };
    // Her name keeps the permissions, as that of a certificate would.
    let grants = PERMISSIONS.map(|(operation, kind, name)| grant("ann", operation, kind, name));
    let remove = [vec![AccessChange::RemoveUser("ann".into())], grants.to_vec()].concat();
    for changes in [revoke(1), revoke(2), remove] {
        for (hers, roots) in [(DEAD_LETTERS, COPIES), (COPIES, DEAD_LETTERS)] {
            let leader = Leader::with_three_rejected(&[]).await;
            let dead = leader.stub.topic("dead", 1, 1)[0];
            leader.stub.allow_ann(&PERMISSIONS);
            leader.set_as("ann", hers).await;
            leader.set_as("root", roots).await;
            leader.stub.change_rights(changes.clone()).await;
            leader.archive_failed().await;
            assert_eq!((leader.counts().failed, leader.stub.proposed(dead).len()), (3, 0), "{changes:?}, {hers}");
            assert_eq!(leader.stub.service.queues().stuck_dead_letters().len(), 1);

            leader.set_as("root", hers).await;
            leader.archive_failed().await;
            assert_eq!(leader.letters(dead).await.len(), 3);
        }
    }
}

#[tokio::test]
async fn a_setting_without_an_author_holds_its_letters_and_is_listed_while_permissions_are_on() {
    let leader = Leader::with_three_rejected(&[DEAD_LETTERS, COPIES]).await;
    let (dead, queues) = (leader.stub.topic("dead", 1, 1)[0], leader.stub.service.queues());
    assert!(queues.groups_without_author().is_empty());
    leader.stub.allow_ann(&PERMISSIONS);
    for setting in [DEAD_LETTERS, COPIES] {
        leader.archive_failed().await;
        assert_eq!((leader.counts().failed, leader.stub.proposed(dead).len()), (3, 0));
        assert_eq!(queues.groups_without_author(), [Arc::<str>::from("g")]);
        leader.set_as("ann", setting).await;
    }
    assert!(queues.groups_without_author().is_empty());
    leader.archive_failed().await;
    assert_eq!(leader.letters(dead).await.len(), 3);
}

#[tokio::test]
async fn a_letter_in_a_compacted_topic_is_no_tombstone() {
    let leader = Leader::with_three_rejected(&[DEAD_LETTERS]).await;
    let dead = leader.stub.topic("dead", 1, 1)[0];
    let kept = [("cleanup.policy".into(), Some("compact".into()))].into();
    let compact = balsa_state::catalog::ConfigureTopic { name: "dead".into(), kept, ..Default::default() };
    leader.stub.agree(GroupId::CATALOG, &compact.encode());
    leader.archive_failed().await;
    assert_eq!(value_sizes(&leader.letters(dead).await), [Some(0); 3]);
}

#[tokio::test]
async fn a_queue_of_level_4_gets_a_tally_and_then_keeps_the_end_of_a_reason_for_its_letter() {
    let leader = Leader::with(&[DEAD_LETTERS], &[lock(0..3, u32::MAX)]).await;
    let (dead, queues, group) = (leader.stub.topic("dead", 1, 1)[0], leader.stub.service.queues(), Arc::from("g"));
    leader.run_upkeep().await;
    let (acks, reason) = (vec![ack(1..2, AckType::Reject)], format!("{}!", "\u{e9}".repeat(600)));
    queues.explain(&group, Holder(1), &leader.target, &acks, &reason).await.unwrap();
    queues.acknowledge(&group, Holder(1), &leader.target, acks).await.unwrap().await.unwrap();
    leader.archive_failed().await;
    let header = leader.letters(dead).await[0].headers.clone().last().unwrap();
    let end = Bytes::from(format!("{}!", "\u{e9}".repeat(511)));
    assert_eq!((header.key_text(), header.value.as_ref()), ("__dlq.errors.reason", Some(&end)));
}
