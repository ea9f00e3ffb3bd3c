//! Which mutant is switched on. This file goes into `balsa-common` in the copy of Balsa. Each crate knows it as `crate::mutant`.
//!
//! `BALSA_MUTANT=N` switches one on. With `BALSA_MUTANT=count` none is, and the file `BALSA_MUTANTS_REACHED` gets the
//! number of each that is asked for. The code asks only where the answer makes a difference: a test that never meets
//! two equal values does not reach `< to <=`.

use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

const UNREAD: u32 = u32::MAX;
const COUNT: u32 = u32::MAX - 1;

static CHOSEN: AtomicU32 = AtomicU32::new(UNREAD);
static REACHED: [AtomicBool; 1 << 16] = [const { AtomicBool::new(false) }; 1 << 16];

pub fn on(number: u32) -> bool {
    match CHOSEN.load(Relaxed) {
        UNREAD => {
            let wanted = std::env::var("BALSA_MUTANT").unwrap_or_default();
            CHOSEN.store(if wanted == "count" { COUNT } else { wanted.parse().unwrap_or(0) }, Relaxed);
            on(number)
        }
        COUNT => {
            if !REACHED[number as usize].load(Relaxed) {
                note(number);
            }
            false
        }
        chosen => chosen == number,
    }
}

/// The mutant `number` makes a condition true, and the next one makes it false.
pub fn forced(number: u32, holds: bool) -> bool {
    holds != on(number + u32::from(holds))
}

fn note(number: u32) {
    REACHED[number as usize].store(true, Relaxed);
    let path = std::env::var("BALSA_MUTANTS_REACHED").expect("BALSA_MUTANTS_REACHED names a file");
    let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
    file.and_then(|mut file| file.write_all(format!("{number}\n").as_bytes())).expect("the file can be written");
}
