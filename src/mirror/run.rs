//! `balsa mirror run`: the dry run, the continuous copy, and the copy up to the present.

use crate::comparisons::notes_on;
use crate::decisions::report::{Part, ACLS, SCHEMAS, TOPICS};
use crate::fetcher::Copy;
use crate::plan::{Action, TopicPlan};
use crate::report::{items_for, LEAVE_OUT};
use crate::source::{Bound, SourcePartition};
use crate::supervisor::Mirror;
use crate::Result;
use balsa_common::backoff::Backoff;
use balsa_common::telemetry::listed_up_to;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{self, bytes_text, counted, grouped, Table};
use balsa_terminal::signals::unless_stopped;
use balsa_terminal::Common;
use futures::future::OptionFuture;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const NOT_COPIED: &str = "passwords, transactional ids and etcd's keys are not copied";
/// How long a command that should end waits without any progress.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
/// Between two copies of schemas and ACLs.
const INTERVAL: Duration = Duration::from_secs(10);
/// Every so many of those copy the compatibility levels too, which takes a request for each subject.
const THOROUGH_EVERY: u64 = 6;
/// Between two lines of progress, if standard error is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Repeats a step while a side is unavailable.
pub(crate) async fn retried<T>(mut step: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let (began, mut backoff) = (Instant::now(), Backoff::BACKGROUND);
    loop {
        match step().await {
            Err(failure) if failure.is_transient() && began.elapsed() < PATIENCE => backoff.wait().await,
            result => return result,
        }
    }
}

/// The partitions that are to be copied. Fails if a topic cannot be.
pub(crate) fn partitions_of(plans: &[TopicPlan]) -> Result<Vec<SourcePartition>> {
    let mut partitions = Vec::new();
    for TopicPlan { source, action, .. } in plans {
        match action {
            Action::Copy => partitions.extend_from_slice(&source.partitions),
            Action::Promoted => {}
            Action::Retry(why) => return Err(Failure::unavailable(why).about(&source.name)),
            Action::Refuse(why) | Action::Stop(why) => {
                return Err(Failure::precondition(why).about(&source.name).advised(LEAVE_OUT))
            }
        }
    }
    Ok(partitions)
}

impl Mirror {
    /// Fails if no topic matches, and reports the settings that will not be copied.
    pub async fn first_plan(&self) -> Result<Rc<[TopicPlan]>> {
        let plans = self.plan().await?;
        if plans.is_empty() {
            let none = format!("no topic of the source matches '{}'", self.args.source.topics.text);
            return Err(
                Failure::not_found(none).advised("--topics is a regular expression, such as 'orders|payments.*'")
            );
        }
        for plan in plans.iter().filter(|plan| matches!(plan.action, Action::Copy)) {
            plan.settings.refused.iter().for_each(|why| self.warn(&format!("{}: {why}", plan.source.name)));
        }
        let copied = plans.iter().filter(|it| !matches!(it.action, Action::Promoted)).map(|it| it.source.name.as_str());
        self.inherit(&items_for(&self.target, &Vec::from_iter(copied)).await?);
        Ok(plans)
    }

    pub async fn dry_run(&self, common: &Common) -> Result<()> {
        let groups = retried(async || {
            let mut found = self.source.groups(&self.args, BTreeSet::new(), false).await?;
            found.failure.take().map_or(Ok(found.groups), Err)
        });
        let (plans, groups) = (self.first_plan().await?, groups.await?);
        self.found(Part::Offsets, groups.iter().filter_map(crate::offsets::obstacle).collect());
        self.found(Part::Machines, retried(async || self.find_machines().await).await?);
        let (mut table, mut lines) = (Table::new(&["TOPIC", "PARTITIONS", "OFFSETS", "GROUPS", "ACTION"]), Vec::new());
        for TopicPlan { source, target, settings, action } in plans.iter() {
            let sum =
                async |bound| self.source.bounds(&source.partitions, bound).await.map(|all| all.iter().sum::<u64>());
            let offsets = sum(Bound::End).await?.saturating_sub(sum(Bound::Start).await?);
            let readers = groups.iter().filter(|group| group.offsets.keys().any(|(topic, _)| **topic == *source.name));
            let readers = Vec::from_iter(readers.map(|group| &group.name));
            let (action, problem) = match action {
                Action::Copy => (if target.is_some() { "continue" } else { "create" }, None),
                Action::Promoted => ("none", Some("it is promoted")),
                Action::Refuse(why) | Action::Stop(why) | Action::Retry(why) => ("none", Some(why.as_str())),
            };
            let text = problem.map_or(action.into(), |why| format!("{action}: {why}"));
            let names = if readers.is_empty() { "-".into() } else { listed_up_to(3, readers.iter()) };
            table.row(&[&source.name, &source.partitions.len(), &offsets, &names, &text]);
            lines.push(json!({
                "topic": source.name, "partitions": source.partitions.len(), "offsets": offsets, "groups": readers,
                "action": action, "problem": problem, "settings_not_copied": settings.refused,
            }));
        }
        common.print_list(lines, &table)?;
        if let Some(schemas) = &self.schemas {
            self.say(&format!("would copy {}", counted(schemas.check().await? as u64, "schema version")));
        }
        let mut findings = Vec::from_iter(self.find_exposure().await?);
        if self.args.acls {
            let acls = self.source_acls(&self.target.describe_access().await?).await?;
            self.say(&format!("would copy {}", counted(acls.rules.len() as u64, "ACL")));
            findings.extend(acls.findings);
        }
        self.found(Part::Acls, findings);
        self.say_what_is_left_out();
        self.require_complete().and(partitions_of(&plans).map(drop))
    }

    pub fn say_what_is_left_out(&self) {
        let schemas = if self.schemas.is_some() { "" } else { "; schemas need --from-registry" };
        self.say(&format!("{NOT_COPIED}{schemas}{}", if self.args.acls { "" } else { "; ACLs need --acls" }));
    }

    pub async fn run(&self, once: bool) -> Result<()> {
        let plans = self.first_plan().await?;
        self.follows.set(!once);
        let has_work = plans.iter().any(|plan| matches!(plan.action, Action::Copy | Action::Retry(_)));
        match self.check_promoted(&plans).await {
            Err(failure) if has_work && !once => self.warn(failure.message()),
            checked => checked?,
        }
        if has_work {
            self.say_what_is_left_out();
            // Records should continue after a restart, even if the registry is down.
            match self.copy_the_rest(true).await {
                Err(failure) if failure.is_transient() && !once => self.warn(failure.message()),
                copied => copied?,
            }
        }
        let work = async {
            if once {
                return self.copy_until(self.copy_to_the_present()).await;
            }
            self.copy_until(async {
                tokio::select! {
                    () = self.follow_offsets() => Ok(()),
                    () = self.follow_report() => Ok(()),
                    failure = self.follow_the_rest() => Err(failure),
                }
            })
            .await
        };
        let ended = unless_stopped(work).await;
        output::clear(&mut self.shown.borrow_mut());
        match ended.transpose()? {
            None if once => return Err(Failure::failed("the copy was interrupted; repeat the command to resume")),
            None => {}
            Some(None) => self.say("all topics are promoted"),
            Some(Some(())) => self.say("the copy has caught up"),
        }
        Ok(())
    }

    /// Copies records while `work` runs. `None` if all topics are promoted first.
    pub async fn copy_until<T>(&self, work: impl Future<Output = Result<T>>) -> Result<Option<T>> {
        let ended = tokio::select! {
            ended = self.copy_records() => ended.map(|()| None),
            done = work => done.map(Some),
            () = self.show_progress() => Ok(None),
        };
        if ended.as_ref().is_err_and(|failure| !failure.is_transient()) {
            self.store_report().await;
        }
        output::clear(&mut self.shown.borrow_mut());
        ended
    }

    pub async fn copy_to_the_present(&self) -> Result<()> {
        let (partitions, goals) = retried(async || {
            let mut reading = self.read_groups(false).await?;
            reading.source.require_all()?;
            let partitions = partitions_of(&self.plan().await?)?;
            self.add_checkpoint(&reading, &partitions).await.map(|goals| (partitions, goals))
        })
        .await?;
        self.with_safe_offsets(self.reach(&partitions, &goals)).await?;
        self.follow_trims(&partitions).await?;
        retried(async || {
            self.plan().await?;
            let reading = self.read_groups(false).await?;
            self.copy_offsets(&reading, &self.logs(&reading), false).await?;
            self.copy_guards(true, true).await
        })
        .await?;
        self.store_report().await;
        self.require_complete()
    }

    /// Waits until each copy ends at its goal or later, and is compared if it may have missed tombstones.
    pub async fn reach(&self, partitions: &[SourcePartition], goals: &[u64]) -> Result<()> {
        let goals = BTreeMap::from_iter(partitions.iter().map(SourcePartition::key).zip(goals));
        self.await_all(partitions, |copy| copy.has_reported.get() && copy.state().end >= *goals[&copy.source.key()])
            .await?;
        retried(async || self.load_unchecked().await).await?;
        let noted = self.unchecked.borrow().clone();
        let is_checked = |copy: &Copy| {
            let is_due = |item| copy.tombstones_ms.is_some() && self.unchecked.borrow().contains_key(&item);
            !notes_on(&noted, &copy.source.key(), 0..=u64::MAX).into_keys().any(is_due)
        };
        self.await_all(partitions, is_checked).await
    }

    /// For a command that has reached its checkpoint.
    pub async fn follow_trims(&self, partitions: &[SourcePartition]) -> Result<()> {
        self.holds_trims.set(false);
        let has_followed = |copy: &Copy| copy.state().start >= copy.source_start.get().min(copy.state().end);
        self.await_all(partitions, has_followed).await
    }

    async fn await_all(&self, partitions: &[SourcePartition], is_done: impl Fn(&Copy) -> bool) -> Result<()> {
        let (mut behind, mut ends, mut compared, mut advanced) =
            (Vec::from_iter(partitions), BTreeMap::new(), 0, Instant::now());
        let copy_of = |partition: &SourcePartition| self.active.borrow().get(&partition.key()).cloned();
        loop {
            behind.retain(|it| {
                !copy_of(it).is_some_and(|copy| is_done(&copy)) && !self.promoted.borrow().contains(&it.key())
            });
            let Some(first) = behind.first() else { return Ok(()) };
            let now = behind.iter().filter_map(|it| Some((it.key(), copy_of(it)?.verified_end()?)));
            let moved = now.filter(|(key, end)| ends.insert(key.clone(), *end) != Some(*end)).count();
            let has_compared = std::mem::replace(&mut compared, self.compared_bytes.get()) < self.compared_bytes.get();
            if moved > 0 || has_compared || self.next_fetch.get() > Instant::now() {
                advanced = Instant::now();
            }
            if behind.iter().all(|it| self.stopped.borrow().contains_key(&it.key())) {
                let why = format!("{first} has stopped: {}", self.stopped.borrow()[&first.key()]);
                return Err(Failure::precondition(why).advised(LEAVE_OUT));
            }
            let open =
                copy_of(first).and_then(|copy| copy.transaction.get()).filter(|it| it.1.elapsed() > INTERVAL / 2);
            let open = open.map(|(offset, _)| {
                format!("{first} waits for a transaction that is open in the source at offset {offset}")
            });
            open.iter().for_each(|why| self.warn(why));
            if advanced.elapsed() > PATIENCE {
                let stalled =
                    || Failure::failed(format!("the copy of {first} makes no progress; see the warnings above"));
                return Err(open.map_or_else(stalled, Failure::precondition));
            }
            sleep(POLL).await;
        }
    }

    /// Schemas and ACLs. One that fails does not hold back the other.
    pub async fn copy_the_rest(&self, is_thorough: bool) -> Result<()> {
        let schemas = OptionFuture::from(self.schemas.as_ref().map(|schemas| schemas.copy(is_thorough)));
        let (schemas, acls, machines) = tokio::join!(schemas, self.copy_acls(), self.find_machines());
        self.examined(Part::Schemas, SCHEMAS, schemas.unwrap_or(Ok(Vec::new())))
            .and(self.examined(Part::Acls, ACLS, acls))
            .and(self.examined(Part::Machines, TOPICS, machines))
    }

    async fn follow_the_rest(&self) -> Failure {
        let mut round = 0;
        loop {
            sleep(INTERVAL).await;
            round += 1;
            // The mirror may have been frozen while its topics were promoted, or the source replaced.
            if !self.plan().await.is_ok_and(|plans| plans.iter().any(|plan| matches!(plan.action, Action::Copy))) {
                continue;
            }
            match self.copy_the_rest(round % THOROUGH_EVERY == 0).await {
                Err(failure) if failure.is_precondition() => return failure,
                Err(failure) => self.warn(failure.message()),
                Ok(()) => {}
            }
            let is_thorough = round == 1 || round % THOROUGH_EVERY == 0;
            self.copy_guards(is_thorough, false).await.unwrap_or_else(|failure| self.warn(failure.message()));
        }
    }

    async fn show_progress(&self) {
        let interval = if output::stderr_is_terminal() { Duration::from_secs(1) } else { LOG_INTERVAL };
        loop {
            let before = self.fetched_bytes.get();
            sleep(interval).await;
            let (bytes, states) =
                (self.fetched_bytes.get(), Vec::from_iter(self.active.borrow().values().map(|it| it.state())));
            let text = format!(
                "{}: {} read, {}/s, {} offsets to go",
                counted(states.len() as u64, "partition"),
                bytes_text(bytes),
                bytes_text((bytes - before) / interval.as_secs()),
                grouped(states.iter().map(|state| state.source_end.saturating_sub(state.end)).sum()),
            );
            match output::stderr_is_terminal() {
                true => output::show(&mut self.shown.borrow_mut(), || text),
                false if bytes > before => self.say(&text),
                false => {}
            }
        }
    }
}
