//! Faults of single ports and connections, which the simulated network lacks. `health.txt` applies them to peers.

use std::cell::Cell;

#[derive(Clone, Copy, Default)]
pub struct LinkFaults {
    /// No peer can send to this node id, but its own connections work.
    pub closed_port: Option<u32>,
    /// Forwarding connections that were opened before this was set carry nothing.
    pub drops_lanes: bool,
    /// Of each link, in each direction.
    pub bytes_per_second: Option<u64>,
}

thread_local! {
    pub static LINK_FAULTS: Cell<LinkFaults> = Cell::default();
}

/// Waits until a frame has reached a node.
pub async fn transmit(to: u32, bytes: impl FnOnce() -> usize) {
    let faults = LINK_FAULTS.get();
    if faults.closed_port == Some(to) {
        std::future::pending::<()>().await;
    }
    if let Some(rate) = faults.bytes_per_second {
        tokio::time::sleep(std::time::Duration::from_micros(bytes() as u64 * 1_000_000 / rate)).await;
    }
}
