//! Facts about an incoming connection: its source host, port and client certificate.
//!
//! The listener records them for each connection. `AccessControl::enter` uses them to authenticate the caller.

use crate::service::Unproven;
use balsa_budget::{Account, Port};
use balsa_net::dial::Channels;
use base64::prelude::{Engine, BASE64_STANDARD};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

/// Streams of one HTTP/2 connection that may wait for memory. Each leaves a quarter of the connection's window unread, so
/// four would block the streams whose memory they wait for.
const WAITING_STREAMS_MAX: usize = 2;

/// A client port beside the default one.
#[derive(Debug)]
pub struct NamedListener {
    pub name: Arc<str>,
}

/// What TLS proved of the other end of a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Proof {
    /// It speaks no TLS.
    Plain,
    /// It speaks TLS, and showed no certificate.
    Anonymous,
    /// It showed a certificate that names no user, for this reason.
    Unnamed(Unproven),
    /// It has a client's certificate with this name.
    Client(String),
    /// It has a node's certificate.
    Node,
}

/// The bytes of a connection, in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

/// Cheap to clone. Each request of HTTP and gRPC has that of its connection among its extensions.
#[derive(Clone, Debug)]
pub struct Arrival(Arc<Facts>);

#[derive(Debug)]
struct Facts {
    host: Arc<str>,
    port: Port,
    listener: Option<Arc<NamedListener>>,
    proof: Proof,
    stays: AtomicBool,
    is_named: AtomicBool,
    channels: Channels,
    account: Account,
    /// Each stream that waits for memory has a clone.
    waiting: Arc<()>,
    /// Set once a request has switched the connection to another protocol.
    upgrade: OnceLock<mpsc::Sender<Box<dyn Duplex>>>,
}

impl Arrival {
    #[must_use]
    pub fn new(host: String, port: Port, proof: Proof) -> Arrival {
        Arrival::over(Channels::default(), Account::new(host.as_str().into()), host, (port, None), proof)
    }

    /// A new connection to a named listener.
    #[must_use]
    pub fn at_listener(host: String, listener: Arc<NamedListener>, proof: Proof) -> Arrival {
        let port = (Port::Clients, Some(listener));
        Arrival::over(Channels::default(), Account::new(host.as_str().into()), host, port, proof)
    }

    /// The same connection after its TLS handshake.
    #[must_use]
    pub fn with_proof(&self, proof: Proof) -> Arrival {
        let port = (self.0.port, self.0.listener.clone());
        Arrival::over(self.channels(), self.account().clone(), self.host().to_string(), port, proof)
    }

    #[must_use]
    pub fn listener(&self) -> Option<&NamedListener> {
        self.0.listener.as_deref()
    }

    #[must_use]
    pub fn account(&self) -> &Account {
        &self.0.account
    }

    fn over(
        channels: Channels,
        account: Account,
        host: String,
        (port, listener): (Port, Option<Arc<NamedListener>>),
        proof: Proof,
    ) -> Arrival {
        let (stays, is_named, waiting) = Default::default();
        Arrival(Arc::new(Facts {
            host: host.into(),
            port,
            listener,
            proof,
            stays,
            is_named,
            channels,
            account,
            waiting,
            upgrade: OnceLock::new(),
        }))
    }

    /// Lets one of this connection's streams wait for memory while it keeps the result, unless too many do.
    #[must_use]
    pub fn permit_to_wait(&self) -> Option<Arc<()>> {
        let permit = self.0.waiting.clone();
        (Arc::strong_count(&permit) <= 1 + WAITING_STREAMS_MAX).then_some(permit)
    }

    /// They carry the requests that this node forwards for this connection.
    #[must_use]
    pub fn channels(&self) -> Channels {
        self.0.channels.clone()
    }

    /// The IP address of the other end.
    #[must_use]
    pub fn host(&self) -> &Arc<str> {
        &self.0.host
    }

    #[must_use]
    pub fn is_by_tls(&self) -> bool {
        self.0.proof != Proof::Plain
    }

    /// The user's name in a verified client certificate. A node's certificate names no user.
    #[must_use]
    pub(crate) fn certificate_name(&self) -> Option<&str> {
        match &self.0.proof {
            Proof::Client(name) => Some(name),
            _ => None,
        }
    }

    /// Why the connection names no user, if it does not.
    pub(crate) fn why_unnamed(&self) -> Unproven {
        match self.0.proof {
            Proof::Unnamed(why) => why,
            _ => Unproven::Anonymous,
        }
    }

    /// Whether the other end holds the key of a node, at whichever port.
    #[must_use]
    pub(crate) fn has_node_certificate(&self) -> bool {
        self.0.proof == Proof::Node
    }

    /// Whether it came over the nodes' port.
    #[must_use]
    pub fn is_from_node(&self) -> bool {
        self.0.port == Port::Nodes
    }

    /// Lets a connection of HTTP/1 last: it has brought a request of an API, or carries a stream.
    pub fn stay(&self) {
        self.0.stays.store(true, Ordering::Relaxed);
    }

    #[must_use]
    pub fn stays(&self) -> bool {
        self.0.stays.load(Ordering::Relaxed)
    }

    /// Takes an HTTP/1 connection over. The caller must respond with status 101, and receives the connection after that.
    #[must_use]
    pub fn upgrade(&self) -> mpsc::Receiver<Box<dyn Duplex>> {
        let (sender, receiver) = mpsc::channel(1);
        self.0.upgrade.get_or_init(|| sender);
        receiver
    }

    #[must_use]
    pub fn is_upgraded(&self) -> bool {
        self.0.upgrade.get().is_some()
    }

    /// Gives the connection to the caller of [`Arrival::upgrade`]. Without one, it is closed.
    pub fn finish_upgrade(&self, connection: Box<dyn Duplex>) {
        if let Some(sender) = self.0.upgrade.get() {
            let _ = sender.try_send(connection);
        }
    }

    /// Lets a connection last while rights are on: a user has proved its name over it.
    pub fn mark_as_named(&self) {
        self.0.is_named.store(true, Ordering::Relaxed);
    }

    /// Whether that has happened, or its certificate says who it is.
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.0.is_named.load(Ordering::Relaxed) || matches!(self.0.proof, Proof::Client(_) | Proof::Node)
    }

    /// The same in ASCII, for a node that passes a request on and can't tell who the caller is.
    #[must_use]
    pub fn to_header(&self) -> String {
        match &self.0.proof {
            Proof::Plain => format!("{} plain", self.host()),
            Proof::Anonymous | Proof::Unnamed(_) | Proof::Node => format!("{} tls", self.host()),
            Proof::Client(name) => format!("{} tls {}", self.host(), BASE64_STANDARD.encode(name)),
        }
    }

    /// The arrival of the client that such a header describes. It never has the authority of this connection, and only a
    /// node can vouch for its certificate.
    #[must_use]
    pub fn of_client(&self, header: &str) -> Arrival {
        let mut words = header.split(' ');
        let vouches = self.is_from_node() || self.has_node_certificate();
        let host = words.next().filter(|_| vouches).unwrap_or(self.host());
        let is_by_tls = words.next() == Some("tls") && self.is_by_tls();
        let name = words.next().filter(|_| vouches);
        let proof = match name.and_then(|name| String::from_utf8(BASE64_STANDARD.decode(name).ok()?).ok()) {
            _ if !is_by_tls => Proof::Plain,
            Some(name) => Proof::Client(name),
            None => Proof::Anonymous,
        };
        let port = (Port::Clients, self.0.listener.clone());
        Arrival::over(self.channels(), self.account().clone(), host.to_owned(), port, proof)
    }
}

/// A simulation has no TLS. It says which certificate each of its machines has.
#[cfg(madsim)]
pub mod simulated {
    use super::Proof;
    use std::cell::RefCell;
    use std::collections::BTreeMap;
    use std::net::IpAddr;

    thread_local! {
        /// A run has a thread to itself.
        static PROOFS: RefCell<BTreeMap<IpAddr, Proof>> = const { RefCell::new(BTreeMap::new()) };
    }

    /// All connections of a machine prove this from now on.
    pub fn certify(machine: IpAddr, proof: Proof) {
        PROOFS.with_borrow_mut(|proofs| proofs.insert(machine, proof));
    }

    pub fn proof_of(machine: IpAddr) -> Option<Proof> {
        PROOFS.with_borrow(|proofs| proofs.get(&machine).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_vouches_for_a_client_and_never_for_more_than_its_own_connection_proves() {
        let ann = || Proof::Client("ann lee".into());
        for (port, own, of_client, host, believed) in [
            (Port::Nodes, Proof::Node, ann(), "client", ann()),
            (Port::Nodes, Proof::Node, Proof::Anonymous, "client", Proof::Anonymous),
            (Port::Nodes, Proof::Node, Proof::Plain, "client", Proof::Plain),
            (Port::Nodes, Proof::Node, Proof::Node, "client", Proof::Anonymous),
            (Port::Nodes, Proof::Plain, ann(), "client", Proof::Plain),
            (Port::Clients, Proof::Node, ann(), "client", ann()),
            (Port::Clients, Proof::Client("bob".into()), ann(), "sender", Proof::Anonymous),
            (Port::Clients, Proof::Anonymous, ann(), "sender", Proof::Anonymous),
            (Port::Clients, Proof::Plain, ann(), "sender", Proof::Plain),
        ] {
            let header = Arrival::new("client".into(), Port::Clients, of_client).to_header();
            let arrival = Arrival::new("sender".into(), port, own.clone()).of_client(&header);
            assert_eq!((&**arrival.host(), &arrival.0.proof), (host, &believed), "{port:?} {own:?}: {header}");
            assert!(!arrival.is_from_node());
        }
    }

    #[test]
    fn a_certificate_names_a_connection_from_the_start() {
        let proofs = [Proof::Plain, Proof::Anonymous, Proof::Client("ann".into()), Proof::Node];
        assert_eq!(
            proofs.map(|proof| Arrival::new(String::new(), Port::Clients, proof).is_named()),
            [false, false, true, true]
        );
    }
}
