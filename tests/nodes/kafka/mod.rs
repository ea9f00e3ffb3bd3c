//! Kafka's protocol, spoken directly. `tests/outside/kafka` has Kafka's own clients, and a real Kafka to compare with.

pub mod connections;
mod defaults;
mod fences;
mod groups;
mod layouts;
mod offsets;
mod outcomes;
