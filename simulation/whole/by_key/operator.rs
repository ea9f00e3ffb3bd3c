//! The operator of the indexed topic.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::{stubs, Client};
use super::super::compacted::operator::{create_topic, trim, Settings};
use super::super::machine::Happened;
use super::super::maintenance::LOCATION;
use super::super::options::Options;
use super::super::stage::Stage;
use super::{draw_key, fences, PARTITIONS, TOPIC};
use crate::rule;
use balsa::common::wire::internal::change_archive_request::Change;
use balsa::common::wire::{self, index_status::State};
use rand::Rng;

/// Records are evicted within seconds, so a damaged index must be rebuilt from the archive.
const ARCHIVED: [(&str, &str); 4] =
    [("remote.storage.enable", "true"), ("segment.bytes", "3000"), ("segment.ms", "1000"), ("local.retention.ms", "0")];

/// Creates the topic before the first fault.
pub async fn create(options: &Options, stage: &Stage, client: &balsa::client::Client) -> Option<()> {
    let mut settings = vec![("balsa.key.index", "murmur2"), ("balsa.key.index.forgets.keys", "true")];
    if options.archives_by_key {
        client.change_archive(Change::Enable(LOCATION.into())).await.ok()?;
        settings.extend(ARCHIVED);
    }
    let setting = |(name, value): (&str, &str)| wire::Setting { name: name.into(), value: Some(value.into()) };
    let request = wire::CreateTopicRequest {
        name: TOPIC.into(),
        partitions: PARTITIONS,
        replication: options.nodes,
        compaction: Settings::ON_REQUEST.alteration().compaction.filter(|_| options.compacts_by_key),
        settings: settings.into_iter().map(setting).collect(),
        ..Default::default()
    };
    stage.lock().by_key = create_topic(stage, client, request).await?;
    Some(())
}

pub async fn run(mut client: Client) {
    while !client.stopped() {
        client.think().await;
        let log = draw_key(&mut client).log;
        match client.rng.gen_range(0..12) {
            0 => trim(&mut client, &log).await,
            1 => fences::remove_all(&mut client).await,
            2 => fences::raise(&mut client).await,
            3 => fences::add_partition(&mut client).await,
            4 => describe(&mut client).await,
            5 => {
                let node = client.node();
                client.shared.tell.send(Happened::DamageIndexes { node }).ok()
            }
            _ => compact(&mut client, log.partition).await,
        };
    }
}

async fn compact(client: &mut Client, partition: u32) -> Option<()> {
    client.began("operation.request-pass", &[]);
    let (node, request) = (client.node(), wire::CompactPartitionRequest { topic: TOPIC.into(), partition });
    ask(client, stubs::topics(node).compact_partition(request)).await.ok().map(drop)
}

async fn describe(client: &mut Client) -> Option<()> {
    client.began("operation.describe-index", &[]);
    let (node, request) = (client.node(), sent(wire::DescribeIndexRequest { topic: TOPIC.into() }));
    let status = ask(client, stubs::topics(node).describe_index(request)).await.ok()?;
    let is_usable = matches!(status.state(), State::Building | State::Ready);
    client.expect(rule::KEY_LINEARIZABLE, is_usable, || format!("is told of the index of {TOPIC}: {status:?}"));
    Some(())
}
