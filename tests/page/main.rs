//! What browsers meet, on real processes: topics as streams, the rules on origins and names, and the page.
//!
//! `in_browser` and `heavy` need `chromium` on the PATH, and say so without it.

#![cfg(not(madsim))]

#[path = "../support/mod.rs"]
mod support;

mod browser;
mod heavy;
mod in_browser;
mod origins;
mod overview;
mod records;
mod stream;
