//! Prints a worker's messages on a thread of their own, because a blocked standard error would stop its lease's renewals.

use std::io;
use std::sync::mpsc::{sync_channel, SyncSender};
use std::thread::JoinHandle;

/// Further messages are dropped.
const QUEUED_MAX: usize = 1_024;

pub(super) struct Notes {
    queue: SyncSender<String>,
    printing: JoinHandle<()>,
}

impl Notes {
    pub fn start() -> io::Result<Notes> {
        let (queue, notes) = sync_channel::<String>(QUEUED_MAX);
        let printing = std::thread::Builder::new().spawn(move || notes.iter().for_each(|note| eprintln!("{note}")))?;
        Ok(Notes { queue, printing })
    }

    pub fn say(&self, note: String) {
        let _ = self.queue.try_send(note);
    }

    /// Blocks until all are printed.
    pub fn finish(self) {
        drop(self.queue);
        let _ = self.printing.join();
    }
}
