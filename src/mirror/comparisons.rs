//! Compares compacted partitions key by key, while the others are copied.
//!
//! That is needed if the source has compacted the last copied record, which would show whether it is still the same log. And it is
//! needed after the copy has met gaps, because a tombstone may have been there. The source's settings cannot rule that out: they
//! may have changed, and old brokers age a tombstone by its file.

use crate::decisions::copies::{Item, Items};
use crate::fetcher::Copy;
use crate::supervisor::{Halt, Key, Mirror};
use crate::verify;
use crate::Result;
use balsa_common::wire::internal::mirror_note::Kind;
use balsa_import::plan::MISSED_DELETES;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::{interval, sleep};

const AT_ONCE: usize = 4;
const POLL: Duration = Duration::from_millis(100);
/// A partition is compared again after this many times as long as it took.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(10);

/// The note that a partition has gaps below an offset.
fn note((topic, number): &Key, below: u64) -> Item {
    (topic.to_string(), format!("{number}/{below:020}"))
}

pub(crate) fn notes_on(all: &Items, key: &Key, offsets: std::ops::RangeInclusive<u64>) -> Items {
    let found = all.range(note(key, *offsets.start())..=note(key, *offsets.end()));
    found.map(|(item, value)| (item.clone(), value.clone())).collect()
}

impl Mirror {
    pub(crate) async fn load_unchecked(&self) -> Result<()> {
        let mut notes = self.notes.load(Kind::Unchecked).await?;
        notes.retain(|(topic, _), _| self.args.source.topics.matches(topic));
        self.unchecked.replace(notes);
        Ok(())
    }

    /// Precedes an append with gaps that ends at `end`. One note covers all that the source has now.
    pub(crate) async fn note_gaps(&self, key: &Key, end: u64, source_end: u64) -> Result<()> {
        if notes_on(&self.unchecked.borrow(), key, end..=u64::MAX).is_empty() {
            let new = Items::from([(note(key, source_end.max(end)), "1".into())]);
            self.notes.update(Kind::Unchecked, &Items::new(), &new).await?;
            self.unchecked.borrow_mut().extend(new);
        }
        Ok(())
    }

    fn passed_gaps(&self, copy: &Copy) -> Items {
        copy.verified_end()
            .map(|end| notes_on(&self.unchecked.borrow(), &copy.source.key(), 0..=end))
            .unwrap_or_default()
    }

    pub(crate) async fn run_comparisons(&self) {
        // When a partition may be compared again; `None` while it is.
        let mut turns = BTreeMap::<Key, Option<Instant>>::new();
        let (mut running, mut polls) = (FuturesUnordered::new(), interval(POLL));
        loop {
            tokio::select! {
                Some((key, next)) = running.next() => turns.extend([(key, Some(next))]),
                _ = polls.tick() => turns.retain(|_, next| next.is_none_or(|at| at > Instant::now() && self.follows.get())),
            }
            let is_due = |(key, copy): &(&Key, &Rc<Copy>)| match turns.get(*key) {
                Some(None) => false,
                turn => {
                    copy.awaits_comparison.get()
                        || turn.is_none() && copy.tombstones_ms.is_some() && !self.passed_gaps(copy).is_empty()
                }
            };
            let mut due = Vec::from_iter(self.active.borrow().iter().filter(is_due).map(|(_, copy)| copy.clone()));
            due.sort_by_key(|copy| !copy.awaits_comparison.get());
            for copy in due.into_iter().take(AT_ONCE - running.len()) {
                turns.insert(copy.source.key(), None);
                running.push(self.compare_while_active(copy));
            }
        }
    }

    async fn compare_while_active(&self, copy: Rc<Copy>) -> (Key, Instant) {
        let (key, began) = (copy.source.key(), Instant::now());
        let replaced = async {
            while self
                .active
                .borrow()
                .get(&key)
                .is_none_or(|it| it.source == copy.source && it.topic.id == copy.topic.id)
            {
                sleep(POLL).await;
            }
        };
        tokio::select! {
            compared = self.compare(&copy) => if let Err(halt) = compared { self.halt(&copy, halt).await },
            () = replaced => return (key.clone(), began),
        }
        (key, Instant::now() + PAUSE_MIN.max(PAUSE_FACTOR * began.elapsed()))
    }

    async fn compare(&self, copy: &Copy) -> Result<(), Halt> {
        let (passed, mut difference) = (self.passed_gaps(copy), None);
        if !self.args.ignore_deletes {
            self.say(&format!("{}: the source was compacted ahead of the copy; comparing all keys", copy.source));
            // A compaction during the comparison can look like a difference.
            if verify::difference(self, copy).await?.is_some() {
                difference = verify::difference(self, copy).await?;
            }
        }
        match difference {
            Some(what) if copy.awaits_comparison.get() && !copy.has_lagged_too_long() => {
                Err(Halt::Diverged(format!("the source was truncated or restored, or has dropped a tombstone: {what}")))
            }
            Some(what) => {
                self.warn(&format!("{}: {what}", copy.source));
                self.missed_deletes.borrow_mut().insert((copy.topic.id.clone(), copy.source.number));
                Err(Halt::Blocked(MISSED_DELETES.into()))
            }
            None => {
                self.notes.update(Kind::Unchecked, &passed, &Items::new()).await?;
                self.unchecked.borrow_mut().retain(|item, _| !passed.contains_key(item));
                copy.is_verified.set(true);
                copy.awaits_comparison.set(false);
                Ok(())
            }
        }
    }
}
