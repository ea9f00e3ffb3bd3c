//! Tracks how recent the requests of a Kafka connection can be, in steps of the coordinator's log.
//!
//! A client sends a request after it has received the connection's first response. If another connection has used the
//! transactional id since then, and since this one last did, the request may be a delayed one that the client has abandoned.

use crate::service::Service;
use balsa_common::ids::GroupId;
use balsa_state::catalog::TopicKind;
use balsa_state::stepped::SteppedState;
use balsa_state::MachineView;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Ids that a connection remembers. A forgotten one costs its client a reconnect.
const IDS_MAX: usize = 256;

/// A recovery of `:consumers` counts steps again, in another Raft group.
type Step = (GroupId, u64);

/// A transactional id, and whether the requests are offset commits, which the coordinator orders separately.
pub(super) type Channel = (Arc<str>, bool);

#[derive(Default)]
pub struct ConnectionOrder {
    is_exempt: AtomicBool,
    first_response: OnceLock<Option<Step>>,
    accepted: Mutex<BTreeMap<Channel, Step>>,
}

impl ConnectionOrder {
    /// Must be called before a response is sent to the client.
    pub fn responding(&self, service: &Service) {
        self.first_response.get_or_init(|| {
            let group = service.router().catalog().internal_group(TopicKind::Consumers)?;
            service.router().driver().look(group, |view| (group, steps_of(&view.machine)))
        });
    }

    /// Whether the connection has had a response. Until then, nothing shows that its client is still there.
    #[must_use]
    pub fn has_responded(&self) -> bool {
        self.first_response.get().is_some()
    }

    /// From now on, no request of this connection counts as delayed.
    pub fn exempt(&self) {
        self.is_exempt.store(true, Ordering::Relaxed);
    }

    pub(super) fn seen(&self, group: GroupId, channel: &Channel) -> u64 {
        if self.is_exempt.load(Ordering::Relaxed) {
            return u64::MAX;
        }
        let own = self.accepted.lock().get(channel).copied();
        let seen = own.or(self.first_response.get().copied().flatten());
        seen.filter(|(of, _)| *of == group).map_or(0, |(_, step)| step)
    }

    pub(super) fn accepted(&self, group: GroupId, channel: Channel, step: u64) {
        let mut accepted = self.accepted.lock();
        accepted.insert(channel, (group, step));
        if accepted.len() > IDS_MAX {
            let oldest = accepted.values().min().copied();
            accepted.retain(|_, step| Some(*step) > oldest);
        }
    }
}

/// The steps that the coordinator has applied. A view's `tail` counts only records.
fn steps_of(machine: &MachineView) -> u64 {
    machine.consumers().map_or(0, |consumers| consumers.steps())
}
