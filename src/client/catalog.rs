//! Follows the catalog's changes as they come.

use super::{Client, ClientError, Leader, Outcome, Topic};
use balsa_common::backoff::Backoff;
use balsa_common::ids::{GroupId, NodeId, Revision};
use balsa_common::wire::{self, cluster_client::ClusterClient};
use tonic::Streaming;

impl Client {
    /// The catalog and every partition's leader as changes after a revision; after revision zero, the present state
    /// first.
    #[must_use]
    pub fn watch_catalog(&self, after: Revision) -> CatalogWatch {
        let synced = after > Revision::ZERO;
        CatalogWatch { client: self.clone(), after, synced, stream: None, backoff: Backoff::default() }
    }
}

/// One change of the catalog.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum CatalogChange {
    /// A topic was created or altered.
    TopicSet(Topic),
    /// A topic was deleted.
    TopicDeleted(String),
    /// A partition has another leader. An empty topic is the catalog itself.
    LeaderChanged {
        /// The topic.
        topic: String,
        /// The partition's number.
        partition: u32,
        /// Its group.
        group: GroupId,
        /// Its leader now.
        leader: Option<Leader>,
    },
    /// A node joined or moved.
    NodeSet {
        /// The node.
        node: NodeId,
        /// Where it listens for clients.
        address: String,
    },
    /// The present state has been told; changes follow.
    Synced,
}

/// The catalog's changes, resumed after the last one seen when the connection breaks.
#[derive(Debug)]
pub struct CatalogWatch {
    client: Client,
    after: Revision,
    /// The present state has been told whole; before that, there is nothing to resume from but zero.
    synced: bool,
    stream: Option<(String, Streaming<wire::CatalogEvent>)>,
    backoff: Backoff,
}

impl CatalogWatch {
    /// The revision of the last change given out: where a later watch resumes.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.after
    }

    /// Waits for the next change. Reconnects for as long as it takes.
    ///
    /// # Errors
    /// If the revision to resume from is too old: start again from zero.
    pub async fn next(&mut self) -> Result<(Revision, CatalogChange), ClientError> {
        loop {
            match self.next_on_this_stream().await {
                Ok(Some(change)) => return Ok(change),
                Ok(None) => {}
                Err(error) if error.is_passing() => {
                    let wait = self.backoff.next(self.client.shared.jitter.next());
                    tokio::time::sleep(wait).await;
                }
                Err(error) => return Err(error.of_nothing_sent()),
            }
        }
    }

    async fn next_on_this_stream(&mut self) -> Result<Option<(Revision, CatalogChange)>, ClientError> {
        let connections = &self.client.shared.connections;
        let (address, stream) = match &mut self.stream {
            Some(open) => open,
            closed => {
                let address = connections.any_server(None);
                let request = wire::WatchCatalogRequest { after_revision: self.after.0 };
                let call = |channel| async move { ClusterClient::new(channel).watch_catalog(request).await };
                let opened = connections.call(&address, call).await;
                let opened = opened.inspect_err(|error| connections.turn_from(&address, error))?;
                closed.insert((address, opened))
            }
        };
        let event = match stream.message().await {
            Ok(Some(event)) => event,
            ended => {
                let address = address.clone();
                self.stream = None;
                connections.next_turn(&address);
                return Err(match ended {
                    Err(status) => ClientError::from_status(&address, &status),
                    Ok(_) => ClientError::broken(&address, "the server ended it", Outcome::DidNotHappen),
                });
            }
        };
        self.backoff.reset();
        let revision = Revision(event.revision);
        let Some(change) = event.event.and_then(change_of) else { return Ok(None) };
        self.client.learn_change(&change);
        self.synced |= matches!(change, CatalogChange::Synced);
        if self.synced {
            self.after = self.after.max(revision);
        }
        Ok(Some((revision, change)))
    }
}

impl Client {
    fn learn_change(&self, change: &CatalogChange) {
        let connections = &self.shared.connections;
        match change {
            CatalogChange::TopicSet(topic) => connections.learn_topic(topic),
            CatalogChange::TopicDeleted(name) => connections.forget_topic(name),
            CatalogChange::LeaderChanged { topic, partition, leader: Some(leader), .. } => {
                connections.learn_leader(topic, *partition, leader);
            }
            CatalogChange::NodeSet { address, .. } => connections.learn_server(address),
            CatalogChange::LeaderChanged { .. } | CatalogChange::Synced => {}
        }
    }
}

fn change_of(event: wire::catalog_event::Event) -> Option<CatalogChange> {
    use wire::catalog_event::Event;
    Some(match event {
        Event::TopicSet(topic) => CatalogChange::TopicSet(Topic::from(topic)),
        Event::TopicDeleted(name) => CatalogChange::TopicDeleted(name),
        Event::LeaderChanged(changed) => CatalogChange::LeaderChanged {
            topic: changed.topic,
            partition: changed.partition,
            group: GroupId(changed.group),
            leader: changed.leader.as_ref().and_then(Leader::from_wire),
        },
        Event::NodeSet(node) => CatalogChange::NodeSet { node: NodeId(node.id), address: node.address },
        Event::Synced(_) => CatalogChange::Synced,
    })
}
