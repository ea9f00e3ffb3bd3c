//! `balsa leaders`: prints partition leaders and follows their changes.

use super::outage;
use balsa_client::{CatalogChange, Client, Leader, Topic};
use balsa_common::ids::Revision;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Out;
use balsa_terminal::{signals, Common};
use clap::Args;
use futures::future::OptionFuture;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Print the leader of each partition
#[derive(Debug, Args)]
#[command(after_help = "\
Prints one tab-separated line per partition: topic/partition, node, address.
A partition without a leader has dashes; --follow prints it once it has one.

Examples:
  balsa leaders
  balsa leaders access --follow -o json")]
pub(super) struct LeadersArgs {
    /// Only this topic
    topic: Option<String>,
    /// Keep printing leader changes until Ctrl-C
    #[arg(long, short)]
    pub(super) follow: bool,
}

pub(super) async fn run(common: &Common, args: LeadersArgs) -> Result<(), Failure> {
    let (client, mut out) = (common.client()?, common.out());
    if args.follow {
        client.keep_discovering();
    }
    let printing = async {
        let following = follow(common, &client, &args, &mut out);
        if args.follow {
            return following.await;
        }
        // A watch connects again for as long as it takes.
        tokio::time::timeout(common.timeout, following).await.map_err(|_| {
            Failure::unavailable(format!("no server reported the leaders within {} ms", common.timeout.as_millis()))
        })?
    };
    signals::while_wanted(printing).await?;
    Ok(out.flush()?)
}

async fn follow(common: &Common, client: &Client, args: &LeadersArgs, out: &mut Out) -> Result<(), Failure> {
    // The watch has the last known leader of a partition that its node has no replica of.
    let asked =
        OptionFuture::from((!args.follow).then(|| tokio::time::timeout(common.timeout / 2, client.status(false))));
    let partitions = asked.await.into_iter().flatten().flatten().flat_map(|status| status.partitions);
    let unled = BTreeSet::from_iter(partitions.filter(|it| it.leader.is_none()).map(|it| (it.topic, it.partition)));
    let mut watch = client.watch_catalog(Revision::ZERO);
    let mut known: BTreeMap<(String, u32), Leader> = BTreeMap::new();
    let mut is_there = args.topic.is_none();
    let mut print = |out: &mut Out, topic: &str, partition: u32, leader: &Leader| {
        let is_wanted = !topic.is_empty() && args.topic.as_deref().is_none_or(|wanted| wanted == topic);
        let before = known.insert((topic.to_owned(), partition), leader.clone());
        if !is_wanted || before.is_some_and(|before| before.node == leader.node && before.address == leader.address) {
            return Ok(());
        }
        let Leader { node, term, address } = leader;
        let json =
            json!({"topic": topic, "partition": partition, "leader": node.0, "term": term.0, "address": address});
        out.print(json, &format!("{topic}/{partition}\t{node}\t{address}"))
    };
    loop {
        match outage::noticed(common, watch.next()).await?.1 {
            CatalogChange::TopicSet(Topic { name, partitions, .. }) => {
                is_there |= args.topic.as_ref() == Some(&name);
                for partition in &partitions {
                    if let Some(leader) =
                        partition.leader.as_ref().filter(|_| !unled.contains(&(name.clone(), partition.partition)))
                    {
                        print(out, &name, partition.partition, leader)?;
                    } else if !args.follow && args.topic.as_ref().is_none_or(|wanted| *wanted == name) {
                        let number = partition.partition;
                        let json =
                            json!({"topic": name, "partition": number, "leader": null, "term": null, "address": null});
                        out.print(json, &format!("{name}/{number}\t-\t-"))?;
                    }
                }
            }
            CatalogChange::LeaderChanged { topic, partition, leader: Some(leader), .. } => {
                print(out, &topic, partition, &leader)?;
            }
            CatalogChange::Synced if !is_there => {
                let topic = args.topic.as_deref().unwrap_or_default();
                return Err(Failure::not_found(format!("there is no topic {topic}")));
            }
            CatalogChange::Synced if !args.follow => return Ok(()),
            _ => {}
        }
        if args.follow {
            out.flush()?;
        }
    }
}
