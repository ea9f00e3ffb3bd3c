//! `balsa mirror status` and `reset`, which need only the target.

use crate::command::Pattern;
use crate::decisions::copies::Items;
use crate::decisions::report::{MISSING_AFTER, RECORDS, TOPICS};
use crate::notes::Notes;
use crate::report;
use crate::target::{self, TOPICS_AT_ONCE};
use crate::Result;
use balsa_client::Client;
use balsa_common::wire::internal::{
    copy_state::Phase, mirror_note::Kind, mirror_report::Item, target_topic::Stage, CopyState, TargetTopic,
};
use balsa_notation::moment::duration_text;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, Table};
use balsa_terminal::Common;
use futures::{stream, StreamExt, TryStreamExt};
use serde_json::json;
use std::collections::BTreeSet;

/// A topic has the first state that one of its partitions has.
const STATES: [&str; 6] = ["diverged", "stopped", "promoting", "starting", "copying", "promoted"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    Topics,
    Partitions,
    /// With the lag of promoted partitions.
    Losses,
}

pub(crate) struct Described {
    pub topic: TargetTopic,
    pub states: Vec<CopyState>,
}

async fn mirrored(client: &Client, pattern: &Pattern) -> Result<Vec<TargetTopic>> {
    let mut topics = client.mirror_targets().await?;
    topics.retain(|topic| topic.stage() != Stage::Local && pattern.matches(&topic.name));
    Ok(topics)
}

/// The matching topics that are or were mirrored; at least one.
pub(crate) async fn require_mirrored(client: &Client, pattern: &Pattern) -> Result<Vec<TargetTopic>> {
    let none = || {
        Failure::not_found(format!("no mirrored topic matches '{}'", pattern.text))
            .advised("`balsa mirror status` lists them")
    };
    Some(mirrored(client, pattern).await?).filter(|topics| !topics.is_empty()).ok_or_else(none)
}

pub(crate) async fn describe(client: &Client, topics: Vec<TargetTopic>) -> Result<Vec<Described>> {
    let described =
        topics.into_iter().map(async |topic| Ok(Described { states: target::states(client, &topic).await?, topic }));
    stream::iter(described).buffered(TOPICS_AT_ONCE).try_collect().await
}

pub(crate) async fn show(common: &Common, client: &Client, pattern: &Pattern, by_partition: bool) -> Result<()> {
    let topics = mirrored(client, pattern).await?;
    if topics.is_empty() {
        eprintln!("no mirrored topics; `balsa mirror run` creates them");
        return Ok(());
    }
    // A partition without a majority must not hide the other topics.
    let mut each: Vec<_> =
        stream::iter(topics).map(|it| describe(client, vec![it])).buffered(TOPICS_AT_ONCE).collect().await;
    let described = Vec::from_iter(each.iter_mut().flatten().flat_map(std::mem::take));
    print(common, &described, if by_partition { Layout::Partitions } else { Layout::Topics })?;
    each.into_iter().try_for_each(|result| result.map(drop))?;
    if described.iter().any(|it| it.topic.stage() != Stage::Promoted) {
        let items = full_report(client, &described).await?;
        items.iter().for_each(|item| eprintln!("{}", report::line(item)));
        eprintln!("{}", verdict(&items).map_or_else(|failure| failure.message().to_owned(), String::from));
    }
    Ok(())
}

pub(crate) async fn check(common: &Common, client: &Client, pattern: &Pattern) -> Result<()> {
    let items = full_report(client, &describe(client, require_mirrored(client, pattern).await?).await?).await?;
    for item @ Item { area, name, text, is_missing } in &items {
        common.print(json!({"area": area, "name": name, "text": text, "missing": is_missing}), &report::line(item))?;
    }
    verdict(&items).map(|text| eprintln!("{text}"))
}

fn verdict(items: &[Item]) -> Result<&'static str> {
    match items.iter().any(|item| item.is_missing) {
        true => Err(Failure::not_well("a promotion would be incomplete")),
        false => Ok("a planned promotion would be complete"),
    }
}

/// The stored report, and what the partitions show even if the mirror is dead.
async fn full_report(client: &Client, copies: &[Described]) -> Result<Vec<Item>> {
    let copies = Vec::from_iter(copies.iter().filter(|it| it.topic.stage() != Stage::Promoted));
    let mut items = report::items_for(client, &Vec::from_iter(copies.iter().map(|it| it.topic.name.as_str()))).await?;
    if let Some((name, text)) =
        copies.iter().find_map(|it| Some((it.topic.name.clone(), report::unfinished(&it.topic)?)))
    {
        items.retain(|item| item.text != text);
        items.push(Item { area: TOPICS.into(), name, text, is_missing: true });
    }
    let partitions = copies.iter().flat_map(|it| it.states.iter().enumerate().map(|state| (&it.topic.name, state)));
    let missed = partitions.clone().filter(|(_, (_, state))| state.missed_offsets > 0);
    if let Some((name, (number, state))) = missed.max_by_key(|(_, (_, state))| state.missed_offsets) {
        let text = format!("{name}/{number}: {}", missed_text(state));
        items.push(Item { area: RECORDS.into(), name: name.clone(), text, is_missing: false });
    }
    let worst = partitions.max_by_key(|(_, (_, state))| (!state.problem.is_empty(), state.lag_ms));
    if let Some((name, (number, state))) =
        worst.filter(|(name, _)| !items.iter().any(|it| it.is_missing && it.name == **name))
    {
        let text = match &*state.problem {
            "" if state.lag_ms < MISSING_AFTER.as_millis() as u64 => return Ok(items),
            "" => format!("{name}/{number} lags by {}", lag_text(Some(state.lag_ms))),
            why => format!("{name}/{number} has stopped: {why}"),
        };
        items.push(Item { area: RECORDS.into(), name: name.clone(), text, is_missing: true });
    }
    Ok(items)
}

fn state_name(topic: &TargetTopic, state: &CopyState) -> &'static str {
    match (state.phase(), topic.stage()) {
        (Phase::Promoted | Phase::NotBegun, Stage::Promoted) => "promoted",
        (Phase::Promoted, _) | (_, Stage::Promoting | Stage::Promoted) => "promoting",
        (Phase::Diverged, _) => "diverged",
        (Phase::NotBegun, _) if state.end == 0 => "starting",
        (Phase::Copying, _) if state.problem.is_empty() => "copying",
        _ => "stopped",
    }
}

pub(crate) fn missed_text(state: &CopyState) -> String {
    let (count, from, last) =
        (counted(state.missed_offsets, "offset"), state.missed_from, state.missed_to.saturating_sub(1));
    format!("the mirror has missed {count}, most recently {from} to {last}: trimmed in the source, or too large")
}

fn lag_text(ms: Option<u64>) -> String {
    let Some(ms) = ms else { return "-".into() };
    let unit = [3_600_000, 60_000].into_iter().find(|unit| ms >= 3 * unit).unwrap_or(1_000);
    duration_text(ms.max(1).next_multiple_of(unit))
}

/// JSON always has a line for each partition.
pub(crate) fn print(common: &Common, topics: &[Described], layout: Layout) -> Result<()> {
    let mut partitions = Table::new(&["TOPIC", "PARTITION", "STATE", "START", "END-OFFSET", "LAG", "LAG-TIME"]);
    let mut summary = Table::new(&["TOPIC", "PARTITIONS", "STATE", "LAG", "LAG-TIME"]);
    let (mut lines, mut notes) = (Vec::new(), Vec::new());
    let lag = |state: &CopyState| state.source_end.saturating_sub(state.end);
    let has_lag = |state: &CopyState| layout == Layout::Losses || state.phase() != Phase::Promoted;
    let lag_ms = |state: &CopyState| (!state.source_cluster.is_empty() && has_lag(state)).then_some(state.lag_ms);
    for Described { topic, states } in topics {
        let mut problems = BTreeSet::new();
        for (number, state) in states.iter().enumerate() {
            let (name, problem) = (state_name(topic, state), Some(&state.problem).filter(|it| !it.is_empty()));
            partitions.row(&[
                &topic.name,
                &number,
                &name,
                &state.start,
                &state.end,
                &lag(state),
                &lag_text(lag_ms(state)),
            ]);
            lines.push(json!({
                "topic": topic.name, "partition": number, "state": name, "start": state.start, "end": state.end,
                "lag": lag(state), "lag_ms": lag_ms(state), "source_cluster": state.source_cluster, "problem": problem,
                "missed_offsets": state.missed_offsets,
                "last_missed": (state.missed_offsets > 0).then_some([state.missed_from, state.missed_to]),
            }));
            let missed = (state.missed_offsets > 0).then(|| missed_text(state));
            let texts = problem.filter(|it| problems.insert(*it)).cloned().into_iter().chain(missed);
            notes.extend(texts.map(|text| format!("{}/{number}: {text}", topic.name)));
        }
        let name =
            STATES.into_iter().find(|name| states.iter().any(|it| state_name(topic, it) == *name)).unwrap_or_default();
        let oldest = lag_text(states.iter().filter_map(lag_ms).max());
        summary.row(&[&topic.name, &states.len(), &name, &states.iter().map(lag).sum::<u64>(), &oldest]);
    }
    common.print_list(lines, if layout == Layout::Topics { &summary } else { &partitions })?;
    notes.iter().for_each(|note| eprintln!("{note}"));
    Ok(())
}

pub(crate) async fn reset(common: &Common, client: &Client, pattern: &Pattern, force: bool) -> Result<()> {
    let topics = describe(client, require_mirrored(client, pattern).await?).await?;
    let is_local =
        |state: &CopyState| state.phase() == Phase::Promoted || (state.phase() == Phase::NotBegun && state.end > 0);
    if let Some(own) = topics.iter().find(|it| it.topic.stage() != Stage::Copying || it.states.iter().any(is_local)) {
        let why = format!("{} is promoted, or has records of its own; nothing was deleted", own.topic.name);
        return Err(Failure::precondition(why).advised("`balsa topic delete` deletes any topic"));
    }
    if !force {
        print(common, &topics, Layout::Topics)?;
        return Err(Failure::precondition(
            "these copies may have records that the source has lost, and groups that have moved here lose their offsets; \
             add --force to delete them",
        ));
    }
    for Described { topic, states } in topics {
        let notes =
            Notes::new(client.clone(), states.iter().map(|it| it.source_cluster.as_str()).max().unwrap_or_default());
        let reset = Items::from([((String::new(), topic.name.clone()), "reset".into())]);
        client.delete_topic(&topic.name).await?;
        if notes.update(Kind::Group, &Items::new(), &reset).await.is_err() {
            eprintln!("warning: until it is copied again, a forced promotion can make its writers skip input");
        }
        common.print(json!({"topic": topic.name}), &format!("deleted the copy of {}", topic.name))?;
    }
    Ok(())
}
