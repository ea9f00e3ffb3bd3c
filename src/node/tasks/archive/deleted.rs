//! Deletes the objects of deleted topics. The catalog remembers such a topic until its folder has stayed empty for a while.

use super::{Archiver, Failure, LATE_PUTS_WITHIN, ROUND};
use balsa_common::ids::{GroupId, TopicId};
use balsa_common::telemetry::chain;
use balsa_group::driver::Leadership;
use balsa_server::archive::keys;
use balsa_state::catalog::ChangeArchive;
use std::collections::BTreeMap;
use tokio::time::{sleep, Instant};

impl Archiver {
    pub(super) async fn remove_deleted_topics(&self) {
        let mut emptied = BTreeMap::new();
        loop {
            sleep(2 * ROUND).await;
            let removed = match self.router.leadership(GroupId::CATALOG) {
                Some(leader) => self.remove_due(leader, &mut emptied).await,
                None => Ok(()),
            };
            self.service
                .archives()
                .report(GroupId::CATALOG, |it| it.failure = removed.err().map(|error| chain(&*error)));
        }
    }

    /// `emptied` says when each topic's folder was last emptied.
    async fn remove_due(&self, leader: Leadership, emptied: &mut BTreeMap<TopicId, Instant>) -> Result<(), Failure> {
        let catalog = self.router.catalog();
        let Some(archive) = catalog.archive() else { return Ok(()) };
        emptied.retain(|topic, _| archive.topics.contains(topic));
        // The clusters that this one was recovered from still have the topic, should they return.
        let keeps_inherited = archive.released_below == GroupId::default() && !archive.former.is_empty();
        for &topic in &archive.topics {
            if catalog.topic_by_id(topic).is_some()
                || emptied.get(&topic).is_some_and(|at| at.elapsed() < LATE_PUTS_WITHIN)
            {
                continue;
            }
            let bucket = self.checked_bucket().await?;
            for cluster in if keeps_inherited { vec![self.cluster()] } else { self.clusters() } {
                let mut token = None;
                loop {
                    let listing = bucket.list(&keys::of_topic(cluster, topic), token).await?;
                    bucket.delete(&listing.keys).await?;
                    token = listing.token;
                    if token.is_none() {
                        break;
                    }
                }
            }
            if emptied.insert(topic, Instant::now()).is_some() && !keeps_inherited {
                self.router.propose_as(leader, ChangeArchive::Forget(topic).change().command).await?;
            }
        }
        Ok(())
    }
}
