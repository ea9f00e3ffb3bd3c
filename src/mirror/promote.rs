//! `balsa mirror promote`: makes mirrored topics writable.
//!
//! The order is: copy everything, stop the source of a move, copy what it took meanwhile, store the final committed offsets,
//! promote each partition. Any step can be repeated.

use crate::command::{Pattern, SourceArgs};
use crate::decisions::offsets::Committed;
use crate::decisions::report::{Part, Weight};
use crate::offsets::{Log, Logs, Reading};
use crate::plan::{Action, TopicPlan};
use crate::queues::repeated_jobs;
use crate::report;
use crate::run::{partitions_of, retried};
use crate::source::{Bound, Source, SourceGroup};
use crate::status::{self, Described, Layout};
use crate::supervisor::Mirror;
use crate::target::{self, TOPICS_AT_ONCE};
use crate::Result;
use balsa_client::{Client, GroupPosition};
use balsa_common::ids::Offset;
use balsa_common::telemetry::listed_up_to;
use balsa_common::wire::internal::{copy_request::Change, copy_state::Phase, target_topic::Stage, TargetTopic};
use balsa_import::inventory::SOURCE;
use balsa_import::plan::BACKUP;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::counted;
use balsa_terminal::Common;
use futures::{stream, StreamExt, TryStreamExt};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long the source's end offsets must stand still.
const QUIET: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(500);
const SOURCE_TIMEOUT: Duration = Duration::from_secs(3);
const UNFINISHED: &str = "the promotion is unfinished; repeat the command";
const HOW_TO_REOPEN: &str =
    "the source's topics may refuse appends; to go back to them, run `balsa mirror reopen` there";

/// Why a source that is alive gets a successor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Move,
    Drill,
}

/// Undoes what a move did to its source.
pub(crate) async fn reopen(common: &Common, client: &Client, pattern: &Pattern) -> Result<()> {
    let topics = Vec::from_iter(client.mirror_targets().await?.into_iter().filter(|it| pattern.matches(&it.name)));
    if topics.is_empty() {
        return Err(Failure::not_found(format!("no topic matches '{}'", pattern.text)));
    }
    for topic in topics {
        crate::guards::change(client, &topic, 0, Change::SetMoved(false)).await?;
        common.print(serde_json::json!({"topic": topic.name}), &format!("{} no longer counts as moved", topic.name))?;
    }
    Ok(())
}

pub(crate) async fn force(common: &Common, client: &Client, args: &SourceArgs) -> Result<()> {
    let copies = status::require_mirrored(client, &args.topics).await?.into_iter().map(async |topic| {
        // An unsafe recovery can undo the promotion that ended a restore.
        let is_restore = topic.stage() != Stage::Promoted
            && client.change_copy(&topic, 0, None).await.is_ok_and(|it| it.source_cluster == BACKUP);
        if is_restore {
            eprintln!("{} is left out: it comes from a backup", topic.name);
        }
        (!is_restore).then_some(topic)
    });
    let topics: Vec<_> = stream::iter(copies).buffered(TOPICS_AT_ONCE).filter_map(std::future::ready).collect().await;
    // The report ends with the promotion.
    let names = Vec::from_iter(topics.iter().filter(|it| it.stage() != Stage::Promoted).map(|it| it.name.as_str()));
    report::items_for(client, &names).await.iter().flatten().for_each(|item| eprintln!("{}", report::line(item)));
    let mut promoted = promote_all(client, topics, None).await?;
    // If it is there after all, the report can be exact.
    let _ =
        timeout(SOURCE_TIMEOUT, async { note_source_ends(&args.connect().await?, &args.topics, &mut promoted).await })
            .await;
    status::print(common, &promoted, Layout::Losses)?;
    eprintln!(
        "promoted {}. Records from END-OFFSET on are missing: at least LAG offsets, and any that the source took in the \
         last LAG-TIME.\nA transaction may be present in only some of its partitions.\nGroups and queues repeat the work after \
         their last copied offsets.\nKeep all clients away from the source if it returns.",
        counted(promoted.len() as u64, "topic")
    );
    Ok(())
}

/// One topic that fails does not hold back the others. Only a planned promotion knows the source's `highest_id`.
async fn promote_all(client: &Client, topics: Vec<TargetTopic>, highest_id: Option<u64>) -> Result<Vec<Described>> {
    if topics.iter().any(|topic| topic.stage() != Stage::Promoted) {
        if let Err(failure) = report::hand_over(client, &topics).await {
            eprintln!("warning: other topics may lose their report: {}", failure.message());
        }
        if let Err(failure) = crate::schemas::skip_ids(client, highest_id.unwrap_or(0)).await {
            eprintln!("warning: new schemas may get ids that the source uses too: {}", failure.message());
        }
    }
    let each = topics
        .into_iter()
        .map(async |mut topic| Ok(Described { states: target::promote_partitions(client, &mut topic).await?, topic }));
    let each: Vec<Result<_>> = stream::iter(each).buffered(TOPICS_AT_ONCE).collect().await;
    let raised = raise_offsets(client, &Vec::from_iter(each.iter().flatten()), highest_id.is_none()).await;
    raised.map_err(|it| it.advised("the topics take records, but keep the consumers stopped").advised(UNFINISHED))?;
    if let Err(failure) = crate::queues::forget_deliveries(client, &logs_of(each.iter().flatten())).await {
        eprintln!("warning: queues may skip jobs that were tried in this cluster: {}", failure.message());
    }
    let each = each.into_iter().map(async |described| {
        let mut described: Described = described?;
        target::advance(client, &mut described.topic, Stage::Promoted).await.map(|()| described)
    });
    let each: Vec<_> = stream::iter(each).buffered(TOPICS_AT_ONCE).collect().await;
    each.into_iter().collect::<Result<_>>().map_err(|failure| failure.advised(UNFINISHED))
}

fn logs_of<'a>(copies: impl IntoIterator<Item = &'a Described>) -> Logs {
    let mut logs = Logs::new();
    for Described { topic, states } in copies.into_iter().filter(|it| it.topic.stage() == Stage::Promoting) {
        for (number, state) in (0..).zip(states) {
            let log = Log { topic_id: topic.id.clone(), offsets: Some(state.start..state.end) };
            logs.insert((topic.name.as_str().into(), number), log);
        }
    }
    logs
}

/// By default, a consumer jumps to the end if its offset is trimmed, or if it has none. So trimmed offsets move to the start.
/// After a forced promotion, so do those that a group lacks in a topic that it reads.
async fn raise_offsets(client: &Client, copies: &[&Described], is_forced: bool) -> Result<()> {
    let (logs, topics) = (logs_of(copies.iter().copied()), Vec::from_iter(copies.iter().map(|it| it.topic.clone())));
    let groups = target::groups(client, &topics).await?;
    let each = groups.iter().map(async |(name, group)| {
        let (mut copied, mut own) = (Vec::new(), Vec::new());
        for topic in BTreeSet::from_iter(group.copied.keys().chain(group.own.keys()).map(|(topic, _)| topic)) {
            let partitions = (topic.clone(), 0)..=(topic.clone(), i32::MAX);
            let fills = is_forced && group.copied.range(partitions.clone()).next().is_some();
            for (key, log) in logs.range(partitions) {
                let start = log.offsets.as_ref().map_or(0, |offsets| offsets.start);
                match (group.own.get(key), group.copied.get(key)) {
                    (Some(it), _) if it.offset < start => {
                        own.push(GroupPosition {
                            topic: topic.to_string(),
                            partition: key.1 as u32,
                            offset: Offset(start),
                        });
                    }
                    (None, it) if it.map_or(fills, |it| it.offset < start) => {
                        copied.push(log.offset(key, Committed { offset: start, metadata: String::new() }));
                    }
                    _ => {}
                }
            }
        }
        if !own.is_empty() {
            let raised = client.set_positions(name, &own).await;
            // It is refused if the group has members, which have their own positions.
            if raised.is_err() && client.consumer_group(name).await?.is_none_or(|it| it.members.is_empty()) {
                raised.map_err(|error| {
                    Failure::from(error).about(&format!("cannot repair the offsets of group {name:?}"))
                })?;
            }
        }
        target::commit(client, name, &copied, true).await.map(drop)
    });
    stream::iter(each).buffered(TOPICS_AT_ONCE).collect::<Vec<_>>().await.into_iter().collect()
}

/// Replaces the source's ends as last seen by its present ones.
async fn note_source_ends(source: &Source, pattern: &Pattern, copies: &mut [Described]) -> Result<()> {
    let mut topics = source.topics(pattern).await?;
    topics.retain(|topic| copies.iter().any(|it| it.topic.name == topic.name));
    let partitions = Vec::from_iter(topics.iter().flat_map(|topic| topic.partitions.clone()));
    let mut all = source.bounds(&partitions, Bound::End).await?.into_iter();
    for topic in topics {
        if let Some(Described { states, .. }) = copies.iter_mut().find(|it| it.topic.name == topic.name) {
            let ends = Vec::from_iter(all.by_ref().take(topic.partitions.len()));
            states.resize_with(ends.len().max(states.len()), Default::default);
            states.iter_mut().zip(ends).for_each(|(state, end)| state.source_end = end.max(state.source_end));
        }
    }
    Ok(())
}

/// Only a move from Balsa stops the source, so a producer may have written during the promotion.
fn check_nothing_is_left(copies: &[Described], counts: impl Fn(Phase) -> bool) -> Result<()> {
    let mut left = Vec::new();
    for Described { topic, states } in copies {
        let short = states.iter().enumerate().filter(|(_, it)| it.source_end > it.end && counts(it.phase()));
        left.extend(
            short.map(|(number, it)| format!("{} to {} of {}/{number}", it.end, it.source_end - 1, topic.name)),
        );
    }
    match left.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(format!("only the source has offsets {}", listed_up_to(100, left.iter())))),
    }
}

fn is_unfinished(plan: &&TopicPlan) -> bool {
    plan.target.as_ref().is_none_or(|topic| topic.stage() != Stage::Promoted)
}

impl Mirror {
    pub async fn promote(&self, common: &Common, wait: Duration, purpose: Option<Purpose>) -> Result<()> {
        if purpose.is_none() && self.source.is_balsa() {
            return Err(Failure::usage("say what this promotion is for")
                .advised("--move: the applications move here, and the source's topics refuse appends from then on")
                .advised("--drill: the source stays in use, and is left alone"));
        }
        let pattern = &self.args.source.topics;
        status::require_mirrored(&self.target, pattern).await?;
        let has_work = self.first_plan().await?.iter().any(|plan| !matches!(plan.action, Action::Promoted));
        if has_work {
            self.say_what_is_left_out();
        }
        if purpose == Some(Purpose::Drill) {
            return self.promote_for_drill(common, has_work).await;
        }
        if has_work {
            let copied = self.copy_until(self.copy_and_stop_source(wait)).await;
            copied.map_err(|failure| failure.advised("nothing more was promoted"))?;
        }
        let topics =
            retried(async || self.finish_offsets().await).await.map_err(|failure| failure.advised(UNFINISHED))?;
        let mut promoted = promote_all(&self.target, topics, Some(self.highest_schema_id())).await?;
        let compared = retried(async || note_source_ends(&self.source, pattern, &mut promoted).await).await;
        status::print(common, &promoted, Layout::Topics)?;
        compared
            .and(check_nothing_is_left(&promoted, |_| true))
            .map_err(|it| it.advised("the topics are promoted all the same"))?;
        self.say(&format!(
            "promoted {}; start the applications on this cluster",
            counted(promoted.len() as u64, "topic")
        ));
        Ok(())
    }

    fn highest_schema_id(&self) -> u64 {
        self.schemas.as_ref().map_or(0, |schemas| schemas.highest_id.get())
    }

    async fn promote_for_drill(&self, common: &Common, has_work: bool) -> Result<()> {
        if has_work {
            retried(async || self.copy_the_rest(true).await).await?;
            let copied = self.copy_until(self.copy_to_the_present()).await;
            copied.map_err(|failure| failure.advised("nothing more was promoted"))?;
        }
        let topics = status::require_mirrored(&self.target, &self.args.source.topics).await?;
        let promoted = promote_all(&self.target, topics, Some(self.highest_schema_id())).await?;
        status::print(common, &promoted, Layout::Topics)?;
        let topics = counted(promoted.len() as u64, "topic");
        self.say(&format!("promoted {topics} for a drill; delete them and their groups before you mirror again"));
        Ok(())
    }

    /// The source is stopped only when nothing else stands in the way.
    async fn copy_and_stop_source(&self, wait: Duration) -> Result<()> {
        self.copy_everything(wait).await?;
        if !self.source.is_balsa() {
            return Ok(());
        }
        let stopped = async {
            if let Some(why) = retried(async || self.stop_source().await).await? {
                let text = format!("the source cannot be stopped, and may still acknowledge appends: {why}");
                self.found(Part::Source, vec![Weight::Acceptable.finding(SOURCE, "topics", text)]);
                return self.require_complete();
            }
            self.copy_everything(wait).await
        };
        stopped.await.map_err(|failure| failure.advised(HOW_TO_REOPEN))
    }

    /// Fails if the source has records that topics lack because they were promoted earlier, as after a failback.
    pub async fn check_promoted(&self, plans: &[TopicPlan]) -> Result<()> {
        let topics = plans.iter().filter(|plan| !is_unfinished(plan)).filter_map(|plan| plan.target.clone());
        let mut copies = status::describe(&self.target, topics.collect()).await?;
        note_source_ends(&self.source, &self.args.source.topics, &mut copies).await?;
        check_nothing_is_left(&copies, |_| true)
            .map_err(|it| it.advised("a promoted topic is not copied; delete it to mirror it again"))
    }

    /// Returns once the source is unused, and everything is copied.
    async fn copy_everything(&self, wait: Duration) -> Result<()> {
        let (mut deadline, mut last, mut said) = (None, None, String::new());
        loop {
            let (plans, partitions, stable, ends, reading) = retried(async || {
                let plans = self.plan().await?;
                let (partitions, mut reading) = (partitions_of(&plans)?, self.read_groups(true).await?);
                reading.source.require_all()?;
                let ends = self.add_checkpoint(&reading, &partitions).await?;
                let stable = self.source.bounds(&partitions, Bound::Stable).await?;
                Ok((plans, partitions, stable, ends, reading))
            })
            .await?;
            let looked = Instant::now();
            let (earlier, since) = last.get_or_insert_with(|| (ends.clone(), looked));
            let grown = (0..ends.len()).find(|at| earlier.get(*at) != Some(&ends[*at]));
            let open = (0..ends.len()).find(|at| stable[*at] < ends[*at]);
            let obstacle = (grown.map(|at| format!("topic {} still gets new records", partitions[at].topic)))
                .or(open.map(|at| format!("topic {} has an open transaction", partitions[at].topic)))
                .or_else(|| group_in_use(&reading.source.groups, &plans));
            if grown.is_some() {
                (*earlier, *since) = (ends, looked);
            }
            self.with_safe_offsets(self.reach(&partitions, &stable)).await?;
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + wait);
            match obstacle {
                Some(why) if looked >= deadline => return Err(Failure::precondition(format!("in the source, {why}"))),
                Some(why) if why != said => {
                    self.say(&format!("waiting: in the source, {why}"));
                    said = why;
                }
                None if looked - *since >= QUIET => {
                    self.follow_trims(&partitions).await?;
                    retried(async || self.copy_last(&plans, &reading).await).await?;
                    self.found(Part::Queues, repeated_jobs(&reading.source.groups, &partitions, &stable));
                    return self.require_complete();
                }
                _ => {}
            }
            sleep(POLL).await;
        }
    }

    /// Whatever can be refused comes before the promotion begins.
    async fn copy_last(&self, plans: &[TopicPlan], reading: &Reading) -> Result<()> {
        for plan in plans.iter().filter(|plan| matches!(plan.action, Action::Copy) && plan.target.is_some()) {
            // The report has other failures.
            self.set_topic(plan).await.err().filter(Failure::is_transient).map_or(Ok(()), Err)?;
        }
        self.copy_the_rest(true).await?;
        self.copy_guards(true, true).await?;
        self.copy_offsets(reading, &self.logs(reading), false).await
    }

    /// Stores the final offsets, which running mirrors cannot replace. Returns the topics.
    async fn finish_offsets(&self) -> Result<Vec<TargetTopic>> {
        let pattern = &self.args.source.topics;
        let mut topics = status::require_mirrored(&self.target, pattern).await?;
        let advanced = topics.iter_mut().map(|topic| target::advance(&self.target, topic, Stage::Promoting));
        stream::iter(advanced).buffered(TOPICS_AT_ONCE).try_collect::<()>().await?;
        let mut copies = status::describe(&self.target, topics.clone()).await?;
        let (plans, reading) = (self.plan().await?, self.read_groups(true).await?);
        if let Some(why) = group_in_use(&reading.source.groups, &plans) {
            return Err(Failure::precondition(format!("in the source, {why}")));
        }
        let has_copy = |plan: &TopicPlan| {
            topics
                .iter()
                .any(|it| it.name == plan.source.name && it.partitions as usize >= plan.source.partitions.len())
        };
        if let Some(plan) = plans.iter().find(|plan| matches!(plan.action, Action::Copy) && !has_copy(plan)) {
            return Err(Failure::precondition(format!(
                "in the source, topic {} is new or has new partitions",
                plan.source.name
            )));
        }
        note_source_ends(&self.source, pattern, &mut copies).await?;
        check_nothing_is_left(&copies, |phase| phase == Phase::Copying)?;
        self.add_checkpoint(&reading, &[]).await?;
        self.copy_offsets(&reading, &logs_of(&copies), true).await?;
        match plans.iter().any(|plan| is_unfinished(&plan)) {
            true => self.require_complete().map(|()| topics),
            false => Ok(topics),
        }
    }
}

fn group_in_use(groups: &[SourceGroup], plans: &[TopicPlan]) -> Option<String> {
    let topics = BTreeSet::from_iter(plans.iter().filter(is_unfinished).map(|plan| plan.source.name.as_str()));
    groups.iter().find_map(|group| {
        let mut read = group.offsets.keys().map(|(topic, _)| &**topic).chain(group.assigned.iter().map(String::as_str));
        if group.has_members && read.any(|topic| topics.contains(topic)) {
            return Some(format!(
                "group {:?} has members; if it no longer reads these topics, use --exclude-groups",
                group.name
            ));
        }
        let is_unstable = group.unstable.iter().any(|topic| topics.contains(topic.as_str()));
        is_unstable.then(|| format!("group {:?} has an open transaction", group.name))
    })
}
