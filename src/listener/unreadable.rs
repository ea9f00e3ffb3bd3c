//! Logs clients that send malformed requests, since they only see their connection close. Clients retry, so each is
//! logged at most once a minute.

use balsa_budget::Port;
use balsa_server::once_a_minute::OnceAMinute;
use slog::{warn, Logger};
use std::io;

pub(super) struct Unreadable {
    port: Port,
    log: Logger,
    /// By the caller's host; at the nodes' port by the reason as well.
    told: OnceAMinute,
}

impl Unreadable {
    pub fn new(port: Port, log: Logger) -> Unreadable {
        Unreadable { port, log, told: OnceAMinute::default() }
    }

    /// Names the client, if the error is about what it said.
    pub fn tell(&self, host: &str, error: &io::Error) {
        match self.port {
            _ if error.kind() != io::ErrorKind::InvalidData => {}
            Port::Clients if self.told.is_due(host) => {
                warn!(self.log, "closed a client connection"; "client" => host, "reason" => %error,
                    "advice" => "check that client's protocol and TLS settings; see `balsa manual tls/who-is-refused`");
            }
            Port::Nodes if self.told.is_due(&format!("{host} {error}")) => {
                warn!(self.log, "closed a connection to the peer port"; "from" => host, "reason" => %error,
                    "advice" => "only other nodes should connect to this port; see `balsa manual tls/who-is-refused`");
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_server::stub::StubNode;

    #[tokio::test]
    async fn a_client_is_named_once_a_node_once_for_each_reason_and_neither_for_a_broken_connection() {
        let node = StubNode::unfounded().await;
        for (port, lines) in [(Port::Clients, 2), (Port::Nodes, 3)] {
            let unreadable = Unreadable::new(port, node.log.clone());
            unreadable.tell("broken", &io::ErrorKind::ConnectionReset.into());
            for (host, reason) in [("a", "one"), ("a", "one"), ("a", "another"), ("b", "one")] {
                unreadable.tell(host, &io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            assert_eq!(node.logged("closed a ").len(), lines);
        }
    }
}
