//! `balsa receipt`: says whether the log still has the records of some receipts. `Client::check_receipt` decides.

use balsa_client::{Receipt, ReceiptState};
use balsa_common::ids::{Digest, Offset, Term, TimestampMs};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use balsa_terminal::Common;
use base64::prelude::{Engine, BASE64_STANDARD};
use clap::Args;
use futures::{stream, StreamExt};
use serde_json::{json, Value};
use std::io::{self, IsTerminal, Read};

const CHECKS_AT_ONCE: usize = 8;
const ADVICE: &str =
    "a receipt is a line of `balsa append` or `balsa key put` with -o json, or gRPC's message Receipt as JSON";

/// Check that the log still has the records of a receipt
#[derive(Debug, Args)]
#[command(after_help = "\
A restore or a recovery can lose acknowledged records, and reuse their offsets.
A receipt is a line of `append` or `key put` with -o json, or gRPC's Receipt.

Exits with 0 if all records are present, and with 4 if one is lost or replaced.
Otherwise it exits with 6: the log cannot tell, as after a trim or compaction.

Examples:
  balsa receipt < receipts.json
  balsa receipt \"$(balsa append orders tea -o json)\"")]
pub(super) struct ReceiptArgs {
    /// A receipt as JSON [default: those on standard input]
    receipt: Option<String>,
}

pub(super) async fn run(common: &Common, args: ReceiptArgs) -> Result<(), Failure> {
    let receipts = parse_all(&args.receipt.map_or_else(read_input, |text| Ok(text.into_bytes()))?)?;
    let client = common.client()?;
    let checks = receipts.iter().map(|(topic, receipt)| client.check_receipt(topic, receipt));
    let mut checks = stream::iter(checks).buffered(CHECKS_AT_ONCE);
    let mut answers = Vec::new();
    // A closed pipe must not turn "no" into exit code 0.
    let mut printed = Ok(());
    for (topic, receipt) in &receipts {
        let state = checks.next().await.expect("each receipt has a check")?;
        answers.push(state.is_present());
        printed = printed.and_then(|()| print(common, topic, receipt, state));
    }
    let count = |answer| answers.iter().filter(|it| **it == answer).count();
    let all = counted(answers.len() as u64, "receipt");
    match (count(Some(false)), count(None)) {
        (0, 0) => printed,
        (0, unknown) => {
            Err(Failure::failed(format!("cannot tell whether the log has the records of {unknown} of {all}"))
                .turned_unknown())
        }
        (absent, _) => Err(Failure::precondition(format!("the log does not have the records of {absent} of {all}"))
            .advised("after a restore or a recovery, `balsa recover show` lists what was lost")),
    }
}

fn read_input() -> Result<Vec<u8>, Failure> {
    if io::stdin().is_terminal() {
        return Err(Failure::usage("give a receipt as the argument, or on standard input").advised(ADVICE));
    }
    let mut input = Vec::new();
    match io::stdin().read_to_end(&mut input) {
        Ok(_) => Ok(input),
        Err(error) => Err(Failure::failed(format!("cannot read standard input: {error}"))),
    }
}

fn print(common: &Common, topic: &str, receipt: &Receipt, state: ReceiptState) -> Result<(), Failure> {
    let name = match state {
        ReceiptState::Present => "present",
        ReceiptState::Lost => "lost",
        ReceiptState::Replaced => "replaced",
        ReceiptState::Trimmed => "trimmed",
        ReceiptState::Compacted => "compacted",
        ReceiptState::Unstable => "unstable",
        _ => "unproven",
    };
    let present = state.is_present();
    let answer = present.map_or("cannot tell", |is_present| if is_present { "yes" } else { "no" });
    let Receipt { partition, offset, count, .. } = receipt;
    let end = offset.0.saturating_add(u64::from(*count));
    let json = json!({
        "topic": topic, "partition": partition, "offset": offset.0, "count": count, "present": present, "state": name,
    });
    common.print(json, &format!("{topic}/{partition} offsets {offset}..{end}: {answer} ({name})"))
}

/// Each receipt with its topic. An empty input is an error, because a script would take exit code 0 for "yes".
fn parse_all(input: &[u8]) -> Result<Vec<(String, Receipt)>, Failure> {
    let mut receipts = Vec::new();
    for (number, value) in (1..).zip(serde_json::Deserializer::from_slice(input).into_iter::<Value>()) {
        let receipt = value.map_err(|error| format!("it is not JSON: {error}")).and_then(|value| parse(&value));
        receipts.push(receipt.map_err(|why| Failure::usage(format!("receipt {number}: {why}")).advised(ADVICE))?);
    }
    match receipts.is_empty() {
        true => Err(Failure::usage("the input has no receipt").advised(ADVICE)),
        false => Ok(receipts),
    }
}

/// Protobuf's JSON has the hash in base64, writes large numbers as strings, and omits zeros.
fn parse(value: &Value) -> Result<(String, Receipt), String> {
    let text = |name: &str| value[name].as_str().ok_or_else(|| format!("{name:?} is missing, or not a string"));
    let topic = text("topic")?;
    let hash = text("hash")?;
    let is_protobuf = hash.len() != 2 * size_of::<Digest>();
    let hash = if is_protobuf { BASE64_STANDARD.decode(hash).ok() } else { from_hex(hash) };
    let hash =
        hash.as_deref().and_then(Digest::from_slice).ok_or("\"hash\" is not 32 bytes in hexadecimal or base64")?;
    let repeated = match field(value, &["repeated", "repeated_append", "repeatedAppend"]) {
        Some(repeated) => repeated.as_bool().ok_or("\"repeated\" is not true or false")?,
        None => false,
    };
    let receipt = Receipt {
        partition: number(value, &["partition"], is_protobuf.then_some(0))?,
        offset: Offset(number(value, &["offset"], is_protobuf.then_some(0))?),
        count: number(value, &["count"], Some(if is_protobuf { 0 } else { 1 }))?,
        term: Term(number(value, &["term"], (!repeated).then_some(0))?),
        hash,
        timestamp: TimestampMs(number(value, &["timestamp", "timestamp_ms", "timestampMs"], (!repeated).then_some(0))?),
        repeated,
    };
    match receipt.count {
        0 => Err("it is for no record".to_owned()),
        _ => Ok((topic.to_owned(), receipt)),
    }
}

fn field<'a>(value: &'a Value, names: &[&str]) -> Option<&'a Value> {
    names.iter().find_map(|name| value.get(name))
}

fn number<T: TryFrom<u64>>(value: &Value, names: &[&str], default: Option<T>) -> Result<T, String> {
    let Some(given) = field(value, names) else {
        return default.ok_or_else(|| format!("{:?} is missing", names[0]));
    };
    let number = given.as_u64().or_else(|| given.as_str()?.parse().ok());
    number.and_then(|number| T::try_from(number).ok()).ok_or_else(|| format!("{given} is not a valid {:?}", names[0]))
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    text.as_bytes().chunks_exact(2).map(|pair| Some((digit(pair[0])? * 16 + digit(pair[1])?) as u8)).collect()
}
