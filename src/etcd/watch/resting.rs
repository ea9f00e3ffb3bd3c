//! The watches of a stream whose task has nothing to do. The feed queues small responses for them itself.
//!
//! That saves a wake-up for each stream, and equal responses are built and encoded only once. Anything that may have to
//! wait, or that ends a watch, is left to the task.

use super::watcher::{Collected, Watcher};
use super::{Answers, QUEUED_EVENTS_MAX};
use crate::feed::{self, Changes};
use crate::header;
use balsa_access::Operation;
use balsa_budget::SMALL_CLAIM_BYTES;
use balsa_common::wire::etcd::etcdserverpb::WatchResponse;
use balsa_server::rpc::streaming::Outgoing;
use balsa_server::service::{LocalKeys, ResponseSize};
use balsa_state::keys::Keys;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

pub(crate) struct Resting {
    pub(super) keys: LocalKeys,
    pub(super) answers: Answers,
    pub(super) watchers: BTreeMap<i64, Watcher>,
}

/// The responses for the changes since the feed's last look.
pub(crate) struct Responses<'a> {
    keys: &'a Keys,
    /// The revision before the changes.
    told: i64,
    by_key: &'a Changes,
    built: BTreeMap<Kind, Built>,
}

/// All on which a response depends: the watch's id, where its changes are, and its options.
type Kind = (i64, [usize; 2], [bool; 3]);

enum Built {
    Small(Arc<Outgoing<WatchResponse>>),
    /// The watch has a filter for these changes.
    Empty,
    Large,
}

impl<'a> Responses<'a> {
    pub fn new(keys: &'a Keys, told: i64, by_key: &'a Changes) -> Responses<'a> {
        Responses { keys, told, by_key, built: BTreeMap::new() }
    }

    fn of(&mut self, id: i64, watcher: &Watcher, matching: &Range<usize>, local: &LocalKeys) -> &Built {
        let options = [watcher.without_puts, watcher.without_deletions, watcher.with_previous];
        self.built.entry((id, [matching.start, matching.end], options)).or_insert_with(|| {
            let collected = watcher.collect(self.keys, Some(&feed::in_order(self.by_key, matching)));
            let is_small = collected.encoded_bytes() <= SMALL_CLAIM_BYTES && collected.through == self.keys.revision();
            match collected {
                Collected { events: Some(events), .. } if is_small && events.is_empty() => Built::Empty,
                Collected { events: Some(events), through, .. } if is_small => {
                    let header = header(local, None, through);
                    let response = WatchResponse { header, watch_id: id, events, ..WatchResponse::default() };
                    Built::Small(Outgoing::new(response, None))
                }
                _ => Built::Large,
            }
        })
    }
}

impl Resting {
    /// Returns whether the watch has been told of its changes. Otherwise nothing has happened.
    pub fn tell(&mut self, id: i64, matching: &Range<usize>, responses: &mut Responses<'_>) -> bool {
        let Some(watcher) = self.watchers.get_mut(&id) else { return false };
        let starts_later = watcher.next > responses.told + 1;
        let may_read =
            self.keys.service().access().has_on_keys(Operation::Read, &watcher.range.start, &watcher.range_end);
        if starts_later || matching.len() > QUEUED_EVENTS_MAX || !may_read {
            return false;
        }
        match responses.of(id, watcher, matching, &self.keys) {
            Built::Empty => {}
            Built::Small(response) if self.answers.try_send(Ok(response.clone())).is_ok() => watcher.is_told = true,
            Built::Small(_) | Built::Large => return false,
        }
        watcher.next = responses.keys.revision() + 1;
        true
    }
}
