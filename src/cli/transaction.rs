//! `balsa transaction`: shows transactions, and aborts one that holds readers back.

use balsa_client::{Client, TransactionStatus};
use balsa_notation::moment::duration_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{cell, Format, Table};
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use serde_json::{json, Value};
use std::time::Duration;

/// List, describe and abort transactions
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
Readers of committed records wait at the first record of an open transaction,
until it commits, aborts or times out. These commands cover the transactions of
Kafka clients, of Balsa's clients and of `balsa append --atomic`.

Examples:
  balsa transaction list
  balsa transaction describe billing-1
  balsa transaction abort billing-1")]
pub(super) struct TransactionArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List unfinished transactions, oldest first
    #[command(after_help = "Examples:\n  balsa transaction list\n  balsa transaction list --all -o json")]
    List {
        /// Also list idle transactional ids
        #[arg(long, short)]
        all: bool,
    },
    /// Show a transaction's state, partitions and consumer groups
    #[command(after_help = "Example:\n  balsa transaction describe billing-1")]
    Describe {
        /// The transactional id
        id: String,
    },
    /// Abort an open transaction, and fence its producer
    #[command(after_help = "Example:\n  balsa transaction abort billing-1")]
    Abort {
        /// The transactional id
        id: String,
    },
}

pub(super) async fn run(common: &Common, args: TransactionArgs) -> Result<(), Failure> {
    let client = common.client()?;
    match args.verb {
        Verb::List { all } => list(common, client.list_transactions(all).await?, all),
        Verb::Describe { id } => describe(common, &existing(&client, &id).await?),
        Verb::Abort { id } => {
            if !client.abort_transaction(&id).await? {
                let state = existing(&client, &id).await?.state;
                return Err(Failure::precondition(format!("{id} had no open transaction; its state is {state}")));
            }
            let text = format!("aborted the transaction of {id}; its producer is fenced");
            common.print(json!({"id": id, "aborted": true}), &text)
        }
    }
}

async fn existing(client: &Client, id: &str) -> Result<TransactionStatus, Failure> {
    let missing =
        || Failure::not_found(format!("there is no transactional id {id}; see `balsa transaction list --all`"));
    client.describe_transaction(id).await?.ok_or_else(missing)
}

fn list(common: &Common, mut transactions: Vec<TransactionStatus>, all: bool) -> Result<(), Failure> {
    if transactions.is_empty() && common.output != Format::Json {
        eprintln!("there are no {}", if all { "transactional ids" } else { "unfinished transactions" });
        return Ok(());
    }
    transactions.sort_by_key(|one| std::cmp::Reverse(one.age));
    let mut table = Table::new(&["ID", "STATE", "AGE", "TIMEOUT", "PARTITIONS"]);
    for one in &transactions {
        table.row(&[&one.id, &one.state, &age(one), &duration_text(ms(one.timeout)), &one.partitions.len()]);
    }
    common.print_list(transactions.iter().map(to_json).collect(), &table)
}

fn describe(common: &Common, one: &TransactionStatus) -> Result<(), Failure> {
    let joined = |names: &[String]| cell((!names.is_empty()).then(|| names.join(", ")), "-");
    let partitions = Vec::from_iter(one.partitions.iter().map(|(topic, partition)| format!("{topic}/{partition}")));
    let rows = [
        ("id", one.id.clone()),
        ("state", one.state.clone()),
        ("age", age(one)),
        ("timeout", duration_text(ms(one.timeout))),
        ("producer", format!("{}, epoch {}", one.producer_id, one.epoch)),
        ("partitions", joined(&partitions)),
        ("consumer groups", joined(&one.consumer_groups)),
    ];
    common.print(to_json(one), &rows.map(|(name, value)| format!("{name:17}{value}")).join("\n"))
}

fn to_json(one: &TransactionStatus) -> Value {
    let partitions = one.partitions.iter().map(|(topic, partition)| json!({"topic": topic, "partition": partition}));
    json!({
        "id": one.id, "state": one.state, "age_ms": one.age.map(ms), "timeout_ms": ms(one.timeout),
        "producer_id": one.producer_id.to_string(), "epoch": one.epoch, "partitions": Vec::from_iter(partitions),
        "consumer_groups": one.consumer_groups,
    })
}

fn age(one: &TransactionStatus) -> String {
    cell(one.age.map(|age| format!("{}s", age.as_secs())), "-")
}

fn ms(time: Duration) -> u64 {
    time.as_millis() as u64
}
