//! A progress bar with total, rate and time left. It is drawn on standard error, and only if that is a terminal.
//!
//! `indicatif` would add four crates to the build, and still need the delay, the formats and the case without a total.

use super::output::{bytes_text, clear, grouped, show};
use std::time::{Duration, Instant};

/// Commands that finish sooner show no bar.
pub const DELAY: Duration = Duration::from_millis(500);
const CELLS_MIN: usize = 5;
const CELLS_MAX: usize = 24;
/// Columns reserved for the numbers, so that the bar keeps its length as they change.
const NUMBERS_COLUMNS: usize = 62;

/// Erases itself when dropped.
pub struct Bar {
    verb: &'static str,
    amount: fn(u64) -> String,
    started: Instant,
    shown: Option<Instant>,
}

impl Bar {
    pub fn new(verb: &'static str) -> Bar {
        Bar { verb, amount: bytes_text, started: Instant::now(), shown: None }
    }

    /// A bar that counts something other than bytes.
    pub fn counting(things: &'static str) -> Bar {
        Bar { verb: things, amount: grouped, started: Instant::now(), shown: None }
    }

    /// Redraws the bar, at most twice a second. Without a total it shows only the amount that is done.
    pub fn update(&mut self, done: u64, total: Option<u64>) {
        let elapsed = self.started.elapsed();
        if elapsed >= DELAY {
            show(&mut self.shown, || line(self.verb, self.amount, done, total, elapsed, columns()));
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        clear(&mut self.shown);
    }
}

fn columns() -> usize {
    let size = rustix::termios::tcgetwinsize(std::io::stderr()).ok();
    size.map(|size| usize::from(size.ws_col)).filter(|columns| *columns > 0).unwrap_or(80)
}

fn line(
    verb: &str,
    amount: fn(u64) -> String,
    done: u64,
    total: Option<u64>,
    elapsed: Duration,
    columns: usize,
) -> String {
    let mut line = match total.filter(|total| *total > 0) {
        None => format!("{} {verb}", amount(done)),
        Some(total) => {
            let total = total.max(done); // an estimate may be too low, and a file may grow
            let (share, rate) = (done as f64 / total as f64, done as f64 / elapsed.as_secs_f64());
            let cells = columns.saturating_sub(NUMBERS_COLUMNS).clamp(CELLS_MIN, CELLS_MAX);
            let (filled, percent) = ("#".repeat((share * cells as f64) as usize), (share * 100.0) as u8);
            let outlook = match total - done {
                0 => ", finishing".to_owned(),
                _ if done == 0 => String::new(),
                left => format!(", {} left, {}/s", time_text(left as f64 / rate), amount(rate as u64)),
            };
            format!("[{filled:-<cells$}] {percent:2}% {} of {} {verb}{outlook}", amount(done), amount(total))
        }
    };
    // A line that wraps cannot be erased.
    line.truncate(columns - 1);
    line
}

fn time_text(seconds: f64) -> String {
    match seconds.ceil() as u64 {
        seconds @ 0..60 => format!("{seconds}s"),
        seconds @ 60..3_600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds => format!("{}h{:02}m", seconds / 3_600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_rate_and_is_omitted_when_unknown() {
        let at = |done, total| line("copied", bytes_text, done, total, Duration::from_secs(25), 70);
        assert_eq!(at(250, Some(1_000)), "[##------] 25% 250 B of 1.0 kB copied, 1m15s left, 10 B/s");
        assert_eq!(at(0, Some(1_000)), "[--------]  0% 0 B of 1.0 kB copied");
        assert_eq!(at(2_000, Some(1_000)), "[########] 100% 2.0 kB of 2.0 kB copied, finishing");
        assert_eq!([at(5, None), at(5, Some(0))], ["5 B copied"; 2]);
        assert_eq!([0.1, 59.5, 3_720.0].map(time_text), ["1s", "1m00s", "1h02m"]);
    }

    #[test]
    fn the_line_never_wraps() {
        for columns in 1..200 {
            assert!(line("appended", bytes_text, 1, Some(u64::MAX), DELAY, columns).len() < columns);
        }
    }
}
