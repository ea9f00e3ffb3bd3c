//! The service of a stub node, with its keys, its users and its callers.

use super::arrival::{Arrival, Port, Proof};
use super::service::{KeysAt, KeysHere, Service};
use super::stub::{at_once, settle, StubNode};
use super::tls::TlsMode;
use crate::common::access::{AccessChange, Kind, Names, Operation, Permission, Right, Subject, ROOT};
use crate::common::clock::Clock;
use crate::common::ids::{GroupId, TopicId};
use crate::common::level::Level;
use crate::common::metrics::Metrics;
use crate::common::watch;
use crate::state::access::AccessCommand;
use crate::state::catalog::{CatalogCommand, TopicKind};
use bytes::Bytes;
use std::sync::Arc;

/// Where all callers come from.
pub const HOST: &str = "192.0.2.1";
/// The Raft group of the keys, if they are the first topic.
pub const KEYS: GroupId = GroupId(1);

pub struct StubService {
    pub node: StubNode,
    /// It speaks for the node.
    pub service: Service,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    stopping: watch::Sender<bool>,
}

impl StubService {
    pub fn of(node: StubNode) -> StubService {
        let ((stopping, seen), clock, metrics) = (watch::channel(false), Clock::default(), Arc::<Metrics>::default());
        let service =
            Service::new(node.router.clone(), seen, [0; 32], clock.clone(), metrics.clone(), node.log.clone());
        tokio::spawn(service.clone().follow_access());
        StubService { node, service, clock, metrics, stopping }
    }

    /// Node 1 of so many. It reaches no other.
    pub async fn among(nodes: u32) -> StubService {
        StubService::of(StubNode::among(nodes, Level::NEWEST).await)
    }

    /// The same with keys on all nodes, led here.
    pub async fn with_keys(nodes: u32) -> StubService {
        let stub = StubService::among(nodes).await;
        stub.create_keys(nodes);
        stub.node.host(KEYS, TopicKind::Keys);
        stub
    }

    pub fn create_keys(&self, replication: u32) {
        let (topic, kind) = (TopicId([99; 16]), TopicKind::Keys);
        self.node.change(CatalogCommand::CreateInternalTopic { topic, kind, replication, is_counted: false });
    }

    pub async fn keys(&self) -> KeysHere {
        let Ok(KeysAt::Here(keys)) = at_once(self.service.keys(false)).await else { panic!("they are here") };
        keys
    }

    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// All nodes take other nodes by TLS alone, as rights need it.
    pub fn require_tls(&self) {
        for node in self.node.catalog().nodes() {
            let (node, incarnation) = (node.id, node.incarnation);
            self.node.change(CatalogCommand::RegisterTls { node, incarnation, mode: TlsMode::Only });
        }
    }

    /// The cluster agrees on changes of rights, and this node has yet to hear of them.
    pub fn change_rights_elsewhere(&self, changes: impl Into<Vec<AccessChange>>) {
        let command = AccessCommand { secret: [5; 32], changes: changes.into() };
        self.node.agree_elsewhere(GroupId::CATALOG, &command.change().command);
    }

    /// The same, and this node and its open streams hear of them.
    pub async fn change_rights(&self, changes: impl Into<Vec<AccessChange>>) {
        self.change_rights_elsewhere(changes);
        self.node.driver().group(GroupId::CATALOG).catch_up();
        settle().await;
    }

    /// Makes `admin` an administrator, and then these changes.
    pub async fn administer(&self, changes: impl Into<Vec<AccessChange>>) {
        self.require_tls();
        let admin =
            [AccessChange::AddUser("admin".into()), AccessChange::Assign { user: "admin".into(), role: ROOT.into() }];
        self.change_rights([admin.into(), changes.into()].concat()).await;
    }

    /// The service for a client with this proof.
    pub async fn enter(&self, proof: Proof, authorization: Option<&str>) -> Service {
        self.service.of_nobody().enter(&client(proof), None, authorization).await.expect("it enters")
    }

    /// The same for a user with a certificate.
    pub async fn user(&self, name: &str) -> Service {
        self.enter(Proof::Client(name.into()), None).await
    }
}

pub fn client(proof: Proof) -> Arrival {
    Arrival::new(HOST.into(), Port::Clients, proof)
}

/// A user's right on one name, or on all that begin with what stands before a `*`.
pub fn right(user: &str, operation: Operation, kind: Kind, names: &'static str) -> Right {
    let prefix = names.strip_suffix('*').map(|prefix| Names::Prefix(Bytes::from(prefix)));
    let permission = Permission { kind, names: prefix.unwrap_or_else(|| Names::one(names)), operation };
    Right { subject: Subject::User(user.into()), permission, denies: false }
}

pub fn grant(user: &str, operation: Operation, kind: Kind, names: &'static str) -> AccessChange {
    AccessChange::Grant(right(user, operation, kind, names))
}
