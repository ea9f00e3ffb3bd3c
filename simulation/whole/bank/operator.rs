//! The bank's operator trims and compacts its logs, also within open transactions, and aborts some with either protocol.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::kafka::{to_leader, to_transaction_coordinator};
use super::super::clients::{stubs, Client, Log};
use super::super::compacted::operator::{create_topic, trim, Settings};
use super::super::options::Options;
use super::super::stage::Stage;
use super::{name_of, BALANCES, COMPACTED, POSTINGS};
use crate::rule;
use balsa::common::wire;
use balsa::kafka::errors;
use balsa::kafka::messages::*;
use rand::seq::SliceRandom;
use rand::Rng;

/// Creates the topics before the first fault.
pub async fn create(options: &Options, stage: &Stage, client: &balsa::client::Client) -> Option<()> {
    let compaction = Settings::ON_REQUEST.alteration().compaction;
    for (name, partitions, compaction) in [(POSTINGS, COMPACTED as u32, None), (BALANCES, 1, compaction)] {
        let (name, replication) = (name.to_owned(), options.nodes);
        let request = wire::CreateTopicRequest { name, partitions, replication, compaction, ..Default::default() };
        let logs = create_topic(stage, client, request).await?;
        stage.lock().bank.logs.extend(logs);
    }
    Some(())
}

pub async fn run(mut client: Client) {
    while !client.stopped() {
        client.think().await;
        client.think().await;
        let log = client.shared.bank[client.rng.gen_range(0..=COMPACTED)].clone();
        match client.rng.gen_range(0..10) {
            0..3 => trim(&mut client, &log).await,
            3..6 => compact(&mut client).await,
            6 => abort(&mut client).await,
            _ => abort_with_kafka(&mut client, &log).await,
        };
    }
}

async fn compact(client: &mut Client) -> Option<()> {
    client.began("operation.request-pass", &[]);
    let (node, request) = (client.node(), wire::CompactPartitionRequest { topic: BALANCES.into(), partition: 0 });
    ask(client, stubs::topics(node).compact_partition(request)).await.ok().map(drop)
}

async fn abort(client: &mut Client) -> Option<()> {
    client.began("operation.abort-transaction", &[]);
    let mut stub = stubs::transactions(client.node());
    let request = sent(wire::ListTransactionsRequest { include_idle: client.rng.gen() });
    let listed = ask(client, stub.list_transactions(request)).await.ok()?.transactions;
    let listed = listed.choose(&mut client.rng)?;
    let request = sent(wire::DescribeTransactionRequest { id: listed.id.clone() });
    let described = ask(client, stub.describe_transaction(request)).await.ok()?.transaction?;
    let is_no_older = described.producer_id != listed.producer_id || described.epoch >= listed.epoch;
    client.expect(rule::AS_MODELLED, is_no_older, || format!("lists {listed:?}, and then finds {described:?}"));
    ask(client, stub.abort_transaction(sent(wire::AbortTransactionRequest { id: described.id }))).await.ok().map(drop)
}

/// Does what `kafka-transactions` does. It also tries to commit, which only the producer may.
async fn abort_with_kafka(client: &mut Client, log: &Log) -> Option<()> {
    client.began("operation.kafka-abort-transaction", &[]);
    let topics = vec![TxnTopic { name: log.topic.clone(), partitions: vec![log.partition as i32] }];
    let mut leader = to_leader(client, &log.topic, log.partition).await?;
    let mut described = leader.ask(&DescribeProducersRequest { topics: topics.clone() }).await?;
    let producer = described.topics.pop()?.partitions.pop()?.active_producers.pop()?;

    let mut coordinator = to_transaction_coordinator(client, &name_of(0)).await?;
    let (state_filters, producer_id_filters) = (vec!["Ongoing".to_owned()], vec![producer.producer_id]);
    let listed =
        coordinator.ask(&ListTransactionsRequest { state_filters, producer_id_filters, duration_filter: 0 }).await?;
    let transactional_ids = listed.transaction_states.into_iter().map(|it| it.transactional_id).collect();
    coordinator.ask(&DescribeTransactionsRequest { transactional_ids }).await?;

    let commits = client.rng.gen();
    let marker = TxnMarker {
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch as i16,
        transaction_result: commits,
        topics,
        coordinator_epoch: -1,
        transaction_version: 1,
    };
    let mut written = leader.ask(&WriteTxnMarkersRequest { markers: vec![marker] }).await?;
    let code = written.markers.pop()?.topics.pop()?.partitions.pop()?.error_code;
    client.expect(rule::AS_MODELLED, !commits || code != errors::NONE, || "commits another's transaction".into());
    Some(())
}
