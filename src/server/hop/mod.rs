//! Forwards requests to other nodes, for all protocols.
//!
//! A request takes at most one hop: it is marked, and a marked request is never forwarded again. The sender waits for
//! as long as the other node is reachable. A frozen node keeps its connections open, so the peer links detect its loss,
//! within a second. [`Lost`] says whether the request may have happened.
//!
//! The request goes to the peer port with the caller's identity.
//!
//! Each client connection has its own connections to other nodes. On a shared connection, a client that stops reading,
//! cancels many calls or opens many streams would block or break the calls of other clients.
//!
//! The router, not this module, chooses the target node.

mod access;
mod command;
mod consumers_summary;
mod figures;
mod indexes;
mod leadership;
#[cfg(not(madsim))]
mod schema_changes;
#[cfg(not(madsim))]
mod whole;

pub use command::pass_on as forward_command;
pub use consumers_summary::ConsumersSummary;
pub use figures::{GroupOffsets, Holdings, Pong, QueueProgress, ReplicaQueues};
#[cfg(not(madsim))]
pub use schema_changes::SchemaChanges;

use balsa_budget::Port;
use balsa_client::connections::for_much;
use balsa_common::ids::NodeId;
use balsa_net::dial::{self, Channels, Stream};
use balsa_net::relay;
use balsa_net::tls::Connector;
use balsa_peers::Peers;
use futures::future::{BoxFuture, FutureExt, Shared};
use std::error::Error;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

/// Marks a request of HTTP. Anybody can set it: it means *go no further*, and nothing else.
pub const PASSED_ON: &str = "balsa-passed-on";
/// Names the caller of such a request. It counts from nodes alone.
pub const ON_BEHALF_OF: &str = "balsa-on-behalf-of";
/// Stands in its place where a node has no catalog yet: how the client came to that node.
pub const ARRIVED: &str = "balsa-arrived";
/// Marks a connection of Kafka's protocol: what a node calls itself there.
pub const A_NODE: &str = "balsa, for a client";
/// The largest list or description that another node may answer with: as much as clients take. gRPC's own bound is 4 MiB.
pub const LISTING_BYTES_MAX: usize = 64 << 20;
/// How long a connection to another node may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The keep-alive interval and timeout. Keep-alives detect a lost node when the peer links do not: during a response,
/// and before this node has links.
const SILENCE_MAX: Duration = Duration::from_millis(900);
/// What this node holds of an answer that its client does not read.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 512 << 10;

/// The ways to all other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Hops {
    /// `None` while the node has yet to find its place.
    links: Option<Peers>,
    /// For the nodes' port if there are links, else for the clients'. `None`: without TLS.
    tls: Option<Connector>,
    /// For the node's own requests.
    channels: Channels,
}

/// The way to another node, for one request.
pub struct Hop {
    node: NodeId,
    /// `None`: no link to it stands.
    address: Option<Arc<str>>,
    port: Port,
    caller: Option<Arc<str>>,
    tls: Option<Connector>,
    channels: Channels,
    lost: Shared<BoxFuture<'static, ()>>,
    timeout_factor: u32,
    is_for_read: bool,
    /// Who has no links yet can't know where a request belongs: the server that it finds may pass it on again.
    #[cfg_attr(madsim, allow(dead_code))] // simulated requests are not passed on whole
    is_last: bool,
}

/// Another node did not respond to a forwarded request.
#[derive(Debug, thiserror::Error)]
#[error("the request was forwarded to node {node}, which did not respond ({reason}); {}", outcome(*may_have_happened))]
pub struct Lost {
    pub node: NodeId,
    pub reason: String,
    pub may_have_happened: bool,
}

fn outcome(may_have_happened: bool) -> &'static str {
    if may_have_happened {
        "it may have happened"
    } else {
        "it did not happen: try again"
    }
}

impl Hops {
    /// The ways that these links watch over, if there are any yet.
    #[must_use]
    pub fn new(links: Option<Peers>, tls: Option<Connector>) -> Hops {
        Hops { links, tls, channels: Channels::default() }
    }

    /// The way to a node that listens for clients at this address.
    #[must_use]
    pub fn to(&self, node: NodeId, client_address: String) -> Hop {
        let lost = match &self.links {
            Some(links) => links.lost(node).boxed(),
            None => std::future::pending().boxed(),
        };
        let (address, port) = match &self.links {
            Some(links) => (links.reached_at(node), Port::Nodes),
            None => (Some(client_address.into()), Port::Clients),
        };
        let (channels, is_last) = (self.channels.clone(), self.links.is_some());
        let timeout_factor = self.links.as_ref().map_or(1, Peers::timeout_factor);
        Hop {
            node,
            address,
            port,
            caller: None,
            tls: self.tls.clone(),
            channels,
            lost: lost.shared(),
            timeout_factor,
            is_for_read: false,
            is_last,
        }
    }
}

impl Hop {
    /// The node at its end.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The address of that node, unless it is unreachable or reached through a relay.
    #[must_use]
    pub fn direct_address(&self) -> Option<&str> {
        self.address.as_deref().filter(|address| relay::target(address).is_none())
    }

    /// The port at which that node takes the request.
    #[must_use]
    pub fn port(&self) -> Port {
        self.port
    }

    /// The same for the request of a client. `caller` is printable ASCII, which the other node hands to `AccessControl::enter`.
    /// Without it the request is this node's own.
    #[must_use]
    pub fn on_behalf_of(self, caller: &str) -> Hop {
        Hop { caller: (self.port == Port::Nodes).then(|| caller.into()), ..self }
    }

    /// The same as this node's own request, for a step of one whose permissions it has checked.
    #[must_use]
    pub fn as_node(self) -> Hop {
        Hop { caller: None, ..self }
    }

    /// The same over the channels of a client's connection, if there is one.
    #[must_use]
    pub fn over(self, channels: Option<Channels>) -> Hop {
        Hop { channels: channels.unwrap_or(self.channels), ..self }
    }

    /// What the other node is told of the caller.
    #[must_use]
    pub fn caller(&self) -> Option<&str> {
        self.caller.as_deref()
    }

    /// The same for what changes nothing: it never *may have happened*.
    #[must_use]
    pub fn for_read(self) -> Hop {
        Hop { is_for_read: true, ..self }
    }

    /// Passes a call of gRPC on. What the other node says is returned as it is, errors included.
    ///
    /// # Errors
    /// If it says nothing.
    pub async fn call<T, R, F>(
        &self,
        request: T,
        call: impl FnOnce(Channel, Request<T>) -> F,
    ) -> Result<Result<R, Status>, Lost>
    where
        F: Future<Output = Result<R, Status>>,
    {
        let mut request = Request::new(request);
        request.metadata_mut().insert(PASSED_ON, MetadataValue::from_static("1"));
        if let Some(caller) = self.caller() {
            request.metadata_mut().insert(ON_BEHALF_OF, self.header(caller)?);
        }
        self.next(call(self.channel()?, request)).await
    }

    /// Waits for what the other node says next. A failure between the two nodes must not look like one between this node
    /// and its client.
    ///
    /// # Errors
    /// If it says nothing.
    pub async fn next<R>(&self, said: impl Future<Output = Result<R, Status>>) -> Result<Result<R, Status>, Lost> {
        match self.while_reached(said).await? {
            // Whatever a node says has details.
            Err(status) if status.details().is_empty() => Err(self.lost(status.message(), was_sent(&status))),
            said => Ok(said),
        }
    }

    /// Opens a connection for a protocol that is no gRPC.
    ///
    /// # Errors
    /// If nobody takes it.
    pub async fn connect(&self) -> io::Result<Stream> {
        let address = self.address.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        dial::stream(address, CONNECT_TIMEOUT * self.timeout_factor, self.tls.as_ref()).await
    }

    /// Waits for something that the other node does, for as long as it can be reached.
    ///
    /// # Errors
    /// If it no longer can.
    pub async fn while_reached<R>(&self, done: impl Future<Output = R>) -> Result<R, Lost> {
        tokio::select! {
            biased;
            done = done => Ok(done),
            () = self.lost.clone() => Err(self.lost("it is unreachable", true)),
        }
    }

    fn header<V: std::str::FromStr>(&self, text: &str) -> Result<V, Lost> {
        text.parse().map_err(|_| self.lost("cannot forward the client's identity", false))
    }

    fn channel(&self) -> Result<Channel, Lost> {
        let address = self.address.as_ref().ok_or_else(|| self.lost("it is unreachable", false))?;
        self.channels.to(address, || {
            let endpoint = Endpoint::from_shared(format!("http://{address}"));
            let endpoint = for_much(endpoint.map_err(|error| self.lost(&error.to_string(), false))?)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .connect_timeout(CONNECT_TIMEOUT * self.timeout_factor)
                .http2_keep_alive_interval(SILENCE_MAX)
                .keep_alive_timeout(SILENCE_MAX * self.timeout_factor);
            Ok(dial::channel(&endpoint, self.tls.as_ref()))
        })
    }

    fn lost(&self, reason: &str, was_sent: bool) -> Lost {
        Lost { node: self.node, reason: reason.to_owned(), may_have_happened: was_sent && !self.is_for_read }
    }
}

/// Whether another node passed this on.
#[must_use]
pub fn is_passed_on<T>(request: &Request<T>) -> bool {
    request.metadata().contains_key(PASSED_ON)
}

/// False if it failed before there was a connection.
fn was_sent(error: &(dyn Error + 'static)) -> bool {
    #[cfg(not(madsim))]
    return !std::iter::successors(Some(error), |error| (*error).source())
        .any(|cause| cause.is::<tonic::ConnectError>());
    #[cfg(madsim)]
    error.source().is_none()
}

#[cfg(any(test, feature = "test-util"))]
mod stub;
#[cfg(test)]
mod tests;
