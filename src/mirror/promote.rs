//! `balsa mirror promote`: makes mirrored topics writable.
//!
//! The order is: copy everything, store the final committed offsets, promote each partition. Any
//! step can be repeated.

use crate::command::{Pattern, SourceArgs};
use crate::offsets::Ends;
use crate::plan::{Action, TopicPlan};
use crate::run::{partitions_of, retried};
use crate::source::{Bound, Source, SourceGroup};
use crate::status::{self, Described, Layout};
use crate::supervisor::Mirror;
use crate::target::{self, TOPICS_AT_ONCE};
use crate::Result;
use balsa_client::Client;
use balsa_common::telemetry::listed_up_to;
use balsa_common::wire::internal::{copy_state::Phase, target_topic::Stage, TargetTopic};
use balsa_pipe::exit::Failure;
use balsa_pipe::output::counted;
use balsa_pipe::Common;
use futures::{stream, StreamExt};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long the source's end offsets must stand still.
const QUIET: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(500);
const SOURCE_TIMEOUT: Duration = Duration::from_secs(3);
const UNFINISHED: &str = "the promotion is unfinished; repeat the command";

pub(crate) async fn force(common: &Common, client: &Client, args: &SourceArgs) -> Result<()> {
    let mut topics = Vec::new();
    for topic in status::require_mirrored(client, &args.topics).await? {
        let is_restore = client.change_copy(&topic, 0, None).await.is_ok_and(|it| it.source_cluster == target::BACKUP);
        match is_restore {
            true => eprintln!("{} is left out: it comes from a backup", topic.name),
            false => topics.push(topic),
        }
    }
    let mut promoted = promote_all(client, topics).await?;
    // If it is there after all, the report can be exact.
    let _ =
        timeout(SOURCE_TIMEOUT, async { note_source_ends(&args.connect().await?, &args.topics, &mut promoted).await })
            .await;
    status::print(common, &promoted, Layout::Losses)?;
    eprintln!(
        "promoted {}. Records from END-OFFSET on are missing: at least LAG offsets, and any that the source took in the \
         last LAG-TIME.\nA transaction may be present in only some of its partitions.\nA group may repeat records, or have \
         committed records whose results are missing: rewind processors with `balsa consumers reset`.\nKeep all clients away \
         from the source if it returns.",
        counted(promoted.len() as u64, "topic")
    );
    Ok(())
}

/// One topic that fails does not hold back the others.
async fn promote_all(client: &Client, topics: Vec<TargetTopic>) -> Result<Vec<Described>> {
    if topics.iter().any(|topic| topic.stage() != Stage::Promoted) {
        if let Err(failure) = crate::schemas::skip_ids(client).await {
            eprintln!("warning: new schemas may get ids that the source uses too: {}", failure.message());
        }
    }
    let promoted = topics.into_iter().map(async |mut topic| {
        let states = target::promote(client, &mut topic).await.map_err(|failure| failure.advised(UNFINISHED))?;
        Ok(Described { topic, states })
    });
    stream::iter(promoted).buffered(TOPICS_AT_ONCE).collect::<Vec<_>>().await.into_iter().collect()
}

/// Replaces the source's ends as last seen by its present ones.
async fn note_source_ends(source: &Source, pattern: &Pattern, copies: &mut [Described]) -> Result<()> {
    for topic in source.topics(pattern).await? {
        if let Some(Described { states, .. }) = copies.iter_mut().find(|it| it.topic.name == topic.name) {
            let ends = source.bounds(&topic.partitions, Bound::End).await?;
            states.resize_with(ends.len().max(states.len()), Default::default);
            states.iter_mut().zip(ends).for_each(|(state, end)| state.source_end = end.max(state.source_end));
        }
    }
    Ok(())
}

/// Nothing fences the source, so a producer may have written during the promotion.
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
    pub async fn promote(&self, common: &Common, wait: Duration) -> Result<()> {
        let pattern = &self.args.source.topics;
        status::require_mirrored(&self.target, pattern).await?;
        let plans = self.first_plan().await?;
        if plans.iter().any(|plan| !matches!(plan.action, Action::Promoted)) {
            self.say_what_is_left_out();
            let copied = self.copy_until(self.copy_everything(wait)).await;
            copied.map_err(|failure| failure.advised("nothing more was promoted"))?;
        }
        let topics =
            retried(async || self.finish_offsets().await).await.map_err(|failure| failure.advised(UNFINISHED))?;
        let mut promoted = promote_all(&self.target, topics).await?;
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
            let (plans, partitions, stable, ends, groups) = retried(async || {
                let plans = self.plan().await?;
                let (partitions, groups) = (partitions_of(&plans)?, self.source.groups(&self.args.groups, true).await?);
                let ends = self.source.bounds(&partitions, Bound::End).await?;
                let stable = self.source.bounds(&partitions, Bound::Stable).await?;
                Ok((plans, partitions, stable, ends, groups))
            })
            .await?;
            let looked = Instant::now();
            let (earlier, since) = last.get_or_insert_with(|| (ends.clone(), looked));
            let grown = (0..ends.len()).find(|at| earlier.get(*at) != Some(&ends[*at]));
            let open = (0..ends.len()).find(|at| stable[*at] < ends[*at]);
            let obstacle = (grown.map(|at| format!("topic {} still gets new records", partitions[at].topic)))
                .or(open.map(|at| format!("topic {} has an open transaction", partitions[at].topic)))
                .or_else(|| group_in_use(&groups, &plans));
            if grown.is_some() {
                (*earlier, *since) = (ends, looked);
            }
            let reached = self.reach(&partitions, &stable).await?;
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + wait);
            match obstacle {
                Some(why) if looked >= deadline => return Err(Failure::precondition(format!("in the source, {why}"))),
                Some(why) if why != said => {
                    self.say(&format!("waiting: in the source, {why}"));
                    said = why;
                }
                None if looked - *since >= QUIET => {
                    return retried(async || self.copy_last(&plans, &groups, &reached).await).await
                }
                _ => {}
            }
            sleep(POLL).await;
        }
    }

    /// Whatever can be refused comes before the promotion begins.
    async fn copy_last(&self, plans: &[TopicPlan], groups: &[SourceGroup], ends: &Ends) -> Result<()> {
        for plan in plans.iter().filter(|plan| matches!(plan.action, Action::Copy) && plan.target.is_some()) {
            self.set_topic(plan).await?;
        }
        self.copy_the_rest(&mut BTreeSet::new(), true).await?;
        self.copy_offsets(groups, ends, false).await
    }

    /// Stores the final offsets, which running mirrors cannot replace. Returns the topics.
    async fn finish_offsets(&self) -> Result<Vec<TargetTopic>> {
        let (pattern, mut ends) = (&self.args.source.topics, Ends::new());
        let mut topics = status::require_mirrored(&self.target, pattern).await?;
        for topic in &mut topics {
            target::advance(&self.target, topic, Stage::Promoting).await?;
        }
        let mut copies = status::describe(&self.target, topics.clone()).await?;
        for Described { topic, states } in copies.iter().filter(|it| it.topic.stage() == Stage::Promoting) {
            ends.extend(
                (0..)
                    .zip(states)
                    .map(|(number, it)| ((topic.name.as_str().into(), number), (topic.id.clone(), it.end))),
            );
        }
        self.copy_offsets(&self.source.groups(&self.args.groups, true).await?, &ends, true).await?;
        note_source_ends(&self.source, pattern, &mut copies).await?;
        check_nothing_is_left(&copies, |phase| phase == Phase::Copying).map(|()| topics)
    }
}

fn group_in_use(groups: &[SourceGroup], plans: &[TopicPlan]) -> Option<String> {
    let topics = BTreeSet::from_iter(plans.iter().filter(is_unfinished).map(|plan| &plan.source.name));
    groups.iter().find_map(|group| {
        let mut offsets = group.offsets.iter().filter(|(topic, _)| topics.contains(topic));
        match group.has_members {
            true => (offsets.next().is_some() || group.assigned.iter().any(|topic| topics.contains(topic)))
                .then(|| format!("group {:?} has members", group.name)),
            false => offsets
                .find(|it| it.1.error_code != 0)
                .map(|_| format!("group {:?} has an open transaction", group.name)),
        }
    })
}
