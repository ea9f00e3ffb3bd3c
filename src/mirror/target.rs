//! Operations on all partitions of a mirrored topic. `balsa restore --keep-offsets` uses them too.

use crate::Result;
use balsa_client::Client;
use balsa_common::wire::internal::copy_offsets_request::Offset;
use balsa_common::wire::internal::copy_request::{Change, Promote};
use balsa_common::wire::internal::{target_topic::Stage, CopyOffsetsRequest, CopyState, TargetTopic};
use futures::{stream, StreamExt, TryStreamExt};

/// The source cluster of a topic that is being restored.
pub const BACKUP: &str = "a backup";
pub(crate) const PARTITIONS_AT_ONCE: usize = 32;
pub(crate) const TOPICS_AT_ONCE: usize = 8;
/// With the longest metadata, they still fit into one command.
const OFFSETS_AT_ONCE: usize = 200;

async fn change_all(client: &Client, topic: &TargetTopic, change: Option<Change>) -> Result<Vec<CopyState>> {
    let calls = (0..topic.partitions).map(|number| client.change_copy(topic, number, change.clone()));
    Ok(stream::iter(calls).buffered(PARTITIONS_AT_ONCE).try_collect().await?)
}

/// By partition number.
pub async fn states(client: &Client, topic: &TargetTopic) -> Result<Vec<CopyState>> {
    change_all(client, topic, None).await
}

/// Moves a topic to a stage, unless it has reached that already.
pub async fn advance(client: &Client, topic: &mut TargetTopic, stage: Stage) -> Result<()> {
    if topic.stage() < stage {
        *topic = client.set_mirror_target(TargetTopic { stage: stage.into(), ..topic.clone() }, Vec::new()).await?;
    }
    Ok(())
}

/// Makes all partitions writable, and returns their states.
pub async fn promote(client: &Client, topic: &mut TargetTopic) -> Result<Vec<CopyState>> {
    advance(client, topic, Stage::Promoting).await?;
    let states = change_all(client, topic, Some(Change::Promote(Promote {}))).await?;
    advance(client, topic, Stage::Promoted).await?;
    Ok(states)
}

/// Returns how many offsets stay because a consumer committed them in the target.
pub async fn commit(client: &Client, group: &str, offsets: &[Offset], is_final: bool) -> Result<u64> {
    let mut own = 0;
    for offsets in offsets.chunks(OFFSETS_AT_ONCE) {
        let copied = client.copy_offsets(CopyOffsetsRequest { group: group.into(), offsets: offsets.into(), is_final });
        let about = format!("cannot copy the offsets of group {group:?}");
        own += copied.await.map_err(|error| balsa_pipe::exit::Failure::from(error).about(&about))?;
    }
    Ok(own)
}
