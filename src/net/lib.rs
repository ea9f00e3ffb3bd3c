//! Outgoing connections and the TLS that clients and servers share: dialling, resolving names, certificates, and the
//! HTTPS client.
//!
//! It opens no port and knows no protocol of Balsa's. A node's ports are in `balsa-listener`, and the messages between
//! nodes in `balsa-peers`.

pub mod dial;
#[cfg(all(feature = "https", not(madsim)))]
pub mod https;
#[cfg(not(madsim))]
pub mod isolation;
pub mod relay;
#[cfg(not(madsim))]
mod resolver;
#[cfg(not(madsim))]
pub mod tls;
#[cfg(madsim)]
#[path = "tls/simulated.rs"]
pub mod tls;

#[cfg(all(test, not(madsim)))]
mod tests;
