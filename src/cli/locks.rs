//! `balsa locks` and `balsa elect --leader`: show who holds a lock or leads an election.
//!
//! Locks and elections are stored alike: each contender has the key `NAME/LEASE`, with its lease id in hexadecimal.
//! As in etcd, the oldest key below `NAME/` is the holder.

use super::holders::{self, Subject};
use balsa_client::json_record::{exact_id, texts};
use balsa_client::{ClientError, KeyEntry, KeyRange, Keys};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{Format, Table};
use balsa_terminal::Common;
use clap::Args;
use serde_json::{json, Value};
use std::collections::BTreeSet;

const VALUE_CHARS_MAX: usize = 200;

/// List locks and elections, with their holders
#[derive(Debug, Args)]
#[command(after_help = "\
`balsa lock list` does the same. It reads all keys with the prefix, and needs
permission for that. Locks of etcd's clients have no value, so HOLDER is -.

--follow prints these columns with tabs, for each lock and then for each change.
A released lock has dashes, and ? means that no node can confirm the holder.

Examples:
  balsa locks
  balsa locks jobs/ --follow -o json")]
pub(super) struct LocksArgs {
    /// Only the names with this prefix
    prefix: Option<String>,
    /// Keep printing changes until Ctrl-C
    #[arg(long, short)]
    follow: bool,
}

#[derive(PartialEq)]
pub(super) struct Held {
    pub holder: KeyEntry,
    pub waiting: usize,
}

impl Held {
    /// `None` if nobody holds it.
    async fn read(keys: &Keys, name: &[u8]) -> Result<Option<Held>, ClientError> {
        let entries = keys.read(&KeyRange::prefix([name, b"/"].concat()), None, None).await?.keys;
        Ok(Held::among(&entries, name))
    }

    /// From the keys below `NAME/`.
    pub fn among(entries: &[KeyEntry], name: &[u8]) -> Option<Held> {
        let holder = entries.iter().min_by_key(|entry| entry.created)?;
        let waiting = entries.iter().filter(|entry| entry.key != holder.key && lock_name(entry) == Some(name)).count();
        Some(Held { holder: holder.clone(), waiting })
    }
}

/// Without a holder, only the name is not null.
pub(super) fn json_line(name: &[u8], held: Option<&Held>) -> Value {
    let holder = held.map(|held| &held.holder);
    let ([name, value], encoding) = texts([Some(name), holder.map(|holder| &holder.value[..])]);
    let mut line = json!({
        "name": name,
        "value": value,
        "lease": holder.map(|holder| exact_id(holder.lease)),
        "token": holder.map(|holder| holder.created),
        "waiting": held.map(|held| held.waiting),
    });
    if let Some(encoding) = encoding {
        line["encoding"] = json!(encoding);
    }
    line
}

/// `None` if the key is not a contender's.
pub(super) fn lock_name(entry: &KeyEntry) -> Option<&[u8]> {
    balsa_state::keys::leases::lock_name(&entry.key, entry.lease)
}

/// Shortens another client's bytes, and escapes what a terminal would interpret.
pub(super) fn printable(bytes: &[u8]) -> String {
    String::from_iter(String::from_utf8_lossy(bytes).chars().take(VALUE_CHARS_MAX)).escape_debug().to_string()
}

pub(super) fn unreadable(prefix: &str, error: ClientError) -> Failure {
    Failure::from(error).about_if_denied(&format!("cannot read the keys with prefix {prefix:?}"))
}

pub(super) async fn list(common: &Common, args: LocksArgs) -> Result<(), Failure> {
    let prefix = args.prefix.unwrap_or_default();
    if args.follow {
        return holders::follow(common, Subject::Locks(prefix)).await;
    }
    let keys = common.client()?.keys();
    let (mut lines, mut table) = (Vec::new(), Table::new(&["NAME", "HOLDER", "LEASE", "TOKEN", "WAITING"]));
    for name in names(&keys, &prefix).await.map_err(|error| unreadable(&prefix, error))? {
        // It may have been released meanwhile.
        let Some(held) = Held::read(&keys, &name).await? else { continue };
        let KeyEntry { value, lease, created, .. } = &held.holder;
        let holder = if value.is_empty() { "-".to_owned() } else { printable(value) };
        table.row(&[&printable(&name), &holder, &format!("{lease:016x}"), created, &held.waiting]);
        lines.push(json_line(&name, Some(&held)));
    }
    if lines.is_empty() && common.output != Format::Json {
        let which = if prefix.is_empty() { String::new() } else { format!(" with prefix {prefix:?}") };
        eprintln!("no lock or election{which} is held");
        return Ok(());
    }
    common.print_list(lines, &table)
}

async fn names(keys: &Keys, prefix: &str) -> Result<BTreeSet<Vec<u8>>, ClientError> {
    let (mut pages, mut names) = (keys.pages(KeyRange::prefix(prefix.to_owned()), None, None), BTreeSet::new());
    while let Some(page) = pages.next().await? {
        names.extend(page.iter().filter_map(lock_name).map(<[u8]>::to_vec));
    }
    Ok(names)
}

pub(super) async fn print_leader(common: &Common, name: &str) -> Result<(), Failure> {
    let held = Held::read(&common.client()?.keys(), name.as_bytes()).await;
    let held = held.map_err(|error| unreadable(&format!("{name}/"), error))?;
    let held = held.ok_or_else(|| Failure::not_found(format!("election {name:?} has no leader")))?;
    let mut out = common.out();
    match out.is_json() {
        true => out.json(&json_line(name.as_bytes(), Some(&held)))?,
        false => out.cells(&[&held.holder.value])?,
    }
    Ok(out.flush()?)
}
