//! Builds objects from the local replica's entries.
//!
//! Each entry is applied as it is read. That yields the state with which an object begins, whatever the boundaries of this
//! replica's segments are. It also checks the hash chain; otherwise rot on this disk would become the only copy.

use super::Failure;
use balsa_archive::ObjectBuilder;
use balsa_common::ids::{GroupId, LogIndex};
use balsa_group::driver::Frames;
use balsa_group::rebuild::Rebuilding;
use balsa_server::router::Router;
use balsa_state::partition::Mark;
use balsa_state::Machine;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{BaseLocated, StoredFrame};
use std::collections::VecDeque;

const READ_BYTES: usize = 1 << 20;

pub(super) struct Source {
    router: Router,
    group: GroupId,
    log: Rebuilding<Machine>,
    unread: VecDeque<StoredFrame>,
}

impl Source {
    /// Begins at the last base that is not after this entry, or else at the oldest.
    pub async fn near(router: Router, group: GroupId, index: LogIndex) -> Result<Source, Failure> {
        let base = match router.driver().look_at_segments(group, move |segments| segments.base_before(index)).await? {
            BaseLocated::Known(base) => *base,
            BaseLocated::Cold(read) => read.run().await?,
        };
        Ok(Source { router, group, log: Rebuilding::begin(&base)?, unread: VecDeque::new() })
    }

    pub fn at(&self) -> &Base {
        self.log.at()
    }

    /// Passes the entries that lead to a place for which `skips` is true.
    pub async fn skip(&mut self, skips: impl Fn(&Mark) -> bool) -> Result<(), Failure> {
        loop {
            let frame = self.read().await?;
            if !skips(&Mark::default().at(self.at()).after(&frame)) {
                self.unread.push_front(frame);
                return Ok(());
            }
            self.log.follow(&frame.frame())?;
        }
    }

    /// Takes at least one entry, and more until `ends`. The arguments are those of [`ObjectBuilder::new`].
    pub async fn take(
        &mut self,
        (group, listed): (GroupId, Option<Mark>),
        ends: impl Fn(&ObjectBuilder, &Base) -> bool,
    ) -> Result<ObjectBuilder, Failure> {
        let mut object = ObjectBuilder::new(group, self.log.base(), listed);
        loop {
            let frame = self.read().await?;
            self.log.follow(&frame.frame())?;
            object.push(frame);
            if ends(&object, self.at()) {
                self.unread = VecDeque::new(); // an idle partition must not keep them in memory
                return Ok(object);
            }
        }
    }

    async fn read(&mut self) -> Result<StoredFrame, Failure> {
        let (driver, next) = (self.router.driver(), self.at().index.next());
        if self.unread.is_empty() {
            match driver.frames(self.group, (next, LogIndex(u64::MAX)), READ_BYTES).await? {
                Ok(Frames::Stored(frames)) => self.unread = StoredFrame::all_in(frames)?.into(),
                Ok(Frames::Trimmed | Frames::NotYet) => {}
                Err(error) => {
                    // This way of reading starts the repair of the file.
                    let _ = driver.entries(self.group, next..next.next(), 0).await;
                    return Err(error.into());
                }
            }
        }
        Ok(self.unread.pop_front().ok_or_else(|| format!("the replica lacks entry {next}"))?)
    }
}
