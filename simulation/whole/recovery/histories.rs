//! The cluster is restored several times on the same machines, from any of its backups. Its clients live through all of that.
//!
//! One topic is in every backup. The other is in none, and is created again in each history.

use super::super::clients::{patient, stubs};
use super::archive::{draw_sizes, FOLDER};
use super::scene::{said, Scene};
use super::{successor, Judged};
use crate::rule;
use balsa::backup::{self, remnant_of, Choice};
use balsa::client::{AppendConditions, Bookmark, Client, ClientError, Lock, LockOptions, NewTopic, Outcome, Reason};
use balsa::client::{Session, Subscription, SubscriptionOptions};
use balsa::node::log_copy::Copier;
use balsa::storage::disk::sim::SimDisk;
use madsim::time::timeout;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const KEPT: &str = "kept";
const AGAIN: &str = "again";
/// It is raised before the first backup.
const FENCE: &str = "holder";
const TOKEN: u64 = 2;
const LEASE: Duration = Duration::from_secs(4);
/// A client hears within this time that its history is over.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

/// Offsets and payloads.
type Records = Vec<(u64, u64)>;

/// It sends one record at a time, and sends it again until it is acknowledged.
struct Producer {
    topic: &'static str,
    session: Session,
    payload: u64,
}

/// What a reader has seen of a topic, from its first record on.
struct Reader {
    topic: &'static str,
    seen: Records,
    subscription: Subscription,
}

/// What a view stores: its records, and its bookmark after them.
struct View {
    topic: &'static str,
    seen: Records,
    bookmark: Bookmark,
}

struct Clients {
    client: Client,
    producers: Vec<Producer>,
    readers: Vec<Reader>,
    views: Vec<View>,
    holder: Option<Lock>,
    /// Those of the present history.
    receipts: Vec<(&'static str, (u64, u64))>,
}

pub async fn outlive(scene: &mut Scene) -> Judged {
    let (client, disk) = (patient(scene.servers(), scene.draw(0..u64::MAX)), SimDisk::new());
    let (producers, readers, views, holder, receipts) = Default::default();
    let mut clients = Clients { client, producers, readers, views, holder, receipts };
    let copier = Copier::new(Arc::new(disk.clone()), draw_sizes(&scene.shared, scene.rng.get_mut()));
    let mut backups = Vec::new();
    for history in 0..scene.draw(2..5) {
        if let Some(backup) = scene.shuffled(backups.iter().cloned()).pop() {
            let (machines, choice) = (scene.loaded.clone(), Choice { backup: Some(backup), ..Choice::default() });
            scene.end();
            scene.pause(scene.draw(1..3_000)).await?;
            let surviving_data = remnant_of(&copier, Path::new(FOLDER), &choice).await.map_err(successor::refused)?;
            successor::start(scene, &disk.fork(), &surviving_data, machines).await?;
            scene.shared.stage.hit(if history > 1 { "disaster.restored-again" } else { "disaster.clients-live-on" });
            clients.receipts.clear();
        }
        clients.use_topic(scene, KEPT, history).await?;
        if history == 0 {
            let raise = async || said(scene.client.raise_fence(KEPT, 0, FENCE, TOKEN).await);
            scene.until("a fence is raised", raise).await?;
        }
        check_fence(scene, history).await?;
        if history == 0 || scene.chance(0.5) {
            match backup::take(&scene.client, &copier, Path::new(FOLDER)).await {
                Ok((backup, _)) => backups.push(backup.time.0.to_string()),
                Err(_) if history == 0 => return Ok(()), // faults may have cost a partition its majority
                Err(_) => {}
            }
        }
        clients.use_topic(scene, AGAIN, history).await?;
        clients.use_topic(scene, KEPT, history).await?;
        clients.take_lock(scene).await?;
    }
    Ok(())
}

/// An earlier holder is refused in every history.
async fn check_fence(scene: &Scene, history: u64) -> Judged {
    let stale = AppendConditions { fence: Some((FENCE.into(), TOKEN - 1)), ..AppendConditions::default() };
    let batch = stubs::batch(scene.shared.payloads(1), 1, 8, None);
    let append = async || match scene.client.append(KEPT, 0, batch.clone(), &stale).await {
        Err(error) if error.reason() == Some(Reason::Fenced) => Ok(None),
        appended => said(appended).map(|receipt| Some(receipt.offset)),
    };
    match scene.until("an earlier holder gets a response", append).await? {
        Some(offset) => {
            Err((rule::FENCE_HOLDS, format!("history {history} accepts a fenced token at offset {offset}")))
        }
        None => Ok(()),
    }
}

impl Clients {
    /// A new producer and a new reader join the old ones, and all are checked against the log.
    async fn use_topic(&mut self, scene: &Scene, topic: &'static str, history: u64) -> Judged {
        let create = async || match scene.client.create_topic(topic, &NewTopic::default()).await {
            Err(error) if error.reason() != Some(Reason::TopicExists) => Err(error.to_string()),
            _ => Ok(()),
        };
        scene.until("a topic is created", create).await?;
        let name = format!("producer-{history}-{}", self.producers.len());
        let open = async || said(scene.client.open_session(topic, 0, &name).await);
        let session = scene.until("a session is opened", open).await?;
        let id = session.producer_id;
        if self.producers.iter().any(|old| old.topic == topic && old.session.producer_id == id) {
            return Err((rule::ID_GIVEN_ONCE, format!("history {history} gives producer id {id} of {topic} again")));
        }
        self.producers.push(Producer { topic, session, payload: scene.shared.payloads(1) });
        let options = SubscriptionOptions { follow: true, ..SubscriptionOptions::default() };
        let follow = async || said(Subscription::open(&self.client, topic, options.clone()).await);
        let subscription = scene.until("a subscription is opened", follow).await?;
        self.readers.push(Reader { topic, seen: Vec::new(), subscription });

        // A log that is shorter than what a reader has seen would give itself away.
        let seen = self.views.iter().filter(|view| view.topic == topic).map(|view| view.seen.len() as u64).max();
        let wanted = self.produce(scene, topic).await?.max(seen.unwrap_or_default()) + scene.draw(1..5);
        while self.produce(scene, topic).await? < wanted {}
        let log = scene.until("a topic is read", async || said(read(&scene.client, topic, None).await)).await?.0;
        if let Some(lost) = self.receipts.iter().find(|(of, receipt)| *of == topic && !log.contains(receipt)) {
            return Err((rule::RECEIPT_IN_HISTORY, format!("history {history} acknowledged {lost:?}, and lacks it")));
        }
        self.check_views(scene, topic, &log).await?;
        self.check_readers(scene, topic, &log).await
    }

    /// Each producer of a topic sends a record. Returns the tail after that of the newest one, which has to succeed.
    async fn produce(&mut self, scene: &Scene, topic: &str) -> Judged<u64> {
        let (newest, old) = self.producers.split_last_mut().expect("the topic has a producer");
        for producer in old.iter_mut().filter(|producer| producer.topic == topic) {
            match producer.send(scene, &self.client).await {
                Ok(receipt) => self.receipts.push((producer.topic, receipt)),
                Err(error) if error.outcome() == Outcome::DidNotHappen => {
                    scene.shared.stage.hit("disaster.producer-refused")
                }
                Err(_) => {}
            }
        }
        let receipt =
            scene.until("a record is appended", async || said(newest.send(scene, &self.client).await)).await?;
        self.receipts.push((newest.topic, receipt));
        Ok(receipt.0 + 1)
    }

    /// A bookmark is accepted exactly if the log begins with what its view has seen.
    async fn check_views(&mut self, scene: &Scene, topic: &'static str, log: &Records) -> Judged {
        for view in self.views.iter().filter(|view| view.topic == topic) {
            let resume = async || match read(&self.client, topic, Some(view.bookmark)).await {
                Err(error) if error.reason() == Some(Reason::OffsetPastTail) => Ok(false),
                read => said(read).map(|_| true),
            };
            let is_accepted = scene.until("a view is resumed", resume).await?;
            scene.shared.stage.hit(if is_accepted { "disaster.view-resumed" } else { "disaster.view-refused" });
            if is_accepted != log.starts_with(&view.seen) {
                let what =
                    format!("a view has seen {:?} of {topic}, which has {log:?}; accepted: {is_accepted}", view.seen);
                return Err((rule::READER_IN_ONE_HISTORY, what));
            }
        }
        let (seen, bookmark) =
            scene.until("a topic is read", async || said(read(&self.client, topic, None).await)).await?;
        self.views.extend(bookmark.map(|bookmark| View { topic, seen, bookmark }));
        Ok(())
    }

    /// A reader fails, or all that it has seen is in the log.
    async fn check_readers(&mut self, scene: &Scene, topic: &str, log: &Records) -> Judged {
        'readers: for mut reader in std::mem::take(&mut self.readers) {
            while reader.topic == topic && reader.seen.len() < log.len() {
                match timeout(NOTICED_WITHIN, reader.subscription.next()).await {
                    Ok(Some(Ok(chunk))) => reader.seen.extend(stubs::numbered(chunk.records())),
                    Ok(_) => {
                        scene.shared.stage.hit("disaster.reader-refused");
                        continue 'readers;
                    }
                    Err(_) => return Err((rule::LIVENESS, format!("a reader of {topic} neither continues nor fails"))),
                }
            }
            if reader.topic == topic && !reader.seen.starts_with(log) {
                let what = format!("a reader of {topic} has seen {:?}, and the log has {log:?}", reader.seen);
                return Err((rule::READER_IN_ONE_HISTORY, what));
            }
            self.readers.push(reader);
        }
        Ok(())
    }

    /// No backup has the lock. Its former holder hears that it is lost, and the next one gets a higher token.
    async fn take_lock(&mut self, scene: &Scene) -> Judged {
        let mut options = LockOptions::default();
        (options.lease, options.wait) = (LEASE, Some(LEASE));
        let lock = async || said(self.client.keys().lock("histories", &options).await);
        let new = scene.until("a lock is taken", lock).await?;
        let token = new.token();
        let Some(old) = self.holder.replace(new) else { return Ok(()) };
        if old.token() >= token {
            return Err((rule::GOES_ON_ABOVE, format!("a lock had token {}, and then {token}", old.token())));
        }
        let is_told = timeout(LEASE, old.lost()).await;
        is_told.map_err(|_| (rule::LOCK_EXCLUSIVE, "a holder of an earlier history keeps its lock".to_owned()))
    }
}

impl Producer {
    async fn send(&mut self, scene: &Scene, client: &Client) -> Result<(u64, u64), ClientError> {
        let Session { producer_id, epoch, next_sequence, .. } = self.session;
        let batch = stubs::batch(self.payload, 1, 8, Some((producer_id, epoch, next_sequence)));
        let receipt = client.append(self.topic, 0, batch, &AppendConditions::default()).await?;
        self.session.next_sequence += 1;
        Ok((receipt.offset.0, std::mem::replace(&mut self.payload, scene.shared.payloads(1))))
    }
}

/// Reads to the end of a topic, from its start or from a bookmark. Also returns the bookmark there.
async fn read(
    client: &Client,
    topic: &str,
    from: Option<Bookmark>,
) -> Result<(Records, Option<Bookmark>), ClientError> {
    let bookmarks = from.map(|bookmark| (0, bookmark)).into_iter().collect();
    let mut subscription = Subscription::resume(client, topic, SubscriptionOptions::default(), bookmarks).await?;
    let mut records = Records::new();
    while let Some(chunk) = subscription.next().await {
        records.extend(stubs::numbered(chunk?.records()));
    }
    Ok((records, subscription.bookmark(0)))
}
