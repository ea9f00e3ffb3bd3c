//! A log that keeps its lines, from `info` up.

use balsa_common::telemetry::message;
use slog::{o, Drain, Level, Logger, Never, OwnedKVList, Record};
use std::sync::{Arc, Mutex};

#[derive(Clone, Default)]
pub struct Lines(Arc<Mutex<Vec<String>>>);

impl Lines {
    pub fn logger(&self) -> Logger {
        Logger::root(self.clone(), o!())
    }

    /// Those that contain this, each with its level and its values, and without its advice.
    pub fn with(&self, part: &str) -> Vec<String> {
        self.0.lock().unwrap().iter().filter(|line| line.contains(part)).cloned().collect()
    }
}

impl Drain for Lines {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
        if self.is_enabled(record.level()) {
            let line = format!("{} {}", record.level().as_short_str(), message(record, values).unwrap());
            self.0.lock().unwrap().push(line.split(", advice: ").next().unwrap().to_owned());
        }
        Ok(())
    }

    fn is_enabled(&self, level: Level) -> bool {
        level.is_at_least(Level::Info)
    }
}
