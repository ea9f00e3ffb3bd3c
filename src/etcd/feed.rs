//! Scans key changes once on behalf of all watches on this node.
//!
//! Each watch stream has a queue for the changes that match it, and is woken only for those. A stream that falls behind
//! is unsubscribed. It then reads the missed changes itself and subscribes again. A stream that is [`Resting`] needs no
//! wake-up for small changes.

use super::watch::{Responses, Resting};
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_common::watch;
use balsa_server::service::LocalKeys;
use balsa_state::keys::{Change, KeyRange, Keys};
use balsa_state::stepped::SteppedState;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;

/// News that wait for a stream before it is left out.
const NEWS_QUEUED_MAX: usize = 16;
const LAG_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// A watch: the number of its stream, and its id there.
type WatchAt = (u64, i64);

/// Changes in the order of their keys, each with its place in time.
pub(super) type Changes = [(usize, Change)];

/// What concerns one stream of all that was changed since the last look.
pub(super) struct News {
    /// The keys behind the changes.
    pub keys: Arc<Keys>,
    /// The revision before the changes.
    pub told: i64,
    /// For each watch, where its changes are in `by_key`.
    pub matches: Vec<(i64, Range<usize>)>,
    /// All changes. The streams share them.
    by_key: Arc<Changes>,
}

impl News {
    /// The changes of one watch, oldest first.
    pub fn changes(&self, matching: &Range<usize>) -> Vec<&Change> {
        in_order(&self.by_key, matching)
    }
}

/// Some of the changes, oldest first.
pub(super) fn in_order<'a>(by_key: &'a Changes, matching: &Range<usize>) -> Vec<&'a Change> {
    let mut changes = Vec::from_iter(&by_key[matching.clone()]);
    changes.sort_unstable_by_key(|(place, _)| *place);
    changes.into_iter().map(|(_, change)| change).collect()
}

/// The watches of this node on one replica of the keys.
pub(super) struct Feed {
    replica: (GroupId, ReplicaId),
    watched: Mutex<Watched>,
    /// Changes while the replica follows no leader, and when it follows a new one.
    leader_changes: watch::Sender<()>,
}

#[derive(Default)]
struct Watched {
    /// All their changes were gone through.
    keys: Arc<Keys>,
    /// The replica is gone or paused.
    is_closed: bool,
    streams: BTreeMap<u64, Stream>,
    next_stream: u64,
    /// Watches on one key, by that.
    singles: BTreeSet<(Bytes, WatchAt)>,
    /// All others.
    ranges: BTreeMap<WatchAt, KeyRange>,
}

struct Stream {
    /// None: it was left out.
    queue: Option<mpsc::Sender<News>>,
    /// Through which revision one that was left out has all in its queue.
    told: i64,
    /// Its entries in [`Watched::singles`], by watch id.
    singles: BTreeMap<i64, Bytes>,
    /// While its task waits for work.
    resting: Option<Resting>,
    /// Its task has changes to send, and later ones must not overtake them.
    has_news: bool,
}

/// The place of one stream in the feed, until it is dropped.
pub(super) struct Subscription {
    feed: Arc<Feed>,
    stream: u64,
    /// Ends if the stream is left out.
    pub news: mpsc::Receiver<News>,
}

impl Feed {
    fn new(replica: (GroupId, ReplicaId)) -> Arc<Feed> {
        Arc::new(Feed { replica, watched: Mutex::default(), leader_changes: watch::Sender::new(()) })
    }

    /// A place for a new stream, in the feed of these keys. That is the `present` one, unless nobody watches them yet.
    pub fn subscribe(present: &Mutex<Weak<Feed>>, keys: &LocalKeys) -> Subscription {
        let mut present = present.lock();
        let feed = present
            .upgrade()
            .filter(|feed| feed.replica == keys.replica() && !feed.watched().is_closed)
            .unwrap_or_else(|| {
                let feed = Feed::new(keys.replica());
                feed.watched().keys = keys.local();
                *present = Arc::downgrade(&feed);
                tokio::spawn(follow(Arc::downgrade(&feed), keys.clone()));
                feed
            });
        Subscription::new(feed)
    }

    fn watched(&self) -> MutexGuard<'_, Watched> {
        self.watched.lock()
    }
}

/// Runs until nobody watches, or the replica is gone or paused. Clients then resume their watches.
async fn follow(feed: Weak<Feed>, keys: LocalKeys) {
    let (mut view, mut led_term) = (keys.follow(), None);
    // A replica that lags may publish no view.
    while !keys.is_paused() && !matches!(tokio::time::timeout(LAG_CHECK_INTERVAL, view.changed()).await, Ok(Err(_))) {
        let Some(feed) = feed.upgrade() else { return };
        feed.watched().advance_to(&keys.local());
        let now_led = keys.follows_leader().then(|| keys.term());
        if std::mem::replace(&mut led_term, now_led) != now_led || now_led.is_none() {
            feed.leader_changes.send_replace(());
        }
    }
    if let Some(feed) = feed.upgrade() {
        let mut watched = feed.watched();
        watched.is_closed = true;
        watched.streams.values_mut().for_each(|stream| stream.queue = None);
    }
}

impl Watched {
    /// Goes through what is new in these keys, if anything is.
    fn advance_to(&mut self, keys: &Arc<Keys>) {
        if keys.steps() <= self.keys.steps() {
            return;
        }
        let told = std::mem::replace(&mut self.keys, keys.clone()).revision();
        if told + 1 < keys.compacted() {
            self.streams.values_mut().for_each(|stream| stream.leave_out(told));
        } else {
            self.tell(told, keys.changes_from(told + 1));
        }
    }

    /// Tells each stream which changes concern its watches. One revision may delete 100,000 keys, so the work for a watch
    /// does not depend on the number of its changes.
    fn tell<'a>(&mut self, told: i64, changes: impl Iterator<Item = &'a Change>) {
        let mut by_key = Vec::from_iter(changes.enumerate().map(|(place, it)| (it.shared_key(), place, it)));
        by_key.sort_by(|(one, ..), (other, ..)| one.cmp(other));
        let (mut matches, mut end): (Vec<(WatchAt, Range<usize>)>, _) = (Vec::new(), 0);
        for of_key in by_key.chunk_by(|(one, ..), (next, ..)| one == next) {
            let key = &of_key[0].0;
            let on_it = (key.clone(), (0, i64::MIN))..=(key.clone(), (u64::MAX, i64::MAX));
            end += of_key.len();
            matches.extend(self.singles.range(on_it).map(|(_, watch)| (*watch, end - of_key.len()..end)));
        }
        for (watch, range) in self.ranges.iter().filter(|_| !by_key.is_empty()) {
            let from = by_key.partition_point(|(key, ..)| *key < range.start);
            let count = by_key[from..].partition_point(|(key, ..)| range.contains(key));
            matches.extend((count > 0).then_some((*watch, from..from + count)));
        }
        if matches.is_empty() {
            return;
        }
        matches.sort_unstable_by_key(|(watch, _)| *watch);
        let by_key: Arc<[_]> = by_key.into_iter().map(|(_, place, change)| (place, change.clone())).collect();
        let mut responses = Responses::new(&self.keys, told, &by_key);
        for of_stream in matches.chunk_by(|((one, _), _), ((next, _), _)| one == next) {
            let ((stream, _), _) = of_stream[0];
            let Some(stream) = self.streams.get_mut(&stream) else { continue };
            let mut resting = stream.resting.as_mut().filter(|_| stream.queue.is_some() && !stream.has_news);
            let matches = of_stream.iter().map(|((_, id), matching)| (*id, matching.clone()));
            let matches = Vec::from_iter(matches.filter(|(id, matching)| {
                !resting.as_mut().is_some_and(|resting| resting.tell(*id, matching, &mut responses))
            }));
            if matches.is_empty() {
                continue;
            }
            stream.has_news = true;
            let news = News { keys: self.keys.clone(), told, matches, by_key: by_key.clone() };
            if stream.queue.as_ref().is_some_and(|queue| queue.try_send(news).is_err()) {
                stream.leave_out(told);
            }
        }
    }
}

impl Stream {
    fn leave_out(&mut self, told: i64) {
        if self.queue.take().is_some() {
            self.told = told;
        }
    }
}

impl Subscription {
    fn new(feed: Arc<Feed>) -> Subscription {
        let (queue, news) = mpsc::channel(NEWS_QUEUED_MAX);
        let mut watched = feed.watched();
        let stream = watched.next_stream;
        watched.next_stream += 1;
        let queue = Some(queue).filter(|_| !watched.is_closed);
        watched
            .streams
            .insert(stream, Stream { queue, told: 0, singles: BTreeMap::new(), resting: None, has_news: false });
        drop(watched);
        Subscription { feed, stream, news }
    }

    /// Lends the stream's watches to the feed, until [`Subscription::wake`]. All news that were taken must have been sent.
    pub fn rest(&self, resting: Resting) {
        if let Some(stream) = self.feed.watched().streams.get_mut(&self.stream) {
            stream.resting = Some(resting);
            stream.has_news = !self.news.is_empty();
        }
    }

    pub fn wake(&self) -> Option<Resting> {
        self.feed.watched().streams.get_mut(&self.stream)?.resting.take()
    }

    /// Changes whenever the replica may have lost its leader, or found one.
    pub fn leader_changes(&self) -> watch::Receiver<()> {
        self.feed.leader_changes.subscribe()
    }

    /// Comes back after it was left out, and has taken all news. Returns through which revision it was told all, and keys
    /// from which it learns the rest; later changes are news. `None` if the replica is gone.
    pub fn come_back(&mut self) -> Option<(i64, Arc<Keys>)> {
        let mut watched = self.feed.watched();
        let keys = Some(watched.keys.clone()).filter(|_| !watched.is_closed)?;
        let stream = watched.streams.get_mut(&self.stream)?;
        let (queue, news) = mpsc::channel(NEWS_QUEUED_MAX);
        (stream.queue, self.news) = (Some(queue), news);
        Some((stream.told, keys))
    }

    /// Has the changes in these keys told. Returns the newest keys of which all is.
    pub fn advance_to(&self, keys: &Arc<Keys>) -> Arc<Keys> {
        let mut watched = self.feed.watched();
        watched.advance_to(keys);
        watched.keys.clone()
    }

    /// Adds a watch. Changes behind the keys that are returned are news.
    pub fn watch(&self, id: i64, range: &KeyRange, keys: &Arc<Keys>) -> Arc<Keys> {
        let (mut watched, watch) = (self.feed.watched(), (self.stream, id));
        watched.advance_to(keys);
        match range.single() {
            Some(key) => {
                watched.singles.insert((key.clone(), watch));
                watched.streams.entry(self.stream).and_modify(|stream| _ = stream.singles.insert(id, key.clone()));
            }
            None => drop(watched.ranges.insert(watch, range.clone())),
        }
        watched.keys.clone()
    }

    /// Ends a watch.
    pub fn forget(&self, id: i64, range: &KeyRange) {
        let (mut watched, watch) = (self.feed.watched(), (self.stream, id));
        match range.single() {
            Some(key) => {
                watched.singles.remove(&(key.clone(), watch));
                watched.streams.entry(self.stream).and_modify(|stream| _ = stream.singles.remove(&id));
            }
            None => drop(watched.ranges.remove(&watch)),
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut watched = self.feed.watched();
        for (id, key) in watched.streams.remove(&self.stream).into_iter().flat_map(|stream| stream.singles) {
            watched.singles.remove(&(key, (self.stream, id)));
        }
        let own = watched.ranges.range((self.stream, i64::MIN)..=(self.stream, i64::MAX));
        for watch in Vec::from_iter(own.map(|(watch, _)| *watch)) {
            watched.ranges.remove(&watch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::{LogIndex, NodeId, Term, TimestampMs};
    use balsa_common::wire::etcd::etcdserverpb::{request_op::Request, PutRequest, RequestOp, TxnRequest};
    use balsa_group::machine::{EntryStamp, StateMachine};
    use balsa_state::keys::{KeysCommand, KeysMachine};

    fn feed() -> Arc<Feed> {
        Feed::new((GroupId(1), ReplicaId::new(NodeId(1), 1)))
    }

    fn put(machine: &mut KeysMachine, key: &str) -> Arc<Keys> {
        let put = PutRequest { key: key.to_owned().into(), ..PutRequest::default() };
        let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
        let command = KeysCommand::Transact(TxnRequest { success, ..TxnRequest::default() });
        machine.apply(EntryStamp { index: LogIndex(1), term: Term(1), timestamp: TimestampMs(1) }, &command.encode());
        machine.view()
    }

    /// The changes of its first watch.
    fn first(news: &News) -> Vec<&Change> {
        news.changes(&news.matches[0].1)
    }

    fn key(number: i64) -> String {
        format!("key-{number}")
    }

    #[test]
    fn a_thousand_watches_cost_one_pass_over_the_changes() {
        const STREAMS: usize = 100;
        const KEYS: i64 = 9;
        let (feed, mut machine) = (feed(), KeysMachine::default());
        let before = machine.view();
        let mut streams: Vec<Subscription> = (0..STREAMS).map(|_| Subscription::new(feed.clone())).collect();
        for stream in &streams {
            for id in 0..KEYS {
                stream.watch(id, &KeyRange::new(&key(id).into(), &Bytes::new()), &before);
            }
            stream.watch(KEYS, &KeyRange::new(&"key-".into(), &"key.".into()), &before);
        }
        (0..=KEYS).for_each(|number| drop(put(&mut machine, &key(number))));
        let (keys, mut passed) = (put(&mut machine, "other"), 0);
        let changes = keys.changes_from(before.revision() + 1).inspect(|_| passed += 1);
        feed.watched().tell(before.revision(), changes);
        assert_eq!(passed, KEYS + 2, "each change once, for a thousand watches");
        for stream in &mut streams {
            let news = stream.news.try_recv().expect("something concerns it");
            let changes = BTreeMap::from_iter(news.matches.iter().map(|(id, matching)| (*id, news.changes(matching))));
            let told = |id| changes[&id].iter().map(|change| change.shared_key()).collect::<Vec<Bytes>>();
            (0..KEYS).for_each(|id| assert_eq!(told(id), [key(id)]));
            assert_eq!(told(KEYS), (0..=KEYS).map(key).collect::<Vec<String>>());
            assert!(stream.news.try_recv().is_err());
        }
        drop(streams);
        let watched = feed.watched();
        assert!(watched.singles.is_empty() && watched.ranges.is_empty() && watched.streams.is_empty());
    }

    #[test]
    fn a_range_gets_only_its_changes_and_in_their_order() {
        let (feed, mut machine) = (feed(), KeysMachine::default());
        let mut stream = Subscription::new(feed.clone());
        stream.watch(1, &KeyRange::new(&"b".into(), &"d".into()), &machine.view());
        let [.., keys] = ["d", "c", "a", "b", "c"].map(|key| put(&mut machine, key));
        feed.watched().advance_to(&keys);
        let news = stream.news.try_recv().unwrap();
        assert_eq!(Vec::from_iter(first(&news).iter().map(|change| change.shared_key())), ["c", "b", "c"]);
    }

    #[test]
    fn a_stream_that_takes_no_news_learns_later_what_it_missed() {
        let (feed, mut machine) = (feed(), KeysMachine::default());
        let mut slow = Subscription::new(feed.clone());
        let first = slow.watch(1, &KeyRange::new(&"a".into(), &Bytes::new()), &machine.view()).revision() + 1;
        let puts = NEWS_QUEUED_MAX as i64 + 3;
        (0..puts).for_each(|_| feed.watched().advance_to(&put(&mut machine, "a")));
        let mut told = Vec::new();
        while let Ok(news) = slow.news.try_recv() {
            told.extend(self::first(&news).iter().map(|change| change.mod_revision()));
        }
        let (through, keys) = slow.come_back().expect("the keys are there");
        assert_eq!((told.len(), told.last()), (NEWS_QUEUED_MAX, Some(&through)));
        told.extend(keys.changes_from(through + 1).map(|change| change.mod_revision()));
        feed.watched().advance_to(&put(&mut machine, "a"));
        told.extend(self::first(&slow.news.try_recv().expect("it is back")).iter().map(|change| change.mod_revision()));
        assert_eq!(told, (first..=first + puts).collect::<Vec<i64>>());
    }

    #[test]
    fn a_watch_begins_behind_the_newest_keys_that_the_feed_has_seen_and_the_feed_never_goes_back() {
        let (stream, mut machine) = (Subscription::new(feed()), KeysMachine::default());
        let [older, newer] = ["a", "a"].map(|key| put(&mut machine, key));
        let range = KeyRange::new(&"a".into(), &Bytes::new());
        assert_eq!([stream.watch(1, &range, &newer).revision(), stream.advance_to(&older).revision()], [3, 3]);
    }
}
