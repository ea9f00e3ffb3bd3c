//! Clients of Kafka's protocol, which choose a random version for each request.

pub mod connection;
pub mod crew;
pub mod fields;
pub mod fleet;
pub mod groups;
pub mod members;
pub mod producer;
pub mod reader;
pub mod subscribers;
pub mod topics;
pub mod users;

use super::super::machine::client_address;
use super::{Client, Log};
use balsa::kafka::messages::*;
use balsa::kafka::{codec, errors};
use connection::Connection;
use rand::Rng;

/// Connects to any node.
pub async fn to_any(client: &mut Client) -> Option<Connection> {
    let address = client_address(client.node());
    Connection::of(client, address).await
}

/// Connects to the node that some node names as the leader. Now and then it stays where it asked, as a client does whose
/// metadata is old.
pub async fn to_leader(client: &mut Client, topic: &str, partition: u32) -> Option<Connection> {
    let mut any = to_any(client).await?;
    if client.rng.gen_bool(0.1) {
        return Some(any);
    }
    let metadata = any.ask(&metadata_of(topic)).await?;
    let led = metadata.topics.first()?.partitions.get(partition as usize)?;
    let broker = metadata.brokers.iter().find(|broker| broker.node_id == led.leader_id)?;
    let mut connection = Connection::of(client, address(&broker.host, broker.port)).await?;
    connection.leader_epoch = led.leader_epoch;
    Some(connection)
}

/// Connects to the node that some node names as the coordinator.
pub async fn to_coordinator(client: &mut Client, group: &str) -> Option<Connection> {
    to_coordinator_of(client, group, 0).await
}

pub async fn to_transaction_coordinator(client: &mut Client, id: &str) -> Option<Connection> {
    to_coordinator_of(client, id, 1).await
}

async fn to_coordinator_of(client: &mut Client, key: &str, key_type: i8) -> Option<Connection> {
    client.began("operation.find-coordinator", &[]);
    let wanted = FindCoordinatorRequest { key: key.into(), coordinator_keys: vec![key.into()], key_type };
    let found = to_any(client).await?.ask(&wanted).await?;
    let (error_code, host, port) = match found.coordinators.first() {
        Some(one) => (one.error_code, &one.host, one.port),
        None => (found.error_code, &found.host, found.port),
    };
    match error_code == errors::NONE && !host.is_empty() {
        true => Connection::of(client, address(host, port)).await,
        false => None,
    }
}

fn metadata_of(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.into()), ..MetadataRequestTopic::default() };
    MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..MetadataRequest::default() }
}

fn address(host: &str, port: i32) -> std::net::SocketAddr {
    format!("{host}:{port}").parse().expect("a node names addresses")
}

/// `None` if the code is an error.
pub fn done(error_code: i16) -> Option<()> {
    (error_code == errors::NONE).then_some(())
}

/// One or two partitions, each of another topic if there are several: a request names each topic once.
fn some_logs(client: &mut Client) -> Vec<Log> {
    let (one, other) = (client.log(), client.log());
    if one.topic == other.topic {
        vec![one]
    } else {
        vec![one, other]
    }
}
