//! What peers are answered, from before the cluster is founded until the node stops. The listener takes their connections.
//!
//! It opens in two steps: bound, it answers introductions (as soon as there is something to say) and tells links to
//! come again; once [`super::Peers::start`] opens it, links and forwarded commands are served too. So there is no
//! moment at which a peer is turned away for good because of where we are in our own start.
//!
//! Nothing that comes in is believed, and nothing is taken beyond `limits::PEER_MESSAGE_BYTES_MAX` at a time.

use super::introduce::Introduction;
use super::wire::peers_server::{Peers, PeersServer};
use super::{fetch, forwarded, inbound, wire, Shared, FLUSH_TIMEOUT};
use crate::common::ids::NodeId;
use crate::common::limits;
use crate::common::telemetry::chain;
use crate::common::tls::Connector;
use crate::common::watch;
use futures::future::BoxFuture;
use slog::{debug, error, Logger};
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tonic::{Request, Response, Status, Streaming};

/// Streams whose greeting is awaited at a time; more are told to come again.
const GREETINGS_MAX: usize = 32;
/// Questions for lost pieces of logs that are answered at a time; more are told to come again.
const FETCHES_MAX: usize = 4;

/// Why the server can't listen.
#[derive(Debug, thiserror::Error)]
#[error("can't listen for peers on {address}; free it, or choose another address for this node's peers")]
pub struct BindError {
    pub address: SocketAddr,
    pub source: std::io::Error,
}

/// Where other nodes connect. Dropped, it stops listening.
pub struct PeerServer {
    address: SocketAddr,
    tls: Option<Connector>,
    state: Arc<State>,
    stop: watch::Sender<bool>,
    server: Mutex<Option<JoinHandle<()>>>,
}

struct State {
    log: Logger,
    /// Bounds what strangers can make us hold: a first frame is decoded before we know whose it is.
    greetings: Arc<Semaphore>,
    fetches: Arc<Semaphore>,
    introduction: Mutex<Option<Introduction>>,
    opened: OnceLock<Arc<Shared>>,
}

impl PeerServer {
    /// Answers at `address` from now on. `serve` takes the connections there, until the future that it is given completes.
    pub fn start<F>(
        address: SocketAddr,
        tls: Option<Connector>,
        log: Logger,
        serve: impl FnOnce(LinksService, BoxFuture<'static, ()>) -> F,
    ) -> PeerServer
    where
        F: Future<Output = Result<(), tonic::transport::Error>> + Send + 'static,
    {
        let (introduction, opened) = Default::default();
        let greetings = Arc::new(Semaphore::new(GREETINGS_MAX));
        let fetches = Arc::new(Semaphore::new(FETCHES_MAX));
        let state = Arc::new(State { log: log.clone(), greetings, fetches, introduction, opened });
        let service = PeersServer::new(PeerService { state: state.clone() })
            .max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::PEER_MESSAGE_BYTES_MAX);
        let (stop, mut stopped) = watch::channel(false);
        let stopping = async move {
            let _ = stopped.wait_for(|stop| *stop).await; // an error means that the server was dropped
        };
        let serving = serve(service, Box::pin(stopping));
        let server = tokio::spawn(async move {
            if let Err(error) = serving.await {
                error!(log, "the server for peers failed"; "reason" => chain(&error),
                    "advice" => "restart this node: the others do not reach it");
            }
        });
        PeerServer { address, tls, state, stop, server: Mutex::new(Some(server)) }
    }

    /// Where it listens; with the port that the system chose if zero was asked for.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// How this node connects to the same port of others; `None`: without TLS.
    #[must_use]
    pub fn tls(&self) -> Option<&Connector> {
        self.tls.as_ref()
    }

    /// What to say to those who introduce themselves from now on.
    pub fn introduce_as(&self, introduction: Introduction) {
        *self.state.introduction.lock().unwrap_or_else(|poisoned| poisoned.into_inner()) = Some(introduction);
    }

    /// Lets links in.
    pub(super) fn open(&self, shared: Arc<Shared>) {
        let opened = self.state.opened.set(shared);
        assert!(opened.is_ok(), "links are let in once");
    }

    /// Stops listening.
    pub(super) fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// The same, and waits a moment for the connections to end.
    pub(super) async fn close(&self) {
        self.stop();
        let server = self.server.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).take();
        if let Some(server) = server {
            let aborting = server.abort_handle();
            if tokio::time::timeout(FLUSH_TIMEOUT, server).await.is_err() {
                aborting.abort();
            }
        }
    }
}

/// What the listener serves for this module.
#[cfg(not(madsim))]
pub type LinksService = PeersServer<PeerService>;
#[cfg(madsim)]
pub type LinksService = PeersServer<PeerService, tonic::codegen::IdentityInterceptor>;

pub struct PeerService {
    state: Arc<State>,
}

impl PeerService {
    /// What links need, once there is a cluster.
    fn opened(&self) -> Result<Arc<Shared>, Status> {
        let opened = self.state.opened.get().cloned();
        opened.ok_or_else(|| Status::unavailable("the node is still starting; its cluster may not be founded yet"))
    }

    /// A turn to greet; dropped when that is done.
    fn greeting(&self) -> Result<OwnedSemaphorePermit, Status> {
        let turn = self.state.greetings.clone().try_acquire_owned();
        turn.map_err(|_| Status::unavailable(format!("{GREETINGS_MAX} streams have yet to greet; come again")))
    }

    fn log_ended(&self, what: &str, status: &Status) {
        debug!(self.state.log, "stream not accepted"; "what" => what, "reason" => status.message());
    }
}

#[tonic::async_trait]
impl Peers for PeerService {
    type LinkStream = inbound::LinkStream;
    type ForwardStream = forwarded::ForwardStream;

    async fn link(&self, frames: Request<Streaming<wire::LinkFrame>>) -> Result<Response<Self::LinkStream>, Status> {
        let (shared, turn) = (self.opened()?, self.greeting()?);
        let accepted = inbound::accept(shared, turn, frames.into_inner()).await;
        accepted.map(Response::new).inspect_err(|status| self.log_ended("link", status))
    }

    async fn forward(
        &self,
        frames: Request<Streaming<wire::ForwardFrame>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let (shared, turn) = (self.opened()?, self.greeting()?);
        let accepted = forwarded::accept(shared, turn, frames.into_inner()).await;
        accepted.map(Response::new).inspect_err(|status| self.log_ended("forward", status))
    }

    async fn fetch(&self, request: Request<wire::FetchRequest>) -> Result<Response<wire::FetchReply>, Status> {
        let (shared, turn) = (self.opened()?, self.state.fetches.clone().try_acquire_owned());
        let turn = turn.map_err(|_| Status::unavailable("others ask for lost pieces of logs; come again"))?;
        let answered = fetch::answer(shared, turn, request.into_inner()).await;
        answered.map(Response::new).inspect_err(|status| self.log_ended("fetch", status))
    }

    async fn introduce(&self, said: Request<wire::Introduction>) -> Result<Response<wire::Introduction>, Status> {
        let to = NodeId(said.into_inner().node_id);
        let introduction = self.state.introduction.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).clone();
        let ours = introduction.ok_or_else(|| Status::unavailable("the node is still starting"))?;
        Ok(Response::new(ours.to_wire(to)))
    }
}
