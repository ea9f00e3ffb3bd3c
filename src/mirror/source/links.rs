//! The connections for everything but fetches. Several to each broker hide the distance, and a hung broker holds up no other.

use super::connection::{Call, Connection};
use super::Source;
use crate::Result;
use balsa_kafka::codec::Field;
use balsa_terminal::exit::Failure;
use futures::stream::{FuturesUnordered, StreamExt};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{timeout, Instant};

const CONNECTIONS_MAX: usize = 32;
/// For some time after a broker has refused one of many, as with `max.connections.per.ip`.
const FEW_CONNECTIONS: usize = 4;
const FEW_FOR: Duration = Duration::from_secs(300);
/// The first timeout. It doubles while requests time out, in case the broker is only slow.
const PATIENCE_MIN: Duration = Duration::from_secs(5);
const PATIENCE_MAX: Duration = Duration::from_secs(40);
/// After a timeout, requests fail at once for this long.
const PAUSE: Duration = Duration::from_secs(2);
/// A request that any broker can answer also goes to the next one after this time.
const NEXT_SERVER_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Link {
    turns: Semaphore,
    few_until: Cell<Instant>,
    idle: RefCell<Vec<Connection>>,
    /// Requests that began before this time fail too, instead of timing out one after another.
    failed: RefCell<Option<(Instant, String)>>,
    /// The timeout, and when it was raised.
    patience: Cell<(Duration, Instant)>,
}

impl Source {
    fn link(&self, address: &str) -> Rc<Link> {
        let new = || {
            let (turns, patience) = (Semaphore::new(CONNECTIONS_MAX), Cell::new((PATIENCE_MIN, Instant::now())));
            Rc::new(Link {
                turns,
                few_until: Cell::new(Instant::now()),
                idle: RefCell::default(),
                failed: RefCell::default(),
                patience,
            })
        };
        self.links.borrow_mut().entry(address.into()).or_insert_with(new).clone()
    }

    /// False unless the broker has just responded.
    pub(super) fn serves(&self, address: &str, call: &Call) -> bool {
        self.link(address).idle.borrow().last().is_some_and(|connection| connection.version(call).is_some())
    }

    pub(super) async fn call<T: Field>(&self, address: &str, call: Call, request: &impl Field) -> Result<T> {
        let (link, began) = (self.link(address), Instant::now());
        let allowed = || if Instant::now() < link.few_until.get() { FEW_CONNECTIONS } else { CONNECTIONS_MAX };
        let connections = allowed();
        let turn = link.turns.acquire_many((CONNECTIONS_MAX / connections) as u32).await;
        if let Some((_, why)) = link.failed.borrow().as_ref().filter(|(at, _)| *at > began) {
            return Err(Failure::unavailable(why));
        }
        let exchange = async {
            // The broker may have closed an idle connection.
            let idle = link.idle.borrow_mut().pop();
            if let Some(mut idle) = idle {
                if let Ok(response) = idle.call(call.clone(), request).await {
                    return Ok((response, idle));
                }
            }
            let mut connection = Connection::open(address, &self.settings).await?;
            Ok::<_, Failure>((connection.call(call.clone(), request).await?, connection))
        };
        let (raised, at) = link.patience.get();
        let patience = if at.elapsed() < 2 * PATIENCE_MAX { raised } else { PATIENCE_MIN };
        let (pause, failure) = match timeout(patience, exchange).await {
            Ok(Ok((response, connection))) => {
                link.idle.borrow_mut().push(connection);
                link.idle.borrow_mut().truncate(allowed());
                return Ok(response);
            }
            Ok(Err(_))
                if connections > allowed()
                    || connections > FEW_CONNECTIONS && link.turns.available_permits() < CONNECTIONS_MAX / 4 * 3 =>
            {
                link.few_until.set(Instant::now() + FEW_FOR);
                drop(turn);
                return Box::pin(self.call(address, call, request)).await;
            }
            Ok(Err(failure)) => (Duration::ZERO, failure),
            Err(_) => {
                link.idle.take();
                link.patience.set((PATIENCE_MAX.min(2 * patience), Instant::now()));
                (PAUSE, Failure::unavailable(format!("the source at {address} does not respond")))
            }
        };
        link.failed.replace(failure.is_transient().then(|| (Instant::now() + pause, failure.message().into())));
        Err(failure)
    }

    pub(crate) async fn call_any<T: Field>(&self, call: Call, request: &impl Field) -> Result<T> {
        Ok(self.call_first(call, request, |_| Ok(())).await?.1)
    }

    /// Returns the first response that passes `check`, with its server.
    pub(super) async fn call_first<T: Field>(
        &self,
        call: Call,
        request: &impl Field,
        check: impl Fn(&T) -> Result<()>,
    ) -> Result<(String, T)> {
        let ask = async |server: String| self.call::<T>(&server, call.clone(), request).await.map(|it| (server, it));
        let (mut servers, mut asked, mut first_failure) = (self.servers().into_iter(), FuturesUnordered::new(), None);
        loop {
            asked.extend(servers.next().map(&ask));
            match timeout(NEXT_SERVER_AFTER, asked.next()).await {
                Ok(Some(Ok((server, response)))) => {
                    if let Err(failure) = check(&response) {
                        first_failure = Some(failure); // it says more than a refused connection
                        continue;
                    }
                    self.servers.borrow_mut().sort_by_key(|other| *other != server);
                    return Ok((server, response));
                }
                Ok(Some(Err(failure))) => first_failure = first_failure.or(Some(failure)),
                Ok(None) => return Err(first_failure.expect("there is a server")),
                Err(_) => {}
            }
        }
    }
}
