//! Carries fences, named sessions and idempotency keys from Balsa to a copy. `balsa restore --topic` uses this too.
//!
//! Each batch brings those that its append changed. The rounds here add the rest: fences that were only raised, and the
//! sessions and keys of records that are trimmed or compacted.

use crate::decisions::report::{Finding, Part, Weight};
use crate::plan::{Action, TopicPlan};
use crate::revisions::{raise_if_unused, HOW_TO_RAISE};
use crate::source::SourcePartition;
use crate::supervisor::Mirror;
use crate::target::{self, PARTITIONS_AT_ONCE};
use crate::Result;
use balsa_client::Client;
use balsa_common::ids::Offset;
use balsa_common::wire::internal::{copy_request::Change, CopiedBatch, CopyState, TargetTopic};
use balsa_import::inventory::{FENCES, SESSIONS};
use balsa_state::partition::Guards;
use balsa_terminal::exit::Failure;
use bytes::Bytes;
use futures::{stream, StreamExt, TryStreamExt};
use std::time::{Duration, Instant};

/// How far the target's locks start above the source's fencing tokens.
#[derive(Default)]
pub(crate) struct AdmittedFences {
    highest: u64,
    /// Why the locks could not be raised, and when. Otherwise each fenced batch would ask again.
    refusal: Option<(String, Instant)>,
}

const REFUSAL_KEPT: Duration = Duration::from_secs(5);

/// Sends a change that nodes of the previous release ignore.
pub(crate) async fn change(client: &Client, topic: &TargetTopic, number: u32, change: Change) -> Result<CopyState> {
    let state = client.change_copy(topic, number, Some(change)).await?;
    let too_old = || Failure::precondition("the cluster is below feature level 7");
    state.guards.is_some().then_some(state).ok_or_else(too_old)
}

async fn read(source: &Client, topic: &TargetTopic, number: u32) -> Result<(Guards, bool)> {
    let state = change(source, topic, number, Change::ReadGuards(true)).await?;
    Ok((decode(&state.guards.unwrap_or_default())?, state.inherits_fences))
}

fn decode(guards: &Bytes) -> Result<Guards> {
    Guards::decode(guards).map_err(|error| Failure::failed(error.to_string()))
}

/// # Errors
/// If the cluster is below feature level 7, or as for an append.
pub async fn store(target: &Client, topic: &TargetTopic, number: u32, guards: &Guards) -> Result<()> {
    for part in guards.parts() {
        change(target, topic, number, Change::StoreGuards(part.encode())).await?;
    }
    Ok(())
}

/// Makes the target's locks start above a fencing token. Otherwise that fence would refuse every new holder.
///
/// # Errors
/// If the target's keys are in use, at a lower revision.
pub async fn raise_locks_above(target: &Client, token: u64) -> Result<()> {
    let wanted = i64::try_from(token).unwrap_or(i64::MAX);
    let revision = raise_if_unused(target, &"balsa".into(), wanted).await?;
    match revision >= wanted {
        true => Ok(()),
        false => Err(Failure::precondition(format!(
            "locks in this cluster give tokens from {revision} on, so a fence at {token} would refuse their holders; {HOW_TO_RAISE}"
        ))),
    }
}

impl Mirror {
    /// With `is_final`, it fails if a side is unavailable, and reads all partitions although they have no new records.
    pub(crate) async fn copy_guards(&self, is_thorough: bool, is_final: bool) -> Result<()> {
        if !self.source.is_balsa() {
            return Ok(());
        }
        let (source, plans) = (self.source.balsa(self.source.servers())?, self.plans.borrow().clone());
        let mut findings = Vec::new();
        for plan in plans.iter().filter(|plan| matches!(plan.action, Action::Copy)) {
            let name = &plan.source.name;
            match self.copy_guards_of(&source, plan, is_thorough, is_final).await {
                Ok(finding) => findings.extend(finding),
                Err(failure) if is_final && failure.is_transient() => return Err(failure),
                Err(failure) => {
                    let text = format!(
                        "the sessions, idempotency keys and fences of {name} are not copied: {}",
                        failure.message()
                    );
                    findings.push(Weight::of(&failure).finding(SESSIONS, name, text));
                }
            }
        }
        // A round that skips idle partitions would forget what is wrong with them.
        if is_thorough || !findings.is_empty() {
            self.found(Part::Guards, findings);
        }
        Ok(())
    }

    async fn copy_guards_of(
        &self,
        source: &Client,
        plan: &TopicPlan,
        is_thorough: bool,
        is_final: bool,
    ) -> Result<Option<Finding>> {
        let Some(copy) = &plan.target else { return Ok(None) };
        let original = plan.source.as_target();
        let is_due = |partition: &&SourcePartition| {
            let active = self.active.borrow().get(&partition.key()).cloned();
            let has_grown = |copy: std::rc::Rc<crate::fetcher::Copy>| {
                copy.guarded_end.replace(Some(copy.state().end)) != Some(copy.state().end)
            };
            is_final || active.is_some_and(|copy| has_grown(copy) || is_thorough)
        };
        let due = Vec::from_iter(plan.source.partitions.iter().take(copy.partitions as usize).filter(is_due));
        if due.is_empty() {
            return Ok(None);
        }
        let (first, _) = read(source, &original, 0).await?;
        let each = due.into_iter().map(async |partition| {
            let (mut guards, inherits_fences) = read(source, &original, partition.number as u32).await?;
            if inherits_fences {
                guards.inherit_fences(&first);
            }
            let refusal = self.admit_fences(&mut guards).await?;
            self.store_changes(copy, partition, guards, is_final).await?;
            self.copy_pages(source, &original, copy, partition).await.map(|()| refusal)
        });
        let refusals: Vec<_> = stream::iter(each).buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await?;
        let text = |why| format!("the fences of {} are not copied: {why}", copy.name);
        Ok(refusals.into_iter().flatten().next().map(|why| Weight::Acceptable.finding(FENCES, &copy.name, text(why))))
    }

    /// Each command stays in the copy's log, so only the last round sends everything.
    async fn store_changes(
        &self,
        topic: &TargetTopic,
        partition: &SourcePartition,
        mut guards: Guards,
        is_final: bool,
    ) -> Result<()> {
        let active = self.active.borrow().get(&partition.key()).cloned();
        let Some(copy) = active.filter(|copy| !is_final && copy.topic.id == topic.id) else {
            return store(&self.target, topic, partition.number as u32, &guards).await;
        };
        guards.cut_at(Offset(copy.state().end));
        let changes = guards.without(&copy.guards.borrow());
        store(&self.target, topic, partition.number as u32, &changes).await?;
        copy.guards.replace(guards);
        Ok(())
    }

    /// Copies the older outcomes of requests, each page once. One waits until its records are copied.
    async fn copy_pages(
        &self,
        source: &Client,
        original: &TargetTopic,
        topic: &TargetTopic,
        partition: &SourcePartition,
    ) -> Result<()> {
        let active = self.active.borrow().get(&partition.key()).cloned().filter(|copy| copy.topic.id == topic.id);
        let (number, mut from) = (partition.number as u32, active.as_ref().map_or(0, |copy| copy.next_page.get()));
        loop {
            let page = change(source, original, number, Change::ReadPage(from)).await?;
            let Some(next) = page.next_page else { return Ok(()) };
            let guards = decode(&page.guards.unwrap_or_default())?;
            let needed = guards.offsets().last().map_or(0, |offset| offset.0);
            if active.as_ref().is_some_and(|copy| copy.state().end < needed) {
                return Ok(());
            }
            store(&self.target, topic, number, &guards).await?;
            active.iter().for_each(|copy| copy.next_page.set(next));
            from = next;
        }
    }

    /// Takes the fences out if the target's locks cannot start above them, and returns why.
    async fn admit_fences(&self, guards: &mut Guards) -> Result<Option<String>> {
        // Two partitions must not both recreate the key store.
        let mut admitted = self.fences.lock().await;
        let Some(highest) = guards.fences.values().copied().max().filter(|token| *token > admitted.highest) else {
            return Ok(None);
        };
        if admitted.refusal.as_ref().is_none_or(|(_, at)| at.elapsed() > REFUSAL_KEPT) {
            match raise_locks_above(&self.target, highest).await {
                Ok(()) => *admitted = AdmittedFences { highest, refusal: None },
                Err(failure) if failure.is_transient() => return Err(failure),
                Err(failure) => admitted.refusal = Some((failure.message().into(), Instant::now())),
            }
        }
        guards.fences.retain(|_, token| *token <= admitted.highest);
        Ok(admitted.refusal.clone().map(|(why, _)| why))
    }

    /// The same for the guards that come with batches. The next round reports a fence that is left out.
    pub(crate) async fn admit_fences_of(&self, batches: &mut [CopiedBatch]) -> Result<()> {
        for batch in batches.iter_mut().filter(|batch| !batch.guards.is_empty()) {
            let mut guards = decode(&batch.guards)?;
            if self.admit_fences(&mut guards).await?.is_some() {
                batch.guards = guards.encode();
            }
        }
        Ok(())
    }

    /// Makes the source's topics refuse appends. Returns why not, if the source cannot.
    pub(crate) async fn stop_source(&self) -> Result<Option<String>> {
        let (source, plans) = (self.source.balsa(self.source.servers())?, self.plans.borrow().clone());
        let moved = plans.iter().filter(|plan| matches!(plan.action, Action::Copy));
        let each = moved
            .map(async |plan| change(&source, &plan.source.as_target(), 0, Change::SetMoved(true)).await.map(drop));
        match stream::iter(each).buffered(target::TOPICS_AT_ONCE).try_collect::<()>().await {
            Err(failure) if failure.is_transient() => Err(failure),
            outcome => Ok(outcome.err().map(|failure| failure.message().into())),
        }
    }
}
