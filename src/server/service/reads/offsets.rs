//! Looks up offsets in the local replica: the log's start and end, the last stable offset, and the offset for a time.

use super::read::MOVES_MAX;
use super::Reads;
use crate::router::RouteError;
use crate::service::{Cause, ServiceError, Target};
use crate::stable_reader::stable_of;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_group::driver::{CommandError, TailPoint};
use balsa_storage::segments::SegmentsError;
use std::future::Future;

impl Reads<'_> {
    /// Where the log starts and ends: as a majority has it, or, if the caller takes a stale answer, as this node has
    /// it.
    ///
    /// # Errors
    /// If no majority answers.
    pub async fn tail(self, target: &Target, stale: bool) -> Result<TailPoint, ServiceError> {
        self.tail_of(target, stale).await.map_err(|cause| self.service.error_at(target, cause))
    }

    /// The last stable offset of a log that has reached `point`. Readers of committed records end there.
    ///
    /// # Errors
    /// If the local replica is gone.
    pub async fn stable_offset(self, target: &Target, point: TailPoint) -> Result<Offset, ServiceError> {
        self.stable_at(target, point).await.map_err(|cause| self.service.error_at(target, cause))
    }

    pub(super) async fn stable_at(self, target: &Target, point: TailPoint) -> Result<Offset, Cause> {
        let gone = || Cause::Command { what: target.to_string(), source: CommandError::NotHosted(target.group()) };
        let mut view = self.router.driver().view(target.group()).ok_or_else(gone)?;
        let view = view.wait_for(|view| view.tail >= point.tail).await.map_err(|_| gone())?;
        Ok(stable_of(&view).max(point.start).min(point.tail))
    }

    pub(super) async fn tail_of(self, target: &Target, stale: bool) -> Result<TailPoint, Cause> {
        let point = self.replica_tail(target, stale).await?;
        if point.start == Offset::ZERO || !self.router.may_be_archived(target.group()) {
            return Ok(point);
        }
        // The replica may just have received a snapshot, and not yet the list of what precedes it.
        let state = self.router.partition_at(target.group(), point.applied).await;
        let state = state.map_err(|source| Cause::Command { what: target.to_string(), source })?;
        Ok(TailPoint { start: point.start.min(state.start), ..point })
    }

    async fn replica_tail(self, target: &Target, stale: bool) -> Result<TailPoint, Cause> {
        let group = target.group();
        let not_hosted = || Cause::Command { what: target.to_string(), source: CommandError::NotHosted(group) };
        if !stale || self.router.lacks_start(group) {
            return self.router.driver().tail(group).await.map_err(|error| match error {
                error if error.is_replica_gone() => not_hosted(),
                error => self.service.route_failed(target.to_string(), group, RouteError::Here(error)),
            });
        }
        let view = self.router.driver().view(group).ok_or_else(not_hosted)?;
        let view = view.borrow();
        Ok(TailPoint { start: view.start, tail: view.tail, chain: view.chain, applied: view.applied })
    }

    /// The first offset whose append time is at or after `time`; the tail if nothing is that young.
    ///
    /// # Errors
    /// If no majority answers, or the segment can't be read.
    pub async fn offset_for_time(self, target: &Target, time: TimestampMs) -> Result<Offset, ServiceError> {
        let found = async {
            // The tail first: a record that was acknowledged before the call must be found.
            self.tail_of(target, false).await?;
            self.located(target, time).await
        };
        found.await.map_err(|cause| self.service.error_at(target, cause))
    }

    /// Where to look, from `from` on, for the first record whose producer gave it this time or a later one.
    pub(super) async fn made_at(self, target: &Target, time: TimestampMs, from: Offset) -> Result<Offset, Cause> {
        self.located_by(target, || self.router.offset_for_made(target.group(), time, from)).await
    }

    pub(super) async fn located_by<F>(self, target: &Target, locate: impl Fn() -> F) -> Result<Offset, Cause>
    where
        F: Future<Output = Result<Result<Offset, SegmentsError>, CommandError>>,
    {
        let mut tries = 0..MOVES_MAX;
        loop {
            let found = locate().await;
            match found.map_err(|source| Cause::Command { what: target.to_string(), source })? {
                Err(SegmentsError::Removed { .. }) if tries.next().is_some() => {} // trimmed meanwhile: located again
                found => return found.map_err(|source| Cause::of_read(target.to_string(), source)),
            }
        }
    }
}
