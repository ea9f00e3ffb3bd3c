//! Tells the operator of clients whose requests can't be read: they only see their connection end. Each of them once a
//! minute, since they try again.

use crate::server::arrival::Port;
use slog::{warn, Logger};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How often a client is named, and how many of them at that.
const TELL_EVERY: Duration = Duration::from_secs(60);
const TOLD_MAX: usize = 64;

pub(super) struct Unreadable {
    port: Port,
    log: Logger,
    /// By the caller's host; at the nodes' port by the reason as well.
    told: Mutex<BTreeMap<String, Instant>>,
}

impl Unreadable {
    pub fn new(port: Port, log: Logger) -> Unreadable {
        Unreadable { port, log, told: Mutex::default() }
    }

    /// Names the client, if the error is about what it said.
    pub fn tell(&self, host: &str, error: &io::Error) {
        match self.port {
            _ if error.kind() != io::ErrorKind::InvalidData => {}
            Port::Clients if self.is_due(host) => {
                warn!(self.log, "a client's connection is ended"; "client" => host, "reason" => %error,
                    "advice" => "look at the protocol and the TLS settings of that client; see docs/tls.md#who-is-refused");
            }
            Port::Nodes if self.is_due(&format!("{host} {error}")) => {
                warn!(self.log, "a connection to the nodes' port is ended"; "from" => host, "reason" => %error,
                    "advice" => "only nodes belong at this port; see docs/tls.md#who-is-refused");
            }
            _ => {}
        }
    }

    fn is_due(&self, host: &str) -> bool {
        let (mut told, now) = (self.told.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        told.retain(|_, at| now < *at + TELL_EVERY);
        let is_due = told.len() < TOLD_MAX && !told.contains_key(host);
        if is_due {
            told.insert(host.to_owned(), now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::stub::StubNode;

    #[tokio::test]
    async fn a_client_is_named_once_a_node_once_for_each_reason_and_neither_for_a_broken_connection() {
        let node = StubNode::unfounded().await;
        for (port, lines) in [(Port::Clients, 2), (Port::Nodes, 3)] {
            let unreadable = Unreadable::new(port, node.log.clone());
            unreadable.tell("broken", &io::ErrorKind::ConnectionReset.into());
            for (host, reason) in [("a", "one"), ("a", "one"), ("a", "another"), ("b", "one")] {
                unreadable.tell(host, &io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            assert_eq!(node.logged("is ended").len(), lines);
        }
    }

    #[test]
    fn sixty_four_clients_are_named_in_a_minute_and_each_again_in_the_next() {
        let unreadable = Unreadable::new(Port::Clients, crate::common::telemetry::silent_logger());
        let named = || (0..100).filter(|host| unreadable.is_due(&host.to_string())).count();
        assert_eq!([named(), named()], [64, 0]);
        assert_eq!(unreadable.told.lock().unwrap().len(), 64);
        unreadable.told.lock().unwrap().values_mut().for_each(|at| *at -= TELL_EVERY);
        assert_eq!(named(), 64);
    }
}
