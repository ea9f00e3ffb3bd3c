//! Watches. They deliver each change to a key exactly once and in order, across reconnects.

use super::{KeyEntry, KeyRange, Keys};
use crate::{Client, ClientError, Reason, Repeat};
use balsa_common::backoff::Backoff;
use balsa_common::wire::etcd::etcdserverpb::{
    kv_client::KvClient, watch_client::WatchClient, watch_request::RequestUnion, RangeRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use balsa_common::wire::etcd::mvccpb::{event::EventType, Event};
use futures::stream::{self, StreamExt};
use std::collections::VecDeque;
use tonic::metadata::MetadataValue;
use tonic::{Request, Streaming};

/// A change to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum KeyEvent {
    /// It was put.
    Put {
        /// As it is now.
        key: KeyEntry,
        /// As it was before, if that is still kept.
        previous: Option<KeyEntry>,
    },
    /// It was deleted.
    Deleted {
        /// Its name, and the revision of its deletion.
        key: KeyEntry,
        /// As it was before, if that is still kept.
        previous: Option<KeyEntry>,
    },
}

/// Follows some keys.
#[derive(Debug)]
pub struct KeyWatch {
    client: Client,
    range: KeyRange,
    /// The first revision that was not given out; 0: what comes from now on.
    next: i64,
    /// The cluster whose revisions these are; 0 until one has responded.
    cluster: u64,
    answers: Option<Streaming<WatchResponse>>,
    /// Those of one revision each.
    due: VecDeque<Vec<KeyEvent>>,
    backoff: Backoff,
}

impl Keys {
    /// Follows keys from a revision on, or from now on. The revision behind that of [`Keys::read`] leaves no gap.
    #[must_use]
    pub fn watch(&self, range: KeyRange, from: Option<i64>) -> KeyWatch {
        let (client, next) = (self.client.clone(), from.unwrap_or(0));
        KeyWatch { client, range, next, cluster: 0, answers: None, due: VecDeque::new(), backoff: Backoff::default() }
    }
}

impl KeyWatch {
    /// Returns the changes of the next revision that has any, in order. A caller that has processed them can resume at
    /// the following revision. Reconnects indefinitely, to another server if necessary.
    ///
    /// # Errors
    /// `RevisionCompacted` if undelivered changes have been compacted, or another cluster has taken over the servers'
    /// addresses; the caller must then read the keys again. If the caller is not authenticated, or may not read these keys.
    pub async fn next(&mut self) -> Result<Vec<KeyEvent>, ClientError> {
        loop {
            if let Some(events) = self.due.pop_front() {
                return Ok(events);
            }
            let answer = match &mut self.answers {
                Some(answers) => answers.message().await.ok().flatten(),
                None => None,
            };
            match answer {
                Some(answer) if answer.canceled && answer.compact_revision == 0 => {
                    self.answers = None; // the server can't go on with it
                    self.check_right().await?;
                }
                Some(answer) => self.take(answer)?,
                None => self.connect().await?,
            }
        }
    }

    /// A cancelled watch gives its reason in words alone. A read of the same keys is refused with details.
    async fn check_right(&mut self) -> Result<(), ClientError> {
        let (key, range_end) = (self.range.start.clone(), self.range.end.clone());
        let request = RangeRequest { key, range_end, count_only: true, serializable: true, ..RangeRequest::default() };
        let call = |channel, request| async move { KvClient::new(channel).range(request).await };
        match self.client.call(None, Repeat::Harmless, request, call).await {
            Err(error) if error.is_denied() || error.is_unauthenticated() => Err(error),
            _ => Ok(()),
        }
    }

    fn take(&mut self, answer: WatchResponse) -> Result<(), ClientError> {
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        if answer.canceled {
            let message = format!(
                "revision {} has been compacted; the oldest available revision is {}: read the keys again",
                self.next, answer.compact_revision
            );
            let (wanted, limit) = (self.next as u64, answer.compact_revision as u64);
            return Err(ClientError::refusal(Reason::RevisionCompacted, message, wanted, limit));
        }
        match (self.cluster, answer.header.as_ref().map_or(0, |header| header.cluster_id)) {
            (0, cluster) => self.cluster = cluster,
            (known, cluster) if cluster == known || cluster == 0 => {}
            _ => {
                self.answers = None;
                let message = "the server now belongs to another cluster, with other revisions: read the keys again";
                return Err(ClientError::refusal(Reason::RevisionCompacted, message.to_owned(), self.next as u64, 0));
            }
        }
        if answer.created && self.next == 0 {
            self.next = revision + 1;
        }
        self.backoff.reset();
        for event in answer.events {
            let Event { r#type, kv: Some(key), prev_kv } = event else { continue };
            if key.mod_revision >= self.next || self.due.is_empty() {
                self.due.push_back(Vec::new());
            }
            self.next = self.next.max(key.mod_revision + 1);
            let (key, previous) = (KeyEntry::from(key), prev_kv.map(KeyEntry::from));
            let event = match EventType::try_from(r#type) {
                Ok(EventType::Delete) => KeyEvent::Deleted { key, previous },
                _ => KeyEvent::Put { key, previous },
            };
            if let Some(events) = self.due.back_mut() {
                events.push(event);
            }
        }
        Ok(())
    }

    /// One try at one server, after a pause unless it is the first. It fails only where no other would do better.
    async fn connect(&mut self) -> Result<(), ClientError> {
        let shared = &self.client.shared;
        let is_first = self.answers.take().is_none() && self.backoff.tries() == 0;
        let pause = self.backoff.next(shared.jitter.next());
        if !is_first {
            tokio::time::sleep(pause).await;
        }
        let address = shared.connections.any_server(None);
        let create = WatchCreateRequest {
            key: self.range.start.clone(),
            range_end: self.range.end.clone(),
            start_revision: self.next,
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let call = |channel| async move {
            let requests = stream::iter([request]).chain(stream::pending());
            let mut client = WatchClient::new(channel).max_decoding_message_size(super::ANSWER_BYTES_MAX);
            let mut request = Request::new(requests);
            // A server that is cut off says so, and does not keep silent.
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
            client.watch(request).await
        };
        match tokio::time::timeout(shared.options.timeout, shared.connections.call(&address, call)).await {
            Ok(Ok(answers)) => self.answers = Some(answers),
            Ok(Err(error)) if error.is_unauthenticated() => return Err(error),
            _ => {
                shared.connections.shun(&address);
                shared.connections.next_turn(&address);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::wire::etcd::etcdserverpb::ResponseHeader;

    #[test]
    fn a_watch_from_now_on_begins_behind_its_creation_and_each_answer_ends_a_run_of_failures() {
        let client = Client::connect(vec!["a:1".into()], Default::default()).unwrap();
        let mut watch = client.keys().watch(KeyRange::one("a"), None);
        for (created, revision, next) in [(false, 5, 0), (true, 7, 8), (true, 20, 8)] {
            let _ = watch.backoff.next(client.shared.jitter.next());
            let header = Some(ResponseHeader { revision, ..Default::default() });
            watch.take(WatchResponse { created, header, ..Default::default() }).unwrap();
            assert_eq!((watch.next, watch.backoff.tries()), (next, 0));
        }
    }

    #[test]
    fn a_watch_does_not_continue_in_another_cluster() {
        let client = Client::connect(vec!["a:1".into()], Default::default()).unwrap();
        let mut watch = client.keys().watch(KeyRange::one("a"), None);
        let mut refusal_of = |cluster_id| {
            let header = Some(ResponseHeader { cluster_id, revision: 5, ..Default::default() });
            watch.take(WatchResponse { created: true, header, ..Default::default() }).err()?.reason()
        };
        let refused = Some(Reason::RevisionCompacted);
        assert_eq!([7, 7, 8, 8].map(&mut refusal_of), [None, None, refused, refused]);
    }
}
