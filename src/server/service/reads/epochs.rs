//! A partition's terms, and the offset at which each ends. Kafka consumers use them as leader epochs, to detect log truncation.

use super::Reads;
use crate::service::{Cause, ServiceError, Target};
use balsa_common::ids::{GroupId, LogIndex, Offset, Term};
use balsa_group::replica::Role;
use balsa_storage::segments::Walk;

/// The term of a local replica, which may have no leader.
pub struct LocalTerm {
    pub term: Term,
    pub is_leader: bool,
}

impl Reads<'_> {
    /// `None` if this node has no replica of the partition.
    #[must_use]
    pub fn local_term(self, target: &Target) -> Option<LocalTerm> {
        self.router
            .driver()
            .look(target.group(), |view| LocalTerm { term: view.term, is_leader: view.role == Role::Leader })
    }

    /// The term of the last leader that the catalog has recorded, or zero before the first. `None` if the partition is gone.
    #[must_use]
    pub fn recorded_term(self, group: GroupId) -> Option<Term> {
        Some(self.router.catalog().partition(group)?.leader.map_or(Term::ZERO, |leader| leader.term))
    }

    /// The last term up to `term` that the log has, and the offset at which the next one begins; the tail if none does.
    ///
    /// # Errors
    /// If this node does not lead the partition, or what is stored can't be read.
    pub async fn term_end(self, target: &Target, term: Term) -> Result<(Term, Offset), ServiceError> {
        let (point, group) = (self.agreed_tail(target).await?, target.group());
        let runs = self.router.driver().term_runs(group).await;
        let runs = runs.map_err(|source| Cause::Command { what: target.to_string(), source })?;
        let later = runs.partition_point(|(_, its)| *its <= term);
        let Some((first, _)) = runs.get(later) else {
            return Ok((term, point.tail));
        };
        let Some((_, found)) = later.checked_sub(1).map(|before| runs[before]) else {
            // It ended before the oldest entry.
            let archived = Box::pin(self.router.archived_term_end(group, term)).await;
            if let Some(end) = archived.map_err(|error| Cause::of_read(target.to_string(), error))? {
                return Ok(end);
            }
            let compacted =
                self.service.topics().compaction_of(target).map(|compaction| compaction.end_of_old_term(term));
            return Ok((term, compacted.unwrap_or_default().max(point.start)));
        };
        Ok((found, self.offset_of_entry(target, *first).await?))
    }

    /// The term in which the record at an offset was appended. `None` if it is compacted, only in the archive, or unreadable.
    pub async fn term_at(self, target: &Target, offset: Offset) -> Option<Term> {
        let runs = self.router.driver().term_runs(target.group()).await.ok()?;
        let clean = self.service.topics().compaction_of(target).map(|compaction| compaction.clean);
        if offset < self.router.partition(target.group())?.local_start().max(clean.unwrap_or_default()) {
            return None;
        }
        let mut runs = &runs[..];
        while runs.len() > 1 {
            let (earlier, later) = runs.split_at(runs.len() / 2);
            runs = if self.offset_of_entry(target, later[0].0).await.ok()? <= offset { later } else { earlier };
        }
        Some(runs.first()?.1)
    }

    async fn offset_of_entry(self, target: &Target, index: LogIndex) -> Result<Offset, ServiceError> {
        let group = target.group();
        let mut walk = Walk::new(group, LogIndex(index.0 - 1), index, u64::MAX, None);
        match self.service.verification().walked(group, &mut walk).await? {
            (_, Some(damage)) => Err(Cause::Storage { what: target.to_string(), source: damage.error }.into()),
            (_, None) if walk.is_done() => Ok(walk.sum().from),
            (_, None) => Err(Cause::Overloaded(format!("{target} was trimmed during the request")).into()),
        }
    }
}
