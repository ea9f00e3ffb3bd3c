//! Producer sessions: opened by an entry in the partition's own log, so that every replica knows them.

use super::append::check_name;
use super::Appends;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::Operation;
use balsa_client::Session;
use balsa_common::ids::TimestampMs;
use balsa_common::ids::{Offset, ProducerId};
use balsa_common::limits::{NAMED_SESSION_EXPIRY_MS, SESSION_EXPIRY_MS, SESSION_WINDOW_BATCHES};
use balsa_state::partition::{PartitionCommand, LEVEL_OF_INPUT_DIGESTS};

/// A session, and where it stands.
pub struct OpenedSession {
    pub log_time: TimestampMs,
    /// The session.
    pub session: Session,
    /// The log's tail after its last append; 0 if there was none.
    pub last_tail: Offset,
}

impl Appends<'_> {
    /// Opens a session in a partition. Opening a name again raises its epoch and keeps its sequences; an empty name is
    /// none.
    ///
    /// # Errors
    /// If the name is too long, the partition has too many sessions, or as for an append.
    pub async fn open_session(self, target: &Target, name: String) -> Result<OpenedSession, ServiceError> {
        self.service.access().permit_at(Operation::Write, target)?;
        let opened = self.open(target, name).await.map_err(|cause| self.service.error_at(target, cause));
        self.service.clients().note_session(target.group(), opened.as_ref().err());
        opened
    }

    async fn open(self, target: &Target, name: String) -> Result<OpenedSession, Cause> {
        let name = if name.is_empty() { None } else { Some(name) };
        let expires_after_ms = if name.is_some() { NAMED_SESSION_EXPIRY_MS } else { SESSION_EXPIRY_MS };
        if let Some(name) = &name {
            check_name("a session's name", name)?;
        }
        let (what, group) = (target.to_string(), target.group());
        let open = PartitionCommand::open_session(name.map(Into::into));
        let opened = self.service.replicate(&what, group, open).await?.reply;
        // Asked through the log as well: the replica that answers may lag behind the one that applied the opening.
        let queried = self.service.replicate(&what, group, PartitionCommand::query_session(opened.producer)).await?;
        let (last_tail, records) = queried.reply;
        let mut input_digest = None;
        if records > 0 && self.router.catalog().supports(LEVEL_OF_INPUT_DIGESTS) {
            let input = PartitionCommand::query_input(opened.producer);
            let (digest, covered) = self.service.replicate(&what, group, input).await?.reply;
            input_digest = (covered == records).then_some(digest);
        }
        let session = Session {
            producer_id: opened.producer.0,
            epoch: opened.epoch,
            next_sequence: opened.next_sequence,
            records,
            window_batches: SESSION_WINDOW_BATCHES as u32,
            expires_after_ms,
            input_digest,
        };
        Ok(OpenedSession { session, last_tail, log_time: queried.timestamp })
    }

    /// Forgets a session, so that its place is free at once.
    ///
    /// # Errors
    /// If it is not open under this epoch, or as for an append.
    pub async fn close_session(self, target: &Target, producer: ProducerId, epoch: u32) -> Result<(), ServiceError> {
        self.service.access().permit_at(Operation::Write, target)?;
        let close = async {
            let epoch =
                u16::try_from(epoch).map_err(|_| Cause::Invalid(format!("{epoch} is not a valid producer epoch")))?;
            self.service
                .replicate(&target.to_string(), target.group(), PartitionCommand::close_session(producer, epoch))
                .await
        };
        close.await.map(drop).map_err(|cause| self.service.error_at(target, cause))
    }
}
