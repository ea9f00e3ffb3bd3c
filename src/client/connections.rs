//! The client's cache: known servers, the channels to them, and partition leaders.
//!
//! Any of it may be stale. A wrong route costs one forwarded or refused request, and the response corrects it. A
//! route's term never decreases, so a late response cannot overwrite a newer route.

use super::channel::{Authorization, Channel};
use super::error::{check_address, innermost_of, ClientError};
#[cfg(not(madsim))]
use super::greeting::connect;
#[cfg(not(madsim))]
use super::identity::KnownCluster;
#[cfg(not(madsim))]
pub use super::identity::{ANY_CLUSTER, CLUSTER_HEADER, NO_CLUSTER};
use super::{Leader, Topic};
use balsa_common::ids::Term;
use balsa_net::tls::Connector;
use futures::future::{BoxFuture, FutureExt, Shared};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Endpoint;
use tonic::{Response, Status};

/// Selects the quotas of a request, together with the user.
#[cfg_attr(madsim, allow(dead_code))]
pub const CLIENT_ID_HEADER: &str = "balsa-client-id";
/// Asks for empty responses while an `AppendStream` waits for its quota.
#[cfg(not(madsim))]
pub const THROTTLE_NOTICES_HEADER: &str = "balsa-throttle-notices";
/// Makes a `Trim` close the named sessions that have no record left.
pub const PURGE_HEADER: &str = "balsa-purge";
/// On a trim: refuse it if it would free no space on a full disk.
pub const FREE_SPACE_HEADER: &str = "balsa-free-space";

/// How long a server that could not be reached is passed over while there are others.
const SHUNNED: Duration = Duration::from_millis(300);
/// Flow-control windows: large enough that one stream can fill a fast link.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Keep-alive: the client pings a server that is silent for the interval, and disconnects after the timeout.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(4);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// An endpoint with large flow-control windows and keep-alive pings.
pub fn for_much(endpoint: Endpoint) -> Endpoint {
    #[cfg(not(madsim))]
    let endpoint = endpoint.max_frame_size(balsa_common::limits::HTTP2_FRAME_BYTES_MAX);
    endpoint
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
}

/// In the simulation, a server that accepts a connection always responds.
#[cfg(madsim)]
async fn connect(endpoint: Endpoint, _: Option<&Connector>) -> Result<tonic::transport::Channel, String> {
    endpoint.connect().await.map_err(|error| innermost_of(&error))
}

/// Leads a partition, as far as we know.
#[derive(Clone, Debug)]
struct Route {
    term: Term,
    address: String,
}

/// A connection on its way, for all who wait for it.
type Attempt = Shared<BoxFuture<'static, Result<Channel, ClientError>>>;

#[derive(Debug, Default)]
struct Known {
    /// Those given by the user, then those that answers told of.
    servers: Vec<String>,
    channels: BTreeMap<String, Channel>,
    attempts: BTreeMap<String, Attempt>,
    shunned_until: BTreeMap<String, Instant>,
    routes: BTreeMap<String, BTreeMap<u32, Route>>,
    /// When somebody last asked who leads the partitions of a topic.
    asked_at: BTreeMap<String, Instant>,
    /// Where the next request without a route goes.
    turn: usize,
}

/// What a client knows of its cluster. No lock is held across an await.
#[derive(Debug)]
pub(super) struct Connections {
    known: Mutex<Known>,
    connect_timeout: Duration,
    /// `None`: servers are spoken with in clear.
    tls: Option<Connector>,
    authorization: Authorization,
    #[cfg_attr(madsim, allow(dead_code))]
    client_id: Option<String>,
    /// How many of the servers the user gave.
    given: usize,
    #[cfg(not(madsim))]
    cluster: KnownCluster,
}

impl Connections {
    pub(super) fn new(
        servers: Vec<String>,
        connect_timeout: Duration,
        tls: Option<Connector>,
    ) -> Result<Connections, ClientError> {
        if servers.is_empty() {
            return Err(ClientError::BadAddress {
                address: String::new(),
                cause: "no server address was given".to_string(),
            });
        }
        servers.iter().try_for_each(|address| check_address(address))?;
        Ok(Connections {
            given: servers.len(),
            #[cfg(not(madsim))]
            cluster: KnownCluster::default(),
            known: Mutex::new(Known { servers, ..Known::default() }),
            connect_timeout,
            tls,
            authorization: Authorization::default(),
            client_id: None,
        })
    }

    /// The same for a user.
    #[cfg(not(madsim))]
    pub(super) fn authorized(self, authorization: Authorization) -> Connections {
        Connections { authorization, ..self }
    }

    pub(super) fn with_client_id(&self, client_id: &str) -> Connections {
        Connections {
            known: Mutex::new(Known { servers: self.servers(), ..Known::default() }),
            connect_timeout: self.connect_timeout,
            tls: self.tls.clone(),
            authorization: self.authorization.clone(),
            client_id: Some(client_id.to_owned()),
            given: self.given,
            #[cfg(not(madsim))]
            cluster: self.cluster.clone(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    /// Returns the channel to `address`, and connects if there is none. Concurrent callers share one attempt, so a
    /// thousand simultaneous requests open one connection.
    pub(super) async fn channel(&self, address: &str) -> Result<Channel, ClientError> {
        let attempt = match self.attempt(address)? {
            Ok(channel) => return Ok(channel),
            Err(attempt) => attempt,
        };
        let connected = attempt.clone().await;
        let mut known = self.lock();
        // The first one back tells the others; what is there of a later attempt is not ours.
        if known.attempts.get(address).is_some_and(|known| known.ptr_eq(&attempt)) {
            known.attempts.remove(address);
            match &connected {
                Ok(channel) => {
                    known.shunned_until.remove(address);
                    known.channels.insert(address.to_string(), channel.clone());
                }
                Err(_) => known.shun(address),
            }
        }
        connected
    }

    /// One call to one server, for as long as it takes.
    pub(super) async fn call<T, Fut>(&self, address: &str, call: impl FnOnce(Channel) -> Fut) -> Result<T, ClientError>
    where
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let answer = call(self.channel(address).await?).await;
        answer.map(Response::into_inner).map_err(|status| ClientError::from_status(address, &status))
    }

    /// The channel to `address`, or else the attempt to open it that is under way, from now on if there was none.
    fn attempt(&self, address: &str) -> Result<Result<Channel, Attempt>, ClientError> {
        let mut known = self.lock();
        if let Some(channel) = known.channels.get(address) {
            return Ok(Ok(channel.clone()));
        }
        if let Some(attempt) = known.attempts.get(address) {
            return Ok(Err(attempt.clone()));
        }
        let (endpoint, to, tls) = (self.endpoint(address)?, address.to_string(), self.tls.clone());
        #[cfg(not(madsim))]
        let wrap = {
            let (authorization, cluster) = (self.authorization.clone(), self.cluster.clone());
            let (client_id, is_given) =
                (self.client_id.as_ref().and_then(|id| id.parse().ok()), known.servers[..self.given].contains(&to));
            move |connection| Channel { connection, authorization, client_id, cluster, is_given }
        };
        let connected = async move {
            let connected = connect(endpoint, tls.as_ref()).await;
            #[cfg(not(madsim))]
            let connected = connected.map(wrap);
            connected.map_err(|why| ClientError::Unreachable { tried: vec![(to, why)] })
        };
        let attempt = connected.boxed().shared();
        known.attempts.insert(address.to_string(), attempt.clone());
        Ok(Err(attempt))
    }

    /// Whether some server may yet say its first word.
    pub(super) fn are_under_way(&self) -> bool {
        self.lock().attempts.values().any(|attempt| attempt.peek().is_none())
    }

    fn endpoint(&self, address: &str) -> Result<Endpoint, ClientError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| ClientError::BadAddress { address: address.to_string(), cause: innermost_of(&error) })?;
        Ok(for_much(endpoint).connect_timeout(self.connect_timeout))
    }

    /// Forgets the channel to a server that failed, and passes over it for a moment.
    pub(super) fn shun(&self, address: &str) {
        self.lock().shun(address);
    }

    /// Later calls to this server use a new connection. Calls in progress continue on the old one.
    pub(super) fn forget_channel(&self, address: &str) {
        self.lock().channels.remove(address);
    }

    pub(super) fn is_shunned(&self, address: &str) -> bool {
        self.lock().shunned(address)
    }

    /// Every server known, those given by the user first.
    pub(super) fn servers(&self) -> Vec<String> {
        self.lock().servers.clone()
    }

    /// A server told of by an answer; tried when the others fail.
    pub(super) fn learn_server(&self, address: &str) {
        let mut known = self.lock();
        if check_address(address).is_ok() && !known.servers.iter().any(|server| server == address) {
            known.servers.push(address.to_string());
        }
    }

    /// The first server that is not passed over, in the user's order; starts further down after each failure.
    pub(super) fn any_server(&self, avoid: Option<&str>) -> String {
        let known = self.lock();
        let count = known.servers.len();
        let in_turn = (0..count).map(|step| &known.servers[(known.turn + step) % count]);
        let usable = in_turn.clone().find(|server| !known.shunned(server) && Some(server.as_str()) != avoid);
        let other = usable.or_else(|| in_turn.clone().find(|server| Some(server.as_str()) != avoid));
        other.unwrap_or(&known.servers[known.turn % count]).clone()
    }

    /// The server that just failed is not the first choice any more.
    pub(super) fn next_turn(&self, failed: &str) {
        let mut known = self.lock();
        let count = known.servers.len();
        if known.servers[known.turn % count] == failed {
            known.turn = (known.turn + 1) % count;
        }
    }

    /// Turns to the next server after this error.
    pub(super) fn turn_from(&self, address: &str, error: &ClientError) {
        if error.is_of_server() {
            self.shun(address);
        }
        self.next_turn(address);
    }

    /// Who leads a partition, unless we know nobody or could not reach that node a moment ago.
    pub(super) fn leader_of(&self, topic: &str, partition: u32) -> Option<String> {
        let known = self.lock();
        let route = known.routes.get(topic)?.get(&partition)?;
        (!known.shunned(&route.address)).then(|| route.address.clone())
    }

    pub(super) fn learn_leader(&self, topic: &str, partition: u32, leader: &Leader) {
        if check_address(&leader.address).is_err() {
            return;
        }
        let mut known = self.lock();
        let routes = match known.routes.get_mut(topic) {
            Some(routes) => routes,
            None => known.routes.entry(topic.to_string()).or_default(),
        };
        match routes.get(&partition) {
            Some(route) if route.term > leader.term => {}
            // In one term there is one leader, but it may be known by its old address still.
            Some(route) if route.term == leader.term && route.address == leader.address => {}
            _ => {
                routes.insert(partition, Route { term: leader.term, address: leader.address.clone() });
                drop(known);
                self.learn_server(&leader.address);
            }
        }
    }

    pub(super) fn learn_topic(&self, topic: &Topic) {
        for partition in &topic.partitions {
            if let Some(leader) = &partition.leader {
                self.learn_leader(&topic.name, partition.partition, leader);
            }
        }
    }

    /// Whether nobody asked who leads this topic's partitions for so long: then the caller does.
    pub(super) fn takes_turn_to_ask(&self, topic: &str, every: Duration) -> bool {
        let (mut known, now) = (self.lock(), Instant::now());
        let is_due = known.asked_at.get(topic).is_none_or(|at| now >= *at + every);
        if is_due {
            known.asked_at.insert(topic.to_string(), now);
        }
        is_due
    }

    /// The topic is gone, or another one now bears its name.
    pub(super) fn forget_topic(&self, topic: &str) {
        let mut known = self.lock();
        known.routes.remove(topic);
        known.asked_at.remove(topic);
    }
}

impl Known {
    fn shun(&mut self, address: &str) {
        self.channels.remove(address);
        self.shunned_until.insert(address.to_string(), Instant::now() + SHUNNED);
    }

    fn shunned(&self, address: &str) -> bool {
        self.shunned_until.get(address).is_some_and(|until| Instant::now() < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::NodeId;

    fn connections(servers: &[&str]) -> Connections {
        let servers = servers.iter().map(ToString::to_string).collect();
        Connections::new(servers, Duration::from_secs(1), None).unwrap()
    }

    fn leader(term: u64, address: &str) -> Leader {
        Leader { node: NodeId(1), term: Term(term), address: address.to_string() }
    }

    #[test]
    fn a_route_moves_only_forward_in_term() {
        let connections = connections(&["a:1"]);
        connections.learn_leader("t", 0, &leader(5, "b:1"));
        connections.learn_leader("t", 0, &leader(4, "c:1"));
        assert_eq!(connections.leader_of("t", 0).as_deref(), Some("b:1"));
        connections.learn_leader("t", 0, &leader(6, "c:1"));
        assert_eq!(connections.leader_of("t", 0).as_deref(), Some("c:1"));
        assert_eq!(connections.leader_of("t", 1), None);
    }

    #[test]
    fn a_leader_told_of_becomes_a_server_to_fall_back_to() {
        let connections = connections(&["a:1"]);
        connections.learn_leader("t", 0, &leader(5, "b:1"));
        assert_eq!(connections.servers(), ["a:1", "b:1"]);
        assert_eq!(connections.any_server(Some("a:1")), "b:1");
        connections.next_turn("a:1");
        assert_eq!(connections.any_server(None), "b:1");
    }

    #[tokio::test]
    async fn a_server_that_failed_is_passed_over_while_there_are_others() {
        let connections = connections(&["a:1", "b:1"]);
        connections.shun("a:1");
        assert_eq!(connections.any_server(None), "b:1");
        connections.shun("b:1");
        assert_eq!(connections.any_server(None), "a:1", "with none left the user's order counts");
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn requests_that_begin_together_share_one_connection() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let accepted = tokio::spawn(async move {
            let (mut streams, enough) = (Vec::new(), Duration::from_millis(300));
            while let Ok(Ok((mut stream, _))) = tokio::time::timeout(enough, listener.accept()).await {
                let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0]; // what a server of HTTP/2 says first
                tokio::io::AsyncWriteExt::write_all(&mut stream, &settings).await.unwrap();
                streams.push(stream);
            }
            streams.len()
        });
        let connections = connections(&[&address]);
        let channels = futures::future::join_all((0..1_000).map(|_| connections.channel(&address))).await;
        assert!(channels.iter().all(Result::is_ok) && connections.channel(&address).await.is_ok());
        assert_eq!(accepted.await.unwrap(), 1);
        assert!(connections.lock().attempts.is_empty());
    }

    #[tokio::test]
    async fn an_attempt_that_failed_is_told_to_all_and_is_not_the_last() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap().to_string();
        drop(taken); // nobody listens there now
        let connections = connections(&[&address]);
        let channels = futures::future::join_all((0..10).map(|_| connections.channel(&address))).await;
        assert!(channels.iter().all(|channel| matches!(channel, Err(ClientError::Unreachable { .. }))));
        assert!(connections.lock().attempts.is_empty() && connections.is_shunned(&address));
        assert!(connections.channel(&address).await.is_err());
    }

    #[test]
    fn addresses_that_cannot_be_used_are_refused_before_anything_is_tried() {
        for bad in ["", "host", ":7400", "host:", "host:0", "host:70000", "host:x"] {
            let error = Connections::new(vec![bad.to_string()], Duration::from_secs(1), None).unwrap_err();
            assert!(error.to_string().contains("host:port"), "{error}");
        }
    }

    #[test]
    fn a_leader_that_moved_is_followed_in_its_term_and_an_address_that_cannot_be_used_is_not() {
        let connections = connections(&["a:1"]);
        for (term, address) in [(5, "b:1"), (5, "c:1"), (6, ""), (6, &*format!("{}:1", "x".repeat(300)))] {
            connections.learn_leader("t", 0, &leader(term, address));
            connections.learn_server(address);
        }
        assert_eq!(connections.leader_of("t", 0).as_deref(), Some("c:1"));
        assert_eq!(connections.servers(), ["a:1", "b:1", "c:1"]);
        assert!(matches!(Connections::new(vec![], Duration::ZERO, None), Err(ClientError::BadAddress { .. })));
    }

    #[test]
    fn a_server_that_failed_is_passed_over_for_300_ms_and_its_routes_with_it() {
        let connections = connections(&["a:1", "b:1"]);
        connections.learn_leader("t", 0, &leader(5, "a:1"));
        let (began, time) = (Instant::now(), Duration::from_millis(300));
        connections.shun("a:1");
        assert!((began + time..=Instant::now() + time).contains(&connections.lock().shunned_until["a:1"]));
        let choice_until = |until| {
            connections.lock().shunned_until.insert("a:1".into(), until);
            (connections.leader_of("t", 0), connections.any_server(None))
        };
        assert_eq!(choice_until(began + Duration::from_secs(3_600)), (None, "b:1".into()));
        assert_eq!(connections.any_server(Some("b:1")), "a:1");
        assert_eq!(choice_until(began), (Some("a:1".into()), "a:1".into()));
    }

    #[test]
    fn the_turn_moves_on_from_the_server_that_failed_and_only_a_fault_of_its_own_shuns_it() {
        use crate::Reason::{NoLeader, ShuttingDown};
        let connections = connections(&["a:1", "b:1", "c:1"]);
        for (failed, reason, turn, shunned) in
            [("b:1", NoLeader, 0, 0), ("a:1", NoLeader, 1, 0), ("b:1", ShuttingDown, 2, 1), ("c:1", NoLeader, 0, 1)]
        {
            connections.turn_from(failed, &ClientError::refusal(reason, String::new(), 0, 0));
            let known = connections.lock();
            assert_eq!((known.turn, known.shunned_until.len()), (turn, shunned), "{failed}");
        }
    }

    #[test]
    fn one_caller_in_each_interval_asks_who_leads_a_topic() {
        let (connections, hour) = (connections(&["a:1"]), Duration::from_secs(3_600));
        let asks = [("t", hour), ("t", hour), ("u", hour), ("t", Duration::ZERO)];
        assert_eq!(asks.map(|(topic, every)| connections.takes_turn_to_ask(topic, every)), [true, false, true, true]);
        connections.forget_topic("t");
        assert_eq!(["t", "u"].map(|topic| connections.takes_turn_to_ask(topic, hour)), [true, false]);
    }

    #[tokio::test]
    async fn whoever_hears_late_of_a_failed_attempt_leaves_a_later_one_alone() {
        let connections = connections(&["a:1"]);
        let (fail, failed) = tokio::sync::oneshot::channel::<()>();
        let first = failed.map(|_| Err(ClientError::Closed)).boxed().shared();
        connections.lock().attempts.insert("a:1".into(), first.clone());
        let mut late = std::pin::pin!(connections.channel("a:1"));
        assert!(futures::poll!(&mut late).is_pending() && connections.are_under_way());
        drop(fail);
        assert!(first.clone().await.is_err() && !connections.are_under_way());

        connections.lock().attempts.insert("a:1".into(), std::future::pending().boxed().shared());
        assert!(late.await.is_err() && connections.are_under_way());
        assert!(connections.lock().shunned_until.is_empty());
    }

    #[test]
    fn a_leader_that_is_elected_again_is_known_by_its_newest_term() {
        let connections = connections(&["a:1"]);
        for (term, address) in [(5, "b:1"), (7, "b:1"), (6, "c:1")] {
            connections.learn_leader("t", 0, &leader(term, address));
        }
        assert_eq!(connections.leader_of("t", 0).as_deref(), Some("b:1"));
    }

    #[test]
    fn a_caller_who_is_not_to_ask_does_not_put_off_the_next_question() {
        let (connections, asked_at) = (connections(&["a:1"]), Instant::now() - Duration::from_millis(1));
        connections.lock().asked_at.insert("t".into(), asked_at);
        assert!(!connections.takes_turn_to_ask("t", Duration::from_secs(3_600)));
        assert_eq!(connections.lock().asked_at["t"], asked_at);
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn among_servers_that_failed_one_can_be_avoided_and_one_that_answers_again_is_passed_over_no_more() {
        let address = crate::stand_in::StandIn::start("").await.address;
        let connections = connections(&[&address, "b:1"]);
        connections.shun(&address);
        connections.shun("b:1");
        assert_eq!(connections.any_server(Some(&address)), "b:1");
        connections.channel(&address).await.unwrap();
        assert_eq!(Vec::from_iter(connections.lock().shunned_until.keys().cloned()), ["b:1"]);
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn a_watch_a_candidate_and_a_verification_tell_later_calls_of_a_server_that_failed() {
        use crate::stand_in::StandIn;
        use crate::{Client, ClientOptions, KeyRange, LockOptions};
        let failing = StandIn::start(
            "Watch: break\nCampaign: break\nVerify: break\nLeaseGrant: ID=5 TTL=600
             Status: nodes=[{id=1 address=$HERE}]\nDescribeTopic: name=t partitions=[{replicas=[1]}]",
        )
        .await;
        let well = StandIn::start("Watch: events=[{kv={key=a mod_revision=2}}]\nCampaign: leader={rev=42}").await;
        let timeout = Duration::from_secs(60);
        let options =
            ClientOptions { timeout, attempt_timeout: timeout, connect_timeout: timeout, ..Default::default() };
        for (call, turn) in [("Watch", 1), ("Campaign", 1), ("Verify", 0)] {
            let client = Client::connect(vec![failing.address.clone(), well.address.clone()], options.clone()).unwrap();
            match call {
                "Watch" => drop(client.keys().watch(KeyRange::one("a"), None).next().await.unwrap()),
                "Campaign" => drop(client.keys().lock("l", &LockOptions::default()).await.unwrap()),
                _ => drop(client.verify(Some("t")).await.unwrap().next().await),
            }
            let known = client.shared.connections.lock();
            assert_eq!(
                (known.turn, Vec::from_iter(known.shunned_until.keys())),
                (turn, vec![&failing.address]),
                "{call}"
            );
        }
    }
}
