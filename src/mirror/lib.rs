//! `balsa mirror`: copies topics from anything that speaks Kafka's protocol, and keeps every offset.
//!
//! The mirror has no state of its own. Each partition of the target knows its source and where the copy ends, and
//! `notes` keeps the rest in the target's metadata. What a restore or a rebuild must decide in the same way belongs in
//! `balsa-import`.
//!
//! - `command`: the command line.
//! - `source`: a Kafka client for what a mirror needs, and its `client.properties`.
//! - `plan`, `settings`, `machines`: what is to be copied, and what cannot be. `balsa_import` decides.
//! - `supervisor`: follows the source's topics, and checks each partition before it is copied.
//! - `fetcher`, `comparisons`: copy records.
//! - `offsets`, `own_offsets`, `queues`, `schemas`, `acls`, `guards`: copy the rest, as `decisions` says.
//! - `revisions`: keeps fencing tokens rising, also for `balsa kv import`.
//! - `report`: whether a promotion would be complete.
//! - `run`, `promote`, `status`, `verify`: one command each.

#[macro_use(eprintln)]
extern crate balsa_terminal;

mod acls;
mod command;
mod comparisons;
mod decisions;
mod eviction;
mod fetcher;
pub mod guards;
pub mod machines;
mod notes;
mod offsets;
mod own_offsets;
mod plan;
mod promote;
mod queues;
mod report;
pub mod revisions;
mod run;
mod schemas;
mod settings;
mod source;
mod status;
mod supervisor;
pub mod target;
mod verify;

pub use command::{run, MirrorArgs};
pub use eviction::remove_members;

type Result<T, E = balsa_terminal::exit::Failure> = std::result::Result<T, E>;
