//! How far a test goes that draws its cases. `cargo test` runs a few, the same each time; `cargo campaign` says where
//! to begin and for how long to go on.
//!
//! | variable | means |
//! |---|---|
//! | `BALSA_SEED=N` | begin with this seed; without a time it is the only one |
//! | `BALSA_SECONDS=N` | go on for so long |

#![allow(dead_code)] // each test binary uses a part of it

use std::panic::{catch_unwind, resume_unwind, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// How often a long run says where it is.
const TELL_EVERY: Duration = Duration::from_secs(15);

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}, which is no number")))
}

/// Where to begin, if that was said.
pub fn first() -> Option<u64> {
    number("BALSA_SEED")
}

/// For how long to go on, if that was said.
pub fn time() -> Option<Duration> {
    number("BALSA_SECONDS").map(Duration::from_secs)
}

/// The seeds below `few`, or those that were asked for, for cases that run one after the other.
pub fn in_turn(few: u64) -> impl Iterator<Item = u64> {
    let (began, time, first) = (Instant::now(), time(), first());
    let end = first.map_or(few, |seed| seed + 1);
    (first.unwrap_or(0)..).take_while(move |seed| time.map_or(*seed < end, |time| began.elapsed() < time))
}

/// Runs a case for each seed below `few`, or for those that were asked for, on all processors. Returns what each thread
/// gathered.
pub fn run<T: Default + Send>(few: u64, case: impl Fn(u64, &mut T) + Sync) -> Vec<T> {
    let (began, time) = (Instant::now(), time());
    let end = match (first(), time) {
        (_, Some(_)) => u64::MAX,
        (Some(seed), None) => seed + 1,
        (None, None) => few,
    };
    let (next, told, failed) = (AtomicU64::new(first().unwrap_or(0)), AtomicU64::new(0), AtomicBool::new(false));
    let work = || {
        let mut gathered = T::default();
        loop {
            let over = time.is_some_and(|time| began.elapsed() >= time) || failed.load(Ordering::Relaxed);
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if over || seed >= end {
                return gathered;
            }
            if let Err(cause) = catch_unwind(AssertUnwindSafe(|| case(seed, &mut gathered))) {
                failed.store(true, Ordering::Relaxed);
                eprintln!("seed {seed} failed; BALSA_SEED={seed} runs it alone");
                resume_unwind(cause);
            }
            let turn = began.elapsed().as_secs() / TELL_EVERY.as_secs();
            if time.is_some() && told.fetch_max(turn, Ordering::Relaxed) < turn {
                eprintln!("seed {seed} after {} s", began.elapsed().as_secs());
            }
        }
    };
    thread::scope(|scope| {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(|cause| resume_unwind(cause))).collect()
    })
}
