//! The progress bar of `balsa append < file`.
//!
//! Reading runs ahead of the cluster by the producer's buffer. The bar therefore scales the bytes read by the share of
//! their records that is acknowledged.

use super::AppendOptions;
use crate::input::Block;
use balsa_terminal::bar::Bar;
use balsa_terminal::output::{stderr_is_terminal, stdout_is_terminal, Format};
use balsa_terminal::Common;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

/// Shared by the task that reads and the task that receives acknowledgements. The default shows nothing.
#[derive(Clone, Default)]
pub(super) struct FileProgress(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    bar: Option<Bar>,
    file_bytes: Option<u64>,
    read_bytes: u64,
    read_records: u64,
    done_records: u64,
}

impl FileProgress {
    /// Call this before reading the input.
    pub(super) fn new(common: &Common, args: &AppendOptions) -> FileProgress {
        let shows_receipts = stdout_is_terminal() && (args.verbose || common.output == Format::Json);
        let file_bytes = args.source.file_bytes();
        let bar = (file_bytes.is_some() && stderr_is_terminal() && !shows_receipts).then(|| Bar::new("appended"));
        FileProgress(Arc::new(Mutex::new(State { bar, file_bytes, ..State::default() })))
    }

    pub(super) fn is_file(&self) -> bool {
        self.state().file_bytes.is_some()
    }

    pub(super) fn count_read(&self, block: &Block) {
        let mut state = self.state();
        if state.bar.is_some() {
            state.read_bytes = block.input_end;
            state.read_records += block.items().count() as u64;
        }
    }

    /// Counts records that were acknowledged, in this run or an earlier one.
    pub(super) fn count_done(&self, records: u64) {
        let state = &mut *self.state();
        state.done_records += records;
        if let Some(bar) = &mut state.bar {
            let share = state.done_records as f64 / state.read_records.max(1) as f64;
            bar.update((state.read_bytes as f64 * share) as u64, state.file_bytes);
        }
    }

    pub(super) fn finish(&self) {
        self.state().bar = None;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}
