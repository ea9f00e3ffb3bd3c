//! Replaces `eprint!` and `eprintln!` throughout this crate and those that depend on it.
//!
//! The standard macros panic if standard error is a closed pipe or on a full disk. These drop the message instead, so
//! that the command finishes its work and exits with its own code.

use std::io::Write;

/// Prints to standard error, and ignores failures.
#[macro_export]
macro_rules! eprint {
    ($($argument:tt)*) => { $crate::stderr::write(format_args!($($argument)*), "") };
}

/// Prints a line to standard error, and ignores failures.
#[macro_export]
macro_rules! eprintln {
    () => { $crate::stderr::write(format_args!(""), "\n") };
    ($($argument:tt)*) => { $crate::stderr::write(format_args!($($argument)*), "\n") };
}

/// Uses one write, so that the lines of processes that share standard error do not mix.
pub fn write(message: std::fmt::Arguments<'_>, end: &str) {
    let _ = std::io::stderr().write_all(format!("{message}{end}").as_bytes());
}
