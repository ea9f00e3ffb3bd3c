//! TLS, with real processes. Certificates come from `balsa certificate`, where nothing else is said.

#[path = "../support/mod.rs"]
mod support;

mod changes;
mod clients;
mod nodes;
mod secured;
