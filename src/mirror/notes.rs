//! What a mirror remembers about its source in the target's metadata.

use crate::decisions::copies::{digest, Items, Promoted};
use crate::target::PARTITIONS_AT_ONCE;
use crate::Result;
use balsa_client::Client;
use balsa_common::wire::internal::{mirror_note::Kind, target_topic::Stage, MirrorNote};
use futures::{stream, StreamExt};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// With the longest names, they still fit into one command.
const NOTES_AT_ONCE: usize = 100;

pub(crate) struct Notes {
    target: Client,
    cluster: String,
    /// Begins the id of each note, because a target may have several sources.
    prefix: String,
    /// Whether each promoted topic is from this source, by its id.
    origins: RefCell<BTreeMap<Vec<u8>, bool>>,
}

impl Notes {
    pub(crate) fn new(target: Client, cluster: &str) -> Notes {
        Notes { target, cluster: cluster.into(), prefix: digest(cluster)[..8].into(), origins: RefCell::default() }
    }

    pub(crate) async fn load(&self, kind: Kind) -> Result<Items> {
        let stored = self.target.mirror_notes(kind).await?;
        let item = |MirrorNote { name, id, value, .. }| {
            Some(((name, id.strip_prefix(&self.prefix)?.to_owned()), String::from_utf8_lossy(&value).into_owned()))
        };
        Ok(stored.into_iter().filter_map(item).collect())
    }

    /// Stores only the differences.
    pub(crate) async fn update(&self, kind: Kind, before: &Items, after: &Items) -> Result<()> {
        let removed = before.keys().filter(|item| !after.contains_key(item)).map(|item| (item.clone(), String::new()));
        let changed = after.iter().filter(|(item, value)| before.get(item) != Some(value));
        let changes = removed.chain(changed.map(|(item, value)| (item.clone(), value.clone())));
        let notes = changes.map(|((name, id), value)| MirrorNote {
            kind: kind.into(),
            name,
            id: format!("{}{id}", self.prefix),
            value: value.into(),
        });
        for notes in Vec::from_iter(notes).chunks(NOTES_AT_ONCE) {
            self.target.set_mirror_notes(notes.into()).await?;
        }
        Ok(())
    }

    /// A topic whose origin cannot be read counts too.
    pub(crate) async fn promoted(&self) -> Result<Promoted> {
        let mut topics = self.target.mirror_targets().await?;
        let mut local =
            BTreeSet::from_iter(topics.iter().filter(|it| it.stage() == Stage::Local).map(|it| it.name.clone()));
        topics.retain(|topic| topic.stage() == Stage::Promoted);
        let unknown = Vec::from_iter(topics.iter().filter(|it| !self.origins.borrow().contains_key(&it.id[..])));
        let lookups = stream::iter(unknown).for_each_concurrent(PARTITIONS_AT_ONCE, async |topic| {
            if let Ok(state) = self.target.change_copy(topic, 0, None).await {
                let is_ours = state.source_cluster.is_empty() || state.source_cluster == self.cluster;
                self.origins.borrow_mut().insert(topic.id.to_vec(), is_ours);
            }
        });
        lookups.await;
        let foreign = topics.extract_if(.., |topic| self.origins.borrow().get(&topic.id[..]) == Some(&false));
        local.extend(foreign.map(|topic| topic.name));
        Ok(Promoted { topics: topics.into_iter().map(|topic| topic.name).collect(), local })
    }
}
