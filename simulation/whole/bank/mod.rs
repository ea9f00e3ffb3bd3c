//! A bank, which two runs in five have. A *transfer* is a transaction with a few records, its *legs*, in several
//! partitions. Most also commit an offset. One of the partitions is compacted.
//!
//! | file | what it does |
//! |---|---|
//! | `book` | keeps every transfer, and checks that all witnesses agree on its outcome |
//! | `raw` | derives outcomes from the markers in the logs, and checks readers against them |
//! | `statement` | checks that a bank without open transactions has only whole transfers |
//! | `tellers` | commit, abort, stall, vanish, and continue as zombies |
//! | `kafka` | a teller's requests in Kafka's protocol, some of which arrive late |
//! | `native` | the same in `balsa.v1` |
//! | `readers` | read committed records and stable offsets |
//! | `operator` | creates, trims and compacts the topics, and aborts transactions |
//! | `orphans` | makes live transactions look orphaned to the sweep |
//! | `ending` | checks that every transaction ends once the faults have |

pub mod book;
pub mod ending;
pub mod kafka;
pub mod native;
pub mod operator;
pub mod orphans;
pub mod raw;
pub mod readers;
pub mod statement;
pub mod tellers;

/// Simulated operators never give up a topic whose name contains `events`.
pub const POSTINGS: &str = "events-postings";
pub const BALANCES: &str = "events-balances";
/// The place of the compacted partition among the bank's logs. Those before it belong to `POSTINGS`.
pub const COMPACTED: usize = 2;

/// A teller's transactional id, and the name of its consumer group.
pub fn name_of(teller: u32) -> String {
    format!("teller-{teller}")
}

/// The log that has the first leg of each of a teller's transfers. Its committed offset follows that leg.
pub fn home_of(teller: u32) -> usize {
    teller as usize % COMPACTED
}
