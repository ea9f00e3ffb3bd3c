//! Generates valid histories from a model with one log per partition, in which each operation takes effect atomically
//! between its invocation and its return. They are correct by construction, so the checker must accept them.
//!
//! Operations with unknown outcomes may or may not take effect, some long after their client gave up. Sessions retry.
//! Reads are sometimes stale, which is allowed; end offsets never are.

use super::{
    Answer, Append, ByTime, Counted, Fence, Fenced, FinalLog, Followed, History, LeaderTold, Opened, Outcome,
    PartitionKey, PositionSeen, Raise, Read, Receipt, SessionPlace, SharedPosition, Stamp, Start, Tail, TopicSeen,
    TopicShape, Watch,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;

const PARTITIONS: u64 = 2;
const CLIENTS: u32 = 5;
const REPLICAS: u32 = 3;
const OPERATIONS_PER_CLIENT: u32 = 60;
const WATCHERS: u32 = 3;
const REVISIONS: u64 = 40;
const FENCES: u64 = 2;
/// Partitions whose leaders the catalog tells, and their nodes.
const GROUPS: u64 = 3;

/// One attempt's or read's way through time.
#[derive(Clone, Copy)]
struct Span {
    invoked_us: u64,
    effect_us: u64,
    returned_us: u64,
}

#[derive(Default)]
struct Log {
    records: Vec<u64>,
    /// The log's time of each.
    stamps: Vec<u64>,
    fences: BTreeMap<u64, u64>,
    term: u64,
}

impl Log {
    /// The first record at or after a time.
    fn at_time(&self, time_ms: u64) -> u64 {
        self.stamps.partition_point(|stamp| *stamp < time_ms) as u64
    }

    /// A fence, and the highest token seen under it or the next one, which is seen from here on.
    fn fence(&mut self, rng: &mut StdRng) -> Fence {
        let name = rng.gen_range(0..FENCES);
        let token = self.fences.entry(name).or_insert(1);
        *token += rng.gen_range(0..2);
        Fence { name, token: *token }
    }
}

/// What waits for its moment.
enum Intent {
    Append { append: Append, takes_effect: bool, expects_tail: bool },
    Read { read: Read, stale: bool, count_max: usize },
    Tail(Tail),
    Open(Opened),
    Election(PartitionKey),
}

/// A history that keeps every rule.
pub fn good_history(seed: u64) -> History {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut intents: BTreeMap<(u64, u64), Intent> = BTreeMap::new();
    let mut payload = 1;
    for client in 1..=CLIENTS {
        Client { client, now_us: 0, sequences: BTreeMap::new() }.plan(&mut rng, &mut payload, &mut intents);
    }
    for at in 0..rng.gen_range(3..9) {
        let partition = partition(&mut rng);
        intents.insert((rng.gen_range(0..4_000_000), u64::MAX - at), Intent::Election(partition));
    }
    let mut history = History::default();
    let mut logs: BTreeMap<PartitionKey, Log> = BTreeMap::new();
    let mut remembered: BTreeMap<u64, u64> = BTreeMap::new();
    for ((effect_us, _), intent) in intents {
        take_effect(&mut rng, effect_us, intent, &mut logs, &mut remembered, &mut history);
    }
    for (partition, log) in &logs {
        for node in 1..=REPLICAS {
            let records = (0..).zip(log.records.iter().copied()).collect();
            history.final_log(FinalLog { node, partition: *partition, start: 0, trimmed_at: 0, records });
        }
    }
    follow(&mut rng, &logs, &mut history);
    alter(&mut rng, &mut history);
    commit_positions(&mut rng, &mut history);
    share_positions(&mut rng, &mut history);
    watch(&mut rng, &mut history);
    lead(&mut rng, &mut history);
    super::key_model::add(&mut rng, &mut history);
    history
}

fn partition(rng: &mut StdRng) -> PartitionKey {
    PartitionKey { topic: 0x5eed << 96, partition: rng.gen_range(0..PARTITIONS) }
}

/// A client does one thing after the other, but for what it gave up on.
struct Client {
    client: u32,
    now_us: u64,
    sequences: BTreeMap<PartitionKey, (u32, u64)>,
}

impl Client {
    fn plan(mut self, rng: &mut StdRng, payload: &mut u64, intents: &mut BTreeMap<(u64, u64), Intent>) {
        for _ in 0..OPERATIONS_PER_CLIENT {
            let at = partition(rng);
            match rng.gen_range(0..10) {
                0..=3 => self.append(rng, at, payload, intents),
                4..=5 => self.session_append(rng, at, payload, intents),
                6..=7 => self.read(rng, at, intents),
                _ => self.tail(rng, at, intents),
            }
        }
    }

    fn span(&mut self, rng: &mut StdRng) -> Span {
        let invoked_us = self.now_us + rng.gen_range(1..20_000);
        let effect_us = invoked_us + rng.gen_range(1..30_000);
        let returned_us = effect_us + rng.gen_range(1..30_000);
        self.now_us = returned_us;
        Span { invoked_us, effect_us, returned_us }
    }

    fn insert(&self, intents: &mut BTreeMap<(u64, u64), Intent>, effect_us: u64, intent: Intent) {
        let number = intents.len() as u64;
        intents.insert((effect_us, number), intent);
    }

    fn append(
        &mut self,
        rng: &mut StdRng,
        partition: PartitionKey,
        payload: &mut u64,
        intents: &mut BTreeMap<(u64, u64), Intent>,
    ) {
        let span = self.span(rng);
        let append = attempt(self.client, partition, next_batch(rng, payload), span, None);
        let (outcome, takes_effect) = match rng.gen_range(0..20) {
            0..=12 => (Outcome::Ok(Receipt { offset: 0, term: 0 }), true),
            13..=15 => (Outcome::Failed, false),
            16..=17 => (Outcome::Unknown, true),
            _ => (Outcome::Unknown, false),
        };
        // What nobody waits for any longer may take effect late.
        let late = outcome == Outcome::Unknown && rng.gen_bool(0.5);
        let effect_us = span.effect_us + if late { rng.gen_range(0..500_000) } else { 0 };
        let expects_tail = rng.gen_bool(0.2);
        let append = Append { outcome, ..append };
        self.insert(intents, effect_us, Intent::Append { append, takes_effect, expects_tail });
    }

    /// Attempts until one is acknowledged; those before are unknown.
    fn session_append(
        &mut self,
        rng: &mut StdRng,
        partition: PartitionKey,
        payload: &mut u64,
        intents: &mut BTreeMap<(u64, u64), Intent>,
    ) {
        let batch = next_batch(rng, payload);
        let held = self.sequences.get(&partition).copied();
        let opens = held.is_none() || rng.gen_bool(0.1);
        let (epoch, sequence) = held.map_or((0, 0), |(epoch, sequence)| (epoch + u32::from(opens), sequence));
        self.sequences.insert(partition, (epoch, sequence + u64::from(batch.1)));
        let producer = u64::from(self.client) * 100 + partition.partition;
        let place = SessionPlace { producer, epoch, sequence };
        if opens {
            let Span { invoked_us, effect_us, .. } = self.span(rng);
            let opened = Opened { client: self.client, partition, session: place, invoked_us, may_be_new: false };
            self.insert(intents, effect_us, Intent::Open(opened));
        }
        loop {
            let span = self.span(rng);
            let append = attempt(self.client, partition, batch, span, Some(place));
            let acknowledged = rng.gen_bool(0.7);
            let (outcome, takes_effect) = match acknowledged {
                true => (Outcome::Ok(Receipt { offset: 0, term: 0 }), true),
                false if rng.gen_bool(0.2) => (Outcome::Failed, false),
                false => (Outcome::Unknown, rng.gen_bool(0.5)),
            };
            let append = Append { outcome, ..append };
            self.insert(intents, span.effect_us, Intent::Append { append, takes_effect, expects_tail: false });
            if acknowledged {
                return;
            }
        }
    }

    fn read(&mut self, rng: &mut StdRng, partition: PartitionKey, intents: &mut BTreeMap<(u64, u64), Intent>) {
        let Span { invoked_us, effect_us, returned_us } = self.span(rng);
        let through_node = rng.gen_range(1..=REPLICAS);
        // Where it begins is drawn when it takes effect.
        let read = Read {
            client: self.client,
            partition,
            invoked_us,
            returned_us,
            from: 0,
            records: Vec::new(),
            through_node,
        };
        let (stale, count_max) = (rng.gen_bool(0.4), rng.gen_range(1..40));
        self.insert(intents, effect_us, Intent::Read { read, stale, count_max });
    }

    fn tail(&mut self, rng: &mut StdRng, partition: PartitionKey, intents: &mut BTreeMap<(u64, u64), Intent>) {
        let Span { invoked_us, effect_us, returned_us } = self.span(rng);
        let tail = Tail { client: self.client, partition, invoked_us, returned_us, tail: 0 };
        self.insert(intents, effect_us, Intent::Tail(tail));
    }
}

/// Payload number and count of a batch that nobody sent yet.
fn next_batch(rng: &mut StdRng, payload: &mut u64) -> (u64, u32) {
    let (first, count) = (*payload, rng.gen_range(1..4));
    *payload += u64::from(count);
    (first, count)
}

fn attempt(
    client: u32,
    partition: PartitionKey,
    (payload, count): (u64, u32),
    span: Span,
    session: Option<SessionPlace>,
) -> Append {
    let Span { invoked_us, returned_us, .. } = span;
    let outcome = Outcome::Unknown;
    Append { client, partition, payload, count, invoked_us, returned_us, outcome, expected_offset: None, session }
}

fn take_effect(
    rng: &mut StdRng,
    effect_us: u64,
    intent: Intent,
    logs: &mut BTreeMap<PartitionKey, Log>,
    remembered: &mut BTreeMap<u64, u64>,
    history: &mut History,
) {
    match intent {
        Intent::Election(partition) => logs.entry(partition).or_default().term += 1,
        Intent::Open(opened) => history.opened.push(opened),
        Intent::Append { mut append, takes_effect, expects_tail } => {
            let log = logs.entry(append.partition).or_default();
            let tail = log.records.len() as u64;
            if expects_tail {
                let right = append.outcome != Outcome::Failed;
                append.expected_offset = Some(if right { tail } else { tail + rng.gen_range(1..5) });
                if !right {
                    history.refused.push((append.partition, append.payload));
                }
            }
            if takes_effect {
                let offset = *remembered.entry(append.payload).or_insert(tail);
                if offset == tail {
                    log.records.extend((0..u64::from(append.count)).map(|at| append.payload + at));
                    // Coarse, so that several batches are of one time.
                    log.stamps.resize(log.records.len(), effect_us / 100_000);
                    if append.session.is_none() && rng.gen_bool(0.3) {
                        let (partition, payload, fence) = (append.partition, append.payload, log.fence(rng));
                        history.fenced.push(Fenced { partition, payload, fence });
                    }
                }
                let term = if offset == tail { log.term + 1 } else { 0 };
                if let Outcome::Ok(receipt) = &mut append.outcome {
                    *receipt = Receipt { offset, term };
                }
            }
            history.append(append);
        }
        Intent::Read { mut read, stale, count_max } => {
            let log = logs.entry(read.partition).or_default();
            let seen = if stale { rng.gen_range(0..=log.records.len()) } else { log.records.len() };
            let from = rng.gen_range(0..=seen);
            read.from = from as u64;
            let records = (read.from..).zip(log.records[from..seen].iter().copied());
            read.records = records.take(count_max).collect();
            let (partition, returned_us) = (read.partition, read.returned_us);
            let stamp = |&(offset, _): &(u64, u64)| {
                let timestamp_ms = log.stamps[offset as usize];
                Stamp { partition, offset, timestamp_ms, returned_us }
            };
            history.stamps.extend(read.records.iter().map(stamp));
            let (client, wanted, given) = (read.client, count_max as u64, read.records.len() as u64);
            let (in_last_batch, ended_following) = (given.min(1), given == wanted);
            history.counted.push(Counted { client, partition, wanted, given, in_last_batch, ended_following });
            history.answers.push(Answer { client, partition, bytes_max: 100 * given, bytes: 90 * given });
            history.read(read);
        }
        Intent::Tail(mut tail) => {
            let log = logs.entry(tail.partition).or_default();
            tail.tail = log.records.len() as u64;
            let (client, partition, invoked_us) = (tail.client, tail.partition, tail.invoked_us);
            let time_ms = rng.gen_range(0..=effect_us / 80_000);
            let offset = log.at_time(time_ms);
            history.by_time.push(ByTime { client, partition, invoked_us, time_ms, offset });
            if rng.gen_bool(0.3) {
                // Its chunks are filled in when the whole log is known.
                let (start, at) = match rng.gen_range(0..3) {
                    0 => (Start::Earliest, 0),
                    1 => (Start::Latest, tail.tail),
                    _ => (Start::Offset(tail.tail / 2), tail.tail / 2),
                };
                let (first_us, chunks) = (tail.returned_us, vec![(at, at)]);
                history.followed.push(Followed { client, partition, start, invoked_us, first_us, chunks });
            }
            if rng.gen_bool(0.3) {
                let fence = log.fence(rng);
                history.raises.push(Raise { client, partition, fence, returned_us: tail.returned_us });
            }
            history.tail(tail);
        }
    }
}

/// Subscriptions get their log in chunks, up to anywhere in it.
fn follow(rng: &mut StdRng, logs: &BTreeMap<PartitionKey, Log>, history: &mut History) {
    for followed in &mut history.followed {
        let end = logs.get(&followed.partition).map_or(0, |log| log.records.len() as u64);
        let mut next = followed.chunks.pop().map_or(0, |(first, _)| first);
        while next < end && rng.gen_bool(0.95) {
            let after = rng.gen_range(next + 1..=end.min(next + 5));
            followed.chunks.push((next, after));
            next = after;
        }
    }
    history.followed.retain(|followed| !followed.chunks.is_empty());
}

/// Each client commits positions, and looks them up.
fn commit_positions(rng: &mut StdRng, history: &mut History) {
    for client in 0..3 {
        let mut known = None;
        for offset in 1..rng.gen_range(4..20) {
            let (offset, change) = match rng.gen_range(0..4) {
                0 => (known, None),
                1 => (Some(offset), Some(Outcome::Failed)),
                _ => (Some(offset), Some(Outcome::Ok(()))),
            };
            known = if change == Some(Outcome::Ok(())) { offset } else { known };
            history.positions.push(PositionSeen { client, offset, change });
        }
        history.positions.push(PositionSeen { client, offset: known, change: None });
    }
}

/// One generation after the other goes on where the last one came to.
fn share_positions(rng: &mut StdRng, history: &mut History) {
    let (partition, mut position, mut now_us) = (partition(rng), None, 0);
    for generation in 1..rng.gen_range(4..8) {
        for step in 0..rng.gen_range(2..6) {
            let invoked_us = now_us + rng.gen_range(1..1_000);
            let returned_us = invoked_us + rng.gen_range(1..1_000);
            let change = match rng.gen_range(0..5) {
                _ if step == 0 => None,
                0 => Some(Outcome::Unknown),
                _ => Some(Outcome::Ok(())),
            };
            let wanted = Some(u64::from(generation) * 100 + step);
            let happens = change == Some(Outcome::Ok(())) || (change == Some(Outcome::Unknown) && rng.gen());
            position = if happens { wanted } else { position };
            let offset = if change.is_some() { wanted } else { position };
            history.shared.push(SharedPosition { partition, generation, invoked_us, returned_us, offset, change });
            now_us = returned_us;
        }
    }
}

/// Each client has a topic, alters it, and looks at it.
fn alter(rng: &mut StdRng, history: &mut History) {
    for client in 1..=CLIENTS {
        let mut shape = TopicShape { partitions: 1, batch_bytes_max: 1_000 };
        for _ in 0..10 {
            let wanted = TopicShape {
                partitions: shape.partitions + rng.gen_range(0..2),
                batch_bytes_max: rng.gen_range(1_000..9_000),
            };
            let change = match rng.gen_range(0..6) {
                0..=1 => Some(Outcome::Ok(())),
                2 => Some(Outcome::Failed),
                3 => Some(Outcome::Unknown),
                _ => None,
            };
            let happens = matches!(change, Some(Outcome::Ok(()))) || (change == Some(Outcome::Unknown) && rng.gen());
            shape = if happens { wanted } else { shape };
            let told = if change.is_some() { wanted } else { shape };
            let topic = u128::from(client) << 96;
            history.topics.push(TopicSeen { client, topic, shape: told, change });
        }
    }
}

/// Some revisions are about what nobody watches: they are skipped by all.
fn watch(rng: &mut StdRng, history: &mut History) {
    let watched: Vec<u64> = (1..=REVISIONS).filter(|_| rng.gen_bool(0.8)).collect();
    let changes: Vec<(u64, u64)> = watched.into_iter().map(|revision| (revision, rng.gen_range(1..1_000))).collect();
    for client in 1..=WATCHERS {
        let after = rng.gen_range(0..REVISIONS / 4);
        let until = rng.gen_range(REVISIONS / 2..=REVISIONS);
        let told = changes.iter().copied().filter(|(revision, _)| *revision > after && *revision <= until);
        history.watch(Watch { client, subject: 1, after, changes: told.collect() });
    }
}

/// Each watcher is told of most leaders that the catalog ever had.
fn lead(rng: &mut StdRng, history: &mut History) {
    let mut terms: BTreeMap<u64, u64> = BTreeMap::new();
    for revision in 1..=REVISIONS {
        let (group, node) = (rng.gen_range(0..GROUPS), rng.gen_range(1..=REPLICAS));
        let term = terms.entry(group).or_default();
        *term += rng.gen_range(1..4);
        let told = (1..=WATCHERS).filter(|_| rng.gen_bool(0.8));
        let told = told.map(|client| LeaderTold { client, revision, group, term: *term, node });
        history.leaders.extend(told.collect::<Vec<_>>());
    }
}
