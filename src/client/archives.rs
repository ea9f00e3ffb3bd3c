//! The calls of `balsa archive`.

use super::channel::Channel;
use super::{Client, ClientError, Repeat, STATUS_BYTES_MAX};
use balsa_common::wire::internal::{self as wire, archives_client::ArchivesClient, change_archive_request::Change};

fn archives(channel: Channel) -> ArchivesClient<Channel> {
    ArchivesClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX)
}

#[doc(hidden)]
impl Client {
    pub async fn archive(&self, stale: bool) -> Result<wire::ArchiveState, ClientError> {
        let call = |channel, request| async move { archives(channel).get_archive(request).await };
        self.ask(None, wire::GetArchiveRequest { stale }, call).await
    }

    pub async fn change_archive(&self, change: Change) -> Result<wire::ArchiveState, ClientError> {
        let call = |channel, request| async move { archives(channel).change_archive(request).await };
        // One long attempt, so that the nodes have time to say why the bucket fails.
        self.call(None, Repeat::Harmful, wire::ChangeArchiveRequest { change: Some(change) }, call).await
    }

    pub async fn tiers(&self, topic: &str, partition: u32) -> Result<wire::Tiers, ClientError> {
        let call = |channel, request| async move { archives(channel).describe_tiers(request).await };
        self.ask(Some((topic, partition)), wire::DescribeTiersRequest { topic: topic.into(), partition }, call).await
    }

    pub async fn release_objects(
        &self,
        topic: &str,
        partition: u32,
        confirmed: Option<u64>,
    ) -> Result<wire::ReleasedObjects, ClientError> {
        let call = |channel, request| async move { archives(channel).release_objects(request).await };
        self.ask(
            Some((topic, partition)),
            wire::ReleaseObjectsRequest { topic: topic.into(), partition, confirmed },
            call,
        )
        .await
    }

    /// Verifies the object that follows the entry with index `after`.
    pub async fn verify_object(
        &self,
        topic: &str,
        partition: u32,
        after: u64,
    ) -> Result<wire::VerifiedObject, ClientError> {
        let call = |channel, request| async move { archives(channel).verify_object(request).await };
        self.ask(Some((topic, partition)), wire::VerifyObjectRequest { topic: topic.into(), partition, after }, call)
            .await
    }
}
