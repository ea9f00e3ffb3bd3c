//! A copy of a compacted log counts only where it is complete. `orders/0` is [`Log::compacted`].

use super::*;

/// Backups at these seconds, each with the log after one entry through another.
async fn story_of(backups: &[(u64, (u64, u64))]) -> Story {
    let mut story = Story::of(&[]).await;
    story.logs.orders[0] = Log::compacted(13);
    for (second, entries) in backups {
        story.back_up(CLUSTER, *second, *entries).await;
    }
    story
}

/// The last entry that a restore copies; `None` if that copy is incomplete.
async fn complete_through(story: &Story, restored: &SurvivingData) -> Option<u64> {
    let log = &restored.logs[&GroupId(1)];
    let copy = copier(&story.disk).of_stored((log.group, Vec::new()), log).await.unwrap();
    copy.is_complete().then_some(copy.at().index.0)
}

#[tokio::test]
async fn until_a_later_copy_is_complete_the_partition_ends_with_the_earlier_backup_and_is_named() {
    // The second backup begins before the time, or after it.
    for second in [75, 120] {
        let story = story_of(&[(35, (1, 5)), (second, (9, 13)), (130, (9, 13))]).await;
        for (at, last) in [(85_000, 5), (109_999, 5), (110_000, 13)] {
            let restored = story.restore("", Some(at)).await.unwrap();
            assert_eq!(complete_through(&story, &restored).await, Some(last), "{second} {at}");
            assert_eq!(restored.head.contains("orders/0"), last == 5, "{}", restored.head);
        }
    }
}

#[tokio::test]
async fn the_partition_is_also_named_if_the_incomplete_copy_is_in_the_newest_backup() {
    let story = story_of(&[(35, (1, 5)), (75, (9, 13))]).await;
    assert!(story.restore("", Some(85_000)).await.unwrap().head.contains("orders/0"));
    assert!(!story.restore("", Some(115_000)).await.unwrap().head.contains("orders/0"));
}

#[tokio::test]
async fn an_unbroken_log_can_be_restored_to_the_middle_of_a_pass() {
    let story = story_of(&[(35, (1, 5)), (120, (1, 13))]).await;
    let restored = story.restore("", Some(105_000)).await.unwrap();
    assert_eq!(complete_through(&story, &restored).await, Some(12));
}

#[tokio::test]
async fn part_of_a_table_is_restored_only_by_force() {
    let story = story_of(&[(75, (9, 13))]).await;
    let refused = story.restore("", Some(105_000)).await.err().unwrap().to_string();
    assert!(refused.contains("orders/0") && refused.contains("00:01:50"), "{refused}");
    let forced = story.choose(Choice { at: Some(TimestampMs(105_000)), force: true, ..Choice::default() }).await;
    assert_eq!(complete_through(&story, &forced.unwrap()).await, None);
}

#[tokio::test]
async fn a_forced_restore_prefers_an_older_complete_copy_to_a_newer_incomplete_one() {
    for (earlier, last) in [((1, 5), 5), ((1, 13), 12)] {
        let story = story_of(&[(115, earlier), (120, (9, 13))]).await;
        assert!(story.disk.lose_file(&file(13, 13)));
        let restored = story.choose(Choice { force: true, ..Choice::default() }).await.unwrap();
        assert_eq!(complete_through(&story, &restored).await, Some(last));
        assert!(restored.damage.contains_key(&GroupId(1)));
    }
}

#[tokio::test]
async fn a_forced_restore_loses_nothing_to_damage_in_records_that_a_pass_has_replaced() {
    let story = story_of(&[(120, (1, 13))]).await;
    assert!(story.disk.lose_file(&file(5, 6)));
    let restored = story.choose(Choice { force: true, ..Choice::default() }).await.unwrap();
    assert_eq!(complete_through(&story, &restored).await, Some(13));
    assert!(restored.damage.is_empty());
}

#[tokio::test]
async fn pruning_keeps_the_earlier_backup_while_a_restore_may_need_it() {
    let story = story_of(&[(35, (1, 5)), (75, (9, 13))]).await;
    assert_eq!(story.thin_out(109_999).await.unwrap(), (0, 0));
    assert_eq!(story.thin_out(110_000).await.unwrap(), (1, 2));
}

#[tokio::test]
async fn a_copy_that_begins_within_a_pass_is_complete_only_after_the_next() {
    let story = story_of(&[(120, (9, 13))]).await;
    let backup = story.backups().await.remove(0);
    let files = backup.list(&story.disk).await.unwrap().logs[1].paths(backup.cluster_dir());
    for entry in 8..=13_u64 {
        let found = intact::is_complete_at(&copier(&story.disk), GroupId(1), &files, entry.into()).await;
        assert_eq!(found.unwrap(), entry == 13, "entry {entry}");
    }
}
