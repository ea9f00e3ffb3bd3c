//! Users and rights, on real processes.
//!
//! `table` sends every request of every protocol as callers with and without its rights. `keys_model` and `topics_model`
//! send random ones under random rights. The other files tell one story a test.

pub mod caller;
pub mod cases;
mod changes;
mod closed;
mod issuers;
mod keys_model;
mod logins;
mod operators;
mod provider;
mod rows;
mod streams;
mod table;
mod topics_model;
