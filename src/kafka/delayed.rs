//! How a connection protects transactions from delayed requests (KAFKA-17754).
//!
//! The coordinator refuses a request if another connection has used the transactional id since this one did, or since this
//! one got its first response. A live client then reconnects and repeats the request. Nobody repeats an abandoned one.
//!
//! kafkajs is exempt, since it fails on any error or disconnect. It never repeats an EndTxn either, so it leaves no copy
//! that could arrive late.

use super::apis::{self, Api};
use super::client_side::Asked;
use super::messages::ApiVersionsRequest;
use balsa_server::hop::A_NODE;
use balsa_server::service::transactions::ConnectionOrder;
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// kafkajs is recognized by its versions. It sends ApiVersions only on its first connection.
const KAFKAJS_API_VERSIONS: i16 = 2;
const KAFKAJS_TRANSACTIONS: i16 = 1;

#[derive(Default)]
pub(super) struct DelayGuard {
    pub order: ConnectionOrder,
    may_be_kafkajs: AtomicBool,
    was_overtaken: AtomicBool,
}

/// What is known about a request's age when it arrives.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Age {
    /// The connection has had no response yet.
    Unknown,
    AfterResponse,
    Exempt,
}

impl DelayGuard {
    pub fn new(is_forwarded: bool) -> DelayGuard {
        DelayGuard { may_be_kafkajs: AtomicBool::new(!is_forwarded), ..DelayGuard::default() }
    }

    /// Must be called for every request.
    pub fn arrived(&self, key: i16, version: i16) -> Age {
        match key {
            apis::API_VERSIONS => self.may_be_kafkajs.store(version == KAFKAJS_API_VERSIONS, Relaxed),
            apis::ADD_PARTITIONS_TO_TXN | apis::ADD_OFFSETS_TO_TXN | apis::END_TXN | apis::TXN_OFFSET_COMMIT
                if version == KAFKAJS_TRANSACTIONS && self.may_be_kafkajs.load(Relaxed) =>
            {
                self.order.exempt();
                return Age::Exempt;
            }
            _ => {}
        }
        match self.order.has_responded() {
            true => Age::AfterResponse,
            false => Age::Unknown,
        }
    }

    /// Records a refusal, and returns whether the connection must close. The first one gets a retriable error instead:
    /// franz-go gives up if a connection closes on its first request.
    pub fn overtaken(&self) -> bool {
        self.was_overtaken.swap(true, Relaxed)
    }
}

/// The request that a node sends before it forwards an exempt one.
pub(super) fn exemption() -> Vec<Bytes> {
    let api = Api::of(apis::API_VERSIONS).expect("it is served");
    Asked { api, version: KAFKAJS_API_VERSIONS, correlation: 0, client: A_NODE }.request(&ApiVersionsRequest::default())
}
