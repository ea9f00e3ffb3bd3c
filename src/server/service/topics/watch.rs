//! Streams changes to the catalog and to partition leaders. A client can resume after a revision.

use super::Topics;
use crate::router::catalog_of;
use crate::service::{Cause, Service, ServiceError};
use balsa_access::{Kind, Operation};
use balsa_client::{CatalogChange, Leader};
use balsa_common::ids::{GroupId, Revision};
use balsa_state::catalog::{Catalog, CatalogEvent, Change, Node, TopicKind};
use std::time::Duration;
use tokio::sync::mpsc;

/// Changes that wait for the transport before the watcher waits.
const CHANGES_QUEUED_MAX: usize = 256;
const ISOLATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A change, and the revision that it made.
type Watched = Result<(Revision, CatalogChange), ServiceError>;

/// One watch under way.
struct Watcher {
    service: Service,
    changes: mpsc::Sender<Watched>,
    after: Revision,
}

impl Topics<'_> {
    /// Watches the catalog: all changes after a revision, as long as the node serves. After revision zero the present
    /// state comes first. The last word is an error: `Compacted` if the changes from there on are no longer kept.
    #[must_use]
    pub fn watch_catalog(self, after: Revision) -> mpsc::Receiver<Watched> {
        let (changes, changes_end) = mpsc::channel(CHANGES_QUEUED_MAX);
        tokio::spawn(Watcher { service: self.service.clone(), changes, after }.run());
        changes_end
    }
}

impl Watcher {
    async fn run(mut self) {
        if let Err(last_word) = self.follow().await {
            let _ = self.changes.send(Err(last_word)).await;
        }
    }

    /// Sends changes until nobody listens.
    async fn follow(&mut self) -> Result<(), ServiceError> {
        let mut catalog_view = self.service.router().catalog_view();
        while !self.changes.is_closed() {
            let catalog = catalog_of(&catalog_view.borrow_and_update());
            self.service.access().admit(Kind::Topic)?;
            if self.after == Revision::ZERO {
                self.send_present(&catalog).await;
            } else {
                let events = catalog.events_after(self.after);
                let events = events.map_err(|gone| Cause::Compacted { wanted: self.after.0, oldest: gone.oldest.0 })?;
                self.send_changes(&catalog, events).await;
            }
            tokio::select! {
                biased;
                _ = self.changes.closed() => {}
                () = self.service.stopped() => return Err(Cause::ShuttingDown.into()),
                changed = catalog_view.changed() => if changed.is_err() { break },
                () = self.isolated() => {
                    return Err(self.service.no_leader("the cluster metadata".to_owned(), GroupId::CATALOG).into());
                }
            }
        }
        Ok(())
    }

    /// Completes when this node may be missing changes that others have, so that the client turns to those.
    async fn isolated(&self) {
        loop {
            tokio::time::sleep(ISOLATION_CHECK_INTERVAL).await;
            if self.service.may_be_isolated() {
                return;
            }
        }
    }

    async fn send_present(&mut self, catalog: &Catalog) {
        let revision = catalog.revision();
        if revision == Revision::ZERO {
            return;
        }
        let nodes = catalog.nodes().map(|node| self.node_set(catalog, node));
        let topics = catalog
            .topics()
            .map(|topic| CatalogChange::TopicSet(self.service.topics().to_client_topic(catalog, topic)));
        let changes: Vec<CatalogChange> = nodes.chain(topics).chain([CatalogChange::Synced]).collect();
        for change in changes {
            self.send(revision, change).await;
        }
        self.after = revision;
    }

    async fn send_changes(&mut self, catalog: &Catalog, events: Vec<CatalogEvent>) {
        for changed in events {
            self.after = changed.revision;
            let Some(change) = self.to_client_change(catalog, changed.change) else { continue };
            self.send(changed.revision, change).await;
        }
    }

    /// A change as clients are told of it; `None` if what it is about is gone by now, which a later one tells.
    fn to_client_change(&self, catalog: &Catalog, change: Change) -> Option<CatalogChange> {
        Some(match change {
            Change::CatalogGroupSet => return None,
            Change::TopicSet { name, .. } => {
                CatalogChange::TopicSet(self.service.topics().to_client_topic(catalog, catalog.topic(&name)?))
            }
            Change::TopicDeleted { name, .. } => CatalogChange::TopicDeleted(name.to_string()),
            Change::LeaderChanged { topic, .. } if TopicKind::of(&topic) != TopicKind::Records => return None,
            Change::LeaderChanged { group, topic, partition, leader } => {
                let address = self.service.client_address(leader.node);
                let leader = Some(Leader { node: leader.node, term: leader.term, address });
                CatalogChange::LeaderChanged { topic: topic.to_string(), partition, group, leader }
            }
            Change::NodeSet { node } => self.node_set(catalog, catalog.node(node)?),
        })
    }

    async fn send(&self, revision: Revision, change: CatalogChange) {
        let topic = match &change {
            CatalogChange::TopicSet(topic) => Some(&topic.name),
            CatalogChange::TopicDeleted(topic) | CatalogChange::LeaderChanged { topic, .. } => Some(topic),
            CatalogChange::NodeSet { .. } | CatalogChange::Synced => None,
            other => unreachable!("no permission is defined for {other:?}"),
        };
        if topic.is_none_or(|topic| self.service.access().may(Operation::Describe, Kind::Topic, topic)) {
            let _ = self.changes.send(Ok((revision, change))).await; // `follow` notices that nobody listens
        }
    }

    fn node_set(&self, catalog: &Catalog, node: &Node) -> CatalogChange {
        CatalogChange::NodeSet { node: node.id, address: self.service.listed_address(catalog, node) }
    }
}

#[cfg(test)]
mod tests;
