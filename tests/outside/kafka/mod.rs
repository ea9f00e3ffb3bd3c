//! Kafka's clients and tools, unchanged, against real nodes, and beside a real Kafka.

pub mod clients;
mod connect;
mod logins;
mod logs;
mod one_address;
mod operators;
mod scenarios;
mod side_by_side;
mod under_load;
mod weblog;
