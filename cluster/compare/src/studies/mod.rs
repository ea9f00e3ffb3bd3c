//! Studies: measurements that do not fit a row, because they have several steps, their own client or their own figures.
//!
//! Each file describes its method. It gets its clusters from `Study` and notes single values there. The table then
//! takes medians and ratios. Unlike in a row, the systems are measured one after the other.

mod archive;
mod compaction;
mod distance;
mod franz;
mod keys;
mod large_records;
mod schemas;
mod slow_store;
mod steps;
mod threads;

pub use distance::link::Link;

use crate::child;
use crate::command_line::Options;
use crate::failure::Failure;
use crate::ground::{find_program, Ground};
use crate::outcome::{Figure, Outcome};
use crate::peers::{Balsa, Cluster, Setup};
use crate::table::rounded;
use std::cell::RefCell;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;

type Run = for<'a> fn(&'a Study<'_>) -> Pin<Box<dyn Future<Output = Result<(), Failure>> + 'a>>;

const STUDIES: &[(&str, Run)] = &[
    ("archive", |study| Box::pin(archive::run(study))),
    ("compaction-memory", |study| Box::pin(compaction::memory(study))),
    ("compaction-latency", |study| Box::pin(compaction::latency(study))),
    ("compaction-steady", |study| Box::pin(compaction::steady(study))),
    ("distance-bulk", |study| Box::pin(distance::bulk(study))),
    ("distance-partition", |study| Box::pin(distance::partition(study))),
    ("distance-put", |study| Box::pin(distance::put(study))),
    ("distance-consumer", |study| Box::pin(distance::consumer(study))),
    ("distance-transaction", |study| Box::pin(distance::transaction(study))),
    ("distance-copy", |study| Box::pin(distance::copy(study))),
    ("groups", |study| Box::pin(franz::groups(study))),
    ("keys-small", |study| Box::pin(keys::run(study, 100))),
    ("keys-large", |study| Box::pin(keys::run(study, 4096))),
    ("large-records", |study| Box::pin(large_records::run(study))),
    ("queues", |study| Box::pin(franz::queues(study))),
    ("schemas", |study| Box::pin(schemas::run(study))),
    ("threads", |study| Box::pin(threads::run(study))),
    ("transactions", |study| Box::pin(franz::transactions(study))),
];
/// Each selects the studies whose names begin with it.
const FAMILIES: [&str; 3] = ["compaction", "distance", "keys"];

/// All values of `--study`.
pub fn choices() -> Vec<&'static str> {
    STUDIES.iter().map(|(name, _)| *name).chain(FAMILIES).collect()
}

/// Moves this thread into a private network, if the chosen study needs one.
///
/// # Errors
/// Those of `Link::open`.
pub fn link_for(options: &Options) -> Result<Option<Link>, Failure> {
    options.study.iter().find(|study| study.starts_with("distance")).map(|_| Link::open()).transpose()
}

/// Runs the chosen studies. A failure ends only its own study, whose figures so far stay in `outcome`.
pub async fn run(options: &Options, ground: &Ground, link: Option<&Link>, outcome: &mut Outcome) {
    let is_chosen = |name: &str| options.study.as_ref().is_some_and(|chosen| name.starts_with(chosen));
    for (name, run) in STUDIES.iter().filter(|(name, _)| is_chosen(name)) {
        let study = Study { name, options, ground, link, outcome: RefCell::new(outcome) };
        let result = run(&study).await;
        match result {
            Ok(()) => {}
            Err(Failure::Absent(why)) => outcome.skipped.push((name.to_string(), why)),
            Err(failure) => outcome.failed.push((name.to_string(), failure.told())),
        }
        ["balsa", "etcd", "kafka", "kafka-default"].into_iter().for_each(|cluster| ground.clear(cluster));
    }
}

/// What a running study can use.
struct Study<'a> {
    name: &'static str,
    options: &'a Options,
    ground: &'a Ground,
    link: Option<&'a Link>,
    outcome: RefCell<&'a mut Outcome>,
}

impl Study<'_> {
    /// The first value, or the second with `--quick`.
    fn pick<T>(&self, full: T, quick: T) -> T {
        if self.options.quick {
            quick
        } else {
            full
        }
    }

    /// The same for an amount of data, which `--scale` multiplies.
    fn amount(&self, full: usize, quick: usize) -> usize {
        (self.pick(full, quick) as f64 * self.options.scale).ceil() as usize
    }

    /// Adds a value to a cell of the table. `None` stands for a statistic of no samples.
    fn note(&self, name: &str, column: &str, value: impl Into<Option<f64>>) {
        let value = value.into().unwrap_or(f64::NAN);
        eprintln!("  {column}: {name}: {}", rounded(value));
        let figures = &mut self.outcome.borrow_mut().figures;
        match figures.iter_mut().find(|one| one.study == self.name && one.name == name && one.column == column) {
            Some(figure) => figure.values.push(value),
            None => figures.push(Figure {
                study: self.name,
                name: name.to_string(),
                column: column.to_string(),
                values: vec![value],
            }),
        }
    }

    /// Reports a missing program as skipped, so that the study can continue without it.
    fn optional<T>(&self, what: &str, found: Result<T, Failure>) -> Result<Option<T>, Failure> {
        let Err(Failure::Absent(why)) = found else { return found.map(Some) };
        self.outcome.borrow_mut().skipped.push((format!("{what} in {}", self.name), why));
        Ok(None)
    }

    /// Starts a cluster, which is killed when it is dropped.
    async fn start<C: Cluster>(&self, mut cluster: C, setup: Setup) -> Result<C, Failure> {
        let version = cluster.find()?;
        eprintln!("{}: starting {} {version}", self.name, cluster.title());
        self.ground.sync()?;
        cluster.set_up(setup);
        cluster.start(self.ground).await?;
        Ok(cluster)
    }

    async fn balsa(&self, setup: Setup) -> Result<Balsa, Failure> {
        self.start(Balsa::new(self.options), setup).await
    }

    /// Starts another system, unless it is missing or `--only` leaves it out.
    async fn peer<C: Cluster>(&self, cluster: C, setup: Setup) -> Result<Option<C>, Failure> {
        if !self.options.wants_peer(cluster.key()) {
            return Ok(None);
        }
        self.optional(cluster.title(), self.start(cluster, setup).await)
    }

    /// Builds a Go package from the sources that this program was built from.
    async fn go_program(&self, package: &str) -> Result<PathBuf, Failure> {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(package);
        let program = self.ground.cluster("go")?.join("load");
        let mut build = child::command(find_program(None, "go", "see go.dev")?, "build -buildvcs=false -o");
        child::output(build.arg(&program).current_dir(sources)).await?;
        Ok(program)
    }
}
