//! Follows the source's topics, and hands each partition to a fetcher once it is known to continue the source's log.
//!
//! After any error or change of leader, a partition comes back here and is checked again.

use crate::command::CopyArgs;
use crate::decisions::copies::Items;
use crate::decisions::offsets::Checkpoints;
use crate::decisions::report::{Finding, Report, Weight, TOPICS};
use crate::fetcher::{Copy, Lane};
use crate::guards::AdmittedFences;
use crate::notes::Notes;
use crate::plan::{Action, TopicPlan};
use crate::schemas::Schemas;
use crate::source::{Source, SourcePartition};
use crate::target::{self, PARTITIONS_AT_ONCE, TOPICS_AT_ONCE};
use crate::Result;
use balsa_client::{Client, ClientError};
use balsa_common::wire::internal::copy_request::{Change, Stop};
use balsa_common::wire::internal::set_target_request::Setting;
use balsa_common::wire::internal::{copy_state::Phase, target_topic::Stage, CopyState, TargetTopic};
use balsa_import::plan::{Seen, MISSED_DELETES};
use balsa_state::partition::MIRROR_TEXT_BYTES_MAX;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{self, counted};
use bytes::Bytes;
use futures::channel::mpsc::{unbounded, UnboundedSender};
use futures::{stream, StreamExt};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const ROUND_MIN: Duration = Duration::from_millis(300);
const ROUND_MAX: Duration = Duration::from_secs(3);
/// For this long, a problem may be due to a broker with stale metadata.
const STALE_MAX: Duration = Duration::from_secs(10);
/// A warning is not repeated within this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// A topic's name and a partition's number.
pub(crate) type Key = (Rc<str>, i32);

/// What the parts of a running mirror share. They all run on one thread.
pub(crate) struct Mirror {
    pub source: Source,
    pub target: Client,
    pub schemas: Option<Schemas>,
    pub args: CopyArgs,
    pub notes: Rc<Notes>,
    /// It runs until it is stopped.
    pub follows: Cell<bool>,
    /// Trims wait for checkpoints.
    pub holds_trims: Cell<bool>,
    pub fences: tokio::sync::Mutex<AdmittedFences>,
    /// The latest.
    pub plans: RefCell<Rc<[TopicPlan]>>,
    pub report: RefCell<Report>,
    pub has_reported: Cell<bool>,
    /// Why topics cannot be created or changed.
    pub topic_failures: RefCell<BTreeMap<String, Finding>>,
    /// Whether a topic of the source is a state machine's log.
    pub machines: RefCell<BTreeMap<[u8; 16], bool>>,
    pub checkpoints: RefCell<Checkpoints>,
    /// Where this process has last put each share group's queues.
    pub followed_queues: RefCell<BTreeMap<String, BTreeMap<Key, u64>>>,
    /// See `comparisons`.
    pub unchecked: RefCell<Items>,
    pub missed_deletes: RefCell<BTreeSet<(Bytes, i32)>>,
    pub compared_bytes: Cell<u64>,
    /// The partitions that fetchers are copying.
    pub active: RefCell<BTreeMap<Key, Rc<Copy>>>,
    /// The partitions that need an operator, with the reasons.
    pub stopped: RefCell<BTreeMap<Key, String>>,
    pub lanes: RefCell<BTreeSet<Lane>>,
    /// Promoted partitions of topics whose promotion is unfinished.
    pub promoted: RefCell<BTreeSet<Key>>,
    /// See [`TargetTopic::history`].
    pub history: Cell<Option<u64>>,
    pub fetched_bytes: Cell<u64>,
    /// When the rate limit allows the next fetch.
    pub next_fetch: Cell<Instant>,
    /// When the progress line was drawn.
    pub shown: RefCell<Option<Instant>>,
    /// By the target's topic id.
    sent_settings: RefCell<BTreeMap<Bytes, Vec<Setting>>>,
    warnings: RefCell<BTreeMap<String, Instant>>,
    wake: Notify,
}

/// Why a partition is not being copied.
pub(crate) enum Halt {
    /// It should pass by itself.
    Retry(Failure),
    /// It needs an operator, and is tried again in each round.
    Blocked(String),
    /// The source has lost records that were copied. This is final.
    Diverged(String),
    /// The target has changed, or the source has another leader.
    Outdated,
}

impl From<Failure> for Halt {
    fn from(failure: Failure) -> Halt {
        match failure.is_transient() {
            true => Halt::Retry(failure),
            false => Halt::Blocked(failure.message().into()),
        }
    }
}

impl From<ClientError> for Halt {
    fn from(error: ClientError) -> Halt {
        Failure::from(error).into()
    }
}

/// A partition without a majority must not hold up the round, which other topics wait for.
async fn promptly(topic: &TargetTopic, state: impl Future<Output = Result<CopyState>>) -> Result<CopyState> {
    let late = || Failure::unavailable(format!("a partition of {} is unavailable in the target", topic.name));
    timeout(ROUND_MAX, state).await.map_err(|_| late())?
}

impl SourcePartition {
    pub fn key(&self) -> Key {
        (self.topic.clone(), self.number)
    }
}

impl Mirror {
    pub fn new(source: Source, target: Client, schemas: Option<Schemas>, notes: Rc<Notes>, args: CopyArgs) -> Mirror {
        Mirror {
            report: Report::new(args.accept.clone(), Instant::now()).into(),
            checkpoints: Checkpoints::new(Instant::now()).into(),
            source,
            target,
            schemas,
            args,
            notes,
            follows: Cell::default(),
            holds_trims: true.into(),
            fences: Default::default(),
            has_reported: Cell::default(),
            compared_bytes: Cell::default(),
            plans: RefCell::default(),
            topic_failures: RefCell::default(),
            machines: RefCell::default(),
            followed_queues: RefCell::default(),
            unchecked: RefCell::default(),
            missed_deletes: RefCell::default(),
            active: RefCell::default(),
            stopped: RefCell::default(),
            lanes: RefCell::default(),
            promoted: RefCell::default(),
            history: Cell::new(None),
            fetched_bytes: Cell::new(0),
            next_fetch: Cell::new(Instant::now()),
            shown: RefCell::default(),
            sent_settings: RefCell::default(),
            warnings: RefCell::default(),
            wake: Notify::new(),
        }
    }

    pub fn say(&self, text: &str) {
        output::clear(&mut self.shown.borrow_mut());
        eprintln!("{text}");
    }

    pub fn warn(&self, text: &str) {
        let mut warnings = self.warnings.borrow_mut();
        if warnings.get(text).is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            warnings.retain(|_, at| at.elapsed() < WARNING_INTERVAL);
            warnings.insert(text.into(), Instant::now());
            self.say(&format!("warning: {text}"));
        }
    }

    /// Copies records until all topics are promoted, or none can continue.
    pub async fn copy_records(&self) -> Result<()> {
        // It carries each lane once.
        let (new_lanes, lanes) = unbounded();
        let _ = (self.active.take(), self.lanes.take());
        tokio::select! {
            ended = self.supervise(new_lanes) => ended,
            () = self.run_comparisons() => unreachable!("it never ends"),
            () = lanes.for_each_concurrent(None, |lane| self.run_lane(lane)) => unreachable!("the supervisor has the sender"),
        }
    }

    async fn supervise(&self, new_lanes: UnboundedSender<Lane>) -> Result<()> {
        let mut last_alive = None;
        loop {
            match self.load_unchecked().await.and(self.plan().await) {
                Err(failure) if failure.is_precondition() => return Err(failure),
                Err(_) if self.is_promoted().await => return Ok(()),
                Err(failure) => self.warn(failure.message()),
                Ok(plans) if !plans.is_empty() && plans.iter().all(|it| matches!(it.action, Action::Promoted)) => {
                    return Ok(())
                }
                Ok(plans) => {
                    let names = BTreeSet::from_iter(plans.iter().map(|plan| plan.source.name.as_str()));
                    self.stopped.borrow_mut().retain(|(topic, _), _| names.contains(&**topic));
                    self.notice_restore(&plans).await;
                    let followed = stream::iter(&*plans).map(|plan| self.follow(plan, &new_lanes));
                    let alive: Vec<bool> = followed.buffer_unordered(TOPICS_AT_ONCE).collect().await;
                    // Without any copy, the target has no place for the report.
                    let is_refused = |plan: &TopicPlan| {
                        let failure = self.topic_failures.borrow().get(&plan.source.name).map(|it| it.weight);
                        plan.target.is_none() && failure.is_some_and(|it| !matches!(it, Weight::Passing(_)))
                    };
                    let has_copy = plans.iter().any(|it| !matches!(it.action, Action::Promoted) && !is_refused(it));
                    if plans.is_empty() || alive.contains(&true) && has_copy {
                        last_alive = Some(Instant::now());
                    } else if last_alive.is_none_or(|at| at.elapsed() > STALE_MAX) {
                        let advice = "see the warnings above, and `balsa manual mirror/when-a-mirror-stops`";
                        return Err(Failure::precondition("no topic can be copied").advised(advice));
                    }
                }
            }
            sleep(ROUND_MIN).await;
            let _ = timeout(ROUND_MAX - ROUND_MIN, self.wake.notified()).await;
        }
    }

    /// A target that was restored needs its settings and schemas again.
    async fn notice_restore(&self, plans: &[TopicPlan]) {
        let Some(history) = plans.iter().find_map(|plan| Some(plan.target.as_ref()?.history)) else { return };
        if self.history.replace(Some(history)) != Some(history) && !self.sent_settings.take().is_empty() {
            if let Some(schemas) = &self.schemas {
                schemas.forget();
                schemas.copy_since(Instant::now()).await.unwrap_or_else(|failure| self.warn(failure.message()));
            }
        }
    }

    /// Needs no source, which is gone after a failover.
    async fn is_promoted(&self) -> bool {
        let topics = crate::status::require_mirrored(&self.target, &self.args.source.topics).await;
        topics.is_ok_and(|topics| topics.iter().all(|topic| topic.stage() == Stage::Promoted))
    }

    /// Returns whether a partition of the topic may still advance.
    async fn follow(&self, plan: &TopicPlan, new_lanes: &UnboundedSender<Lane>) -> bool {
        let name = plan.source.name.as_str();
        if !matches!(plan.action, Action::Copy | Action::Retry(_)) {
            self.active.borrow_mut().retain(|(topic, _), _| **topic != *name);
            self.stopped.borrow_mut().retain(|(topic, _), _| **topic != *name);
        }
        let followed = match &plan.action {
            Action::Copy => self.open_topic(plan, new_lanes).await,
            Action::Promoted if plan.source.partitions.is_empty() => Ok(false),
            Action::Promoted => {
                self.warn(&format!("{name} is not copied: it is promoted"));
                Ok(false)
            }
            Action::Retry(why) => {
                let finding = Weight::Passing(None).finding(TOPICS, name, format!("{name}: {why}"));
                self.topic_failures.borrow_mut().insert(name.into(), finding);
                Err(Failure::unavailable(why))
            }
            Action::Refuse(why) | Action::Stop(why) => {
                self.warn(&format!("{name} is not copied: {why}"));
                self.stop_topic(plan, why).await.map(|()| false)
            }
        };
        followed.inspect_err(|failure| self.warn(&format!("{name}: {}", failure.message()))).unwrap_or(true)
    }

    async fn stop_topic(&self, plan: &TopicPlan, why: &str) -> Result<()> {
        let Some(topic) =
            plan.target.as_ref().filter(|it| it.stage() == Stage::Copying && matches!(plan.action, Action::Stop(_)))
        else {
            return Ok(());
        };
        for (number, state) in (0..).zip(target::states(&self.target, topic).await?) {
            self.report_stop(topic, number, &state, why, false).await?;
        }
        Ok(())
    }

    /// Stores a problem in the partition, where `status` and the metrics find it.
    async fn report_stop(
        &self,
        topic: &TargetTopic,
        number: u32,
        state: &CopyState,
        why: &str,
        has_diverged: bool,
    ) -> Result<()> {
        let problem = why[..why.floor_char_boundary(MIRROR_TEXT_BYTES_MAX)].to_owned();
        // Its cause can disappear, and the deleted keys would remain.
        let is_kept = state.problem == MISSED_DELETES && !has_diverged;
        if state.phase() == Phase::Copying && state.problem != problem && !is_kept {
            let stop = Stop { expected_end: state.end, problem, has_diverged };
            self.target.change_copy(topic, number, Some(Change::Stop(stop))).await?;
        }
        Ok(())
    }

    /// Creates the topic, or brings its settings and partitions up to date.
    pub async fn set_topic(&self, plan: &TopicPlan) -> Result<TargetTopic> {
        let (name, sent) = (&plan.source.name, self.send_topic(plan).await);
        let absent = plan.source.partitions.iter().skip(plan.target.as_ref().map_or(0, |it| it.partitions as usize));
        let has_failed_before = self.topic_failures.borrow_mut().remove(name).is_some();
        let Err(failure) = &sent else { return sent };
        let (weight, text) = match (Weight::of(failure), failure.message()) {
            (weight, why) if absent.len() == 0 => (weight, format!("the settings of {name} are not copied: {why}")),
            // The first time, another mirror may have come first.
            (Weight::Acceptable, why) if has_failed_before => {
                self.stopped.borrow_mut().extend(absent.map(|it| (it.key(), format!("it cannot be created: {why}"))));
                (Weight::Blocking, format!("{name} cannot be created: {why}; --exclude-topics leaves it out"))
            }
            (_, why) => (Weight::Passing(None), format!("{name} cannot be created: {why}")),
        };
        self.topic_failures.borrow_mut().insert(name.clone(), weight.finding(TOPICS, name, text));
        sent
    }

    async fn send_topic(&self, plan: &TopicPlan) -> Result<TargetTopic> {
        let (name, partitions) = (plan.source.name.clone(), plan.source.partitions.len() as u32);
        let (present, values) = (plan.target.clone().unwrap_or_default(), &plan.settings.values);
        let is_same = present.partitions == partitions && self.sent_settings.borrow().get(&present.id) == Some(values);
        if is_same || present.stage() == Stage::Promoting && present.partitions == partitions {
            return Ok(present);
        }
        plan.settings.refused.iter().for_each(|why| self.warn(&format!("{name}: {why}")));
        let (stage, replication) = (present.stage().max(Stage::Copying).into(), self.args.replication.unwrap_or(0));
        let wanted = TargetTopic { name, id: present.id, partitions, stage, replication, history: 0 };
        let topic = self.target.set_mirror_target(wanted, values.clone()).await?;
        if partitions != present.partitions {
            self.say(&format!("copying {}, with {}", topic.name, counted(partitions.into(), "partition")));
            self.wake.notify_one();
        }
        self.sent_settings.borrow_mut().insert(topic.id.clone(), values.clone());
        Ok(topic)
    }

    async fn open_topic(&self, plan: &TopicPlan, new_lanes: &UnboundedSender<Lane>) -> Result<bool> {
        // A partition without a majority fails a change of settings, and must not stop the others.
        let topic = match (self.set_topic(plan).await, &plan.target) {
            (Err(failure), Some(present)) if present.stage() == Stage::Copying => {
                self.warn(&format!("{}: {}", present.name, failure.message()));
                present.clone()
            }
            (topic, _) => topic?,
        };
        // This tells the client the leaders.
        self.target.describe_topic(&topic.name).await?;
        let (topic, tombstones_ms) = (Rc::new(topic), plan.settings.tombstones_ms());
        let opened = plan.source.partitions.iter().take(topic.partitions as usize).map(async |source| {
            let is_current =
                |it: &Rc<Copy>| (&it.source, &it.topic.id, it.tombstones_ms) == (source, &topic.id, tombstones_ms);
            if self.active.borrow().get(&source.key()).is_some_and(is_current) {
                return true;
            }
            self.active.borrow_mut().remove(&source.key());
            let copy = Rc::new(Copy::new(source.clone(), topic.clone(), tombstones_ms));
            match self.open(&copy).await {
                Ok(()) => self.activate(copy.clone(), new_lanes),
                Err(halt) => self.halt(&copy, halt).await,
            }
            copy.state().phase() != Phase::Diverged
        });
        Ok(stream::iter(opened).buffer_unordered(PARTITIONS_AT_ONCE).collect::<Vec<_>>().await.contains(&true))
    }

    fn activate(&self, copy: Rc<Copy>, new_lanes: &UnboundedSender<Lane>) {
        if self.lanes.borrow_mut().insert(copy.lane.clone()) {
            let _ = new_lanes.unbounded_send(copy.lane.clone());
        }
        self.active.borrow_mut().insert(copy.source.key(), copy);
    }

    /// Loads a partition's state, and checks it against the source's leader.
    async fn open(&self, copy: &Copy) -> Result<(), Halt> {
        let state = promptly(&copy.topic, copy.change(&self.target, None)).await?;
        let has_missed_deletes = self.missed_deletes.borrow().contains(&(copy.topic.id.clone(), copy.source.number));
        if has_missed_deletes && state.phase() == Phase::Copying {
            return Err(Halt::Blocked(MISSED_DELETES.into()));
        }
        self.follow_plan(copy, Seen::Leader).await.map(drop)
    }

    /// Takes a partition from its fetcher.
    pub async fn halt(&self, copy: &Rc<Copy>, halt: Halt) {
        match &halt {
            Halt::Outdated => {}
            Halt::Retry(failure) => self.warn(failure.message()),
            Halt::Blocked(why) | Halt::Diverged(why) => {
                self.warn(&format!("{} has stopped: {why}", copy.source));
                let (number, has_diverged) = (copy.source.number as u32, matches!(halt, Halt::Diverged(_)));
                // If it fails, the next round finds the problem again.
                let _ = self.report_stop(&copy.topic, number, &copy.state(), why, has_diverged).await;
                self.stopped.borrow_mut().insert(copy.source.key(), why.clone());
            }
        }
        let mut active = self.active.borrow_mut();
        if active.get(&copy.source.key()).is_some_and(|current| Rc::ptr_eq(current, copy)) {
            active.remove(&copy.source.key());
            if !matches!(halt, Halt::Blocked(_)) {
                self.wake.notify_one();
            }
        }
    }

    /// As [`target::first_state`], but usually without a request.
    pub async fn first_state(&self, topic: &TargetTopic) -> Result<CopyState> {
        let next = self.active.borrow().range((Rc::from(topic.name.as_str()), 0)..).next().map(|(_, it)| it.clone());
        if let Some(copy) = next.filter(|copy| copy.topic.id == topic.id) {
            return Ok(copy.state());
        }
        promptly(topic, target::first_state(&self.target, topic)).await
    }
}
