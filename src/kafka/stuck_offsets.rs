//! Wakes a librdkafka producer that hangs in `send_offsets_to_transaction` (its issues 5511 and 5456).
//!
//! The producer caches its group's coordinator, and keeps that entry when it discards the broker. It discards each broker that a
//! Metadata response omits, which `cluster` avoids, and since 2.16 all of them when none is reachable. After its next
//! AddOffsetsToTxn it then waits for the discarded broker, without a timeout, until any of its connections opens or closes.
//!
//! So if the offsets do not follow, the node closes the connection. A healthy producer only reconnects.

use super::apis::{ADD_OFFSETS_TO_TXN, END_TXN};
use super::connection::{Caller, Header};
use super::messages::AddOffsetsToTxnRequest;
use super::Handlers;
use bytes::Bytes;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::timeout;

/// librdkafka looks for the coordinator at most once a second.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// Offsets that a producer is about to send on another connection.
#[derive(Clone)]
pub(super) struct AwaitedOffsets {
    transactional_id: String,
    /// That of the offsets before them.
    last_step: Option<u64>,
}

impl Handlers {
    /// Must be called for each request of a transaction, just before its response.
    pub(super) fn track_offsets(&self, header: &Header, body: &Bytes) {
        if !header.caller.is_librdkafka.load(Relaxed) {
            return;
        }
        let request = match header.api.key {
            ADD_OFFSETS_TO_TXN => header.body::<AddOffsetsToTxnRequest>(body.clone()).ok(),
            END_TXN => None,
            _ => return,
        };
        header.caller.awaited_offsets.send_replace(request.map(|request| AwaitedOffsets {
            last_step: self.service.transactions().last_offsets_step(&request.transactional_id),
            transactional_id: request.transactional_id,
        }));
    }

    /// Completes when the connection must close.
    pub(super) async fn offsets_overdue(&self, caller: &Caller) {
        let mut changes = caller.awaited_offsets.subscribe();
        loop {
            let awaited = (*changes.borrow_and_update()).clone();
            if let Some(AwaitedOffsets { transactional_id, last_step }) = awaited {
                if timeout(OFFSETS_TIMEOUT, changes.changed()).await.is_ok() {
                    continue;
                }
                // A node without a replica of the transactions cannot tell.
                if last_step.is_some() && self.service.transactions().last_offsets_step(&transactional_id) == last_step
                {
                    return;
                }
            }
            let _ = changes.changed().await;
        }
    }
}
