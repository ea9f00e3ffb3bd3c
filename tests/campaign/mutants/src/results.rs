//! What earlier runs learnt, in a file that only grows. A run that is stopped loses the tests under way, and no more.
//!
//! What is known of a mutant holds while its function stays as it is. A find also needs a test of that name, and a
//! test that passed is run again once its files have changed.

use crate::plant::{stamp, Mutant};
use crate::suites::Test;
use crate::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

/// What a test does without a mutant.
#[derive(Clone)]
pub struct Reach {
    pub time: Duration,
    pub numbers: BTreeSet<u32>,
}

pub struct Results {
    file: File,
    /// Of all mutants with their numbers: a test's reach holds only for these.
    build: u64,
    reaches: BTreeMap<u64, Reach>,
    found_by: BTreeMap<u64, String>,
    passed: BTreeSet<(u64, u64)>,
}

fn id(mutant: &Mutant) -> u64 {
    stamp((mutant.key(), mutant.stamp))
}

fn words(numbers: impl Iterator<Item = impl ToString>) -> String {
    numbers.map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
}

impl Results {
    pub fn open(path: &Path, mutants: &[Mutant]) -> Result<Results> {
        let file = File::options().create(true).append(true).open(path)?;
        let build = stamp(Vec::from_iter(mutants.iter().map(|mutant| (mutant.number, id(mutant)))));
        let (reaches, found_by, passed) = Default::default();
        let mut results = Results { file, build, reaches, found_by, passed };
        for line in fs::read_to_string(path)?.lines() {
            results.read(line);
        }
        Ok(results)
    }

    fn read(&mut self, line: &str) -> Option<()> {
        match line.split('\t').collect::<Vec<_>>()[..] {
            ["reach", build, test, micros, numbers] if build.parse() == Ok(self.build) => {
                let numbers = numbers.split(' ').filter_map(|number| number.parse().ok()).collect();
                self.reaches
                    .insert(test.parse().ok()?, Reach { time: Duration::from_micros(micros.parse().ok()?), numbers });
            }
            ["found", mutant, test] => drop(self.found_by.insert(mutant.parse().ok()?, test.into())),
            ["passed", mutant, tests] => {
                let mutant = mutant.parse().ok()?;
                self.passed.extend(tests.split(' ').filter_map(|test| Some((mutant, test.parse().ok()?))));
            }
            _ => {}
        }
        Some(())
    }

    fn add(&mut self, line: String) -> Result<()> {
        self.read(&line);
        Ok(self.file.write_all((line + "\n").as_bytes())?)
    }

    pub fn reach(&self, test: &Test) -> Option<&Reach> {
        self.reaches.get(&test.stamp)
    }

    pub fn add_reach(&mut self, test: &Test, reach: &Reach) -> Result<()> {
        let (micros, numbers) = (reach.time.as_micros(), words(reach.numbers.iter()));
        self.add(format!("reach\t{}\t{}\t{micros}\t{numbers}", self.build, test.stamp))
    }

    pub fn is_found(&self, mutant: &Mutant, tests: &[Test]) -> bool {
        self.found_by.get(&id(mutant)).is_some_and(|name| tests.iter().any(|test| test.name == *name))
    }

    pub fn add_find(&mut self, mutant: &Mutant, test: &Test) -> Result<()> {
        self.add(format!("found\t{}\t{}", id(mutant), test.name))
    }

    pub fn has_passed(&self, mutant: &Mutant, test: &Test) -> bool {
        self.passed.contains(&(id(mutant), test.stamp))
    }

    pub fn add_passed(&mut self, mutant: &Mutant, tests: &[&Test]) -> Result<()> {
        self.add(format!("passed\t{}\t{}", id(mutant), words(tests.iter().map(|test| test.stamp))))
    }
}
