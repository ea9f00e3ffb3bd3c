//! Verification: each replica of a partition checksums its files, and the client compares the results.

mod comparison;
mod snapshots;

use super::{Client, ClientError};
use balsa_common::ids::{Digest, LogIndex, NodeId, Offset};
use balsa_common::wire::{self, cluster_client::ClusterClient};
use bytes::Bytes;
use comparison::{Answer, ChainPoint, Comparison, Stretch, Sum};
use parking_lot::Mutex;
use snapshots::Snapshots;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::pending;
use std::ops::Range;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// A node that did not answer is not asked again for so long: it would hold up each partition.
const LOST_FOR: Duration = Duration::from_secs(10);

/// What a [`Verification`] has done.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum VerifyStep {
    /// It has come further in a partition.
    Progress(VerifyProgress),
    /// It is done with a partition.
    Partition(VerifiedPartition),
}

/// How far a [`Verification`] is.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VerifyProgress {
    /// The topic that is being looked at; empty for the catalog.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// Everything before this offset is verified.
    pub offset: Offset,
    /// Partitions that are done.
    pub done: usize,
    /// All that are to be looked at.
    pub partitions: usize,
    /// Bytes that the replicas have read, all together.
    pub bytes: u64,
}

/// One partition's replicas, compared.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VerifiedPartition {
    /// The topic; empty for the catalog.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// Its replicas.
    pub replicas: Vec<VerifiedReplica>,
}

impl VerifiedPartition {
    #[doc(hidden)]
    pub fn new(topic: String, partition: u32, replicas: Vec<VerifiedReplica>) -> VerifiedPartition {
        VerifiedPartition { topic, partition, replicas }
    }
}

/// What one replica holds.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VerifiedReplica {
    /// The node that it is on.
    pub node: NodeId,
    /// The offsets that were read and compared, between findings; `None` if none were.
    pub offsets: Option<Range<Offset>>,
    /// Whether the log is compacted. The surviving records below `offsets` were then compared too.
    pub is_compacted: bool,
    /// What is wrong with it, in the log's order.
    pub findings: Vec<VerifyFinding>,
    /// Why it was not, or not wholly, compared.
    pub skipped: Option<String>,
}

impl VerifiedReplica {
    #[doc(hidden)]
    pub fn new(node: NodeId, offsets: Range<Offset>, findings: Vec<VerifyFinding>) -> VerifiedReplica {
        VerifiedReplica { node, offsets: Some(offsets), is_compacted: false, findings, skipped: None }
    }
}

/// Something that is wrong with a replica.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VerifyFinding {
    /// The first offset that it concerns.
    pub offset: Offset,
    /// The entry of the Raft log.
    pub index: LogIndex,
    /// What it is.
    pub what: Finding,
}

impl VerifyFinding {
    #[doc(hidden)]
    pub fn new(offset: Offset, index: LogIndex, what: Finding) -> VerifyFinding {
        VerifyFinding { offset, index, what }
    }
}

/// What is wrong with a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// Its file can't be read, or does not hold what was agreed on.
    Damaged {
        /// File, position and what is wrong, in the node's words.
        reason: String,
    },
    /// It holds something else than most replicas do, or, where there is no such majority, than the others.
    Differs {
        /// The nodes that hold something else.
        others: Vec<NodeId>,
    },
    /// Its log begins later than was agreed on.
    Missing {
        /// The first record that it has.
        end: Offset,
    },
    /// It has made another state of the log than other replicas, and serves nobody.
    StateDiffers,
    /// Its log begins after entries that hold compacted records. These may have any offset.
    MissingCompacted {
        /// The first entry that it has.
        end: LogIndex,
    },
}

/// A partition that is to be verified.
#[derive(Debug)]
struct Waiting {
    topic: String,
    partition: u32,
    nodes: Vec<NodeId>,
}

/// Verifies partitions one after another; see [`Client::verify`].
pub struct Verification {
    client: Client,
    addresses: BTreeMap<NodeId, String>,
    waiting: VecDeque<Waiting>,
    present: Option<Comparison>,
    /// The snapshot files of the present partition, which are verified before its log.
    snapshots: Option<Snapshots>,
    /// The internal topics with a large state and their nodes, as reported with the catalog.
    large: Mutex<BTreeMap<String, BTreeSet<NodeId>>>,
    partitions: usize,
    /// Bytes read for partitions that are done.
    bytes: u64,
    /// When nodes failed to answer, and how.
    lost: Mutex<BTreeMap<NodeId, (Instant, String)>>,
    /// The nodes whose replica of the present partition has another state, each with the entry at which it was found.
    differing: Mutex<BTreeMap<NodeId, LogIndex>>,
    /// A node's refusal of the caller.
    denial: OnceLock<ClientError>,
}

impl Client {
    /// Makes all replicas of a topic verify their files, and compares the results. Without a topic, it verifies all
    /// topics, the catalog, and keys and consumer groups that are stored in snapshot files. It changes nothing, and does
    /// not block appends or reads.
    ///
    /// # Errors
    /// If there is no such topic, or no server responds.
    pub async fn verify(&self, topic: Option<&str>) -> Result<Verification, ClientError> {
        let nodes = self.nodes().await?;
        let mut internal = None;
        if let Some(name @ (":keys" | ":consumers" | ":schemas")) = topic {
            let found = self.status(false).await?.partitions.into_iter().find(|partition| partition.topic == name);
            internal = found.map(|found| Waiting { topic: found.topic, partition: 0, nodes: found.replicas });
        }
        let topics = match topic {
            Some(_) if internal.is_some() => Vec::new(),
            Some(topic) => vec![self.describe_topic(topic).await?],
            None => self.list_topics().await?,
        };
        let catalog = Waiting {
            topic: String::new(),
            partition: 0,
            nodes: nodes.iter().filter(|_| topic.is_none()).map(|node| node.id).collect(),
        };
        let partitions = topics.into_iter().flat_map(|topic| {
            let name = topic.name;
            topic.partitions.into_iter().map(move |partition| Waiting {
                topic: name.clone(),
                partition: partition.partition,
                nodes: partition.replicas,
            })
        });
        let waiting =
            [catalog].into_iter().chain(internal).chain(partitions).filter(|waiting| !waiting.nodes.is_empty());
        let waiting: VecDeque<Waiting> = waiting.collect();
        Ok(Verification {
            client: self.clone(),
            addresses: nodes.into_iter().map(|node| (node.id, node.address)).collect(),
            partitions: waiting.len(),
            waiting,
            present: None,
            snapshots: None,
            large: Mutex::default(),
            bytes: 0,
            lost: Mutex::default(),
            differing: Mutex::default(),
            denial: OnceLock::new(),
        })
    }
}

impl Verification {
    /// What is damaged in one replica of the topic. No majority is needed for that.
    #[cfg(not(madsim))]
    #[doc(hidden)]
    pub async fn damage_in(mut self, partition: u32, node: NodeId) -> Option<String> {
        self.waiting.retain(|waiting| waiting.partition == partition);
        self.waiting.iter_mut().for_each(|waiting| waiting.nodes = vec![node]);
        loop {
            let VerifyStep::Partition(verified) = self.next().await? else { continue };
            return verified.replicas.into_iter().flat_map(|it| it.findings).find_map(|finding| match finding.what {
                Finding::Damaged { reason } => Some(reason),
                Finding::Differs { .. }
                | Finding::Missing { .. }
                | Finding::MissingCompacted { .. }
                | Finding::StateDiffers => None,
            });
        }
    }

    /// Why a node refused to verify for this caller, if one did.
    #[must_use]
    pub fn denial(&self) -> Option<&ClientError> {
        self.denial.get()
    }

    /// Continues the verification. Returns `None` when all partitions are done.
    pub async fn next(&mut self) -> Option<VerifyStep> {
        if self.verify_snapshots().await {
            return self.progress(Offset::ZERO, 0);
        }
        let present = self.present.take();
        let waiting = self.waiting.front()?;
        let ask = |node, stretch, known| self.ask(waiting, node, stretch, known);
        let mut comparison = match present {
            Some(comparison) => comparison,
            None => Comparison::begin(&waiting.nodes, &ask).await,
        };
        let goes_on = comparison.step(&ask).await;
        if goes_on {
            let progress = self.progress(comparison.offset(), comparison.bytes());
            self.present = Some(comparison);
            return progress;
        }
        self.bytes += comparison.bytes();
        let Waiting { topic, partition, .. } = self.waiting.pop_front()?;
        let (offset, mut replicas) = (comparison.offset(), comparison.into_replicas());
        let differing = std::mem::take(self.differing.get_mut());
        for replica in &mut replicas {
            let found = differing.get(&replica.node);
            replica.findings.extend(found.map(|&index| VerifyFinding { offset, index, what: Finding::StateDiffers }));
        }
        self.snapshots.take().unwrap_or_default().report(&mut replicas);
        for (topic, nodes) in std::mem::take(self.large.get_mut()) {
            self.waiting.push_back(Waiting { topic, partition: 0, nodes: nodes.into_iter().collect() });
            self.partitions += 1;
        }
        Some(VerifyStep::Partition(VerifiedPartition { topic, partition, replicas }))
    }

    fn progress(&self, offset: Offset, log_bytes: u64) -> Option<VerifyStep> {
        let waiting = self.waiting.front()?;
        Some(VerifyStep::Progress(VerifyProgress {
            topic: waiting.topic.clone(),
            partition: waiting.partition,
            offset,
            done: self.partitions - self.waiting.len(),
            partitions: self.partitions,
            bytes: self.bytes + log_bytes,
        }))
    }

    /// Asks one replica for a stretch. What fails is told in words.
    async fn ask(
        &self,
        of: &Waiting,
        node: NodeId,
        stretch: Stretch,
        known: Option<ChainPoint>,
    ) -> Result<Answer, String> {
        let request = wire::VerifyRequest {
            topic: of.topic.clone(),
            partition: of.partition,
            after_index: stretch.after.0,
            through_index: stretch.through.0,
            after_tail: known.map_or(0, |place| place.tail.0),
            after_hash: known.map(|place| Bytes::copy_from_slice(&place.chain.0)).unwrap_or_default(),
            snapshot: None,
        };
        answer_of(self.send(node, request).await?).ok_or_else(|| format!("node {node} sent an invalid response"))
    }

    async fn send(&self, node: NodeId, request: wire::VerifyRequest) -> Result<wire::VerifyResponse, String> {
        let lost = || self.lost.lock();
        if let Some((_, reason)) = lost().get(&node).filter(|(at, _)| at.elapsed() < LOST_FOR) {
            return Err(reason.clone());
        }
        let Some(address) = self.addresses.get(&node) else {
            return Err(format!("node {node} is not known yet"));
        };
        let call = |channel| async move { ClusterClient::new(channel).verify(request).await };
        let timeout = self.client.shared.options.timeout;
        match self.client.attempt(address, timeout, call, pending()).await {
            Ok(answer) => {
                if answer.state_differs_at > 0 {
                    let mut differing = self.differing.lock();
                    differing.insert(node, LogIndex(answer.state_differs_at));
                }
                for topic in &answer.large_states {
                    let mut large = self.large.lock();
                    large.entry(topic.clone()).or_default().insert(node);
                }
                Ok(answer)
            }
            Err(error) => {
                if error.is_denied() || error.is_unauthenticated() {
                    self.denial.get_or_init(|| error.clone());
                }
                if error.is_of_server() {
                    self.client.shared.connections.shun(address);
                    lost().insert(node, (Instant::now(), error.to_string()));
                }
                Err(error.to_string())
            }
        }
    }
}

fn answer_of(answer: wire::VerifyResponse) -> Option<Answer> {
    let damage = answer.damage.map(|damage| {
        let next = (damage.next_after_index > 0).then_some(LogIndex(damage.next_after_index));
        (damage.reason, next)
    });
    Some(Answer {
        kept: LogIndex(answer.first_index)..LogIndex(answer.end_index),
        first: answer.first_offset.map(Offset),
        start: answer.agreed_start.map(Offset),
        needed_index: answer.needed_index.map(LogIndex),
        sum: Sum {
            through: LogIndex(answer.through_index),
            from: Offset(answer.from_offset),
            end: ChainPoint { tail: Offset(answer.tail), chain: Digest::from_slice(&answer.hash)? },
            results: Digest::from_slice(&answer.results)?,
            records: answer.records,
        },
        bytes: answer.bytes,
        damage,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_taken_whole_and_nothing_goes_on_behind_entry_zero() {
        let sent = |next_after_index| wire::VerifyResponse {
            first_index: 2,
            end_index: 3,
            through_index: 4,
            from_offset: 5,
            tail: 6,
            hash: vec![7; 32].into(),
            results: vec![8; 32].into(),
            bytes: 9,
            damage: Some(wire::VerifyDamage { reason: "rot".into(), next_after_index }),
            records: vec![10, 11],
            first_offset: Some(12),
            agreed_start: Some(13),
            needed_index: Some(15),
            ..Default::default()
        };
        for (next_after_index, next) in [(0, None), (1, Some(LogIndex(1))), (14, Some(LogIndex(14)))] {
            let Answer { kept, first, start, needed_index, sum, bytes, damage } =
                answer_of(sent(next_after_index)).unwrap();
            assert_eq!(needed_index, Some(LogIndex(15)));
            assert_eq!((kept, first, start, bytes), (LogIndex(2)..LogIndex(3), Some(Offset(12)), Some(Offset(13)), 9));
            let (end, results) = (ChainPoint { tail: Offset(6), chain: Digest([7; 32]) }, Digest([8; 32]));
            assert_eq!(sum, Sum { through: LogIndex(4), from: Offset(5), end, results, records: vec![10, 11] });
            assert_eq!(damage, Some(("rot".to_owned(), next)));
        }
        assert!(answer_of(wire::VerifyResponse { hash: Bytes::new(), ..sent(0) }).is_none());
        assert!(answer_of(wire::VerifyResponse { results: Bytes::new(), ..sent(0) }).is_none());
    }
}
