//! Copies the nodes' logs into the trace as text. They do not affect the run or its hash.

use super::stage::{now_us, Stage};
use balsa::common::telemetry::message;
use slog::{o, Drain, Logger, OwnedKVList, Record};

/// A logger for a node's lines; one that drops them if no text is kept.
pub fn logger(stage: &Stage, node: u32) -> Logger {
    if !stage.lock().trace.keeps_text() {
        return Logger::root(slog::Discard, o!());
    }
    Logger::root(IntoTrace { stage: stage.clone(), node }.ignore_res(), o!())
}

struct IntoTrace {
    stage: Stage,
    node: u32,
}

impl Drain for IntoTrace {
    type Ok = ();
    type Err = slog::Error;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> slog::Result {
        if !record.level().is_at_least(slog::Level::Info) {
            return Ok(());
        }
        let text = message(record, values)?;
        self.stage
            .lock()
            .trace
            .note(now_us(), self.node, "log", || format!("{}: {text}", record.level().as_short_str()));
        Ok(())
    }
}
