//! Operations on all partitions of a mirrored topic. `balsa restore --topic` uses them too.

use crate::decisions::offsets::{Committed, Offsets};
use crate::Result;
use balsa_client::Client;
use balsa_common::wire::internal::copy_offsets_request::Offset;
use balsa_common::wire::internal::copy_request::{Change, Promote};
use balsa_common::wire::internal::{
    copy_state::Phase, target_topic::Stage, CopyOffsetsRequest, CopyState, TargetTopic,
};
use balsa_state::consumers::NO_OFFSET;
use futures::{stream, StreamExt};
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) const PARTITIONS_AT_ONCE: usize = 32;
pub(crate) const TOPICS_AT_ONCE: usize = 16;
/// With the longest metadata, they still fit into one command.
pub(crate) const OFFSETS_AT_ONCE: usize = 200;

async fn change_all(client: &Client, topic: &TargetTopic, change: Option<Change>) -> Result<Vec<CopyState>> {
    let calls = (0..topic.partitions).map(|number| client.change_copy(topic, number, change.clone()));
    // A partition that fails does not hold back the others.
    let states: Vec<_> = stream::iter(calls).buffered(PARTITIONS_AT_ONCE).collect().await;
    Ok(states.into_iter().collect::<Result<_, _>>()?)
}

/// By partition number.
pub async fn states(client: &Client, topic: &TargetTopic) -> Result<Vec<CopyState>> {
    change_all(client, topic, None).await
}

/// The state of a partition that has begun, if there is one. It names the topic's source.
pub async fn first_state(client: &Client, topic: &TargetTopic) -> Result<CopyState> {
    let first = client.change_copy(topic, 0, None).await?;
    if first.phase() != Phase::NotBegun {
        return Ok(first);
    }
    Ok(states(client, topic).await?.into_iter().find(|it| it.phase() != Phase::NotBegun).unwrap_or(first))
}

/// Moves a topic to a stage, unless it has reached that already.
pub async fn advance(client: &Client, topic: &mut TargetTopic, stage: Stage) -> Result<()> {
    if topic.stage() < stage {
        *topic = client.set_mirror_target(TargetTopic { stage: stage.into(), ..topic.clone() }, Vec::new()).await?;
    }
    Ok(())
}

/// Returns how many offsets stay because a consumer committed them in the target.
pub async fn commit(client: &Client, group: &str, offsets: &[Offset], is_final: bool) -> Result<u64> {
    let mut own = 0;
    for offsets in offsets.chunks(OFFSETS_AT_ONCE) {
        let copied = client.copy_offsets(CopyOffsetsRequest {
            group: group.into(),
            offsets: offsets.into(),
            is_final,
            is_share: false,
        });
        let about = format!("cannot copy the offsets of group {group:?}");
        own += copied.await.map_err(|error| balsa_terminal::exit::Failure::from(error).about(&about))?;
    }
    Ok(own)
}

/// Makes all partitions writable. Afterwards the copied records no longer change, but the copied offsets can.
pub async fn promote_partitions(client: &Client, topic: &mut TargetTopic) -> Result<Vec<CopyState>> {
    advance(client, topic, Stage::Promoting).await?;
    change_all(client, topic, Some(Change::Promote(Promote {}))).await
}

#[derive(Default)]
pub(crate) struct TargetGroup {
    pub copied: Offsets,
    /// Committed by consumers of the target.
    pub own: Offsets,
    /// It has nothing but removed copies.
    pub is_unused: bool,
}

/// The consumer groups' offsets in these topics.
pub(crate) async fn groups(client: &Client, topics: &[TargetTopic]) -> Result<BTreeMap<String, TargetGroup>> {
    let names = BTreeMap::from_iter(topics.iter().map(|topic| (&topic.id[..], Rc::<str>::from(topic.name.as_str()))));
    let named = |offsets: Vec<Offset>| {
        let present = offsets.into_iter().filter(|it| it.offset != NO_OFFSET.0);
        Offsets::from_iter(present.filter_map(|Offset { topic_id, partition, offset, metadata }| {
            Some(((names.get(&topic_id[..])?.clone(), partition as i32), Committed { offset, metadata }))
        }))
    };
    let groups = client.copied_offsets().await?.into_iter();
    Ok(groups
        .map(|it| (it.name, TargetGroup { copied: named(it.copied), own: named(it.own), is_unused: it.is_unused }))
        .collect())
}
