//! What a node does when it calls another one. The test plays that one.

use super::*;
use balsa::peers::wire::{forward_frame, forward_reply, link_frame, link_reply};
use tonic::{Request, Response, Status, Streaming};

/// One stream at the test's end. It ends when this is dropped.
struct Ends<F, R> {
    frames: Streaming<F>,
    _replies: mpsc::UnboundedSender<Result<R, Status>>,
}

/// What node 2 says first on a link, and in all other calls.
type Greetings = Arc<Mutex<[wire::Hello; 2]>>;

/// Greets as node 2, and hands each stream to the test.
struct Greeter {
    greetings: Greetings,
    links: mpsc::UnboundedSender<Ends<wire::LinkFrame, wire::LinkReply>>,
    lanes: mpsc::UnboundedSender<Ends<wire::ForwardFrame, wire::ForwardReply>>,
}

type Replies<R> = UnboundedReceiverStream<Result<R, Status>>;

fn greet<F, R>(
    frames: Request<Streaming<F>>,
    hello: R,
    to: &mpsc::UnboundedSender<Ends<F, R>>,
) -> Response<Replies<R>> {
    let (_replies, outgoing) = mpsc::unbounded_channel();
    let _ = _replies.send(Ok(hello));
    let _ = to.send(Ends { frames: frames.into_inner(), _replies });
    Response::new(outgoing.into())
}

impl wire::peers_server::Peers for Greeter {
    type LinkStream = Replies<wire::LinkReply>;
    type ForwardStream = Replies<wire::ForwardReply>;

    async fn link(&self, frames: Request<Streaming<wire::LinkFrame>>) -> Result<Response<Self::LinkStream>, Status> {
        let reply = Some(link_reply::Reply::Hello(self.greetings.lock().unwrap()[0].clone()));
        Ok(greet(frames, wire::LinkReply { reply }, &self.links))
    }

    async fn forward(
        &self,
        frames: Request<Streaming<wire::ForwardFrame>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let reply = Some(forward_reply::Reply::Hello(self.greetings.lock().unwrap()[1].clone()));
        Ok(greet(frames, wire::ForwardReply { reply }, &self.lanes))
    }

    async fn fetch(&self, _: Request<wire::FetchRequest>) -> Result<Response<wire::FetchReply>, Status> {
        let hello = Some(self.greetings.lock().unwrap()[1].clone());
        Ok(Response::new(wire::FetchReply { hello, piece: "piece".into() }))
    }

    async fn introduce(&self, _: Request<wire::Introduction>) -> Result<Response<wire::Introduction>, Status> {
        Err(Status::unimplemented("not here"))
    }
}

struct FarEnd {
    address: SocketAddr,
    greetings: Greetings,
    links: mpsc::UnboundedReceiver<Ends<wire::LinkFrame, wire::LinkReply>>,
    lanes: mpsc::UnboundedReceiver<Ends<wire::ForwardFrame, wire::ForwardReply>>,
}

impl FarEnd {
    /// Its program says that it knows this level.
    async fn start() -> FarEnd {
        let greetings = Arc::new(Mutex::new([(); 2].map(|()| greeting())));
        let ((to_links, links), (to_lanes, lanes)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let greeter = Greeter { greetings: greetings.clone(), links: to_links, lanes: to_lanes };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = tonic::transport::Server::builder().add_service(wire::peers_server::PeersServer::new(greeter));
        tokio::spawn(router.serve_with_incoming(tonic::transport::server::TcpIncoming::from(listener)));
        FarEnd { address, greetings, links, lanes }
    }

    /// Node 1, once its link to here stands.
    async fn caller(&self) -> Node {
        let mut one = start(1, 1, peer_server(0).await, &[(2, self.address)], 64);
        one.up(2).await;
        one
    }
}

pub fn greeting() -> wire::Hello {
    let Some(link_frame::Frame::Hello(greeting)) = hello(|_| {}).frame else { unreachable!("it is a greeting") };
    greeting
}

/// An address of ours at which nobody listens, for as long as the socket lives.
pub fn deaf() -> (tokio::net::TcpSocket, SocketAddr) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

impl<F, R> Ends<F, R> {
    /// `None` at the stream's end.
    async fn next(&mut self) -> Option<F> {
        within(self.frames.message()).await.ok().flatten()
    }
}

#[tokio::test]
async fn a_peer_is_found_where_the_catalog_or_the_configuration_has_it() {
    let (_socket, nowhere) = deaf();
    for is_configured_right in [true, false] {
        let two = FarEnd::start().await;
        let [configured, told] = if is_configured_right { [two.address, nowhere] } else { [nowhere, two.address] };
        let mut one = start(1, 1, peer_server(0).await, &[(2, configured)], 64);
        one.peers.set_peers(addresses(&[(2, told)]), Revision(1));
        one.up(2).await;
        assert_eq!(one.peers.reached_at(NodeId(2)), Some(two.address.to_string().into()));
    }
}

#[tokio::test]
async fn a_link_begins_with_who_calls_from_where_and_a_beat_is_an_empty_batch() {
    let mut two = FarEnd::start().await;
    let one = two.caller().await;
    let mut link = two.links.recv().await.unwrap();
    let (incarnation, address, level) = (vec![1; 16].into(), one.address.to_string(), Level::NEWEST.0);
    let expected = wire::Hello {
        node_id: 1,
        to_node_id: 2,
        incarnation,
        address,
        level,
        padding: vec![0; 9_000].into(),
        ..greeting()
    };
    assert_eq!(link.next().await.unwrap().frame, Some(link_frame::Frame::Hello(expected)));
    one.peers.beat();
    assert_eq!(link.next().await, Some(batch(Vec::new())));
}

/// Its replicas have forgotten what they were sent, however soon it is back.
#[tokio::test]
async fn a_peer_that_has_started_again_is_reported_up_again() {
    let mut two = FarEnd::start().await;
    let mut one = two.caller().await;
    two.greetings.lock().unwrap()[0].boot = 2;
    drop(two.links.recv().await);
    while !matches!(one.change().await, PeerEvent::Up(NodeId(2))) {}
}

#[tokio::test]
async fn a_link_to_a_peer_ends_and_stays_down_once_the_catalog_wants_another_level_or_life() {
    let changes: [fn(&mut PeerAddress); 2] =
        [|peer| peer.level = Level::NEWEST, |peer| peer.incarnation = Some(Incarnation([5; 16]))];
    for change in changes {
        let two = FarEnd::start().await;
        let mut one = two.caller().await;
        let mut peers = addresses(&[(2, two.address)]);
        peers.values_mut().for_each(change);
        one.peers.set_peers(peers, Revision(1));
        one.lost(2).await;
        assert_eq!(one.peers.reached_at(NodeId(2)), None);
    }
}

#[tokio::test]
async fn another_life_at_a_peers_address_gets_no_command_and_its_pieces_are_not_taken() {
    let two = FarEnd::start().await;
    let one = two.caller().await;
    let piece = async || within(one.peers.fetch(NodeId(2), GroupId(1), Piece::Size)).await;
    assert_eq!(piece().await, Some("piece".into()));
    two.greetings.lock().unwrap()[1].incarnation = vec![5; 16].into();
    assert_eq!(piece().await, None);
    let commands = ["one", "two"].map(|command| one.peers.forward(NodeId(2), GroupId(1), command.into()));
    for outcome in within(futures::future::join_all(commands)).await {
        assert_eq!(outcome, Err(NotSent::NotConnected { node: NodeId(2) }.into()));
    }
}

#[tokio::test]
async fn a_command_that_was_given_up_is_not_sent_and_one_that_was_sent_is_in_doubt_when_the_link_ends() {
    let mut two = FarEnd::start().await;
    let one = two.caller().await;
    drop(one.peers.forward(NodeId(2), GroupId(1), "given up".into()));
    let wanted = one.peers.forward(NodeId(2), GroupId(1), "wanted".into());
    let mut lane = within(two.lanes.recv()).await.unwrap();
    lane.next().await.expect("a greeting");
    let mut sent = Vec::new();
    while sent.is_empty() {
        let Some(forward_frame::Frame::Requests(more)) = lane.next().await.unwrap().frame else {
            panic!("commands come")
        };
        sent.extend(more.requests.into_iter().map(|request| request.command));
    }
    assert_eq!(sent, ["wanted"]);
    one.peers.set_peers(BTreeMap::new(), Revision(1));
    assert_eq!(within(wanted).await, Err(ForwardError::Broken { node: NodeId(2) }), "though the lane is open there");
}

#[tokio::test]
async fn links_and_port_are_cut_with_their_guard_whoever_holds_a_handle() {
    let mut two = FarEnd::start().await;
    let one = two.caller().await;
    let mut link = two.links.recv().await.unwrap();
    drop(one.peers.close_on_drop());
    while link.next().await.is_some() {}
    within(one.peers.lost(NodeId(2))).await;
    rebind(one.address).await;
}
