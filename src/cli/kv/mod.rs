//! `balsa kv`: coordination data, one key or several at a time.

mod import;
mod lease;
mod quota;
mod script;
mod source;

pub(super) use quota::{usage_json, usage_text};

use balsa_client::json_record::{exact_id, texts};
use balsa_client::{ClientOptions, KeyEntry, KeyEvent, KeyOutcome, KeyRange, Keys};
use balsa_common::limits::KEYS_REQUEST_BYTES_MAX;
use balsa_common::telemetry::listed;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Out;
use balsa_terminal::{signals, values, Common};
use clap::{Args, Subcommand};
use serde_json::{json, Value};
use std::io::{self, Read};

/// Get, list, put, delete and watch keys in the etcd-compatible store
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
#[command(after_help = "\
etcdctl and etcd clients see the same keys at the same address.

Examples:
  balsa kv put /app/leader node-7
  balsa kv get /app/ --prefix
  balsa kv watch /app/ --prefix")]
pub(super) struct KvArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Print a key's value, or tab-separated keys and values with --prefix
    #[command(after_help = "Examples:\n  balsa kv get /app/leader\n  balsa kv get /app/ --prefix -o json")]
    Get {
        /// The key, or the prefix with --prefix
        key: String,
        /// Select all keys with this prefix
        #[arg(long)]
        prefix: bool,
        /// Read at this revision
        #[arg(long, alias = "rev", value_name = "N", value_parser = values::between::<i64>(1, i64::MAX))]
        revision: Option<i64>,
        /// Maximum number of keys
        #[arg(long, value_name = "N", requires = "prefix", value_parser = values::between::<u32>(1, u32::MAX.into()))]
        limit: Option<u32>,
    },
    /// List the keys, without their values
    #[command(alias = "ls", after_help = "Examples:\n  balsa kv list\n  balsa kv list /app/ --limit 10")]
    List {
        /// Only the keys with this prefix
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// Maximum number of keys
        #[arg(long, value_name = "N", value_parser = values::between::<u32>(1, u32::MAX.into()))]
        limit: Option<u32>,
    },
    /// Set the value of a key
    #[command(after_help = "\
Examples:
  balsa kv put /app/leader node-7
  balsa kv put /app/config < config.json
  balsa kv put /app/maintenance on --lease 10m")]
    Put {
        /// The key
        key: String,
        /// The value [default: standard input, unchanged]
        value: Option<String>,
        /// Delete the key after this time, or with this lease of etcdctl
        ///
        /// A time creates a new lease, rounded up to whole seconds, which is not renewed. An id names an existing
        /// lease, by the 16 hexadecimal digits that `kv put` and etcdctl print.
        #[arg(long, value_name = "TIME|ID", value_parser = lease::parse)]
        lease: Option<lease::LeaseArgument>,
        /// Exit with 4 unless the key last changed at this revision; 0: unless it is absent
        #[arg(long, value_name = "N", value_parser = values::between::<i64>(0, i64::MAX))]
        if_revision: Option<i64>,
    },
    /// Delete a key, or all keys with a prefix
    #[command(after_help = "\
More than 420,000 keys are deleted in parts, which is not atomic.

Example:
  balsa kv delete /app/ --prefix")]
    #[command(alias = "del")]
    Delete {
        /// The key, or the prefix with --prefix
        key: String,
        /// Select all keys with this prefix
        #[arg(long)]
        prefix: bool,
    },
    /// Run an atomic transaction from standard input
    #[command(after_help = "\
The input has three blocks, separated by empty lines: conditions, operations on
success, and operations on failure. The last two are optional. The
success block cannot be empty if a failure block follows; use a `get`.

  value(KEY) = VALUE      also version, created, modified and lease; and != < >
  put KEY VALUE           get KEY, delete KEY; both take --prefix

The exit code is 4 if a condition is false.

Quote text that contains spaces. The escapes \\\" \\\\ \\n and \\t work in quotes.

Example:
  printf 'created(lead) = 0\\n\\nput lead me\\n\\nget lead\\n' | balsa kv txn")]
    Txn,
    /// Print changes as they happen, until Ctrl-C
    #[command(after_help = "\
Prints one line per change: key, tab, value. A deletion prints only the key. Use
-o json if values contain newlines.

Example:
  balsa kv watch /app/ --prefix")]
    Watch {
        /// The key, or the prefix with --prefix
        key: String,
        /// Select all keys with this prefix
        #[arg(long)]
        prefix: bool,
        /// Start at this revision [default: the next one]
        #[arg(long, alias = "rev", value_name = "N", value_parser = values::between::<i64>(1, i64::MAX))]
        revision: Option<i64>,
    },
    Quota(quota::QuotaArgs),
    Import(import::ImportArgs),
}

pub(super) async fn run(common: &Common, args: KvArgs) -> Result<(), Failure> {
    let named = |key: &str, prefix: bool| format!("{} {key:?}", if prefix { "the keys with prefix" } else { "key" });
    let action = match &args.verb {
        Verb::Get { key, prefix, .. } | Verb::Watch { key, prefix, .. } => format!("read {}", named(key, *prefix)),
        Verb::List { prefix, .. } => format!("read {}", named(prefix, true)),
        Verb::Put { key, .. } => format!("put key {key:?}, which needs the permissions read and write"),
        Verb::Delete { key, prefix } => format!("delete {}", named(key, *prefix)),
        Verb::Txn | Verb::Quota(_) | Verb::Import(_) => return execute(common, args).await,
    };
    execute(common, args).await.map_err(|failure| failure.about_if_denied(&format!("cannot {action}")))
}

async fn execute(common: &Common, args: KvArgs) -> Result<(), Failure> {
    // An import keeps the cluster busy, and early retries would only add to its work.
    let mut options = ClientOptions { timeout: common.timeout, ..ClientOptions::default() };
    if matches!(args.verb, Verb::Import(_)) {
        options.attempt_timeout *= 10;
    }
    let client = common.client_with(options)?;
    let keys = client.keys();
    let mut out = common.out();
    match args.verb {
        Verb::Get { key, prefix: true, revision, limit } => {
            let mut pages = keys.pages(range(&key, true)?, revision, limit);
            while let Some(page) = pages.next().await? {
                page.iter().try_for_each(|entry| print(&mut out, entry, true))?;
            }
        }
        Verb::Get { key, revision, .. } => {
            let entry = keys.read(&range(&key, false)?, revision, None).await?.keys.pop();
            print(&mut out, &entry.ok_or_else(|| Failure::not_found(format!("there is no key {key:?}")))?, false)?;
        }
        Verb::List { prefix, limit } => {
            let mut pages = keys.pages(range(&prefix, true)?, None, limit);
            while let Some(page) = pages.next().await? {
                page.into_iter().try_for_each(|entry| print_key(&mut out, entry))?;
            }
        }
        Verb::Put { key, value, lease, if_revision } => {
            let value = match value {
                Some(value) => value.into_bytes(),
                None => from_stdin()?,
            };
            range(&key, false)?;
            lease::put(&mut out, &keys, key, value, lease, if_revision).await?;
        }
        Verb::Delete { key, prefix } => {
            let deleted = keys.delete_in_parts(&range(&key, prefix)?).await?;
            match out.is_json() {
                true => out.json(&json!({ "deleted": deleted }))?,
                false => eprintln!("deleted {}", balsa_terminal::output::counted(deleted, "key")),
            }
        }
        Verb::Quota(args) => quota::run(common, &keys, args).await?,
        Verb::Import(args) => import::run(common, &client, args).await?,
        Verb::Txn => transact(&keys, &mut out).await?,
        Verb::Watch { key, prefix, revision } => {
            let range = range(&key, prefix)?;
            client.keep_discovering();
            signals::while_wanted(watch(common, &keys, range, revision, &mut out)).await?;
        }
    }
    Ok(out.flush()?)
}

fn range(key: &str, is_prefix: bool) -> Result<KeyRange, Failure> {
    match is_prefix {
        true => Ok(KeyRange::prefix(key.as_bytes().to_vec())),
        false if key.is_empty() => Err(Failure::usage("the key must not be empty")),
        false => Ok(KeyRange::one(key.as_bytes().to_vec())),
    }
}

fn from_stdin() -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    // One byte more than there may be: the server says what is too large.
    let read = io::stdin().lock().take(KEYS_REQUEST_BYTES_MAX as u64 + 1).read_to_end(&mut value);
    read.map_err(|error| Failure::failed(format!("cannot read standard input: {error}")))?;
    Ok(value)
}

async fn transact(keys: &Keys, out: &mut Out) -> Result<(), Failure> {
    let input = from_stdin()?;
    if input.len() > KEYS_REQUEST_BYTES_MAX {
        return Err(Failure::usage(format!("the transaction's text is longer than {KEYS_REQUEST_BYTES_MAX} bytes")));
    }
    let text = String::from_utf8(input)
        .map_err(|_| Failure::usage("standard input is not UTF-8; see `balsa kv txn --help`"))?;
    let transaction = script::read(&text).map_err(Failure::usage)?;
    let done = keys.transact(&transaction).await.map_err(|error| {
        let named = transaction.named_keys().into_iter().map(|key| format!("{:?}", String::from_utf8_lossy(key)));
        Failure::from(error).about_if_denied(&format!("cannot run a transaction on {}", listed(named)))
    })?;
    if out.is_json() {
        let outcomes: Vec<Value> = done.outcomes.iter().map(outcome_json).collect();
        let (succeeded, revision) = (done.succeeded, done.revision);
        out.json(&json!({"succeeded": succeeded, "revision": revision, "outcomes": outcomes}))?;
    } else {
        for outcome in &done.outcomes {
            if let KeyOutcome::Got(entries) = outcome {
                entries.iter().try_for_each(|entry| print(out, entry, true))?;
            }
        }
    }
    match done.succeeded {
        true => Ok(()),
        false => {
            out.flush()?;
            Err(Failure::precondition("a condition of the transaction is false"))
        }
    }
}

async fn watch(
    common: &Common,
    keys: &Keys,
    range: KeyRange,
    revision: Option<i64>,
    out: &mut Out,
) -> Result<(), Failure> {
    let mut watch = keys.watch(range, revision);
    loop {
        out.flush()?;
        for event in super::outage::noticed(common, watch.next()).await? {
            #[deny(clippy::wildcard_enum_match_arm)]
            match event {
                KeyEvent::Put { key, .. } => print(out, &key, true)?,
                KeyEvent::Deleted { key, .. } if out.is_json() => {
                    let mut told = entry_json(&key);
                    told["value"] = Value::Null;
                    out.json(&told)?;
                }
                KeyEvent::Deleted { key, .. } => out.cells(&[&key.key])?,
                _ => unreachable!("the client is built with this program"),
            }
        }
    }
}

fn print(out: &mut Out, entry: &KeyEntry, with_key: bool) -> io::Result<()> {
    match (out.is_json(), with_key) {
        (true, _) => out.json(&entry_json(entry)),
        (false, true) => out.cells(&[&entry.key, &entry.value]),
        (false, false) => out.cells(&[&entry.value]),
    }
}

fn print_key(out: &mut Out, mut entry: KeyEntry) -> io::Result<()> {
    if !out.is_json() {
        return out.cells(&[&entry.key]);
    }
    entry.value.clear(); // a binary value must not turn the key into base64
    let mut line = entry_json(&entry);
    if let Some(fields) = line.as_object_mut() {
        fields.retain(|name, _| name != "value");
    }
    out.json(&line)
}

fn entry_json(entry: &KeyEntry) -> Value {
    let KeyEntry { key, value, created, modified, version, lease, .. } = entry;
    let ([key, value], encoding) = texts([Some(&key[..]), Some(&value[..])]);
    let mut told = json!({"key": key, "value": value, "created": created, "modified": modified, "version": version});
    if *lease != 0 {
        told["lease"] = exact_id(*lease);
    }
    if let Some(encoding) = encoding {
        told["encoding"] = json!(encoding);
    }
    told
}

#[deny(clippy::wildcard_enum_match_arm)]
fn outcome_json(outcome: &KeyOutcome) -> Value {
    match outcome {
        KeyOutcome::Got(entries) => json!({"got": entries.iter().map(entry_json).collect::<Vec<_>>()}),
        KeyOutcome::Put { previous } => json!({"put": true, "previous": previous.as_ref().map(entry_json)}),
        KeyOutcome::Deleted(entries) => json!({"deleted": entries.iter().map(entry_json).collect::<Vec<_>>()}),
        _ => unreachable!("the client is built with this program"),
    }
}
