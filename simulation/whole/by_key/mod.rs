//! An indexed topic with two partitions. Conditional, plain and transactional writers share its few keys.
//!
//! | file | what it does |
//! |---|---|
//! | `model` | says what a key was at each moment, from the raw history alone |
//! | `conditions` | appends with conditions, retries, sends late copies, and reaches the limit of outcomes |
//! | `lookups` | reads a key's newest record and its history |
//! | `writers` | append without a condition, also in transactions and to the wrong partition |
//! | `operator` | creates the topic, trims, compacts or archives it, and damages its index files |
//! | `fences` | checks what raising a fence promises |

pub mod conditions;
mod fences;
pub mod lookups;
mod model;
pub mod operator;
pub mod writers;

use super::clients::{Client, Log};
use balsa::batch::partition_of_key;
use bytes::Bytes;
use rand::Rng;

/// Simulated operators never give up a topic whose name contains `events`.
pub const TOPIC: &str = "events-by-key";
const PARTITIONS: u32 = 2;

#[derive(Clone, Debug)]
struct Key {
    name: Bytes,
    log: Log,
}

/// Some keys change all the time, and others rest in the index's files. Those with the same letter have the same hash.
fn draw_key(client: &mut Client) -> Key {
    let letters = if client.rng.gen_bool(0.7) { 1 } else { 8 };
    let name = vec![b'a' + client.rng.gen_range(0..letters), b'0' + client.rng.gen_range(0..2)];
    let log = client.shared.by_key[partition_of_key(&name, PARTITIONS) as usize].clone();
    Key { name: name.into(), log }
}
