//! TLS, with real processes. Certificates come from `balsa certificate`, where nothing else is said.

mod changes;
mod clients;
mod nodes;
mod secured;
