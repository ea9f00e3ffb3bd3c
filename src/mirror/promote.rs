//! `balsa mirror promote`: makes mirrored topics writable.
//!
//! The order is: copy everything, shut out running mirrors, store the final committed offsets, promote each partition. Any
//! step can be repeated.

use crate::command::Pattern;
use crate::offsets::Ends;
use crate::plan::{Action, TopicPlan};
use crate::run::{partitions_of, retried};
use crate::source::{Bound, SourceGroup};
use crate::status::{self, Described};
use crate::supervisor::Mirror;
use crate::target::{self, TOPICS_AT_ONCE};
use crate::Result;
use balsa_client::Client;
use balsa_common::wire::internal::{target_topic::Stage, TargetTopic};
use balsa_pipe::exit::Failure;
use balsa_pipe::output::counted;
use balsa_pipe::Common;
use futures::{stream, StreamExt};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the source's end offsets must stand still.
const QUIET: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(500);
const UNFINISHED: &str = "the promotion is unfinished; repeat the command";

pub(crate) async fn force(common: &Common, client: &Client, pattern: &Pattern) -> Result<()> {
    let topics = status::require_mirrored(client, pattern).await?;
    let promoted = promote_all(client, topics).await?;
    status::print(common, &promoted, true)?;
    eprintln!(
        "promoted {} without the source. Records from END-OFFSET on are missing: at least LAG offsets, and any that the source \
         took in the last LAG-TIME.\nA transaction may be present in only some of its partitions. Consumers may repeat records. \
         Keep all clients away from the source if it returns.",
        counted(promoted.len() as u64, "topic")
    );
    Ok(())
}

/// One topic that fails does not hold back the others.
async fn promote_all(client: &Client, topics: Vec<TargetTopic>) -> Result<Vec<Described>> {
    let promoted = topics.into_iter().map(async |mut topic| {
        let states = target::promote(client, &mut topic).await.map_err(|failure| failure.advised(UNFINISHED))?;
        Ok(Described { topic, states })
    });
    stream::iter(promoted).buffered(TOPICS_AT_ONCE).collect::<Vec<_>>().await.into_iter().collect()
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
            let copied = self.copy_until(self.copy_everything(wait)).await;
            copied.map_err(|failure| failure.advised("nothing was promoted"))?;
        }
        let topics =
            retried(async || self.finish_offsets().await).await.map_err(|failure| failure.advised(UNFINISHED))?;
        let promoted = promote_all(&self.target, topics).await?;
        status::print(common, &promoted, false)?;
        retried(async || self.check_nothing_is_left(&promoted).await)
            .await
            .map_err(|it| it.about("the topics are promoted, but"))?;
        self.say(&format!(
            "promoted {}; start the applications on this cluster",
            counted(promoted.len() as u64, "topic")
        ));
        Ok(())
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

    /// Shuts out running mirrors, and stores the final offsets. Returns the topics.
    async fn finish_offsets(&self) -> Result<Vec<TargetTopic>> {
        let (mut topics, mut ends) =
            (status::require_mirrored(&self.target, &self.args.source.topics).await?, Ends::new());
        for topic in topics.iter_mut().filter(|topic| topic.stage() != Stage::Promoted) {
            target::advance(&self.target, topic, Stage::Promoting).await?;
            for (number, state) in (0..).zip(target::states(&self.target, topic).await?) {
                if state.source_cluster == self.source.cluster && state.problem.is_empty() {
                    ends.insert((topic.name.as_str().into(), number), (topic.id.clone(), state.end));
                }
            }
        }
        self.copy_offsets(&self.source.groups(&self.args.groups, true).await?, &ends, true).await?;
        Ok(topics)
    }

    /// Nothing fences the source, so a producer may have written during the promotion.
    async fn check_nothing_is_left(&self, promoted: &[Described]) -> Result<()> {
        for source in self.source.topics(&self.args.source.topics).await? {
            let states = promoted.iter().find(|it| it.topic.name == source.name).map_or(&[][..], |it| &it.states);
            for (partition, end) in
                source.partitions.iter().zip(self.source.bounds(&source.partitions, Bound::End).await?)
            {
                let copied = states.get(partition.number as usize).map_or(0, |state| state.end);
                if end > copied {
                    let left = format!("offsets {copied} to {} of {partition} exist only in the source", end - 1);
                    return Err(Failure::failed(left).advised("a producer still uses the source"));
                }
            }
        }
        Ok(())
    }
}

fn group_in_use(groups: &[SourceGroup], plans: &[TopicPlan]) -> Option<String> {
    let topics = BTreeSet::from_iter(plans.iter().filter(is_unfinished).map(|plan| &plan.source.name));
    groups.iter().find_map(|group| {
        let mut offsets = group.offsets.iter().filter(|(topic, _)| topics.contains(topic));
        match group.has_members {
            true => offsets.next().map(|_| format!("group {:?} has members", group.name)),
            false => offsets
                .find(|it| it.1.error_code != 0)
                .map(|_| format!("group {:?} has an open transaction", group.name)),
        }
    })
}
