//! What is proved about compacted history. A watch that resumes must never have missed a change.

use super::*;
use crate::keys::retention::PREFIXES_MAX;
use crate::keys::{KeyRange, Keys};
use balsa_common::limits::KEYS_QUOTA_BYTES_MIN;
use rand::{rngs::StdRng, Rng, SeedableRng};

fn with_retention() -> Story {
    let mut story = Story::new();
    story.done(&KeysCommand::SetRetention { ms: 0, is_default: false });
    story
}

fn range(start: &str, end: &str) -> KeyRange {
    KeyRange::new(&start.to_owned().into(), &end.to_owned().into())
}

impl Story {
    /// Compacts all history as the leader does, at a revision that changes no key of a test.
    fn compact_all(&mut self) {
        self.transact([put("~", "", 0)]);
        let revision = self.machine.view().revision();
        self.done(&KeysCommand::AutoCompact { revision });
    }

    /// Creates so many keys under a prefix, and deletes all keys there.
    fn churn(&mut self, prefix: &str, keys: usize) {
        self.transact((0..keys).map(|number| put(&format!("{prefix}{number}"), "", 0)));
        self.transact([delete(prefix, &format!("{prefix}~"))]);
    }

    fn restart(&mut self) {
        self.machine = KeysMachine::restore(&self.machine.snapshot()).expect("it is read");
    }

    /// The first revision from which a watch resumes.
    fn resumes_from(&self, start: &str, end: &str) -> Option<i64> {
        let keys = self.machine.view();
        (1..keys.compacted()).find(|from| keys.is_unchanged(&range(start, end), *from))
    }
}

#[test]
fn a_watch_resumes_after_the_last_put_or_deletion_in_its_range_also_after_a_restart() {
    let mut story = with_retention();
    for change in [put("a/1", "", 0), put("b/1", "", 0), delete("b/1", ""), put("c", "", 0), put("c", "", 0)] {
        story.transact([change]);
    }
    story.compact_all();
    story.transact([delete("a/1", ""), put("b/1", "", 0)]);
    for _ in 0..2 {
        assert_eq!(story.resumes_from("a/", "a0"), Some(3));
        assert_eq!(story.resumes_from("b/", "b0"), Some(5));
        assert_eq!(story.resumes_from("b/1", ""), Some(5));
        assert_eq!(story.resumes_from("b/2", ""), Some(1));
        assert_eq!(story.resumes_from("c", ""), None);
        story.restart();
    }
}

#[test]
fn many_deletions_take_bounded_memory_and_leave_other_ranges_and_existing_keys_resumable() {
    let mut story = with_retention();
    story.transact([put("busy/1held", "", 0), put("quiet/1", "", 0)]);
    story.transact([delete("quiet/1", "")]);
    let busy = || (0..3 * PREFIXES_MAX).map(|number| format!("busy/{number}"));
    story.transact(busy().map(|key| put(&key, "", 0)));
    story.transact(busy().map(|key| delete(&key, "")));
    story.compact_all();
    assert!(story.machine.view().retention.as_ref().unwrap().deleted.len() <= PREFIXES_MAX);
    assert_eq!(story.resumes_from("quiet/", "quiet0"), Some(4));
    assert_eq!(story.resumes_from("busy/1held", ""), Some(3));
    assert_eq!(story.resumes_from("busy/", "busy0"), None);
}

#[test]
fn a_compaction_for_the_quota_lets_a_quiet_watch_resume() {
    let mut story = with_retention();
    story.done(&KeysCommand::SetQuota { bytes: KEYS_QUOTA_BYTES_MIN, is_default: false });
    story.churn("a/", 1);
    for _ in 0..40 {
        story.transact([put("other", &"x".repeat(50_000), 0)]);
    }
    assert_eq!(story.resumes_from("a/", "a0"), Some(4));
}

#[test]
fn no_watch_resumes_from_before_the_retention_a_clients_compaction_or_a_new_history() {
    let mut story = Story::new();
    story.churn("a/", 1);
    story.compact_all();
    assert_eq!(story.resumes_from("z", ""), None);
    story.done(&KeysCommand::SetRetention { ms: 0, is_default: true });
    story.compact_all();
    assert_eq!(story.resumes_from("z", ""), Some(4));

    story.churn("a/", 1);
    story.done(&KeysCommand::Compact { revision: 6 });
    story.compact_all();
    assert_eq!(story.resumes_from("z", ""), Some(6));

    let mut keys = Keys::clone(&story.machine.view());
    keys.leap(1_000);
    story.machine = keys.into();
    story.compact_all();
    assert_eq!(story.resumes_from("z", ""), Some(1_008));
}

#[test]
fn a_default_retention_replaces_none() {
    let mut story = Story::new();
    for (ms, is_default, expected) in [(1, true, 1), (2, true, 1), (0, false, 0), (3, true, 0)] {
        story.done(&KeysCommand::SetRetention { ms, is_default });
        assert_eq!(story.machine.view().retention_ms(), Some(expected));
    }
}

/// Some are prefixes of others, and some are longer than a prefix may be.
fn any_key(rng: &mut StdRng) -> String {
    let mut key = char::from(rng.gen_range(b'a'..=b'f')).to_string();
    if rng.gen_bool(0.1) {
        key += &"x".repeat(130);
    }
    for _ in 0..rng.gen_range(0..3) {
        key.push(char::from(rng.gen_range(b'0'..=b'2')));
    }
    key
}

fn any_end(rng: &mut StdRng, start: &str) -> String {
    match rng.gen_range(0..10) {
        0 => "\0".to_owned(),
        1 => any_key(rng),
        2..=4 => format!("{start}~"),
        _ => String::new(),
    }
}

fn any_step(story: &mut Story, rng: &mut StdRng) {
    let revision = story.machine.view().revision() - rng.gen_range(0..6);
    let key = any_key(rng);
    let command = match rng.gen_range(0..100) {
        0..=1 => return story.churn(&key, PREFIXES_MAX + 100),
        2..=6 => return story.restart(),
        7 => KeysCommand::Compact { revision },
        8..=14 => KeysCommand::SetRetention { ms: 0, is_default: true },
        15..=29 => KeysCommand::AutoCompact { revision },
        30..=34 => KeysCommand::GrantLease { id: 1, seconds: 9 },
        35..=37 => KeysCommand::RevokeLease { id: 1 },
        _ => {
            let operations = (0..rng.gen_range(1..4)).map(|_| {
                let key = if rng.gen_bool(0.5) { key.clone() } else { any_key(rng) };
                match rng.gen_bool(0.6) {
                    true => put(&key, "", i64::from(rng.gen_bool(0.1))),
                    false => delete(&key, &any_end(rng, &key)),
                }
            });
            KeysCommand::Transact(TxnRequest { success: all(operations), ..TxnRequest::default() })
        }
    };
    story.apply(&command);
}

#[test]
fn a_watch_that_resumes_has_missed_no_change_of_the_full_history() {
    let mut resumed = 0;
    for seed in 0..30 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut story = Story::new();
        let mut history: Vec<(i64, Vec<u8>)> = Vec::new();
        for step in 0..150 {
            let before = story.machine.view().revision();
            any_step(&mut story, &mut rng);
            let keys = story.machine.view();
            history.extend(keys.changes_from(before + 1).map(|change| (change.mod_revision(), change.key().to_vec())));
            for _ in 0..10 {
                let start = any_key(&mut rng);
                let watched = range(&start, &any_end(&mut rng, &start));
                let from = keys.compacted() - rng.gen_range(1..20);
                if !keys.is_unchanged(&watched, from) {
                    continue;
                }
                let since = history.iter().rev().take_while(|(revision, _)| *revision >= from);
                let mut skipped = since.filter(|(revision, _)| *revision <= keys.compacted());
                let missed = skipped.find(|(_, key)| watched.contains(key));
                assert_eq!(missed, None, "seed {seed} step {step}: {watched:?} from {from}");
                resumed += 1;
            }
        }
    }
    assert!(resumed > 1_000, "only {resumed} watches resumed");
}
