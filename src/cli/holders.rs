//! `balsa locks --follow`, and `balsa elect --leader` with `--follow` or `--shards`: one line for each name's holder.
//!
//! A follower prints only what a linearizable read has just returned. If no node can answer one, it withdraws what it has
//! printed. It may skip a holder that came and went between two reads.

use super::locks::{json_line, lock_name, printable, unreadable, Held};
use super::observer::{below, read_all, Observer};
use super::shards::Shards;
use balsa_client::{ClientError, KeyEntry, KeyRange, Reason};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::Out;
use balsa_terminal::{signals, Common};
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;
use tokio::time::Instant;

/// A state counts as unknown when its next read is overdue by this much. An election of the keys' leader takes less.
const OVERDUE_MAX: Duration = Duration::from_secs(4);

/// Whose holders are printed.
pub(super) enum Subject {
    /// The locks and elections with this prefix.
    Locks(String),
    Election(String),
    Shards(Shards),
}

/// A lock or an election. Shards are in the order of their numbers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    shard: Option<u32>,
    name: Vec<u8>,
}

#[derive(PartialEq)]
enum Holder {
    Known(Held),
    Nobody,
    Unknown,
}

type Holders = BTreeMap<Name, Holder>;

impl Subject {
    fn prefix(&self) -> String {
        match self {
            Subject::Locks(prefix) => prefix.clone(),
            Subject::Election(name) => format!("{name}/"),
            Subject::Shards(shards) => shards.prefix(),
        }
    }

    fn holders(&self, entries: &[KeyEntry]) -> Holders {
        let plain = |name: &[u8]| Name { shard: None, name: name.to_vec() };
        let mut names: Vec<Name> = match self {
            Subject::Locks(_) => entries.iter().filter_map(lock_name).map(plain).collect(),
            Subject::Election(name) => vec![plain(name.as_bytes())],
            Subject::Shards(shards) => (0..shards.count)
                .map(|shard| Name { shard: Some(shard), name: shards.election(shard).into_bytes() })
                .collect(),
        };
        names.dedup();
        let holder = |name: &[u8]| Held::among(below(entries, name), name).map_or(Holder::Nobody, Holder::Known);
        names.into_iter().map(|name| (name.clone(), holder(&name.name))).collect()
    }

    fn print(&self, out: &mut Out, name: &Name, holder: &Holder) -> Result<(), Failure> {
        Ok(out.print(holder.json(name), &self.text(name, holder))?)
    }

    fn text(&self, name: &Name, holder: &Holder) -> String {
        let [value, lease, token, waiting] = match holder {
            Holder::Known(Held { holder, waiting }) => [
                printable(&holder.value),
                format!("{:016x}", holder.lease),
                holder.created.to_string(),
                waiting.to_string(),
            ],
            Holder::Nobody => ["-"; 4].map(str::to_owned),
            Holder::Unknown => ["?"; 4].map(str::to_owned),
        };
        match (self, name.shard) {
            (Subject::Locks(_), _) => {
                let value = if value.is_empty() { "-" } else { &value };
                format!("{}\t{value}\t{lease}\t{token}\t{waiting}", printable(&name.name))
            }
            (_, Some(shard)) => format!("{shard}\t{value}"),
            (_, None) => value,
        }
    }

    /// The text of an election shows only its leader, so its waiters are no news there.
    fn is_news(&self, out: &Out, shown: Option<&Holder>, now: &Holder) -> bool {
        let shows_waiters = out.is_json() || matches!(self, Subject::Locks(_));
        match (shown, now) {
            (Some(Holder::Known(shown)), Holder::Known(now)) if !shows_waiters => shown.holder != now.holder,
            _ => shown != Some(now),
        }
    }
}

impl Holder {
    fn json(&self, name: &Name) -> Value {
        let mut line = match self {
            Holder::Known(held) => json_line(&name.name, Some(held)),
            Holder::Nobody | Holder::Unknown => json_line(&name.name, None),
        };
        if *self == Holder::Unknown {
            line["unknown"] = json!(true);
        }
        if let Some(shard) = name.shard {
            line["shard"] = json!(shard);
        }
        line
    }
}

/// Prints each shard's leader once.
pub(super) async fn print_shards(common: &Common, shards: Shards) -> Result<(), Failure> {
    let subject = Subject::Shards(shards.clone());
    let entries = read_all(&common.client()?.keys(), KeyRange::prefix(shards.prefix())).await;
    let holders = subject.holders(&entries.map_err(|error| unreadable(&shards.prefix(), error))?);
    let mut out = common.out();
    holders.iter().try_for_each(|(name, holder)| subject.print(&mut out, name, holder))?;
    out.flush()?;
    match holders.values().filter(|holder| **holder == Holder::Nobody).count() {
        0 => Ok(()),
        free => {
            Err(Failure::not_found(format!("{:?} has no leader for {free} of {} shards", shards.name, shards.count)))
        }
    }
}

/// Prints the holders, and then their changes until Ctrl-C.
pub(super) async fn follow(common: &Common, subject: Subject) -> Result<(), Failure> {
    let client = common.client()?;
    client.keep_discovering();
    let observer = Observer::start(client.keys(), &subject.prefix());
    let follower = Follower { subject, out: common.out(), shown: Holders::new(), is_cut_off: false };
    signals::while_wanted(follower.run(observer)).await
}

struct Follower {
    subject: Subject,
    out: Out,
    shown: Holders,
    is_cut_off: bool,
}

impl Follower {
    async fn run(mut self, mut observer: Observer) -> Result<(), Failure> {
        let mut confirmed = Instant::now();
        loop {
            let patience = observer.interval() + OVERDUE_MAX;
            let asked = Instant::now();
            match self.read_by(&mut observer, confirmed + patience).await? {
                // The response may be as old as the request, as after this process was suspended.
                Ok(_) if asked.elapsed() > observer.interval() + OVERDUE_MAX => continue,
                Ok(entries) => {
                    confirmed = Instant::now();
                    self.is_cut_off = false;
                    self.show(self.subject.holders(&entries))?;
                }
                Err(error) if error.is_passing() || error.reason() == Some(Reason::RevisionCompacted) => {}
                Err(error) => return Err(unreadable(&self.subject.prefix(), error)),
            }
            observer.due().await;
        }
    }

    /// Withdraws what is shown if the read is not answered by `overdue`, and keeps waiting for it.
    async fn read_by(
        &mut self,
        observer: &mut Observer,
        overdue: Instant,
    ) -> Result<Result<Vec<KeyEntry>, ClientError>, Failure> {
        let mut reading = pin!(observer.read());
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(overdue) => self.withdraw()?,
            read = &mut reading => return Ok(read),
        }
        Ok(reading.await)
    }

    fn withdraw(&mut self) -> Result<(), Failure> {
        if !std::mem::replace(&mut self.is_cut_off, true) {
            eprintln!("balsa: no node confirms who the holders are; still trying");
        }
        self.show(self.shown.keys().map(|name| (name.clone(), Holder::Unknown)).collect())
    }

    fn show(&mut self, holders: Holders) -> Result<(), Failure> {
        for name in self.shown.keys().filter(|name| !holders.contains_key(name)) {
            self.subject.print(&mut self.out, name, &Holder::Nobody)?;
        }
        for (name, holder) in &holders {
            if self.subject.is_news(&self.out, self.shown.get(name), holder) {
                self.subject.print(&mut self.out, name, holder)?;
            }
        }
        self.shown = holders;
        Ok(self.out.flush()?)
    }
}
