//! A compacted topic with one partition, which half of the runs have.
//!
//! Faults and operators treat it like the run's other logs. Its clients are separate, so the history checker can still
//! require dense offsets everywhere else.
//!
//! | file | what it does |
//! |---|---|
//! | `model` | checks each committed step of a pass against the raw history |
//! | `table` | checks what one reader has seen against the raw history |
//! | `batches` | builds, compresses and decodes keyed batches |
//! | `writers` | append values, tombstones and records without a key |
//! | `readers` | read from the start through `balsa.v1` and Kafka's Fetch |
//! | `operator` | creates the topic, changes its settings and requests passes |
//! | `ending` | checks that a last pass finishes, and erases replaced values on every replica |

pub mod batches;
pub mod ending;
pub mod model;
pub mod operator;
pub mod readers;
pub mod table;
pub mod writers;

/// Simulated operators never give up a topic whose name contains `events`.
pub const TOPIC: &str = "events-compacted";
