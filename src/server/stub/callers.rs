//! The keys, the users and the callers of a serving stub node.

use super::serving::ServingNode;
use super::{at_once, settle};
use crate::arrival::{Arrival, Proof};
use crate::service::{KeysAt, LocalKeys, Service};
use balsa_access::{AccessChange, Kind, Names, Operation, Permission, Right, Subject, ROOT};
use balsa_budget::Port;
use balsa_common::ids::{GroupId, TopicId};
use balsa_net::tls::TlsMode;
use balsa_state::access::{AccessCommand, LEVEL_OF_REVOCATIONS};
use balsa_state::catalog::{CatalogCommand, TopicKind};
use bytes::Bytes;

/// Where all callers come from.
pub const HOST: &str = "192.0.2.1";
/// The Raft group of the keys, if they are the first topic.
pub const KEYS: GroupId = GroupId(1);

impl ServingNode {
    /// It leads the keys, which lie on all nodes.
    pub async fn with_keys(nodes: u32) -> ServingNode {
        let stub = ServingNode::among(nodes).await;
        stub.create_keys(nodes);
        stub.node.host(KEYS, TopicKind::Keys);
        stub
    }

    pub fn create_keys(&self, replication: u32) {
        let (topic, kind) = (TopicId([99; 16]), TopicKind::Keys);
        self.node.change(CatalogCommand::CreateInternalTopic { topic, kind, replication, is_counted: false });
    }

    pub async fn keys(&self) -> LocalKeys {
        let Ok(KeysAt::Here(keys)) = at_once(self.service.keys().locate_keys(false)).await else {
            panic!("they are here")
        };
        keys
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
        // As a node's first change does. Otherwise this node would replace the key, which tests know.
        let mut changes = changes.into();
        changes.extend(self.node.catalog().supports(LEVEL_OF_REVOCATIONS).then_some(AccessChange::ReplaceOldSecret));
        let command = AccessCommand { secret: [5; 32], changes };
        self.node.agree_elsewhere(GroupId::CATALOG, &command.change().command);
    }

    /// The same, and this node applies them.
    pub fn change_rights_at_once(&self, changes: impl Into<Vec<AccessChange>>) {
        self.change_rights_elsewhere(changes);
        self.node.driver().group(GroupId::CATALOG).catch_up();
    }

    /// The same, and its open streams hear of them.
    pub async fn change_rights(&self, changes: impl Into<Vec<AccessChange>>) {
        self.change_rights_at_once(changes);
        settle().await;
    }

    /// Makes `admin` an administrator, and then these changes.
    pub async fn administer(&self, changes: impl Into<Vec<AccessChange>>) {
        self.require_tls();
        let admin =
            [AccessChange::AddUser("admin".into()), AccessChange::Assign { user: "admin".into(), role: ROOT.into() }];
        self.change_rights([admin.into(), changes.into()].concat()).await;
    }

    /// Switches rights on. The user `ann` has these, and `root` has all.
    pub fn allow_ann(&self, rights: &[(Operation, Kind, &str)]) {
        self.require_tls();
        let mut changes = vec![AccessChange::AddUser("ann".into()), AccessChange::AddUser(ROOT.into())];
        changes.extend([AccessChange::Assign { user: ROOT.into(), role: ROOT.into() }, AccessChange::SwitchRest(true)]);
        changes.extend(rights.iter().map(|&(operation, kind, name)| grant("ann", operation, kind, name)));
        self.change_rights_at_once(changes);
    }

    /// The service for a client with this proof.
    pub async fn enter(&self, proof: Proof, authorization: Option<&str>) -> Service {
        self.service.of_nobody().access().enter(&client(proof), None, authorization).await.expect("it enters")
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
pub fn right(user: &str, operation: Operation, kind: Kind, names: &str) -> Right {
    let prefix = names.strip_suffix('*').map(|prefix| Names::Prefix(Bytes::copy_from_slice(prefix.as_bytes())));
    let names = if kind == Kind::Cluster { Names::ALL } else { prefix.unwrap_or_else(|| Names::one(names)) };
    let permission = Permission { kind, names, operation };
    Right { subject: Subject::User(user.into()), permission, denies: false }
}

pub fn grant(user: &str, operation: Operation, kind: Kind, names: &str) -> AccessChange {
    AccessChange::Grant(right(user, operation, kind, names))
}
