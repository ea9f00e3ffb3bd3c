//! `balsa mirror verify`: reads the committed records of both sides, and compares them by offset.
//!
//! Each side compacts by itself, so in a compacted topic one may lack records. The last value of each key must then be the
//! same. Later records only rule keys out, because they may have caused the removal of that value.

use crate::command::Pattern;
use crate::decisions::report::MISSING_AFTER;
use crate::fetcher::Copy;
use crate::run::retried;
use crate::settings::CopiedSettings;
use crate::source::{check, Bound, Connection, Source, SourcePartition};
use crate::supervisor::Mirror;
use crate::Result;
use balsa_batch::{self as batch, Record};
use balsa_client::{Client, ReadFrom, Subscription, SubscriptionOptions};
use balsa_common::ids::Offset;
use balsa_common::wire::internal::{copy_state::Phase, target_topic::Stage, TargetTopic};
use balsa_import::batches::convert;
use balsa_import::plan::CREATED_AGAIN;
use balsa_terminal::bar::Bar;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, Table};
use balsa_terminal::Common;
use futures::{stream, StreamExt, TryStreamExt};
use serde_json::json;
use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};

const PARTITIONS_AT_ONCE: usize = 4;
const FETCH_BYTES: usize = 1 << 20;
const SIDES: [&str; 2] = ["source", "copy"];

#[derive(Default)]
struct Outcome {
    equal_records: u64,
    /// Offsets that are not copied yet.
    lag: u64,
    difference: Option<String>,
}

struct Verifier<'a> {
    source: &'a Source,
    target: &'a Client,
    /// The running mirror that asks. Its rate limit applies, and it shows its own progress.
    mirror: Option<&'a Mirror>,
    /// With the number of records so far.
    bar: RefCell<(Bar, u64)>,
}

pub(crate) async fn run(common: &Common, source: &Source, target: &Client, pattern: &Pattern) -> Result<()> {
    let (copies, topics) = (crate::status::require_mirrored(target, pattern).await?, source.topics(pattern).await?);
    let (configs, verifier) = (source.configs(&topics).await?, Verifier::new(source, target));
    let mut outcomes = Vec::new();
    for topic in &topics {
        let configs = configs.get(&topic.name).cloned().unwrap_or_default();
        check(configs.error_code, || format!("describe the settings of {}", topic.name))?;
        let (compacts, copy) =
            (CopiedSettings::of(&configs.configs, 1).cleanup.compacts, copies.iter().find(|it| it.name == topic.name));
        let each = topic.partitions.iter().map(async |partition| {
            match copy.filter(|it| it.partitions > partition.number as u32) {
                Some(copy) => {
                    retried(async || verifier.compare(&source.refreshed(partition).await?, copy, compacts).await).await
                }
                None => Ok(Outcome::different("it is not mirrored".into())),
            }
        });
        outcomes.push((&topic.name, stream::iter(each).buffered(PARTITIONS_AT_ONCE).try_collect().await?));
    }
    let absent = copies
        .iter()
        .filter(|copy| copy.stage() == Stage::Copying && topics.iter().all(|topic| topic.name != copy.name));
    outcomes.extend(absent.map(|copy| (&copy.name, vec![Outcome::different("the source has no such topic".into())])));
    drop(verifier);
    report(common, &outcomes)
}

/// Compares one compacted partition.
pub(crate) async fn difference(mirror: &Mirror, copy: &Copy) -> Result<Option<String>> {
    let verifier = Verifier { mirror: Some(mirror), ..Verifier::new(&mirror.source, &mirror.target) };
    Ok(verifier.compare(&copy.source, &copy.topic, true).await?.difference)
}

fn report(common: &Common, outcomes: &[(&String, Vec<Outcome>)]) -> Result<()> {
    let (mut table, mut lines, mut different) =
        (Table::new(&["TOPIC", "PARTITION", "EQUAL-RECORDS", "LAG", "RESULT"]), Vec::new(), 0);
    for (topic, partitions) in outcomes {
        for (number, Outcome { equal_records, lag, difference }) in partitions.iter().enumerate() {
            table.row(&[topic, &number, equal_records, lag, &difference.as_deref().unwrap_or("equal")]);
            lines.push(json!({"topic": topic, "partition": number, "equal_records": equal_records, "lag": lag, "difference": difference}));
            different += u64::from(difference.is_some());
        }
    }
    common.print_list(lines, &table)?;
    match different {
        0 => Ok(()),
        count => Err(Failure::corruption(format!("the sides differ in {}", counted(count, "partition")))),
    }
}

impl Outcome {
    fn different(why: String) -> Outcome {
        Outcome { difference: Some(why), ..Outcome::default() }
    }
}

impl<'a> Verifier<'a> {
    fn new(source: &'a Source, target: &'a Client) -> Verifier<'a> {
        Verifier { source, target, mirror: None, bar: RefCell::new((Bar::counting("records"), 0)) }
    }

    async fn compare(&self, partition: &SourcePartition, topic: &TargetTopic, compacts: bool) -> Result<Outcome> {
        let (number, source) = (partition.number as u32, self.source);
        let state = self.target.change_copy(topic, number, None).await?;
        let (start, source_end) =
            (source.bound(partition, Bound::Start).await?, source.bound(partition, Bound::End).await?);
        if self.source.origin(partition.topic_id).is_other_topic(&state) {
            return Ok(Outcome::different(CREATED_AGAIN.into()));
        }
        if source_end < state.end || (source_end > state.end && state.phase() == Phase::Promoted) {
            return Ok(Outcome::different(format!(
                "the source ends at offset {source_end}, and the copy at {}",
                state.end
            )));
        }
        if state.start > start {
            return Ok(Outcome::different(format!(
                "the source starts at offset {start}, and the copy at {}",
                state.start
            )));
        }
        let mut outcome = Outcome { lag: source_end - state.end, ..Outcome::default() };
        if self.mirror.is_none() && state.phase() != Phase::Promoted {
            let is_held = outcome.lag > 0
                && state.lag_ms >= MISSING_AFTER.as_millis() as u64
                && source.bound(partition, Bound::Stable).await? <= state.end;
            outcome.difference = match &*state.problem {
                "" if is_held => Some(format!("the copy is held at offset {} by an open transaction", state.end)),
                "" => None,
                why => Some(format!("the copy has stopped: {why}")),
            };
        }
        if start >= state.end {
            return Ok(outcome);
        }
        let options = SubscriptionOptions {
            partitions: Some(vec![number]),
            from: ReadFrom::Offset(Offset(start)),
            ..Default::default()
        };
        let mut sides = Sides {
            partition,
            mirror: self.mirror,
            connection: Connection::open(partition.leader()?, &source.settings).await?,
            next: Some(start),
            subscription: Some(Subscription::open(self.target, &topic.name, options).await?),
            records: Default::default(),
        };
        let mut comparison = Comparison { compacts, end: state.end, last_values: HashMap::new() };
        while let Some(pair) = sides.next_pair().await?.filter(|pair| comparison.needs(pair)) {
            match comparison.add(&pair) {
                Ok(is_equal) => outcome.equal_records += u64::from(is_equal),
                Err(why) => return Ok(Outcome { difference: Some(why), ..outcome }),
            }
            let (bar, count) = &mut *self.bar.borrow_mut();
            *count += 1;
            if self.mirror.is_none() {
                bar.update(*count, None);
            }
        }
        Ok(Outcome { difference: comparison.finish().or(outcome.difference), ..outcome })
    }
}

/// An offset, with its record in the source and in the copy.
type Pair = (u64, [Option<Record>; 2]);

struct Sides<'a> {
    partition: &'a SourcePartition,
    mirror: Option<&'a Mirror>,
    connection: Connection,
    /// These two are `None` after a side's last record.
    next: Option<u64>,
    subscription: Option<Subscription>,
    records: [VecDeque<Record>; 2],
}

impl Sides<'_> {
    async fn next_pair(&mut self) -> Result<Option<Pair>> {
        while let Some(from) = self.next.filter(|_| self.records[0].is_empty()) {
            let Some(fetched) = self.connection.fetch(&[(self.partition, from)], FETCH_BYTES).await?.remove(0) else {
                continue;
            };
            check(fetched.error_code, || format!("read {}", self.partition))?;
            if let Some(mirror) = self.mirror {
                let bytes = fetched.records.0.iter().map(|it| it.len() as u64).sum();
                mirror.compared_bytes.set(mirror.compared_bytes.get() + bytes);
                tokio::time::sleep_until(mirror.charge(bytes, std::time::Instant::now()).into()).await;
            }
            let batches = convert(&fetched, from).map_err(Failure::failed)?.batches;
            self.next = Some(batches.last().map_or(from, |last| last.end))
                .filter(|it| (*it as i64) < fetched.last_stable_offset);
            for one in batches.iter().filter(|one| !one.batch.is_empty()) {
                let plain = batch::unpack(&one.batch).map_err(|error| Failure::failed(error.to_string()))?;
                self.records[0].extend(plain.iter().flat_map(batch::records));
            }
        }
        while let Some(subscription) = self.subscription.as_mut().filter(|_| self.records[1].is_empty()) {
            match subscription.next().await.transpose()? {
                Some(chunk) => self.records[1].extend(chunk.records()),
                None => self.subscription = None,
            }
        }
        let offset = self.records.iter().filter_map(|side| Some(side.front()?.offset)).min();
        Ok(offset
            .map(|offset| (offset.0, self.records.each_mut().map(|side| side.pop_front_if(|it| it.offset == offset)))))
    }
}

struct Comparison {
    compacts: bool,
    end: u64,
    /// For the hash of each key, the offset after its last value on each side, or 0 if it has none.
    last_values: HashMap<[u8; 16], [u64; 2]>,
}

impl Comparison {
    fn needs(&mut self, (offset, _): &Pair) -> bool {
        if *offset >= self.end && self.end > 0 {
            self.last_values.retain(|_, [source, copy]| source != copy);
            self.end = 0;
        }
        *offset < self.end || !self.last_values.is_empty()
    }

    /// Returns whether both sides have the record.
    fn add(&mut self, (offset, records): &Pair) -> Result<bool, String> {
        let (is_copied, is_on_both) = (*offset < self.end, records.iter().all(Option::is_some));
        if is_copied && is_on_both && records[0] != records[1] {
            return Err(format!("offset {offset} has different records"));
        }
        for (side, record) in records.iter().enumerate() {
            match record {
                Some(_) if !self.compacts && !is_on_both => {
                    return Err(format!("only the {} has offset {offset}", SIDES[side]))
                }
                Some(Record { key: Some(key), value, .. }) if self.compacts => {
                    let hash = *blake3::hash(key).as_bytes().first_chunk().expect("it has 32 bytes");
                    match is_copied {
                        true => {
                            self.last_values.entry(hash).or_default()[side] = value.as_ref().map_or(0, |_| offset + 1)
                        }
                        false => _ = self.last_values.remove(&hash),
                    }
                }
                _ => {}
            }
        }
        Ok(is_copied && is_on_both)
    }

    fn finish(self) -> Option<String> {
        let [source, copy] = self.last_values.into_values().filter(|[source, copy]| source != copy).min()?;
        Some(format!(
            "only the {} has the value at offset {} for its key",
            SIDES[usize::from(copy > source)],
            source.max(copy) - 1
        ))
    }
}
