//! Runs tests against mutants: each test once to learn what it reaches, and then with each of these switched on.
//!
//! All mutants get a little time first, and the survivors more. So a run that ends early has judged most of them.

use crate::modules::{module_of, Module};
use crate::plant::{stamp, Mutant};
use crate::process::{run, Ended};
use crate::results::{Reach, Results};
use crate::suites::{command, Suite, Test};
use crate::Result;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// By the end of each round a mutant has had at most so many milliseconds of processor time.
const ROUNDS: [u64; 8] = [50, 300, 1_000, 3_000, 8_000, 20_000, 60_000, u64::MAX];

/// Tests share a process until they take so long together.
const BATCH_TIME: Duration = Duration::from_millis(100);

/// No test without real nodes waits so long for anything that comes.
const SLEEP_MAX: Duration = Duration::from_secs(10);

/// No process runs longer, by the clock. It leaves its mutant unjudged then.
const CLOCK_MAX: Duration = Duration::from_secs(3_600);

pub enum Verdict {
    Found,
    Survived { is_reached: bool },
    NotRun,
}

pub struct Hunt {
    pub tests: Vec<Test>,
    pub results: Mutex<Results>,
    pub folder: PathBuf,
    pub jobs: usize,
    pub deadline: Option<Instant>,
}

fn looks_for(test: &Test, module: &Module) -> bool {
    module.suites.contains(&test.suite) && (test.suite != Suite::Unit || test.name.starts_with(module.unit_tests))
}

impl Hunt {
    pub fn measure_reach(&self, mutants: &[&Mutant]) -> Result<()> {
        let open = self.open(mutants);
        let modules = open.iter().filter_map(|mutant| module_of(&mutant.file));
        let modules: BTreeMap<&str, &Module> = modules.map(|module| (module.name, module)).collect();
        let is_needed = |test: &&Test| modules.values().any(|module| looks_for(test, module));
        let new: Vec<&Test> =
            self.tests.iter().filter(is_needed).filter(|test| self.results().reach(test).is_none()).collect();
        println!("{} mutants to look for; {} tests run once without one", open.len(), new.len());
        self.share(&new, |test| self.measure(test))
    }

    pub fn run(&self, mutants: &[&Mutant]) -> Result<()> {
        for budget in ROUNDS.map(Duration::from_millis) {
            let time = |mutant: &Mutant| -> Duration { self.due(mutant, budget).iter().map(|(time, _)| *time).sum() };
            let mut due: Vec<_> = self.open(mutants).into_iter().map(|mutant| (time(mutant), mutant)).collect();
            due.retain(|(time, _)| !time.is_zero() && !self.time_left().is_zero());
            due.sort_by_key(|(time, _)| *time);
            let seconds = due.iter().map(|(time, _)| *time).sum::<Duration>().as_secs();
            if !due.is_empty() {
                println!("a round of {} mutants: {seconds} s of processor time if all survive", due.len());
            }
            self.share(&due, |(_, mutant)| self.judge(mutant, budget))?;
        }
        Ok(())
    }

    pub fn verdict(&self, mutant: &Mutant) -> Verdict {
        let results = self.results();
        if results.is_found(mutant, &self.tests) {
            return Verdict::Found;
        }
        let mut is_reached = false;
        for test in self.tests_for(mutant) {
            match results.reach(test) {
                Some(reach) if !reach.numbers.contains(&mutant.number) => {}
                _ if results.has_passed(mutant, test) => is_reached = true,
                _ => return Verdict::NotRun,
            }
        }
        Verdict::Survived { is_reached }
    }

    fn tests_for(&self, mutant: &Mutant) -> impl Iterator<Item = &Test> {
        let module = module_of(&mutant.file);
        self.tests.iter().filter(move |test| module.is_some_and(|module| looks_for(test, module)))
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().expect("no worker panics")
    }

    fn time_left(&self) -> Duration {
        self.deadline.map_or(CLOCK_MAX, |deadline| deadline.saturating_duration_since(Instant::now()).min(CLOCK_MAX))
    }

    fn open<'a>(&self, mutants: &[&'a Mutant]) -> Vec<&'a Mutant> {
        mutants.iter().copied().filter(|mutant| !self.results().is_found(mutant, &self.tests)).collect()
    }

    /// The tests that reach a mutant, fit its budget, and have not run with it.
    ///
    /// Quick ones come first. The simulator's seeds come last and keep their order: in its quickest runs least happens.
    fn due(&self, mutant: &Mutant, budget: Duration) -> Vec<(Duration, &Test)> {
        let results = self.results();
        let reaches = self.tests_for(mutant).filter_map(|test| Some((results.reach(test)?, test)));
        let mut due: Vec<_> = reaches
            .filter(|(reach, _)| reach.numbers.contains(&mutant.number))
            .map(|(reach, test)| (reach.time, test))
            .collect();
        due.sort_by_key(|(time, test)| if test.suite == Suite::Simulator { Duration::MAX } else { *time });
        let mut spent = Duration::ZERO;
        due.retain(|(time, test)| {
            let fits = spent + *time <= budget;
            spent += if fits { *time } else { Duration::ZERO };
            fits && !results.has_passed(mutant, test)
        });
        due
    }

    fn share<T: Sync>(&self, items: &[T], work: impl Fn(&T) -> Result<()> + Sync) -> Result<()> {
        let items = Mutex::new(items.iter());
        let next = || items.lock().expect("no worker panics").next().filter(|_| !self.time_left().is_zero());
        std::thread::scope(|scope| {
            let spawn = |_| scope.spawn(|| std::iter::from_fn(next).try_for_each(&work));
            let workers: Vec<_> = (0..self.jobs).map(spawn).collect();
            workers.into_iter().try_for_each(|worker| worker.join().expect("no worker panics"))
        })
    }

    fn measure(&self, test: &Test) -> Result<()> {
        let path = self.folder.with_file_name(format!("reached-{:x}", test.stamp));
        std::fs::write(&path, "")?;
        let settings = [("BALSA_MUTANT", OsStr::new("count")), ("BALSA_MUTANTS_REACHED", path.as_os_str())];
        let ended = self.run_tests(&[test], &settings, CLOCK_MAX)?;
        let numbers = std::fs::read_to_string(&path)?.lines().filter_map(|line| line.parse().ok()).collect();
        std::fs::remove_file(path)?;
        match ended {
            Ended::Passed(time) => self.results().add_reach(test, &Reach { time, numbers }),
            Ended::Failed(printed) => Err(format!("{} fails without a mutant\n{printed}", test.name).into()),
            Ended::Stopped => Ok(()),
        }
    }

    fn judge(&self, mutant: &Mutant, budget: Duration) -> Result<()> {
        let mut due = self.due(mutant, budget).into_iter().peekable();
        while let Some((mut time, first)) = due.next() {
            let mut batch = vec![first];
            let fits = |test: &Test, time| {
                test.suite == first.suite
                    && test.program == first.program
                    && test.suite.shares_a_process()
                    && time < BATCH_TIME
            };
            while let Some((more, test)) = due.next_if(|(more, test)| fits(test, time + *more)) {
                time += more;
                batch.push(test);
            }
            let number = mutant.number.to_string();
            match self.run_tests(&batch, &[("BALSA_MUTANT", number.as_ref())], 5 * time + Duration::from_secs(1))? {
                Ended::Passed(_) => self.results().add_passed(mutant, &batch)?,
                Ended::Failed(printed) => return self.results().add_find(mutant, failed(&batch, &printed)),
                Ended::Stopped => break,
            }
        }
        Ok(())
    }

    /// Real nodes have bounds in time, which a busy machine can break. So their tests fail only if they do so twice.
    fn run_tests(&self, tests: &[&Test], settings: &[(&str, &OsStr)], processor: Duration) -> Result<Ended> {
        // A test that fails leaves its files behind.
        let scratch = std::env::temp_dir().join(format!("mutants-{:x}", stamp((std::process::id(), settings))));
        let asleep = if matches!(tests[0].suite, Suite::Unit | Suite::Library) { SLEEP_MAX } else { CLOCK_MAX };
        let once = || -> Result<Ended> {
            std::fs::create_dir_all(&scratch)?;
            let mut command = command(tests, &self.folder);
            command.envs(settings.iter().copied()).env("TMPDIR", &scratch);
            let ended = run(command, processor, asleep, self.time_left())?;
            std::fs::remove_dir_all(&scratch).ok();
            Ok(ended)
        };
        match once()? {
            Ended::Failed(_) if tests[0].suite == Suite::Processes => once(),
            ended => Ok(ended),
        }
    }
}

/// The test that began and did not pass.
fn failed<'a>(batch: &[&'a Test], printed: &str) -> &'a Test {
    let lines = || printed.lines().filter_map(|line| line.strip_prefix("test ")).filter(|line| !line.ends_with(" ok"));
    let has_failed = |test: &&&Test| lines().any(|line| line.split(' ').next() == Some(test.name_in_program()));
    batch.iter().find(has_failed).unwrap_or(&batch[0])
}
