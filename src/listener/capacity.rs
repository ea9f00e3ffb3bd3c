//! Accepts connections, and keeps clients from taking the descriptors that files, peers and operators need.
//!
//! A new descriptor always has the lowest free number. So the highest numbers are a reserve, and a socket that gets one
//! proves that all others are in use, by whatever part of the node.
//!
//! At that limit, idle connections of the clients with the most connections are closed. If there are none, the new one
//! is *excess*. Its first request shows whose it is: a client with few connections gets a spare place. Otherwise it serves
//! only health checks and operators, and briefly. The node keeps accepting, because `balsa status` would otherwise wait
//! in the listen queue too. Excess connections and spare places each take at most a quarter of the reserve.

use super::unauthenticated::Unauthenticated;
use balsa_budget::{Account, ClientName, OpenConnection, OpenConnections, Port, SparePlaces};
use balsa_common::limits::CLIENT_STALL_MS_MAX;
use balsa_server::arrival::{Arrival, NamedListener, Proof};
use rustix::process::{getrlimit, Resource};
use socket2::{SockRef, TcpKeepalive};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{interval, sleep, Instant, Interval, MissedTickBehavior};

const RESERVE_MAX: usize = 4_096;
const KEEPALIVE: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// For closed connections to release their descriptors.
const PAUSE: Duration = Duration::from_millis(5);
const CLOSED_AT_ONCE: usize = 8;
const IDLE_MIN: Duration = Duration::from_millis(CLIENT_STALL_MS_MAX);
/// An excess connection has at least this long for its first call, and at most the other time for all.
const EXCESS_AGE_MIN: Duration = Duration::from_millis(250);
const EXCESS_AGE_MAX: Duration = Duration::from_secs(5);

pub(super) struct Acceptor {
    listener: TcpListener,
    port: Port,
    named: Option<Arc<NamedListener>>,
    client_ports: usize,
    connections: OpenConnections,
    unauthenticated: Unauthenticated,
    /// Descriptors from this number on are the reserve.
    limit: usize,
    reserve: usize,
    /// Oldest first.
    excess: VecDeque<(Account, Instant)>,
    /// When the last search for idle connections found none.
    searched_at: Option<Instant>,
    spare: Arc<SparePlaces>,
    checks: Interval,
}

impl Acceptor {
    pub fn new(
        listener: TcpListener,
        port: Port,
        named: Option<Arc<NamedListener>>,
        client_ports: usize,
        connections: OpenConnections,
        unauthenticated: Unauthenticated,
    ) -> Acceptor {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (limit, reserve, excess, spare, searched_at) = Default::default();
        let mut acceptor = Acceptor {
            listener,
            port,
            named,
            client_ports,
            connections,
            unauthenticated,
            limit,
            reserve,
            excess,
            spare,
            searched_at,
            checks,
        };
        acceptor.read_limit();
        acceptor
    }

    /// An operator can raise it while the node runs.
    fn read_limit(&mut self) {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(i32::MAX as u64) as usize;
        self.reserve = (descriptors / 4).min(RESERVE_MAX);
        self.limit = descriptors - self.reserve;
        self.connections.set_limit(self.limit);
    }

    pub async fn next(&mut self) -> (TcpStream, Arrival) {
        loop {
            let accepted = tokio::select! {
                biased;
                _ = self.checks.tick(), if self.port == Port::Clients => {
                    self.check();
                    continue;
                }
                accepted = self.listener.accept() => accepted,
            };
            let Ok((stream, address)) = accepted else {
                sleep(PAUSE).await;
                continue;
            };
            let arrival = match self.named.clone() {
                Some(listener) => Arrival::at_listener(address.ip().to_string(), listener, Proof::Plain),
                None => Arrival::new(address.ip().to_string(), self.port, Proof::Plain),
            };
            if let Ok(stream) = self.admit(stream, arrival.account()).await {
                let _ = configure(&stream, self.port);
                return (stream, arrival);
            }
        }
    }

    /// Even a node with very many files serves this many connections.
    fn connections_min(&self) -> usize {
        self.reserve / 4
    }

    /// The most excess connections, and the most spare places, of this port.
    fn share_of_reserve(&self) -> usize {
        self.reserve / 4 / self.client_ports
    }

    async fn admit(&mut self, stream: TcpStream, account: &Account) -> io::Result<TcpStream> {
        let fits = (stream.as_raw_fd() as usize) < self.limit || self.connections.count() < self.connections_min();
        if fits || self.port == Port::Nodes {
            return Ok(stream);
        }
        if self.close_idle() {
            sleep(PAUSE).await;
            // The copy gets one of the freed numbers, which the next connection would otherwise take as well.
            return TcpStream::from_std(stream.into_std()?.try_clone()?);
        }
        while !self.make_room_for_excess() {
            sleep(PAUSE).await;
        }
        account.set_excess(self.spare.clone());
        self.connections.note_exhausted(0);
        self.excess.push_back((account.clone(), Instant::now()));
        Ok(stream)
    }

    fn close_idle(&mut self) -> bool {
        if self.searched_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return false;
        }
        let open = self.connections.list();
        self.spare = Arc::new(self.spare.updated(&open, self.share_of_reserve()));
        let idle = ranked(open, self.unauthenticated.must_log_in());
        let closed =
            idle.iter().take(CLOSED_AT_ONCE).filter(|it| it.is_expendable).inspect(|it| it.account.close()).count();
        self.connections.note_exhausted(closed);
        self.searched_at = (closed == 0).then(Instant::now);
        closed > 0
    }

    fn expire_excess(&mut self) {
        self.excess.retain(|(account, since)| {
            if account.is_excess() && (account.is_closed() || since.elapsed() > EXCESS_AGE_MAX) {
                account.close();
                self.connections.note_exhausted(1);
            }
            account.is_excess() && !account.is_closed()
        });
    }

    fn make_room_for_excess(&mut self) -> bool {
        self.expire_excess();
        let is_done = |(account, since): &&(Account, Instant)| {
            (since.elapsed() > EXCESS_AGE_MIN || account.protocol().0 == "etcd") && !account.has_open_calls()
        };
        self.excess.len() <= self.share_of_reserve()
            || self.excess.iter().find(is_done).inspect(|(account, _)| account.close()).is_some()
    }

    /// Frees descriptors once files and peers have taken much of the reserve, even at the cost of busy clients.
    fn check(&mut self) {
        self.read_limit();
        self.expire_excess();
        let open = self.connections.list();
        let lowest_free = self.listener.as_fd().try_clone_to_owned().map_or(usize::MAX, |it| it.as_raw_fd() as usize);
        let spare = open.len().saturating_sub(self.connections_min());
        if lowest_free >= self.limit + self.reserve / 4 * 3 {
            let ranked = ranked(open, self.unauthenticated.must_log_in());
            let closed = ranked.iter().take(spare.min(self.reserve / 2)).inspect(|it| it.account.close()).count();
            self.connections.note_exhausted(closed);
        } else if lowest_free >= self.limit && spare > 0 {
            self.connections.note_exhausted(0);
        }
    }
}

fn configure(stream: &TcpStream, port: Port) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // A full socket otherwise takes more only after megabytes have drained, so a slow reader would look stalled.
    if port == Port::Clients {
        #[cfg(target_os = "linux")]
        let _ = SockRef::from(stream).set_tcp_notsent_lowat(512 << 10);
    }
    SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))
}

struct Candidate {
    account: Account,
    /// It gives way to a new client.
    is_expendable: bool,
}

/// The connections in the order in which they are closed. A peer's connection with an open call never is.
fn ranked(mut open: Vec<OpenConnection>, must_log_in: bool) -> Vec<Candidate> {
    open.retain(|it| !it.account.is_closed() && !it.account.is_excess());
    open.retain(|it| it.port == Port::Clients || !it.account.has_open_calls());
    // Some clients give each connection a new id.
    let names = Vec::from_iter(open.iter().map(|it| it.account.name().without_numbers()));
    let mut counts = BTreeMap::<&ClientName, usize>::new();
    names.iter().for_each(|name| *counts.entry(name).or_default() += 1);
    let (leak_min, now) =
        (counts.values().fold(SparePlaces::CROWD_MIN, |min, count| min.max(count / 2)), Instant::now());
    let mut ranked = Vec::from_iter(open.into_iter().zip(&names).map(|(it, name)| {
        let is_anonymous = must_log_in && it.port == Port::Clients && name.user.is_none();
        let is_expendable = match is_anonymous {
            true => now >= it.opened_at + IDLE_MIN,
            false => now >= it.active_at + IDLE_MIN && counts[name] >= leak_min,
        };
        ((!is_expendable, Reverse(counts[name]), it.active_at), Candidate { account: it.account, is_expendable })
    }));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, candidate)| candidate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_idle_connections_of_the_largest_client_or_without_a_login_give_way_to_a_new_one() {
        let connections = OpenConnections::default();
        let open = |id: &str| {
            let account = Account::new("host".into());
            drop(account.begin_call("kafka", id));
            (connections.register(account.clone(), Port::Clients), account)
        };
        let (admin, leaked) =
            (open("admin"), Vec::from_iter((0..20).map(|number| open(&format!("producer-{number}")))));
        leaked.iter().for_each(|(_, account)| account.set_user("shop".into()));
        let expendable = |must_log_in| {
            let ranked = ranked(connections.list(), must_log_in).into_iter();
            Vec::from_iter(ranked.filter(|it| it.is_expendable).map(|it| it.account.id()))
        };
        assert!(expendable(true).is_empty(), "all are young");
        tokio::time::advance(IDLE_MIN).await;
        let _waiting = leaked[0].1.begin_call("kafka", "producer-0");
        leaked[1].1.count_received(1);
        assert_eq!(expendable(false), Vec::from_iter(leaked[2..].iter().map(|(_, account)| account.id())));
        assert!(expendable(true).contains(&admin.1.id()));
    }
}
