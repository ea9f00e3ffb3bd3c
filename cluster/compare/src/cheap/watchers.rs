//! One writer and many watchers, each on its own stream. The next put waits until every watcher has the last one.

use super::calls::Writer;
use super::grpc::{decode, Connection, Prepared};
use crate::failure::Failure;
use crate::keys::{messages, WATCH, WATCHERS};
use crate::lanes::Lane;
use async_trait::async_trait;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const CREATE_TIMEOUT: Duration = Duration::from_secs(30);
/// Stands for the response that confirms a new watch. No put has this revision.
const CREATED: i64 = 0;

pub(super) struct Watched {
    writer: Writer,
    tally: Arc<watch::Sender<Tally>>,
}

impl Watched {
    /// Returns once the server has confirmed every watch.
    pub(super) async fn open(url: &str, connections: usize, writer: Writer) -> Result<Watched, Failure> {
        let tally = Arc::new(watch::Sender::new(Tally::default()));
        let request = Prepared::new(url, WATCH, &messages::Watch::of_all_keys())?;
        let connections = Connection::open_many(url, connections).await?;
        for connection in connections.into_iter().cycle().take(WATCHERS as usize) {
            tokio::spawn(run_watcher(connection, request.clone(), tally.clone()));
        }
        let created = tokio::time::timeout(CREATE_TIMEOUT, until_all_have(&tally, CREATED)).await;
        created.map_err(|error| Failure::of("creating the watches", error))??;
        Ok(Watched { writer, tally })
    }
}

/// How many watchers have the newest revision.
#[derive(Debug, Default)]
struct Tally {
    revision: i64,
    watchers: u32,
    failure: Option<String>,
}

impl Tally {
    /// Counts one watcher. Returns true if that was the last, so that the writer wakes once for each put.
    fn count(&mut self, revision: i64) -> bool {
        if revision != self.revision {
            self.revision = revision;
            self.watchers = 0;
        }
        self.watchers += 1;
        self.watchers == WATCHERS
    }
}

async fn until_all_have(tally: &watch::Sender<Tally>, revision: i64) -> Result<(), Failure> {
    let mut tally = tally.subscribe();
    let tally = tally.wait_for(|now| now.failure.is_some() || (now.revision == revision && now.watchers == WATCHERS));
    let failure = tally.await.map_err(|error| Failure::of("watchers", error))?.failure.clone();
    failure.map_or(Ok(()), |failure| Err(Failure::of("a watcher", failure)))
}

#[async_trait]
impl Lane for Watched {
    async fn append(&self) -> Result<(), Failure> {
        let done: messages::PutDone = decode(&self.writer.put().await?)?;
        let revision = done.header.map(|header| header.revision).filter(|revision| *revision != CREATED);
        let revision = revision.ok_or_else(|| Failure::Failed("the response to a put has no revision".to_string()))?;
        until_all_have(&self.tally, revision).await
    }
}

async fn run_watcher(connection: Connection, request: Prepared, tally: Arc<watch::Sender<Tally>>) {
    let failure = match count_events(&connection, &request, &tally).await {
        Ok(()) => "the server closed the watch".to_string(),
        Err(failure) => failure.told(),
    };
    tally.send_modify(|tally| tally.failure = Some(failure));
}

async fn count_events(
    connection: &Connection,
    request: &Prepared,
    tally: &watch::Sender<Tally>,
) -> Result<(), Failure> {
    let mut responses = connection.stream(request).await?;
    let mut last = None;
    while let Some(response) = responses.next().await? {
        let response: WatchResponse = decode(&response)?;
        if response.canceled {
            break;
        }
        let events = response.events.iter().filter_map(|event| Some(event.pair.as_ref()?.mod_revision));
        for revision in response.created.then_some(CREATED).into_iter().chain(events) {
            if last.replace(revision) >= Some(revision) {
                return Err(Failure::Failed(format!("revision {revision} is repeated or out of order")));
            }
            tally.send_if_modified(|tally| tally.count(revision));
        }
    }
    Ok(())
}

/// The fields of etcd's message that a watcher checks.
#[derive(Clone, PartialEq, prost::Message)]
struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    pair: Option<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(int64, tag = "3")]
    mod_revision: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_is_complete_only_when_every_watcher_has_its_revision() {
        let mut tally = Tally::default();
        for _ in 1..WATCHERS {
            assert!(!tally.count(7));
        }
        assert!(tally.count(7));
        for _ in 1..WATCHERS {
            assert!(!tally.count(8));
        }
        assert!(!tally.count(9), "the last watcher has another revision");
    }
}
