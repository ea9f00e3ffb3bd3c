//! A node's default timeouts. The simulator's scenarios use them too.

pub const TICK_MS: u64 = 100;
pub const ELECTION_TICKS: u32 = 8;
/// If a sync takes longer than this, the node steps down as leader.
pub const SYNC_SLOW_MS: u64 = 2_000;
/// If a sync takes longer than this, the node exits.
pub const SYNC_HUNG_MS: u64 = 30_000;
/// The time limit, in ticks, for transferring leadership during a graceful shutdown.
pub const LEADER_TRANSFER_TICKS: u64 = 30;
