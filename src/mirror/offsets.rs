//! Copies committed offsets. None is above the end of its copy, where a consumer would be out of range.

use crate::source::{check, SourceGroup};
use crate::supervisor::{Key, Mirror};
use crate::target::{self, TOPICS_AT_ONCE};
use crate::Result;
use balsa_common::wire::internal::copy_offsets_request::Offset;
use bytes::Bytes;
use futures::{stream, StreamExt};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(1);
/// Unchanged offsets are sent again too, in case the target has lost them.
const RESEND_INTERVAL: Duration = Duration::from_secs(60);

/// The target's topic id and end offset for each partition.
pub(crate) type Ends = BTreeMap<Key, (Bytes, u64)>;

fn offsets_of(group: &SourceGroup, ends: &Ends) -> Result<Vec<Offset>> {
    let mut offsets = Vec::new();
    for (topic, committed) in &group.offsets {
        let Some((topic_id, end)) = ends.get(&(topic.as_str().into(), committed.partition_index)) else { continue };
        check(committed.error_code, || format!("read the offsets of group {:?}", group.name))?;
        offsets.extend(u64::try_from(committed.committed_offset).map(|offset| Offset {
            topic_id: topic_id.clone(),
            partition: committed.partition_index as u32,
            offset: offset.min(*end),
            metadata: committed.metadata.clone().unwrap_or_default(),
        }));
    }
    Ok(offsets)
}

impl Mirror {
    pub fn verified_ends(&self) -> Ends {
        let active = self.active.borrow();
        active.iter().filter_map(|(key, it)| Some((key.clone(), (it.topic.id.clone(), it.verified_end()?)))).collect()
    }

    pub async fn follow_offsets(&self) {
        let (mut sent, mut cleared, mut history) = (BTreeMap::new(), Instant::now(), None);
        loop {
            sleep(INTERVAL).await;
            if cleared.elapsed() >= RESEND_INTERVAL || history != self.history.get() {
                (sent, cleared, history) = (BTreeMap::new(), Instant::now(), self.history.get());
            }
            let groups = self.source.groups(&self.args.groups, false).await;
            let (groups, ends) =
                (groups.inspect_err(|it| self.warn(it.message())).unwrap_or_default(), self.verified_ends());
            let copies = groups.into_iter().map(async |group| -> Result<_> {
                let offsets = offsets_of(&group, &ends)?;
                // A group with its own offsets may be deleted at any time, and then needs the copies.
                let is_copied = sent.get(&group.name) == Some(&offsets) || self.commit(&group, &offsets, false).await?;
                Ok((group.name, if is_copied { offsets } else { Vec::new() }))
            });
            let copies: Vec<_> = stream::iter(copies).buffer_unordered(TOPICS_AT_ONCE).collect().await;
            sent = copies.into_iter().filter_map(|copy| copy.inspect_err(|it| self.warn(it.message())).ok()).collect();
        }
    }

    /// Copies all offsets now, and names the groups that keep their own.
    pub async fn copy_offsets(&self, groups: &[SourceGroup], ends: &Ends, is_final: bool) -> Result<()> {
        for group in groups {
            for (topic, committed) in group.offsets.iter().filter(|_| !group.has_members) {
                let (number, offset) = (committed.partition_index, committed.committed_offset);
                if let Some((_, end)) = ends.get(&(topic.as_str().into(), number)).filter(|it| (it.1 as i64) < offset) {
                    self.warn(&format!(
                        "group {:?} is at offset {offset} of {topic}/{number}, but gets {end}, where the copy ends",
                        group.name
                    ));
                }
            }
            if group.is_share {
                self.warn(&format!("share group {:?} is not copied, and starts afresh in the target", group.name));
            }

            self.commit(group, &offsets_of(group, ends)?, is_final).await?;
        }
        Ok(())
    }

    /// Returns whether the target took all of them.
    async fn commit(&self, group: &SourceGroup, offsets: &[Offset], is_final: bool) -> Result<bool> {
        let own = target::commit(&self.target, &group.name, offsets, is_final).await?;
        if own > 0 {
            self.warn(&format!("group {:?} has committed offsets in the target, and keeps them", group.name));
        }
        Ok(own == 0)
    }
}
