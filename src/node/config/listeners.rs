//! Validates the `[listeners.NAME]` sections.

use super::{Checker, ConfigError, Listen, NodeAddresses, Raw};
use balsa_common::limits::{LISTENERS_BYTES_MAX, LISTENERS_MAX};
use balsa_listener::NamedOptions;
use balsa_server::tls::TlsMode;
use balsa_state::catalog::is_listener_name;
use std::net::SocketAddr;

impl Checker<'_> {
    pub(super) fn listeners(
        &self,
        raw: &Raw,
        listen: &Listen,
        me: &NodeAddresses,
    ) -> Result<Vec<NamedOptions>, ConfigError> {
        let mut taken = vec![listen.client, listen.peer];
        let mut listeners: Vec<NamedOptions> = Vec::new();
        for (name, listener) in &raw.listeners {
            let key = |key: &str| format!("listeners.{name}.{key}");
            let refuse = |problem: &str, way_out: &str| self.refuse(&key("listen"), &listener.listen, problem, way_out);
            if !is_listener_name(name) {
                return Err(refuse("belongs to a listener with an invalid name", "use letters, digits, '-' and '_'"));
            }
            if listeners.len() == LISTENERS_MAX {
                return Err(refuse("is one listener too many", &format!("at most {LISTENERS_MAX} are allowed")));
            }
            let tls = self.mode(&key("tls"), if listener.tls.is_some() { &listener.tls } else { &raw.tls })?;
            let lacking = (tls != TlsMode::Only && !raw.insecure_beyond_loopback).then(|| key("tls"));
            let address = self.listen(&key("listen"), &listener.listen, lacking.as_deref())?;
            if taken.iter().any(|other| overlap(address, *other)) {
                return Err(refuse("is already a listen address of this node", "give each listener its own port"));
            }
            taken.push(address);
            let advertised = match &listener.advertise {
                Some(advertised) if advertised.get_ref().contains(['/', ',', ' ']) => {
                    let way_out = "write one host:port, without a scheme; tls sets the protocol";
                    return Err(self.refuse(&key("advertise"), advertised, "is not an address", way_out));
                }
                Some(advertised) => {
                    self.address(&key("advertise"), advertised).map(|()| advertised.get_ref().clone())?
                }
                None if address.ip().is_unspecified() => {
                    format!("{}:{}", me.client.rsplit_once(':').unwrap_or_default().0, address.port())
                }
                None => address.to_string(),
            };
            listeners.push(NamedOptions { name: name.clone(), address, advertised, tls });
            let bytes: usize = listeners.iter().map(|it| it.name.len() + it.advertised.len()).sum();
            if bytes > LISTENERS_BYTES_MAX {
                let problem = format!("brings the listeners' names and advertised addresses to {bytes} bytes");
                return Err(refuse(&problem, &format!("shorten them to {LISTENERS_BYTES_MAX} in all")));
            }
        }
        Ok(listeners)
    }
}

/// `[::]` takes IPv4 addresses too.
pub(super) fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let covers = |all: SocketAddr, it: SocketAddr| all.ip().is_unspecified() && (all.is_ipv6() || it.is_ipv4());
    one == other || one.port() == other.port() && one.port() != 0 && (covers(one, other) || covers(other, one))
}
