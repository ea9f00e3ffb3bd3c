//! Deletes the objects of deleted topics. The catalog remembers such a topic until its folder has stayed empty for a while.
//!
//! The folder must first stay unchanged for the deletion delay. Otherwise a cluster on a copy of these disks still uses it.

use super::{Archiver, Failure, LATE_PUTS_WITHIN, ROUND};
use balsa_archive::keys::{self, Note};
use balsa_common::ids::{ClusterId, GroupId, TimestampMs, TopicId};
use balsa_common::telemetry::chain;
use balsa_group::driver::Leadership;
use balsa_state::catalog::ChangeArchive;
use std::collections::BTreeMap;
use tokio::time::{sleep, Instant};

/// What this node knows of a deleted topic's folder.
#[derive(Clone, Copy)]
enum Stage {
    /// With the digest of its keys, and since when it has had them.
    Waiting(u64, TimestampMs),
    Forked(Instant),
    Emptying,
    Emptied(Instant),
}

impl Archiver {
    pub(super) async fn remove_deleted_topics(&self) {
        let mut stages = BTreeMap::new();
        loop {
            sleep(2 * ROUND).await;
            let removed = match self.router.leadership(GroupId::CATALOG) {
                Some(leader) => self.remove_due(leader, &mut stages).await,
                None => Ok(()),
            };
            self.service
                .archives()
                .report(GroupId::CATALOG, |it| it.failure = removed.err().map(|error| chain(&*error)));
        }
    }

    async fn remove_due(&self, leader: Leadership, stages: &mut BTreeMap<TopicId, Stage>) -> Result<(), Failure> {
        let catalog = self.router.catalog();
        let Some(archive) = catalog.archive() else { return Ok(()) };
        stages.retain(|topic, _| archive.topics.contains(topic));
        for &topic in archive.topics.iter().filter(|topic| catalog.topic_by_id(**topic).is_none()) {
            // The clusters that this one was recovered from still have the topic, should they return.
            let keeps_inherited = !archive.is_released(topic, GroupId::CATALOG) && !archive.former.is_empty();
            let clusters = if keeps_inherited { vec![self.cluster()] } else { catalog.archive_clusters() };
            let (now, stage) = (self.router.driver().status().await?.time, stages.get(&topic).copied());
            let is_over = |since: TimestampMs| now.0.saturating_sub(since.0) >= archive.delay_ms();
            let next = match stage {
                Some(Stage::Waiting(_, since)) if !is_over(since) => continue,
                Some(Stage::Forked(at) | Stage::Emptied(at)) if at.elapsed() < LATE_PUTS_WITHIN => continue,
                Some(Stage::Emptying | Stage::Emptied(_)) => {
                    self.empty(&clusters, topic).await?;
                    if matches!(stage, Some(Stage::Emptied(_))) && !keeps_inherited {
                        self.router.propose_as(leader, ChangeArchive::Forget(topic).change().command).await?;
                    }
                    Stage::Emptied(Instant::now())
                }
                _ => match self.watch_folder(topic, stage, now).await? {
                    Stage::Waiting(_, since) if is_over(since) => Stage::Emptying,
                    stage => stage,
                },
            };
            stages.insert(topic, next);
        }
        let Some((topic, _)) = stages.iter().find(|(_, it)| matches!(it, Stage::Forked(_))) else { return Ok(()) };
        let folder = keys::of_topic(self.cluster(), *topic);
        Err(format!("{folder} has objects from another history; delete it yourself if no cluster uses it").into())
    }

    async fn watch_folder(&self, topic: TopicId, known: Option<Stage>, now: TimestampMs) -> Result<Stage, Failure> {
        let (bucket, folder) = (self.checked_bucket().await?, keys::of_topic(self.cluster(), topic));
        let (mut digest, mut notes, mut is_forked, forked) = (0, BTreeMap::new(), false, Note::Forked.key("/"));
        let add = |key: String, _| match Note::parse(&folder, &key) {
            Some(Note::Deleted(digest, since)) => drop(notes.insert(digest, since)),
            _ => {
                is_forked |= key.ends_with(&forked);
                digest ^=
                    u64::from_le_bytes(*blake3::hash(key.as_bytes()).as_bytes().first_chunk().expect("it has 32"));
            }
        };
        bucket.list_all(&folder, add).await?;
        Ok(match (notes.get(&digest), known) {
            _ if is_forked => Stage::Forked(Instant::now()),
            (Some(since), _) => Stage::Waiting(digest, *since),
            (None, Some(Stage::Waiting(same, since))) if same == digest => Stage::Waiting(digest, since),
            _ => {
                // A full bucket needs its deletions. Without the note, the next leader only waits longer.
                let _ = bucket.write_note(&Note::Deleted(digest, now).key(&folder)).await;
                Stage::Waiting(digest, now)
            }
        })
    }

    async fn empty(&self, clusters: &[ClusterId], topic: TopicId) -> Result<(), Failure> {
        let bucket = self.checked_bucket().await?;
        for &cluster in clusters {
            let mut token = None;
            loop {
                let listing = bucket.list(&keys::of_topic(cluster, topic), token).await?;
                bucket.delete(&Vec::from_iter(listing.objects.into_iter().map(|(key, _)| key))).await?;
                token = listing.token;
                if token.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }
}
