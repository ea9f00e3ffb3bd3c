//! `balsa key`: reads and appends the records of one key, in an indexed topic.

use balsa_batch::RecordRef;
use balsa_client::json_record::texts;
use balsa_client::{Client, KeyConditions, KeyRecord, Receipt};
use balsa_common::ids::{KeyVersion, Offset};
use balsa_common::limits::BATCH_BYTES_MAX;
use balsa_terminal::exit::Failure;
use balsa_terminal::fence::{self, Fence};
use balsa_terminal::output::Out;
use balsa_terminal::Common;
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::Read;

/// Read or append the records of one key, in an indexed topic
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
The topic needs `--index`. For etcd's keys, see `balsa kv`.

Examples:
  balsa key put names alice 17 --if-absent
  balsa key get names alice")]
pub(super) struct KeyArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Print a key's newest value; exit with 3 if it is absent
    #[command(after_help = "-o json adds its version.\n\nExample:\n  balsa key get names alice -o json")]
    Get(Place),
    /// Print a key's records, oldest first: offset, version and value
    #[command(after_help = "Example:\n  balsa key history accounts alice")]
    History(Place),
    /// Append a value, and print the key's new version
    #[command(after_help = "\
It is appended once, however often the command must retry. The exit code is 4 if
a condition does not hold.

Examples:
  balsa key put names alice 17 --if-absent
  balsa key put accounts alice 90 --if-version v2a-19b8f1c07d3")]
    Put {
        #[command(flatten)]
        place: Place,
        /// The value [default: all of standard input]
        ///
        /// Empty input is refused. For an empty value, give ''.
        #[arg(allow_negative_numbers = true)]
        value: Option<String>,
        /// Only if the key is absent
        #[arg(long, conflicts_with = "if_version")]
        if_absent: bool,
        #[command(flatten)]
        guards: Guards,
    },
    /// Append a tombstone, after which the key is absent
    #[command(after_help = "Example:\n  balsa key delete names alice")]
    Delete {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        guards: Guards,
    },
}

#[derive(Debug, Args)]
struct Place {
    /// The topic
    topic: String,
    /// The key
    key: String,
}

#[derive(Debug, Args)]
struct Guards {
    /// Only if the key still has this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<KeyVersion>,
    /// Only while no later lock holder has raised this fence
    #[arg(long, value_name = "NAME[=TOKEN]", value_parser = fence::parse)]
    fence: Option<Fence>,
}

pub(super) async fn run(common: &Common, args: KeyArgs) -> Result<(), Failure> {
    let (client, mut out) = (common.client()?, common.out());
    match args.verb {
        Verb::Get(place) => {
            let absent = || Failure::not_found(format!("key {:?} is absent from {}", place.key, place.topic));
            let record = client.get_by_key(&place.topic, place.key.as_bytes()).await?.ok_or_else(absent)?;
            print(&mut out, &place, &record, &[])?;
        }
        Verb::History(place) => history(&mut out, &client, &place).await?,
        Verb::Put { place, value, if_absent, guards } => {
            let value = value.map_or_else(read_input, |value| Ok(value.into_bytes()))?;
            append(&mut out, &client, &place, Some(&value), guards.to_conditions(if_absent)).await?;
        }
        Verb::Delete { place, guards } => append(&mut out, &client, &place, None, guards.to_conditions(false)).await?,
    }
    Ok(out.flush()?)
}

impl Guards {
    fn to_conditions(&self, if_absent: bool) -> KeyConditions {
        let mut conditions = KeyConditions::default();
        conditions.version = (if_absent || self.if_version.is_some()).then_some(self.if_version);
        conditions.fence = self.fence.clone();
        conditions
    }
}

fn read_input() -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    std::io::stdin().take(BATCH_BYTES_MAX as u64 + 1).read_to_end(&mut value)?;
    match value.len() {
        // A command that failed in front of a pipe must not empty the key.
        0 => Err(Failure::usage("standard input is empty; for an empty value, give '' as an argument")),
        len if len > BATCH_BYTES_MAX => Err(Failure::usage(format!("a value has at most {BATCH_BYTES_MAX} bytes"))),
        _ => Ok(value),
    }
}

async fn history(out: &mut Out, client: &Client, place: &Place) -> Result<(), Failure> {
    let mut next = Some(Offset::ZERO);
    while let Some(from) = next {
        let part = client.key_history(&place.topic, place.key.as_bytes(), from).await?;
        for record in &part.records {
            print(out, place, record, &[record.offset.to_string(), record.version.to_string()])?;
        }
        next = part.next;
    }
    Ok(())
}

async fn append(
    out: &mut Out,
    client: &Client,
    Place { topic, key }: &Place,
    value: Option<&[u8]>,
    conditions: KeyConditions,
) -> Result<(), Failure> {
    let done = client
        .append_to_key(topic, key.as_bytes(), &[RecordRef { value, ..RecordRef::default() }], &conditions)
        .await?;
    let version = done.version.map(|version| version.to_string());
    let Receipt { partition, offset, term, hash, timestamp, repeated, .. } = done.receipt;
    if out.is_json() {
        out.json(&json!({
            "topic": topic, "partition": partition, "offset": offset.0, "version": version,
            "term": term.0, "hash": hash.to_string(), "timestamp": timestamp.0, "repeated": repeated,
        }))?;
    } else if let Some(version) = version {
        out.line(&version)?;
    }
    Ok(())
}

/// As text, it has the `leading` cells and the value, which a tombstone lacks.
fn print(out: &mut Out, place: &Place, record: &KeyRecord, leading: &[String]) -> Result<(), Failure> {
    if !out.is_json() {
        return Ok(out.cells(&Vec::from_iter(leading.iter().map(String::as_bytes).chain(record.value.as_deref())))?);
    }
    let ([key, value], encoding) = texts([Some(place.key.as_bytes()), record.value.as_deref()]);
    let headers = record.headers.iter().map(|(name, value)| {
        let ([value], encoding) = texts([value.as_deref()]);
        with_encoding(json!({"key": name, "value": value}), encoding)
    });
    let line = json!({
        "topic": place.topic, "partition": record.partition, "offset": record.offset.0, "version": record.version.to_string(),
        "timestamp": record.timestamp.0, "create_time": record.create_time.0, "key": key, "value": value,
        "headers": Vec::from_iter(headers),
    });
    Ok(out.json(&with_encoding(line, encoding))?)
}

fn with_encoding(mut json: serde_json::Value, encoding: Option<impl serde::Serialize>) -> serde_json::Value {
    if let Some(encoding) = encoding {
        json["encoding"] = json!(encoding);
    }
    json
}
