//! Refuses a trim that would delete records on a full disk without freeing any space.
//!
//! The rest of a partly trimmed segment must be copied, so a trim frees nothing if that rest does not fit. This replica's
//! segments stand in for those of the others, which were sealed at the same size.

use super::Appends;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::Operation;
use balsa_common::ids::Offset;

impl Appends<'_> {
    /// Like [`Appends::trim`], for an operator who may be trying to free space.
    ///
    /// # Errors
    /// Also if a replica's disk is full, and only a larger trim would free space there. Nothing is trimmed then.
    pub async fn trim_unless_futile(self, target: &Target, offset: Offset) -> Result<Offset, ServiceError> {
        self.service.access().permit_at(Operation::Delete, target)?;
        let checked = self.check_frees_space(target, offset).await;
        checked.map_err(|cause| self.service.error_at(target, cause))?;
        self.trim(target, offset).await
    }

    async fn check_frees_space(self, target: &Target, offset: Offset) -> Result<(), Cause> {
        let (driver, group) = (self.router.driver(), target.group());
        let mut status = driver.status().await.map_err(|_| Cause::ShuttingDown)?;
        status.free.insert(self.router.node(), status.disk.free_bytes);
        let full = target.partition.members.nodes().into_iter().filter(|node| status.full.contains(node));
        let Some((free_bytes, node)) = full.filter_map(|node| Some((*status.free.get(&node)?, node))).min() else {
            return Ok(());
        };
        let elsewhere = || self.service.no_leader(target.to_string(), group);
        let start = driver.look(group, |view| view.start).ok_or_else(elsewhere)?;
        // Compacted records are not stored in the order of their offsets.
        if offset <= start || self.service.topics().gaps_in(group).is_some() {
            return Ok(());
        }
        // The journal and a new segment take some more before the copy begins.
        let room = free_bytes.saturating_sub(status.disk.reserve_bytes / 2) / 4 * 3;
        let least = driver.look_at_segments(group, move |segments| segments.trim_that_frees_space(start, room)).await;
        match least.map_err(|_| elsewhere())? {
            Some(least) if offset < least => Err(Cause::Invalid(format!(
                "{target} was not trimmed: node {node}'s disk is full, and a trim before offset {offset} would free no \
                 space; trim before offset {least} or a later one, or delete the records anyway with --force"
            ))),
            _ => Ok(()),
        }
    }
}
