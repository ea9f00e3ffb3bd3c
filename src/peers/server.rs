//! Serves peer requests from before the cluster is bootstrapped until the node stops. The listener accepts the
//! connections.
//!
//! The server opens in two steps. Once bound, it answers introductions (as soon as it has one) and asks links to retry.
//! After [`super::Peers::start`] it also serves links and forwarded commands. So a peer never gets a permanent
//! rejection just because this node is still starting.
//!
//! All input is untrusted, and a message is limited to `limits::PEER_MESSAGE_BYTES_MAX`.

use super::introduce::Introduction;
use super::wire::link_frame::Frame;
use super::wire::peers_server::{Peers, PeersServer};
use super::{fetch, forwarded, inbound, wire, Shared, FLUSH_TIMEOUT};
use balsa_common::ids::{ClusterId, NodeId};
use balsa_common::level::Level;
use balsa_common::limits;
use balsa_common::telemetry::chain;
use balsa_common::watch;
use balsa_net::tls::Connector;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use slog::{debug, error, Logger};
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio::sync::{broadcast, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tonic::{Request, Response, Status, Streaming};

/// Streams whose greeting is awaited at a time; more are told to come again.
const GREETINGS_MAX: usize = 32;
/// Questions for lost pieces of logs that are answered at a time; more are told to come again.
const FETCHES_MAX: usize = 4;

/// Why the server can't listen.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for peers on {address}; free it, or choose another address for this node's peers")]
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
    /// Limits the memory that unauthenticated connections can use: the first frame is decoded before its sender is
    /// known.
    greetings: Arc<Semaphore>,
    fetches: Arc<Semaphore>,
    introduction: Mutex<Option<Introduction>>,
    opened: OnceLock<Arc<Shared>>,
    /// A peer has asked for a link, which only members of a cluster do.
    is_called: watch::Sender<bool>,
    /// The handshakes of links that are asked to retry. A receiver that lags misses some, and the peers repeat them.
    early_hellos: broadcast::Sender<wire::Hello>,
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
        let is_called = watch::channel(false).0;
        let early_hellos = broadcast::channel(GREETINGS_MAX).0;
        let state =
            Arc::new(State { log: log.clone(), greetings, fetches, introduction, opened, is_called, early_hellos });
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
                error!(log, "the peer listener failed"; "reason" => chain(&error),
                    "advice" => "restart this node: the other nodes cannot reach it");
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
        *self.state.introduction.lock() = Some(introduction);
    }

    /// Completes once a member of some cluster has tried to reach a node at this address.
    pub async fn called(&self) {
        let _ = self.state.is_called.subscribe().wait_for(|is_called| *is_called).await.is_ok();
    }

    /// Completes once a node of `cluster` asks for a link, and its program does not know `level`. Only before links are
    /// let in.
    pub async fn called_by_older(&self, cluster: ClusterId, level: Level) -> NodeId {
        let mut hellos = self.state.early_hellos.subscribe();
        loop {
            match hellos.recv().await {
                Ok(hello) if hello.cluster_id[..] == cluster.0 && hello.level < level.0 => {
                    return NodeId(hello.node_id)
                }
                _ => {}
            }
        }
    }

    /// Lets links in.
    pub(super) fn open(&self, shared: Arc<Shared>) {
        let opened = self.state.opened.set(shared);
        assert!(opened.is_ok(), "peer connections are enabled only once");
    }

    /// Stops listening.
    pub(super) fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// The same, and waits a moment for the connections to end.
    pub(super) async fn close(&self) {
        self.stop();
        let server = self.server.lock().take();
        if let Some(mut server) = server {
            if tokio::time::timeout(FLUSH_TIMEOUT, &mut server).await.is_err() {
                server.abort();
                let _ = server.await; // the port is free then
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
        opened.ok_or_else(|| Status::unavailable("the node is still starting; its cluster may not be bootstrapped yet"))
    }

    /// A turn to greet; dropped when that is done.
    fn greeting(&self) -> Result<OwnedSemaphorePermit, Status> {
        let turn = self.state.greetings.clone().try_acquire_owned();
        turn.map_err(|_| Status::unavailable(format!("{GREETINGS_MAX} handshakes are already pending; retry later")))
    }

    /// Reads the handshake of a link that comes too early, if somebody waits for it.
    async fn overhear(&self, frames: &mut Streaming<wire::LinkFrame>) -> Result<(), Status> {
        if self.state.early_hellos.receiver_count() == 0 {
            return Ok(());
        }
        let _turn = self.greeting()?;
        if let Some(Frame::Hello(hello)) = inbound::first(frames).await?.and_then(|first| first.frame) {
            let _ = self.state.early_hellos.send(hello);
        }
        Ok(())
    }

    fn log_ended(&self, what: &str, status: &Status) {
        debug!(self.state.log, "stream not accepted"; "what" => what, "reason" => status.message());
    }
}

impl Peers for PeerService {
    type LinkStream = inbound::LinkStream;
    type ForwardStream = forwarded::ForwardStream;

    async fn link(&self, frames: Request<Streaming<wire::LinkFrame>>) -> Result<Response<Self::LinkStream>, Status> {
        self.state.is_called.send_replace(true);
        let (opened, mut frames) = (self.opened(), frames.into_inner());
        if opened.is_err() {
            self.overhear(&mut frames).await?;
        }
        let accepted = inbound::accept(opened?, self.greeting()?, frames).await;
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
        let turn =
            turn.map_err(|_| Status::unavailable("too many log repair requests are in progress; retry later"))?;
        let answered = fetch::answer(shared, turn, request.into_inner()).await;
        answered.map(Response::new).inspect_err(|status| self.log_ended("fetch", status))
    }

    async fn introduce(&self, said: Request<wire::Introduction>) -> Result<Response<wire::Introduction>, Status> {
        let to = NodeId(said.into_inner().node_id);
        let introduction = self.state.introduction.lock().clone();
        let ours = introduction.ok_or_else(|| Status::unavailable("the node is still starting"))?;
        Ok(Response::new(ours.to_wire(to)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::by_hand::{poll, stream, Lines, Node, DEADLINE, ONE, TWO};
    use crate::PeerIdentity;
    use balsa_common::telemetry::silent_logger;
    use futures::FutureExt;
    use tokio::sync::oneshot;
    use tonic::Code;

    const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

    impl PeerServer {
        /// It takes no connections.
        pub(crate) fn in_memory() -> PeerServer {
            PeerServer::start(ANY_PORT, None, silent_logger(), |_, stopping| stopping.map(Ok))
        }
    }

    fn refusal<T>(answer: Option<Result<T, Status>>) -> Option<(Code, String)> {
        answer?.err().map(|status| (status.code(), status.message().to_owned()))
    }

    #[tokio::test]
    async fn streams_are_told_to_come_again_before_the_start_and_while_32_have_yet_to_greet() {
        let server = PeerServer::in_memory();
        let service = PeerService { state: server.state.clone() };
        let silent = |is_link: bool| {
            let ((to_link, link), (to_lane, lane)) = (stream(), stream());
            let mut call = match is_link {
                true => service.link(Request::new(link)).map(|answer| answer.map(drop)).boxed(),
                false => service.forward(Request::new(lane)).map(|answer| answer.map(drop)).boxed(),
            };
            (refusal(poll(&mut call)), call, to_link, to_lane)
        };
        let again = |text: &str| [(); 2].map(|()| Some((Code::Unavailable, text.to_owned())));
        let both = || [true, false].map(|is_link| silent(is_link).0);
        assert!(server.called().now_or_never().is_none());
        assert_eq!(both(), again("the node is still starting; its cluster may not be bootstrapped yet"));
        assert!(server.called().now_or_never().is_some());
        let _node = Node::behind(server, 1, 2);
        let mut waiting = Vec::from_iter((0..32).map(|number| silent(number < 16)));
        assert_eq!(both(), again("32 handshakes are already pending; retry later"));
        assert_eq!(waiting.pop().unwrap().0, None);
        assert_eq!(both(), [None, None]);
    }

    #[tokio::test]
    async fn a_starting_node_hears_of_an_older_caller_of_its_own_cluster_only() {
        let server = PeerServer::in_memory();
        let service = PeerService { state: server.state.clone() };
        let (me, peer) = (PeerIdentity::founder(1), PeerIdentity::founder(2));
        let mut older = server.called_by_older(me.cluster_id, me.level).boxed();
        assert_eq!(poll(&mut older), None);
        for (caller, expected) in [
            (peer, None),
            (PeerIdentity { cluster_id: ClusterId([1; 16]), level: Level::FLOOR, ..peer }, None),
            (PeerIdentity { level: Level::FLOOR, ..peer }, Some(TWO)),
        ] {
            let (to_link, link) = stream();
            to_link.send(wire::LinkFrame { frame: Some(Frame::Hello(caller.hello(ONE))) }).unwrap();
            let refused = service.link(Request::new(link)).await.map(drop).unwrap_err();
            assert_eq!((refused.code(), poll(&mut older)), (Code::Unavailable, expected));
        }
    }

    #[tokio::test]
    async fn an_introduction_is_answered_with_the_last_word_once_there_is_one() {
        let server = PeerServer::in_memory();
        let service = PeerService { state: server.state.clone() };
        let said = |node| Introduction { node, cluster_id: None, founders: Default::default(), level: Level(9) };
        let ask = || service.introduce(Request::new(said(TWO).to_wire(ONE))).now_or_never();
        assert_eq!(refusal(ask()), Some((Code::Unavailable, "the node is still starting".to_owned())));
        [NodeId(0), ONE].into_iter().for_each(|node| server.introduce_as(said(node)));
        let expected = wire::Introduction { node_id: 1, to_node_id: 2, level: 9, ..Default::default() };
        assert_eq!(ask().unwrap().unwrap().into_inner(), expected);
    }

    #[tokio::test]
    async fn a_server_that_fails_is_logged() {
        let (lines, error) = (Lines::default(), tonic::transport::Endpoint::from_shared("no url").unwrap_err());
        let expected = format!("ERRO the peer listener failed reason={}", chain(&error));
        let server = PeerServer::start(ANY_PORT, None, lines.log(), |_, _| async { Err(error) });
        let serving = server.server.lock().take();
        serving.unwrap().await.unwrap();
        assert_eq!(lines.take(), [expected]);
    }

    #[tokio::test]
    async fn a_server_whose_connections_do_not_end_is_ended_by_a_close() {
        let (held, ended) = oneshot::channel::<()>();
        let server = PeerServer::start(ANY_PORT, None, silent_logger(), |_, _| async {
            let _held = held;
            std::future::pending().await
        });
        server.close().await;
        assert!(tokio::time::timeout(DEADLINE, ended).await.is_ok());
    }

    #[tokio::test]
    async fn the_server_stops_with_a_shutdown_and_with_the_guard_of_the_links() {
        for is_cut in [true, false] {
            let (node, _ends) = Node::start();
            assert!(!*node.peers.life.peer_server.stop.borrow());
            match is_cut {
                true => drop(node.peers.close_on_drop()),
                false => node.peers.shutdown().await,
            }
            let stage = *node.shared.stage.borrow();
            assert_eq!((*node.peers.life.peer_server.stop.borrow(), stage), (true, crate::Stage::Closed));
        }
    }
}
