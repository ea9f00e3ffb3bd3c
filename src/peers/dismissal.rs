//! Notifies a connecting node that its data directory must never serve again, and handles the same notice about this
//! node.
//!
//! Such nodes may form a majority of the cluster as they remember it, and would acknowledge records that no other node
//! has.

use super::sequences::RolledBack;
use super::{wire, PeerIdentity, Peers};
use balsa_common::ids::NodeId;
use futures::future::join_all;
use parking_lot::Mutex;
use std::sync::OnceLock;
use std::time::Duration;
use tonic::{Code, Status};

/// How the refusals begin.
const GIVEN_UP: &str = "given up: ";
const REPLACED: &str = "it was replaced: ";
/// How long a node that starts waits for its first word with the others. The simulator has no time to spare.
const FIRST_CONTACT_WITHIN: Duration = Duration::from_millis(if cfg!(madsim) { 100 } else { 500 });

/// Why a directory must not serve, each with the reason in words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Dismissal {
    /// A recovery continued without it.
    GivenUp(String),
    /// The catalog has given its node id to another incarnation. No command gives it back.
    Replaced(String),
    /// It holds less than it has acknowledged.
    RolledBack(String),
}

impl Dismissal {
    pub(super) fn replaced(node: NodeId) -> Dismissal {
        Dismissal::Replaced(format!("{REPLACED}node {node} has another data directory now"))
    }

    pub(super) fn rolled_back(witness: NodeId, error: RolledBack) -> Dismissal {
        Dismissal::RolledBack(format!("according to node {witness}, {error}"))
    }

    pub(super) fn to_wire(&self) -> Status {
        match self {
            Dismissal::GivenUp(reason) | Dismissal::Replaced(reason) => {
                Status::not_found(format!("{GIVEN_UP}{reason}"))
            }
            Dismissal::RolledBack(reason) => Status::data_loss(reason.clone()),
        }
    }

    fn from_wire(status: &Status) -> Option<Dismissal> {
        match (status.code(), status.message().strip_prefix(GIVEN_UP)) {
            (Code::NotFound, Some(reason)) if reason.starts_with(REPLACED) => {
                Some(Dismissal::Replaced(reason.to_owned()))
            }
            (Code::NotFound, Some(reason)) => Some(Dismissal::GivenUp(reason.to_owned())),
            (Code::DataLoss, _) => Some(Dismissal::RolledBack(status.message().to_owned())),
            _ => None,
        }
    }
}

#[derive(Default)]
pub(super) struct Dismissals {
    /// The clusters and incarnations that unsafe recoveries have retired.
    given_up: Mutex<Vec<[u8; 16]>>,
    /// What another node said of this one.
    heard: OnceLock<Dismissal>,
}

impl Dismissals {
    /// What a caller is told if a recovery has given it up.
    pub fn given_up(&self, hello: &wire::Hello, me: &PeerIdentity) -> Option<Dismissal> {
        let ids = self.given_up.lock();
        let is_named = ids.iter().any(|id| id[..] == hello.cluster_id[..] || id[..] == hello.incarnation[..]);
        is_named.then(|| {
            let (node, cluster) = (hello.node_id, me.cluster_id);
            Dismissal::GivenUp(format!("cluster {cluster} was recovered without this directory of node {node}"))
        })
    }

    /// Another node has refused this one.
    pub fn hear(&self, refusal: &Status) {
        if let Some(dismissal) = Dismissal::from_wire(refusal) {
            let _ = self.heard.set(dismissal);
        }
    }
}

impl Peers {
    /// Sets the clusters and incarnations that the catalog lists as retired.
    pub fn set_given_up(&self, ids: Vec<[u8; 16]>) {
        *self.shared.dismissals.given_up.lock() = ids;
    }

    /// Why this node must not serve, if another one said so.
    #[must_use]
    pub fn dismissal(&self) -> Option<&Dismissal> {
        self.shared.dismissals.heard.get()
    }

    /// The nodes that were refused because they hold less than they have acknowledged, and are still missing.
    #[must_use]
    pub fn rolled_back(&self) -> Vec<NodeId> {
        let missing = self.shared.directory.all().into_iter().filter(|peer| !peer.is_up());
        let known = missing.filter_map(|peer| Some((peer.node, peer.known.borrow().incarnation()??)));
        known.filter(|(node, life)| self.shared.sequences.is_rolled_back(*node, *life)).map(|(node, _)| node).collect()
    }

    /// Waits until each known peer was tried, or for a moment. Returns whether one of them has dismissed this node.
    pub async fn first_contact(&self) -> Option<&Dismissal> {
        let tried = self.shared.directory.all().into_iter().map(|peer| async move {
            let _ = peer.tried.subscribe().wait_for(|tried| *tried).await.is_ok();
        });
        let _ = tokio::time::timeout(FIRST_CONTACT_WITHIN, join_all(tried)).await;
        self.dismissal()
    }
}
