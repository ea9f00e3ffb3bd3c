//! What browsers meet, on real processes: topics as streams, and the rules on origins and names.

#![cfg(not(madsim))]

#[path = "../support/mod.rs"]
mod support;

mod origins;
mod records;
mod stream;
