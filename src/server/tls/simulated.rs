//! The simulation has no certificates.

use super::{Advertised, TlsError, TlsOptions};
use balsa_common::metrics::Metrics;
use balsa_common::{watch, wire};
use balsa_net::tls::Connector;
use slog::Logger;
use std::sync::Arc;

pub(super) enum Renewal {}

impl Renewal {
    pub fn open(_: TlsOptions, _: Advertised, _: Arc<Metrics>, _: &Logger) -> Result<Option<Renewal>, TlsError> {
        Ok(None)
    }

    pub fn to_nodes_port(&self, _: watch::Receiver<bool>) -> Connector {
        match *self {}
    }

    pub fn to_clients_port(&self) -> Connector {
        match *self {}
    }

    pub fn fault(&self) -> Option<String> {
        match *self {}
    }

    pub fn authorities(&self) -> wire::Authorities {
        match *self {}
    }
}
