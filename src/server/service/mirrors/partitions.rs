//! Changes a mirrored partition, on its leader.
//!
//! A command that finds another end offset or phase is no error: another mirror or a promotion came first, and the caller
//! continues from the state that it gets.

use super::{refused, topic_with, Mirrors};
use crate::router::{CommitMark, RouteError};
use crate::service::error::at_most;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::{Kind, Operation};
use balsa_batch::{self as batch, PackedError};
use balsa_common::ids::{Offset, ProducerId, TimestampMs, TopicId};
use balsa_common::level::Level;
use balsa_common::limits::ENTRY_COMMANDS_MAX;
use balsa_common::results::{CommandResult, MirrorRejection, Rejection};
use balsa_group::driver::{Append, CommandError, Waiter};
use balsa_state::catalog::MirrorStage;
use balsa_state::partition::{
    Guards, LastBatch, Mirror, MirrorCommand, MirrorReport, MirrorSource, MirroredBatch, PartitionView,
    LEVEL_OF_GUARDS, MIRROR_TEXT_BYTES_MAX,
};
use bytes::Bytes;
use tokio::sync::oneshot;

const LEVEL_OF_APPEND_TIMES: Level = Level(7);

pub struct CopiedBatch {
    /// If it is empty, a marker is appended just before `end`. Consumers that read up to the end offset would stall at a gap.
    pub batch: Bytes,
    pub end: Offset,
    pub last: LastBatch,
    pub skips: bool,
    /// Encoded; empty if it has none.
    pub guards: Bytes,
}

pub struct CopiedPartition {
    pub start: Offset,
    pub tail: Offset,
    /// With the leader's latest progress.
    pub mirror: Option<Mirror>,
    pub lag_ms: u64,
}

impl Mirrors<'_> {
    /// # Errors
    /// If there is no such partition, or its topic has another id.
    pub async fn target(self, topic: &str, id: TopicId, partition: u32) -> Result<Target, ServiceError> {
        self.service.access().permit(Operation::Describe, Kind::Topic, topic)?;
        if topic_with(&self.router.catalog(), topic, id).is_err() {
            topic_with(&*self.service.newest_catalog().await?, topic, id)?;
        }
        let target = self.service.target_for(Operation::Describe, topic, partition).await?;
        (target.topic_id() == id).then_some(target).ok_or_else(|| Cause::UnknownTopic(topic.into()).into())
    }

    /// The linearizable state.
    ///
    /// # Errors
    /// If this node does not lead the partition, or no majority answers.
    pub async fn describe(self, target: &Target) -> Result<CopiedPartition, ServiceError> {
        let point = self.service.reads().agreed_tail(target).await?;
        if let Some(mut view) = self.router.driver().view(target.group()) {
            let _ = view.wait_for(|view| view.applied >= point.applied).await.is_ok();
        }
        self.local_state(target)
    }

    /// # Errors
    /// If the partition has other records, or its topic is not being copied.
    pub async fn begin(
        self,
        target: &Target,
        source: MirrorSource,
        start: Offset,
    ) -> Result<CopiedPartition, ServiceError> {
        self.permit(&target.topic.name)?;
        at_most("the source's cluster id in bytes", source.cluster.len(), MIRROR_TEXT_BYTES_MAX)?;
        match self.service.newest_catalog().await?.mirror_stage(target.topic_id()) {
            // An unfinished promotion may still need a partition that was added. Those that it has promoted refuse.
            Some(MirrorStage::Copying | MirrorStage::Promoting) => {
                self.commit(target, vec![MirrorCommand::Begin { source, start }]).await
            }
            Some(_) => Err(refused(&target.to_string(), MirrorRejection::Promoted)),
            None => Err(refused(&target.to_string(), MirrorRejection::NotACopy)),
        }
    }

    /// Appends batches after `report.end`, follows the source's start, and notes the report.
    ///
    /// # Errors
    /// As for an append. Some of the batches may have been appended.
    pub async fn append(
        self,
        target: &Target,
        mut batches: Vec<CopiedBatch>,
        source_start: Offset,
        mut report: MirrorReport,
    ) -> Result<CopiedPartition, ServiceError> {
        self.permit(&target.topic.name)?;
        at_most("the number of batches", batches.len(), ENTRY_COMMANDS_MAX)?;
        at_most("the problem in bytes", report.problem.len(), MIRROR_TEXT_BYTES_MAX)?;
        if !self.router.catalog().supports(LEVEL_OF_GUARDS) {
            batches.iter_mut().for_each(|it| it.guards.clear());
        }
        if batches.iter().any(|it| !it.guards.is_empty()) {
            self.service.appends().pages_with_room(target, true).await?;
        }
        let earliest = self.earliest_append_time(target, report.end, &batches).await?;
        let _room = self.service.memory().room_to_append(batches.iter().map(|it| it.batch.len()).sum()).await?;
        let (expected_end, view) = (report.end, self.view(target)?);
        report.end = batches.last().map_or(expected_end, |last| last.end);
        let appends = match batches.iter().any(|it| batch::is_packed(&it.batch)) {
            true => self.service.compute_large(move || to_commands(expected_end, earliest, batches)).await??,
            false => to_commands(expected_end, earliest, batches)?,
        };
        // The trim comes first too, because it may be the way out of a full disk.
        let trim = |is_needed: bool| is_needed.then_some(MirrorCommand::Trim { offset: source_start });
        let mut commands = Vec::from_iter(trim(source_start.min(expected_end) > view.start));
        commands.extend(appends);
        commands.extend(trim(source_start.min(report.end) > expected_end));
        if view.mirror.is_none_or(|stored| self.must_store(target, &stored, &report)) {
            commands.push(MirrorCommand::Report(report.clone()));
        }
        let state = self.commit(target, commands).await?;
        if state.mirror.is_some_and(|it| it.end == report.end && it.is_read_only() && it.problem.is_empty()) {
            self.remember(target.group(), &report);
        }
        self.local_state(target)
    }

    /// The lowest append time for batches that follow `end`. `None` if they get their log time instead.
    async fn earliest_append_time(
        self,
        target: &Target,
        end: Offset,
        batches: &[CopiedBatch],
    ) -> Result<Option<TimestampMs>, ServiceError> {
        // A node of the previous release would drop the times when it compacts.
        let is_kept = self.router.catalog().supports(LEVEL_OF_APPEND_TIMES);
        if !is_kept || batches.iter().all(|it| batch::append_time(&it.batch).is_none()) {
            return Ok(None);
        }
        if self.view(target)?.tail < end {
            self.describe(target).await?;
        }
        let view = self.view(target)?;
        let last = self.service.reads().last_append_time(target, view.start..end.min(view.tail)).await;
        Ok(Some(last.map_err(|cause| self.service.error_at(target, cause))?.unwrap_or_default()))
    }

    /// # Errors
    /// If the topic's promotion has not begun, or as for an append.
    pub async fn promote(self, target: &Target) -> Result<CopiedPartition, ServiceError> {
        self.permit(&target.topic.name)?;
        let catalog = self.service.newest_catalog().await?;
        let topic = topic_with(&catalog, &target.topic.name, target.topic_id())?;
        if catalog.mirror_stage(topic.id) < Some(MirrorStage::Promoting) {
            return Err(refused(&target.to_string(), MirrorRejection::NotACopy));
        }
        let command = MirrorCommand::Promote { as_of: catalog.revision(), has_log_time: topic.settings.has_log_time };

        self.service.access().audited(format!("promote {target}"), self.commit(target, vec![command])).await
    }

    /// Proposes the commands in order, and waits until the local replica shows them all.
    pub(super) async fn commit(
        self,
        target: &Target,
        commands: Vec<MirrorCommand>,
    ) -> Result<CopiedPartition, ServiceError> {
        let group = target.group();
        let leadership = self.router.leadership(group).ok_or_else(|| self.no_leader(target))?;
        let to_append = |command: MirrorCommand| {
            let ((reply, outcome), term) = (oneshot::channel(), Some(leadership.term));
            (Append { group, term, commands: command.encoded().into(), waiter: Waiter::Once(reply) }, outcome)
        };
        let (mut appends, outcomes): (Vec<_>, Vec<_>) = commands.into_iter().map(to_append).unzip();
        // A shutdown drops the rest, which their outcomes report.
        let _ = self.router.driver().append_all(&mut appends).await;
        drop(appends);
        let mut last = None;
        for outcome in outcomes {
            let outcome = outcome.await.unwrap_or(Err(CommandError::ShuttingDown { handed_over: true }));
            last = outcome.as_ref().ok().map(|committed| CommitMark::of(group, committed));
            if !outcome.as_ref().is_ok_and(|committed| was_overtaken(committed.result)) {
                self.service.appends().receipt(target, outcome.map_err(RouteError::from))?;
            }
        }
        if let Some(mark) = last {
            self.router.await_applied(mark).await;
        }
        self.local_state(target)
    }

    fn local_state(self, target: &Target) -> Result<CopiedPartition, ServiceError> {
        let view = self.view(target)?;
        let mirror = view.mirror.map(|stored| self.with_progress(target.group(), &stored));
        let lag_ms = mirror.as_ref().map_or(0, |mirror| self.lag_ms(mirror));
        Ok(CopiedPartition { start: view.start, tail: view.tail, mirror, lag_ms })
    }

    fn view(self, target: &Target) -> Result<PartitionView, ServiceError> {
        self.router.partition(target.group()).ok_or_else(|| self.no_leader(target))
    }

    fn no_leader(self, target: &Target) -> ServiceError {
        self.service.error_at(target, self.service.no_leader(target.to_string(), target.group()))
    }
}

fn was_overtaken(result: CommandResult) -> bool {
    let CommandResult::Rejected(rejection) = result else { return false };
    matches!(
        rejection,
        Rejection::WrongExpectedOffset { .. }
            | Rejection::Mirror(MirrorRejection::Promoted | MirrorRejection::Diverged)
    )
}

/// Validates the batches. The topic's limits do not apply: the source may have had others when it took them.
///
/// It raises append times that are below `earliest` or fall. After a batch without one, all get their log time.
fn to_commands(
    mut expected_end: Offset,
    mut earliest: Option<TimestampMs>,
    batches: Vec<CopiedBatch>,
) -> Result<Vec<MirrorCommand>, Cause> {
    let to_command = |CopiedBatch { batch, end, last, skips, guards }| {
        let (offsets, batch) = if batch.is_empty() {
            let marker = batch::marker((ProducerId(0), 0), true, TimestampMs(last.timestamp.max(0) as u64));
            (end.0.checked_sub(1).map(|offset| Offset(offset)..end), Ok::<_, PackedError>(marker))
        } else {
            let own = batch::append_time(&batch);
            earliest = earliest.zip(own).map(|(earliest, own)| earliest.max(own));
            let dated = |batch| if own == earliest { batch } else { batch::with_append_time(&batch, earliest) };
            (batch::offsets_of(&batch), batch::admit_mirrored(batch).map(dated))
        };
        let batch = batch?;
        let offsets = offsets.filter(|offsets| offsets.start >= expected_end && offsets.end == end);
        let offset = offsets.ok_or_else(|| Cause::Invalid("the offsets of the batches do not ascend".into()))?.start;
        let expected_end = std::mem::replace(&mut expected_end, end);
        let append = MirroredBatch { expected_end, offset, last, skips, batch };
        if guards.is_empty() {
            return Ok(MirrorCommand::Append(append));
        }
        let guards = Guards::decode(&guards).map_err(|error| Cause::Invalid(error.to_string()))?;
        Ok(MirrorCommand::GuardedAppend(guards, append))
    };
    batches.into_iter().map(to_command).collect()
}
