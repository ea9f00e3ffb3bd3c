//! Reads a scenario's topics and clients.

use super::{bounded_us, ensure, number, one_or_more, Mistake, Setting, DURATION_US_MAX, ROLES};
use balsa_common::ids::GroupId;
use balsa_common::telemetry::listed;
use balsa_simulation::core::scenario::{Client, ClientKind, Lock, KEYS_NAME};
use serde::Deserialize;
use toml::{Spanned, Value};

const CLIENTS_MAX: usize = 16;
const PARTITIONS_MAX: usize = 16;
const NAME_CHARS_MAX: usize = 24;
/// A node grants no shorter lease.
const LEASE_US_MIN: u64 = 2_000_000;
const RETRY_US_MAX: u64 = 60_000_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TopicSection {
    name: Spanned<Value>,
    partitions: Setting,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClientSection {
    name: Spanned<Value>,
    #[serde(default)]
    kind: ClientKind,
    topic: Setting,
    partition: Setting,
    retry: Setting,
    lock: Setting,
    election: Setting,
    lease: Setting,
    hold: Setting,
    fence: Setting,
}

fn word(value: &Value, at: &Spanned<Value>) -> Result<String, Mistake> {
    let name = value.as_str().unwrap_or_default();
    let is_word =
        name.starts_with(char::is_alphabetic) && name.chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
    let rule = format!("a name begins with a letter, and has up to {NAME_CHARS_MAX} letters, digits, - and _");
    ensure(is_word && name.chars().count() <= NAME_CHARS_MAX, at, &rule)?;
    Ok(name.to_owned())
}

/// The names of all partitions, as in `orders/2`.
pub(super) fn partitions(topics: &[TopicSection]) -> Result<Vec<String>, Mistake> {
    let mut partitions: Vec<String> = Vec::new();
    for topic in topics {
        let name = word(topic.name.get_ref(), &topic.name)?;
        let is_free = name != KEYS_NAME && groups_of(&name, &partitions).is_empty();
        ensure(is_free, &topic.name, &format!("the name {name} is taken"))?;
        let count = number(&topic.partitions, PARTITIONS_MAX as u32, 1)?;
        partitions.extend((0..count).map(|partition| format!("{name}/{partition}")));
        let limit = format!("the topics have {} partitions; the limit is {PARTITIONS_MAX}", partitions.len());
        ensure(partitions.len() <= PARTITIONS_MAX, topic.partitions.as_ref().unwrap_or(&topic.name), &limit)?;
    }
    if partitions.is_empty() {
        partitions.push("log/0".to_owned());
    }
    Ok(partitions)
}

fn topic_of(partition: &str) -> &str {
    partition.split('/').next().unwrap_or_default()
}

fn groups_of(topic: &str, partitions: &[String]) -> Vec<GroupId> {
    (1..).zip(partitions).filter(|(_, name)| topic_of(name) == topic).map(|(group, _)| GroupId(group)).collect()
}

/// The writers of the setting `clients`, then those of the sections. Without either, there is one writer.
pub(super) fn clients(
    writers: &Setting,
    sections: &[ClientSection],
    partitions: &[String],
) -> Result<Vec<Client>, Mistake> {
    let writer = |name: String| Client {
        name,
        kind: ClientKind::Writer,
        partitions: groups_of(topic_of(&partitions[0]), partitions),
        retry_us: 0,
        lock: None,
    };
    let mut clients = Vec::new();
    if let Some(setting) = writers {
        let names: Vec<String> = match setting.get_ref() {
            Value::Integer(_) => {
                (1..=number(writers, CLIENTS_MAX as u32, 1)?).map(|it| format!("client{it}")).collect()
            }
            names => one_or_more(names).iter().map(|name| word(name, setting)).collect::<Result<_, _>>()?,
        };
        ensure(!names.is_empty(), setting, &format!("expected 1 to {CLIENTS_MAX} clients"))?;
        for name in names {
            add(&mut clients, writer(name), setting)?;
        }
    }
    for section in sections {
        let client = Client {
            name: word(section.name.get_ref(), &section.name)?,
            kind: section.kind,
            partitions: used_partitions(section, partitions)?,
            retry_us: bounded_us(&section.retry, 0..=RETRY_US_MAX)?.unwrap_or(0),
            lock: lock(section)?,
        };
        add(&mut clients, client, &section.name)?;
    }
    if clients.is_empty() {
        clients.push(writer("client".to_owned()));
    }
    Ok(clients)
}

fn add(clients: &mut Vec<Client>, client: Client, at: &Spanned<Value>) -> Result<(), Mistake> {
    let is_taken = ROLES.contains(&client.name.as_str()) || clients.iter().any(|it| it.name == client.name);
    ensure(!is_taken, at, &format!("the name {} is taken", client.name))?;
    ensure(clients.len() < CLIENTS_MAX, at, &format!("expected 1 to {CLIENTS_MAX} clients"))?;
    clients.push(client);
    Ok(())
}

fn used_partitions(section: &ClientSection, partitions: &[String]) -> Result<Vec<GroupId>, Mistake> {
    let mut topics = Vec::from_iter(partitions.iter().map(|name| topic_of(name)));
    topics.dedup();
    let mut topic = topics[0];
    if let Some(setting) = &section.topic {
        topic = setting.get_ref().as_str().unwrap_or_default();
        ensure(topics.contains(&topic), setting, &format!("expected one of the topics: {}", listed(&topics)))?;
    }
    let groups = groups_of(topic, partitions);
    let Some(setting) = &section.partition else { return Ok(groups) };
    let partition = setting.get_ref().as_integer().and_then(|it| usize::try_from(it).ok());
    match partition.and_then(|it| groups.get(it)) {
        Some(group) => Ok(vec![*group]),
        None => Err((setting.span(), format!("expected a partition of {topic}, from 0 to {}", groups.len() - 1))),
    }
}

fn lock(section: &ClientSection) -> Result<Option<Lock>, Mistake> {
    let is_holder = section.kind == ClientKind::LockHolder;
    let is_candidate = section.kind == ClientKind::Candidate;
    let either = "\"lock-holder\" or \"candidate\"";
    for (setting, name, applies, kinds) in [
        (&section.lock, "lock", is_holder, "\"lock-holder\""),
        (&section.election, "election", is_candidate, "\"candidate\""),
        (&section.lease, "lease", is_holder || is_candidate, either),
        (&section.hold, "hold", is_holder || is_candidate, either),
        (&section.fence, "fence", is_holder || is_candidate, either),
    ] {
        setting.iter().try_for_each(|it| ensure(applies, it, &format!("`{name}` needs kind = {kinds}")))?;
    }
    let Some(name) = section.lock.as_ref().or(section.election.as_ref()) else {
        ensure(!is_holder, &section.name, "a lock holder needs `lock`, as in lock = \"nightly\"")?;
        ensure(!is_candidate, &section.name, "a candidate needs `election`, as in election = \"scheduler\"")?;
        return Ok(None);
    };
    let lease_us = bounded_us(&section.lease, LEASE_US_MIN..=DURATION_US_MAX)?.unwrap_or(LEASE_US_MIN);
    if let Some(lease) = &section.lease {
        ensure(lease_us.is_multiple_of(1_000_000), lease, "a lease lasts whole seconds")?;
    }
    let fence = section.fence.as_ref();
    let is_fenced = fence.map(|it| it.get_ref().as_bool().ok_or((it.span(), "expected true or false".to_owned())));
    Ok(Some(Lock {
        name: word(name.get_ref(), name)?,
        lease_us,
        hold_us: bounded_us(&section.hold, 1_000..=DURATION_US_MAX)?,
        is_fenced: is_fenced.transpose()?.unwrap_or(false),
    }))
}
