//! The Kafka protocol, served on the same port as gRPC. Kafka clients can produce, consume, join consumer groups, use
//! transactions and administer topics. `docs/kafka.md` lists what works and what differs.
//!
//! This crate only translates; the [`Service`] executes requests. `connection` reads requests and responds in order,
//! and the other files have one handler per request type. The simulation also runs Kafka clients.

pub mod acls;
pub mod apis;
mod client_id;
pub mod client_side;
mod cluster;
pub mod codec;
mod config_resources;
mod configs;
mod connection;
mod consume;
mod consumers;
mod delayed;
pub mod errors;
mod fetch_session;
mod gone;
mod inbox;
mod leader_epochs;
mod login;
mod memory;
pub mod messages;
mod minority;
mod node_configs;
mod one_address;
mod parts;
mod patience;
mod produce;
mod queues;
mod quotas;
mod renewal;
mod replicas;
mod retries;
mod share_groups;
mod stuck_offsets;
mod subscribers;
mod throttle;
mod topic_partitions;
mod topic_ref;
mod topics;
mod transaction_admin;
mod transactions;
mod users;

#[cfg(test)]
mod tests;

use balsa_common::ids::{NodeId, Offset};
use balsa_server::rpc::Entrance;
use balsa_server::service::Service;
use balsa_state::catalog::TopicDefaults;
pub use configs::MAJORITY_RESOURCE;
use leader_epochs::UnrecordedTerms;
use queues::{ConnectionSessions, ShareSessions};
use std::sync::atomic::AtomicU32;
use std::sync::Arc;

/// Answers Kafka's clients. Cheap to clone.
#[derive(Clone)]
pub struct Kafka {
    pub entrance: Entrance,
    pub options: KafkaOptions,
    sessions: ShareSessions,
    fetch_sessions_opened: Arc<AtomicU32>,
    unrecorded_terms: UnrecordedTerms,
}

impl Kafka {
    pub fn new(entrance: Entrance, options: KafkaOptions) -> Kafka {
        Kafka {
            entrance,
            options,
            sessions: ShareSessions::default(),
            fetch_sessions_opened: Arc::default(),
            unrecorded_terms: UnrecordedTerms::default(),
        }
    }
}

/// What an operator may choose.
#[derive(Clone, Copy, Debug, Default)]
pub struct KafkaOptions {
    /// What this node's file says of topics that clients don't describe. It counts until the cluster has its own word.
    pub defaults: TopicDefaults,
    /// Metadata lists only this node, which forwards requests to other leaders.
    pub one_address: bool,
}

/// What the handlers of requests have in common.
struct Handlers {
    service: Service,
    options: KafkaOptions,
    sessions: ConnectionSessions,
    renewal: Option<parking_lot::Mutex<renewal::Renewal>>,
    fetch_sessions_opened: Arc<AtomicU32>,
    unrecorded_terms: UnrecordedTerms,
}

/// Where clients reach a node: host and port.
fn dialled(address: &str) -> (String, i32) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (host.to_owned(), port.parse().unwrap_or_default())
}

/// An offset that a client names. One below zero is past every end.
fn offset(number: i64) -> Offset {
    Offset(u64::try_from(number).unwrap_or(u64::MAX))
}

fn number(node: NodeId) -> i32 {
    node.0 as i32
}
