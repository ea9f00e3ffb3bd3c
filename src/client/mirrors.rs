//! The calls through which `balsa mirror` writes.

use super::channel::Channel;
use super::{Client, ClientError, Repeat, STATUS_BYTES_MAX};
use balsa_common::wire::internal::{self as wire, copy_request::Change, mirrors_client::MirrorsClient, TargetTopic};

fn mirrors(channel: Channel) -> MirrorsClient<Channel> {
    MirrorsClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX)
}

#[doc(hidden)]
impl Client {
    pub async fn mirror_targets(&self) -> Result<Vec<TargetTopic>, ClientError> {
        let call = |channel, request| async move { mirrors(channel).list_targets(request).await };
        Ok(self.ask(None, wire::ListTargetsRequest {}, call).await?.topics)
    }

    pub async fn set_mirror_target(
        &self,
        topic: TargetTopic,
        settings: Vec<wire::set_target_request::Setting>,
    ) -> Result<TargetTopic, ClientError> {
        self.change_mirror_target(wire::SetTargetRequest { topic: Some(topic), settings, is_renumbered: false }).await
    }

    pub async fn change_mirror_target(&self, request: wire::SetTargetRequest) -> Result<TargetTopic, ClientError> {
        let call = |channel, request| async move { mirrors(channel).set_target(request).await };
        self.call(None, Repeat::Harmless, request, call).await
    }

    /// Without a change, it only returns the partition's state.
    pub async fn change_copy(
        &self,
        topic: &TargetTopic,
        partition: u32,
        change: Option<Change>,
    ) -> Result<wire::CopyState, ClientError> {
        let request = wire::CopyRequest { topic: topic.name.clone(), topic_id: topic.id.clone(), partition, change };
        let call = |channel, request| async move { mirrors(channel).copy(request).await };
        self.call(Some((&topic.name, partition)), Repeat::Harmless, request, call).await
    }

    /// Returns how many offsets stay because a consumer committed them in this cluster.
    pub async fn copy_offsets(&self, request: wire::CopyOffsetsRequest) -> Result<u64, ClientError> {
        let call = |channel, request| async move { mirrors(channel).copy_offsets(request).await };
        Ok(self.call(None, Repeat::Harmless, request, call).await?.own)
    }

    pub async fn copied_offsets(&self) -> Result<Vec<wire::copied_offsets::Group>, ClientError> {
        let call = |channel, request| async move { mirrors(channel).list_copied_offsets(request).await };
        Ok(self.ask(None, wire::ListCopiedOffsetsRequest {}, call).await?.groups)
    }

    pub async fn mirror_notes(&self, kind: wire::mirror_note::Kind) -> Result<Vec<wire::MirrorNote>, ClientError> {
        let call = |channel, request| async move { mirrors(channel).list_mirror_notes(request).await };
        Ok(self.ask(None, wire::ListMirrorNotesRequest { kind: kind.into() }, call).await?.notes)
    }

    pub async fn set_mirror_notes(&self, notes: Vec<wire::MirrorNote>) -> Result<(), ClientError> {
        let call = |channel, request| async move { mirrors(channel).set_mirror_notes(request).await };
        self.call(None, Repeat::Harmless, wire::MirrorNotes { notes, are_supported: false }, call).await.map(drop)
    }
}
