//! Generates the pages in `docs/reference` from the source. Each test fails if its region of a page is not current;
//! `BALSA_REWRITE=1 cargo test --test pure reference::` rewrites them.

mod commands;
mod json;
mod limits;
mod markdown;
#[path = "../../support/reference.rs"]
mod page;
mod permissions;
mod problems;
mod services;
mod settings;

use page::assert_current;
