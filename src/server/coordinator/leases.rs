//! Expires leases and compacts old key history, while this node leads the key-value store.
//!
//! [`LeaseTimer`] decides when a lease expires.

use super::{Coordinator, Loaded, Shard, TICK};
use crate::router::Router;
use balsa_common::ids::Term;
use balsa_group::driver::Leadership;
use balsa_state::catalog::TopicKind;
use balsa_state::keys::{Change, Keys, KeysCommand, LeaseTimer, RETENTION_MS_DEFAULT};
use balsa_state::MachineView;
use slog::{debug, Logger};
use std::collections::VecDeque;
use std::sync::Arc;

/// How often the revision is noted. History is compacted up to the newest note that is older than the retention.
const NOTE_TICKS: u64 = 600;
const NOTE_MS: u64 = NOTE_TICKS * TICK.as_millis() as u64;
/// The most sweeps per tick. Each waits for the previous one, so clients' commands run in between.
const SWEEPS_MAX: usize = 10;

/// What is counted in one leadership.
struct Leases {
    timer: LeaseTimer,
    tick: u64,
    /// Revisions, one a minute.
    notes: VecDeque<i64>,
}

/// Runs until the node stops.
pub async fn run(router: Router, log: Logger) {
    let coordinator = Coordinator::<Leases>::new(router.clone());
    let (coordinator, router, log) = (&coordinator, &router, &log);
    let tick = |Loaded::<Leases> { leadership, state }| async move {
        // The closure drops the state, which would otherwise keep replaced versions in memory while proposals wait.
        for command in coordinator.with(leadership, move |leases| leases.due(&state)).unwrap_or_default() {
            if let Err(error) = router.propose_as(leadership, command.encode()).await {
                debug!(log, "cannot expire leases at the moment"; "reason" => %error);
            }
        }
        for _ in 0..SWEEPS_MAX {
            let is_due = coordinator.applied().is_some_and(|keys| keys.quota().is_some() && keys.needs_sweep());
            if !is_due || router.propose_as(leadership, KeysCommand::Sweep.encode()).await.is_err() {
                break;
            }
        }
    };
    coordinator.run(tick).await;
}

impl Shard for Leases {
    const TOPIC: TopicKind = TopicKind::Keys;
    type State = Keys;

    fn state_in(machine: &MachineView) -> Option<&Arc<Keys>> {
        machine.keys()
    }

    fn loaded(leadership: Leadership, _: &Keys) -> Leases {
        Leases::new(leadership.term)
    }
}

impl Leases {
    fn new(term: Term) -> Leases {
        Leases { timer: LeaseTimer::new(term, TICK.as_millis() as u64), tick: 0, notes: VecDeque::new() }
    }

    /// A tick passed: what is to be proposed now.
    fn due(&mut self, keys: &Keys) -> Vec<KeysCommand> {
        self.tick += 1;
        let mut commands = self.timer.due(keys);
        commands.extend(self.forget(keys).or_else(|| free_space(keys)));
        commands
    }

    /// History that is older than the retention goes, but for what each key was then.
    fn forget(&mut self, keys: &Keys) -> Option<KeysCommand> {
        let notes_kept = keys.retention_ms().unwrap_or(RETENTION_MS_DEFAULT).div_ceil(NOTE_MS) as usize;
        if notes_kept == 0 || !self.tick.is_multiple_of(NOTE_TICKS) {
            return None;
        }
        self.notes.push_back(keys.revision());
        let expired = self.notes.len().saturating_sub(notes_kept);
        let oldest = self.notes.drain(..expired).next_back()?;
        let is_old = |change: &Change| change.mod_revision() < oldest && oldest > keys.compacted();
        keys.changes_from(i64::MIN).next().is_some_and(is_old).then(|| compaction(keys, oldest))
    }
}

/// Above nine tenths of the quota, compacts the oldest eighth of the revisions. History keeps a twentieth of the quota if
/// that fits, because watches and paged lists fail without any.
fn free_space(keys: &Keys) -> Option<KeysCommand> {
    let (quota, revisions) = (keys.quota()?, keys.revision() - keys.compacted());
    let is_due = keys.used_bytes() > (quota / 10 * 9).max(keys.live_bytes() + quota / 20) && revisions > 0;
    is_due.then(|| compaction(keys, keys.compacted() + (revisions / 8).max(1)))
}

/// Keys with a retention show that the cluster has the feature level for `AutoCompact`.
fn compaction(keys: &Keys, revision: i64) -> KeysCommand {
    match keys.retention_ms() {
        Some(_) => KeysCommand::AutoCompact { revision },
        None => KeysCommand::Compact { revision },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::{LogIndex, TimestampMs};
    use balsa_common::wire::etcd::etcdserverpb::{request_op::Request, PutRequest, RequestOp, TxnRequest};
    use balsa_group::machine::{EntryStamp, StateMachine};
    use balsa_state::keys::command::LEASES_EXPIRED_MAX;
    use balsa_state::keys::KeysMachine;
    use std::time::Duration;
    use tokio::time::Instant;

    const TICKS_A_SECOND: usize = 10;
    const STAMP: EntryStamp = EntryStamp { index: LogIndex(1), term: Term(1), timestamp: TimestampMs(1) };

    #[test]
    fn a_lease_has_its_full_time_after_each_renewal_and_is_then_ended_until_it_is_gone() {
        let mut machine = KeysMachine::default();
        let mut apply = |command: KeysCommand| {
            machine.apply(STAMP, &command.encode());
            machine.view()
        };
        let granted = apply(KeysCommand::GrantLease { id: 7, seconds: 2 });
        let mut leases = Leases::new(Term(1));
        let mut ends_after = |keys: &Keys| (1..100).find(|_| leases.due(keys).iter().any(names_lease));
        assert_eq!(ends_after(&granted), Some(2 * TICKS_A_SECOND + 2), "and the tick at which it is first seen");
        assert_eq!(ends_after(&granted), Some(1), "it is said again until it is done");
        let renewed = apply(KeysCommand::RenewLease { id: 7 });
        assert_eq!(ends_after(&renewed), Some(2 * TICKS_A_SECOND + 2));
    }

    /// A hundred thousand of them took an eighth of a core from a node at rest.
    #[test]
    fn leases_that_nobody_touches_cost_nothing_until_they_end() {
        const LEASES: i64 = 20_000;
        const SECONDS: i64 = 3_600;
        let mut machine = KeysMachine::default();
        for id in 1..=LEASES {
            machine.apply(STAMP, &KeysCommand::GrantLease { id, seconds: SECONDS }.encode());
        }
        let (keys, mut leases, began) = (machine.view(), Leases::new(Term(1)), Instant::now());
        let ended = (1..).map(|tick| (tick, leases.due(&keys))).find(|(_, commands)| commands.iter().any(names_lease));
        let (tick, commands) = ended.expect("they end");
        assert_eq!((tick, commands.len()), (SECONDS * 10 + 2, (LEASES as usize).div_ceil(LEASES_EXPIRED_MAX)));
        assert!(began.elapsed() < Duration::from_secs(20), "an hour of ticks took {:?}", began.elapsed());
    }

    #[test]
    fn the_oldest_history_is_compacted_above_nine_tenths_of_the_quota() {
        const QUOTA: u64 = 2_000_000;
        let put = PutRequest { key: "a".into(), value: vec![0; 20_000].into(), ..PutRequest::default() };
        let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
        let put = KeysCommand::Transact(TxnRequest { success, ..TxnRequest::default() }).encode();
        let (mut machine, mut leases) = (KeysMachine::default(), Leases::new(Term(1)));
        machine.apply(STAMP, &KeysCommand::SetQuota { bytes: QUOTA, is_default: false }.encode());
        for puts in 0..200 {
            machine.apply(STAMP, &put);
            leases.due(&machine.view()).iter().for_each(|command| drop(machine.apply(STAMP, &command.encode())));
            let percent = machine.view().used_bytes() * 100 / QUOTA;
            assert!((puts.min(75)..90).contains(&percent), "{percent} % after {puts} puts");
        }
    }

    fn names_lease(command: &KeysCommand) -> bool {
        matches!(command, KeysCommand::ExpireLeases { leases, .. } if !leases.is_empty())
    }

    #[test]
    fn history_that_is_an_hour_old_goes() {
        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
        let put = KeysCommand::Transact(TxnRequest { success, ..TxnRequest::default() }).encode();
        let (mut machine, mut leases) = (KeysMachine::default(), Leases::new(Term(1)));
        let mut compacted = Vec::new();
        for _ in 0..62 * NOTE_TICKS {
            machine.apply(STAMP, &put);
            compacted.extend(leases.due(&machine.view()));
        }
        let after = |minutes: i64| KeysCommand::Compact { revision: 1 + minutes * NOTE_TICKS as i64 };
        assert_eq!(compacted, [after(1), after(2)]);
    }

    #[test]
    fn history_is_kept_for_the_chosen_retention_and_with_zero_for_ever() {
        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
        let put = KeysCommand::Transact(TxnRequest { success, ..TxnRequest::default() }).encode();
        let (mut machine, mut leases) = (KeysMachine::default(), Leases::new(Term(1)));
        // Minute n has the revision n + 1.
        let mut proposed = |ms: u64, minutes: u64| {
            machine.apply(STAMP, &KeysCommand::SetRetention { ms, is_default: false }.encode());
            let mut commands = Vec::new();
            for _ in 0..minutes {
                machine.apply(STAMP, &put);
                commands.extend((0..NOTE_TICKS).flat_map(|_| leases.due(&machine.view())));
            }
            commands
        };
        assert_eq!(proposed(90 * NOTE_MS, 92), [KeysCommand::AutoCompact { revision: 3 }]);
        assert_eq!(proposed(NOTE_MS / 2, 1), [KeysCommand::AutoCompact { revision: 93 }]);
        assert_eq!(proposed(0, 70), []);
    }

    #[test]
    fn a_new_leader_tells_the_log_once_when_it_began_and_a_renewal_ends_the_earlier_count() {
        let mut machine = KeysMachine::default();
        assert_eq!(Leases::new(Term(5)).due(&machine.view()), [], "without leases the log may sleep");
        for (id, seconds) in [(7, 2), (8, 3)] {
            machine.apply(STAMP, &KeysCommand::GrantLease { id, seconds }.encode());
        }
        let (mut leases, mut proposed) = (Leases::new(Term(5)), Vec::new());
        for tick in 1..=37 {
            if tick == 16 {
                machine.apply(STAMP, &KeysCommand::RenewLease { id: 7 }.encode());
            }
            for command in leases.due(&machine.view()) {
                machine.apply(EntryStamp { term: Term(5), ..STAMP }, &command.encode());
                proposed.push((tick, command));
            }
        }
        let expire = |leases: &[(i64, u64)]| KeysCommand::ExpireLeases { term: Term(5), leases: leases.into() };
        assert_eq!(proposed, [(1, expire(&[])), (32, expire(&[(8, 2)])), (37, expire(&[(7, 4)]))]);
    }

    #[test]
    fn a_lease_that_is_granted_again_under_its_id_has_its_new_time() {
        let (mut machine, mut leases) = (KeysMachine::default(), Leases::new(Term(1)));
        machine.apply(STAMP, &KeysCommand::GrantLease { id: 7, seconds: 2 }.encode());
        leases.due(&machine.view());
        machine.apply(STAMP, &KeysCommand::RevokeLease { id: 7 }.encode());
        machine.apply(STAMP, &KeysCommand::GrantLease { id: 7, seconds: 5 }.encode());
        let ends = (1..100).find(|_| leases.due(&machine.view()).iter().any(names_lease));
        assert_eq!(ends, Some(5 * TICKS_A_SECOND + 2));
    }

    #[test]
    fn keys_at_rest_are_compacted_once_and_then_left_asleep() {
        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
        let put = KeysCommand::Transact(TxnRequest { success, ..TxnRequest::default() }).encode();
        // Of one change nothing could be forgotten.
        for (changes, expected) in [(2, vec![(61 * 600, KeysCommand::Compact { revision: 3 })]), (1, vec![])] {
            let (mut machine, mut leases) = (KeysMachine::default(), Leases::new(Term(1)));
            (0..changes).for_each(|_| drop(machine.apply(STAMP, &put)));
            let mut proposed = Vec::new();
            for tick in 1..=65 * 600 {
                for command in leases.due(&machine.view()) {
                    machine.apply(STAMP, &command.encode());
                    proposed.push((tick, command));
                }
            }
            assert_eq!(proposed, expected);
        }
    }
}
