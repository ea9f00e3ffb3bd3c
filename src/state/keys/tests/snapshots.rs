//! The keys come back whole from their snapshot: with one thing alone in it, and with everything at its limit.

use super::*;
use crate::keys::command::LEASES_EXPIRED_MAX;
use crate::keys::store::{LEASE_BYTES, VERSION_BYTES};
use crate::keys::Keys;
use balsa_common::limits::KEYS_REQUEST_BYTES_MAX;

/// Compares all that readers, watchers and later commands depend on.
#[track_caller]
pub(in crate::keys) fn assert_restored(machine: &KeysMachine) {
    let seen = |keys: &Keys| {
        let numbers = (keys.revision, keys.compacted, keys.steps, keys.term, keys.used_bytes(), keys.live_bytes());
        let live = Vec::from_iter(keys.live.iter().map(|(newest, ())| newest.to_wire()));
        let changes = Vec::from_iter(keys.changes_from(0).map(|change| (change.to_wire(), keys.before(change))));
        (
            numbers,
            live,
            changes,
            Vec::from_iter(keys.all_versions()),
            keys.leases.clone(),
            keys.renewals.clone(),
            keys.leased.clone(),
        )
    };
    let restored = KeysMachine::restore(&machine.snapshot()).expect("it is read");
    assert!(seen(&restored.view()) == seen(&machine.view()), "the keys are others behind their snapshot");
}

fn transact(operation: Request) -> KeysCommand {
    KeysCommand::Transact(TxnRequest { success: all([operation]), ..TxnRequest::default() })
}

#[test]
fn each_thing_comes_back_if_it_is_the_only_one() {
    let (compact, lease) =
        (|revision| KeysCommand::Compact { revision }, KeysCommand::GrantLease { id: -1, seconds: 0 });
    let (putting, deleting) = (transact(put("\0", "", 0)), transact(delete("\0", "")));
    for commands in [
        vec![],
        vec![compact(0)],
        vec![compact(1)],
        vec![lease.clone()],
        vec![lease.clone(), KeysCommand::GrantLease { id: 1, seconds: 1 }],
        vec![KeysCommand::GrantLease { id: i64::MIN, seconds: i64::MAX }],
        vec![lease.clone(), KeysCommand::RevokeLease { id: -1 }],
        vec![lease, transact(put("a", "", -1))],
        vec![putting.clone()],
        vec![putting.clone(), compact(2)],
        vec![putting.clone(), transact(put("a", "", 0)), compact(3)],
        vec![putting.clone(), deleting.clone()],
        vec![putting, deleting, compact(3)],
    ] {
        let mut story = Story::new();
        commands.iter().for_each(|command| _ = story.done(command));
        assert_restored(&story.machine);
    }
}

#[test]
fn revisions_come_back_behind_the_longest_leap() {
    let mut story = Story { machine: Keys::above(u64::from(u16::MAX) << 44).into(), ..Story::new() };
    assert_restored(&story.machine);
    story.transact([put("a", "1", 0)]);
    let mut keys = Keys::clone(&story.machine.view());
    keys.leap(1 << 44);
    assert_restored(&keys.into());
}

#[test]
fn keys_that_fill_the_room_to_the_last_byte_come_back_with_the_largest_key_and_value() {
    let (mut story, largest) = (Story::new(), "x".repeat(KEYS_REQUEST_BYTES_MAX));
    story.transact([put(&largest, "", 0)]);
    for key in 'a'..='j' {
        let left = KEYS_BYTES_MAX - story.machine.snapshot_bytes() - VERSION_BYTES - 1;
        story.transact([put(&key.to_string(), &largest[..left.min(largest.len())], 0)]);
    }
    assert_eq!((story.machine.snapshot_bytes(), story.machine.view().compacted()), (KEYS_BYTES_MAX, -1));
    assert_restored(&story.machine);
    assert_eq!(story.refused(&KeysCommand::GrantLease { id: 1, seconds: 1 }), KeysRejection::NoSpace);
    assert_restored(&story.machine);
}

/// Whoever reads a snapshot must get past these numbers, and fail only for want of the rest.
#[test]
fn a_snapshot_may_announce_as_many_leases_and_versions_as_there_is_room_for() {
    let empty = KeysMachine::default().snapshot();
    for (list, bytes_each) in [(3, LEASE_BYTES), (2, VERSION_BYTES), (1, VERSION_BYTES)] {
        let refusal = |count: usize| {
            let snapshot = [&empty[..empty.len() - 4 * list], &(count as u32).to_le_bytes()].concat();
            KeysMachine::restore(&snapshot.into()).unwrap_err()
        };
        let most = KEYS_BYTES_MAX / bytes_each;
        assert!(
            refusal(most).ends_with(&format!("takes {} bytes; 0 are left", most * bytes_each)),
            "{}",
            refusal(most)
        );
        assert!(refusal(most + 1).ends_with(&format!("at most {most} is allowed")), "{}", refusal(most + 1));
    }
}

#[test]
fn one_command_ends_up_to_256_leases() {
    let mut story = Story::new();
    (0..=LEASES_EXPIRED_MAX as i64).for_each(|id| _ = story.done(&KeysCommand::GrantLease { id, seconds: 1 }));
    let leases = Vec::from_iter(story.machine.view().leases().map(|(id, lease)| (id, lease.renewal)));
    let expire = |count: usize| KeysCommand::ExpireLeases { term: Term(1), leases: leases[..count].to_vec() };
    assert_eq!(story.apply(&expire(257)).result, CommandResult::Rejected(Rejection::Malformed));
    story.done(&expire(256));
    assert!(story.machine.view().leases().map(|(id, _)| id).eq([256]));
}
