//! Explains one seed of `cargo sim`: shrinks a failure of the core world, and writes the report of either world.

use crate::print::{self, Progress};
use crate::run::{Registered, Report, Request, World};
use crate::trace::Detail;
use crate::{core, panics, rule, sweep};
use balsa::simulation::story::Story;
use std::path::Path;

/// Prints the faults that a failure needs, and returns the run that has only those.
pub fn shrink(failed: &Report, request: &Request) -> Option<core::Shrunk> {
    failed.violation.as_ref().filter(|violation| failed.world == World::Core && violation.rule != rule::STUCK)?;
    let (mut progress, mut attempts) = (Progress::new(), 0);
    let shrunk = core::shrink(request, None, || {
        attempts += 1;
        progress.show(|| format!("shrinking: attempt {attempts}"));
    })?;
    progress.clear();
    print::line(&format!("  shrunk   {}", shrunk.text()));
    Some(shrunk)
}

/// Returns whether the file was written.
pub fn write_report(file: &Path, world: &Registered, request: &Request, shrunk: Option<core::Shrunk>) -> bool {
    let (_kept, request) = (panics::keep_for_now(), Request { detail: Detail::Timeline, ..request.clone() });
    let report = match &shrunk {
        Some(shrunk) => core::run_variant(&request, &shrunk.variant).0,
        None => sweep::run_once(world, &request),
    };
    let needed = shrunk.map(|shrunk| shrunk.text());
    let written = std::fs::write(file, Story::of(report).html(needed.as_deref(), ""));
    written.inspect_err(|error| eprintln!("cannot write {}: {error}", file.display())).is_ok()
}
