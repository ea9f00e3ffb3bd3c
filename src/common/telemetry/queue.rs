//! Writes log lines on a thread of their own, so that a slow terminal or pipe never stalls a node.

use slog::{Drain, Never, OwnedKVList, Record};
use slog_async::{Async, AsyncGuard};
use std::sync::mpsc;
use std::time::Duration;

/// Lines that wait for the thread. Further lines are dropped, and their number is logged.
const LINES_MAX: usize = 4_096;
/// A reader that has stopped reading must not keep the process from exiting.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Queue(Async);

/// Dropping it writes the queued lines, and closes the queue.
///
/// A process exits while tasks still hold loggers, so dropping the last logger cannot do that.
#[must_use = "the log closes when this is dropped"]
pub struct FlushOnDrop(Option<AsyncGuard>);

pub(super) fn queue(writer: impl Drain<Ok = (), Err = Never> + Send + 'static) -> (Queue, FlushOnDrop) {
    let (drain, guard) = Async::new(writer).chan_size(LINES_MAX).build_with_guard();
    (Queue(drain), FlushOnDrop(Some(guard)))
}

impl Drain for Queue {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
        let _closed = self.0.log(record, values);
        Ok(())
    }
}

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        let (guard, (flushed, done)) = (self.0.take(), mpsc::channel::<()>());
        if std::thread::Builder::new().spawn(move || drop((guard, flushed))).is_ok() {
            let _ = done.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use slog::{info, o, Logger};
    use std::sync::Arc;

    struct Slow(Arc<Mutex<usize>>);

    impl Drain for Slow {
        type Ok = ();
        type Err = Never;

        fn log(&self, _: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
            std::thread::sleep(Duration::from_millis(5));
            *self.0.lock() += 1;
            Ok(())
        }
    }

    #[test]
    fn queued_lines_are_written_at_the_exit_although_a_logger_remains() {
        let written = Arc::new(Mutex::new(0));
        let (queue, flush) = queue(Slow(written.clone()));
        let log = Logger::root(queue, o!());
        (0..10).for_each(|_| info!(log, "line"));
        drop(flush);
        info!(log, "too late");
        assert_eq!(*written.lock(), 10);
    }
}
