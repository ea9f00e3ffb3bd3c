//! Kafka's clients, unchanged, against real nodes.
//!
//! They are installed in the folder that `BALSA_KAFKA_CLIENTS` names: `.ci/run all` sets it.

#[cfg(not(madsim))]
#[path = "../support/mod.rs"]
mod support;

#[cfg(not(madsim))]
mod clients;
#[cfg(not(madsim))]
mod connect;
#[cfg(not(madsim))]
mod connections;
#[cfg(not(madsim))]
mod defaults;
#[cfg(not(madsim))]
mod groups;
#[cfg(not(madsim))]
mod layouts;
#[cfg(not(madsim))]
mod logins;
#[cfg(not(madsim))]
mod offsets;
#[cfg(not(madsim))]
mod one_address;
#[cfg(not(madsim))]
mod outcomes;
#[cfg(not(madsim))]
mod side_by_side;
#[cfg(not(madsim))]
mod under_load;
#[cfg(not(madsim))]
mod weblog;
