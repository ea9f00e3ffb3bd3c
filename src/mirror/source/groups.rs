//! Reads the source's consumer groups and their committed offsets.

use super::{address, check, Source};
use crate::command::{CopyArgs, Pattern};
use crate::decisions::offsets::{Committed, Offsets};
use crate::supervisor::Key;
use crate::Result;
use balsa_kafka::messages::*;
use balsa_kafka::{apis, errors};
use balsa_server::service::consumers::assigned;
use balsa_terminal::exit::Failure;
use futures::future::{join_all, try_join_all};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const GROUPS_AT_ONCE: usize = 100;
const DESCRIBED_AT_ONCE: usize = 64;
const ASSIGNMENT_KEPT: Duration = Duration::from_secs(30);
const GROUP_RESOURCE: i8 = 32;
const SET_ON_GROUP: i8 = 8;

#[derive(Default)]
pub(crate) struct SourceGroup {
    pub name: String,
    pub has_members: bool,
    pub is_share: bool,
    /// The topics that its members read, and those whose offsets an open transaction changes. Only a promotion asks for them.
    pub assigned: Vec<String>,
    pub unstable: Vec<String>,
    /// In the mirrored topics. For a share group, the start offsets of its queues.
    pub offsets: Offsets,
    /// How many offsets of each queue are unfinished, if the source shows that.
    pub lags: BTreeMap<Key, u64>,
    /// Those set on a share group, if the source shows them. They can precede the group, and outlast it.
    pub settings: Option<BTreeMap<String, String>>,
    /// Why its offsets cannot be read.
    pub problem: Option<String>,
}

#[derive(Default)]
pub(crate) struct SourceGroups {
    pub groups: Vec<SourceGroup>,
    /// Why some may be missing.
    pub failure: Option<Failure>,
}

impl SourceGroups {
    pub fn require_all(&mut self) -> Result<()> {
        self.failure.take_if(|failure| failure.is_transient()).map_or(Ok(()), Err)
    }
}

impl SourceGroup {
    /// Fails unless the answer is final.
    fn of(name: &str, fetched: Result<OffsetFetchedGroup>, topics: &Pattern) -> Result<SourceGroup> {
        let mut group = SourceGroup { name: name.into(), ..SourceGroup::default() };
        let read = fetched.and_then(|fetched| {
            if ![errors::GROUP_ID_NOT_FOUND, errors::INVALID_GROUP_ID].contains(&fetched.error_code) {
                check(fetched.error_code, || format!("describe group {name:?}"))?;
            }
            for topic in fetched.topics.into_iter().filter(|topic| topics.matches(topic.name.name())) {
                for OffsetFetchedPartition { partition_index, committed_offset, metadata, error_code, .. } in
                    topic.partitions
                {
                    match error_code {
                        errors::UNSTABLE_OFFSET_COMMIT => group.unstable.push(topic.name.name().into()),
                        code => check(code, || format!("read the offsets of group {name:?}"))?,
                    }
                    // KafkaJS resets a group to the log's start in this way.
                    let committed_offset = if committed_offset == -2 { 0 } else { committed_offset };
                    let (key, metadata) = ((topic.name.name().into(), partition_index), metadata.unwrap_or_default());
                    group
                        .offsets
                        .extend(u64::try_from(committed_offset).map(|offset| (key, Committed { offset, metadata })));
                }
            }
            Ok(())
        });
        match read {
            Err(failure) if failure.is_transient() => Err(failure),
            read => Ok(SourceGroup { problem: read.err().map(|failure| failure.message().into()), ..group }),
        }
    }
}

impl Source {
    /// The matching groups. Those `expected` are asked for even if they are not listed, which tells deleted from forbidden ones.
    pub async fn groups(
        &self,
        args: &CopyArgs,
        mut expected: BTreeSet<String>,
        is_final: bool,
    ) -> Result<SourceGroups> {
        let (mut found, brokers) = self.coordinators().await?;
        for listed in join_all(brokers.iter().map(|broker| self.groups_at(broker, args, is_final))).await {
            for group in listed.unwrap_or_else(|failure| vec![Err(failure)]) {
                found.groups.extend(group.map_err(|failure| found.failure = Some(failure)));
            }
        }
        let mut configured = self.configured_groups(&brokers).await.unwrap_or_else(|failure| {
            found.failure.get_or_insert(failure);
            BTreeSet::new()
        });
        expected.extend(configured.clone());
        found.groups.iter().for_each(|group| _ = expected.remove(&group.name));
        configured.retain(|name| expected.contains(name));
        expected.retain(|name| args.groups.matches(name) && found.failure.is_none());
        let names = Vec::from_iter(expected.clone());
        let asked = brokers.iter().map(|broker| self.committed(broker, &names, &args.source.topics, is_final));
        // Only a group's coordinator has an answer.
        let answers = join_all(asked).await.into_iter().flatten().flatten().flatten();
        found.groups.extend(answers.filter(|group| expected.remove(&group.name)));
        let unlisted = found.groups.iter_mut().filter(|group| configured.contains(&group.name));
        try_join_all(unlisted.map(async |group| {
            let is_for_queues = |settings: &BTreeMap<String, _>| settings.keys().any(|name| name.starts_with("share."));
            group.settings = self.group_settings(&group.name).await?.filter(is_for_queues);
            Ok::<_, Failure>(())
        }))
        .await?;
        let unanswered = expected
            .first()
            .map(|name| Failure::unavailable(format!("group {name:?} has no coordinator in the source")));
        found.failure = found.failure.or(unanswered);
        found.groups.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(found)
    }

    async fn coordinators(&self) -> Result<(SourceGroups, Vec<String>)> {
        let metadata = self.metadata(Some(if self.is_balsa() { &[] } else { &["__consumer_offsets"] })).await?;
        if !self.is_balsa() {
            let is_offline = metadata.topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.leader_id < 0);
            let failure = is_offline.then(|| Failure::unavailable("a group coordinator of the source is offline"));
            let brokers = metadata.brokers.iter().map(|it| address(&it.host, it.port));
            return Ok((SourceGroups { groups: Vec::new(), failure }, brokers.collect()));
        }
        // Balsa has one coordinator, and also lists nodes that are down.
        let request = FindCoordinatorRequest { key: "balsa-mirror".into(), ..FindCoordinatorRequest::default() };
        let found: FindCoordinatorResponse = self.call_any((apis::FIND_COORDINATOR, 1..=3), &request).await?;
        check(found.error_code, || "describe all groups".into())?;
        Ok((SourceGroups::default(), vec![address(&found.host, found.port)]))
    }

    /// The groups that have settings. Kafka lists them from 4.1, for a user who may describe the cluster's configuration.
    async fn configured_groups(&self, brokers: &[String]) -> Result<BTreeSet<String>> {
        let call = (apis::LIST_CONFIG_RESOURCES, 1..=1);
        let broker = brokers.iter().find(|broker| self.serves(broker, &call));
        let Some(broker) = broker.filter(|_| !self.hides_configured_groups.get()) else { return Ok(BTreeSet::new()) };
        let request = ListConfigResourcesRequest { resource_types: vec![GROUP_RESOURCE] };
        let listed: ListConfigResourcesResponse = self.call(broker, call, &request).await?;
        match listed.error_code {
            // Each further attempt would appear in the source's audit log.
            errors::CLUSTER_AUTHORIZATION_FAILED => self.hides_configured_groups.set(true),
            code => check(code, || "list the groups that have settings".into())?,
        }
        Ok(listed.config_resources.into_iter().map(|it| it.resource_name).collect())
    }

    async fn group_settings(&self, name: &str) -> Result<Option<BTreeMap<String, String>>> {
        let described =
            self.describe_configs(GROUP_RESOURCE, &[name]).await?.pop().filter(|it| it.error_code == errors::NONE);
        let own = |it: DescribedConfig| Some((it.name, it.value.filter(|_| it.config_source == SET_ON_GROUP)?));
        Ok(described.map(|it| it.configs.into_iter().filter_map(own).collect()))
    }

    async fn list_groups(&self, broker: &str) -> Result<Vec<ListedGroup>> {
        let listed: ListGroupsResponse =
            self.call(broker, (apis::LIST_GROUPS, 4..=5), &ListGroupsRequest::default()).await?;
        check(listed.error_code, || "list groups".into()).map(|()| listed.groups)
    }

    async fn groups_at(&self, broker: &str, args: &CopyArgs, is_final: bool) -> Result<Vec<Result<SourceGroup>>> {
        let (mut listed, topics) = (self.list_groups(broker).await?, &args.source.topics);
        // A node of Balsa also lists none if it is not the coordinator.
        if listed.is_empty() && self.is_balsa() {
            let coordinates = async || self.committed(broker, &["balsa-mirror".into()], topics, false).await?.remove(0);
            coordinates().await?;
            listed = self.list_groups(broker).await?;
            coordinates().await?;
        }
        listed.retain(|group| args.groups.matches(&group.group_id));
        let (share, others): (Vec<_>, Vec<_>) = listed.iter().partition(|group| group.protocol_type == "share");
        let names = Vec::from_iter(others.iter().map(|group| group.group_id.clone()));
        let mut groups = self.committed(broker, &names, topics, is_final).await?;
        groups.extend(join_all(share.iter().map(|group| self.share_group(broker, &group.group_id, topics))).await);
        self.assignments.borrow_mut().retain(|_, (due, _)| due.elapsed() < 10 * ASSIGNMENT_KEPT);
        let turns = Cell::new(DESCRIBED_AT_ONCE);
        let completed = groups.into_iter().zip(others.into_iter().chain(share)).map(async |(group, listed)| {
            let mut group = SourceGroup { has_members: !matches!(&*listed.group_state, "Empty" | "Dead"), ..group? };
            if group.has_members && is_final && group.problem.is_none() {
                group.assigned = self.assigned(broker, listed).await?;
            } else if group.has_members && !group.is_share && group.problem.is_none() {
                // Without an offset it would start at the end. A forced promotion adds the other partitions.
                for topic in self.lately_assigned(broker, listed, &turns).await.iter().filter(|it| topics.matches(it)) {
                    if group.offsets.keys().all(|key| *key.0 != **topic) {
                        group.offsets.insert((topic.as_str().into(), 0), Committed::default());
                    }
                }
            }
            Ok(group)
        });
        Ok(join_all(completed).await)
    }

    async fn share_group(&self, broker: &str, name: &str, topics: &Pattern) -> Result<SourceGroup> {
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareOffsetsGroup { group_id: name.into(), topics: None }],
        };
        let response = self.call(broker, (apis::DESCRIBE_SHARE_GROUP_OFFSETS, 0..=1), &request).await;
        let partition = |DescribedShareOffset { partition_index, start_offset, error_code, .. }| {
            OffsetFetchedPartition { partition_index, committed_offset: start_offset, error_code, ..Default::default() }
        };
        let mut lags = BTreeMap::new();
        let fetched = response.map(|mut response: DescribeShareGroupOffsetsResponse| {
            let DescribedShareOffsetsGroup { group_id, topics, error_code, .. } =
                response.groups.pop().unwrap_or_default();
            for topic in &topics {
                let key = |number| (topic.topic_name.as_str().into(), number);
                let lag = |it: &DescribedShareOffset| Some((key(it.partition_index), u64::try_from(it.lag).ok()?));
                lags.extend(topic.partitions.iter().filter_map(lag));
            }
            let topics = topics.into_iter().map(|it| OffsetFetchedTopic {
                name: TopicRef::Name(it.topic_name),
                partitions: it.partitions.into_iter().map(partition).collect(),
            });
            OffsetFetchedGroup { group_id, topics: topics.collect(), error_code }
        });
        let mut group = SourceGroup { is_share: true, lags, ..SourceGroup::of(name, fetched, topics)? };
        if group.problem.is_none() {
            group.settings = self.group_settings(name).await?;
        }
        Ok(group)
    }

    /// A round describes only a few groups, so that it stays short.
    async fn lately_assigned(&self, broker: &str, group: &ListedGroup, turns: &Cell<usize>) -> Vec<String> {
        let (due, known) =
            self.assignments.borrow().get(&group.group_id).cloned().unwrap_or((Instant::now(), Vec::new()));
        if Instant::now() < due || turns.replace(turns.get().saturating_sub(1)) == 0 {
            return known;
        }
        // It has none during a rebalance.
        let (kept, topics) = match self.assigned(broker, group).await {
            Ok(topics) if !topics.is_empty() => (ASSIGNMENT_KEPT, Vec::from_iter(BTreeSet::from_iter(topics))),
            _ => (ASSIGNMENT_KEPT / 10, known),
        };
        self.assignments.borrow_mut().insert(group.group_id.clone(), (Instant::now() + kept, topics.clone()));
        topics
    }

    /// A member may not have committed yet.
    async fn assigned(&self, broker: &str, group: &ListedGroup) -> Result<Vec<String>> {
        let group_ids = vec![group.group_id.clone()];
        let names = |assignment: DescribedAssignment| assignment.topic_partitions.into_iter().map(|it| it.topic_name);
        Ok(match group.group_type.to_lowercase().as_str() {
            "consumer" => {
                let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
                let found: ConsumerGroupDescribeResponse =
                    self.call(broker, (apis::CONSUMER_GROUP_DESCRIBE, 0..=1), &request).await?;
                found.groups.into_iter().flat_map(|it| it.members).flat_map(|it| names(it.target_assignment)).collect()
            }
            "share" => {
                let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
                let found: ShareGroupDescribeResponse =
                    self.call(broker, (apis::SHARE_GROUP_DESCRIBE, 1..=1), &request).await?;
                found.groups.into_iter().flat_map(|it| it.members).flat_map(|it| it.subscribed_topic_names).collect()
            }
            _ => {
                let request = DescribeGroupsRequest { groups: group_ids, ..Default::default() };
                let found: DescribeGroupsResponse = self.call(broker, (apis::DESCRIBE_GROUPS, 0..=5), &request).await?;
                let members = found.groups.into_iter().flat_map(|it| it.members);
                members.flat_map(|it| assigned(&it.member_assignment)).map(|(topic, _)| topic).collect()
            }
        })
    }

    /// In the order of `names`. Kafka before 3.0 takes one group in a request.
    async fn committed(
        &self,
        broker: &str,
        names: &[String],
        topics: &Pattern,
        require_stable: bool,
    ) -> Result<Vec<Result<SourceGroup>>> {
        let takes_many = self.serves(broker, &(apis::OFFSET_FETCH, 8..=8));
        let requests = names.chunks(if takes_many { GROUPS_AT_ONCE } else { 1 }).map(async |names| {
            let groups = names.iter().map(|name| OffsetFetchGroup { group_id: name.clone(), ..Default::default() });
            let request = OffsetFetchRequest {
                group_id: names[0].clone(),
                topics: None,
                groups: groups.collect(),
                require_stable,
            };
            let OffsetFetchResponse { topics, error_code, groups, .. } =
                self.call(broker, (apis::OFFSET_FETCH, if takes_many { 8..=8 } else { 7..=7 }), &request).await?;
            Ok::<_, Failure>(if takes_many {
                groups
            } else {
                vec![OffsetFetchedGroup { group_id: request.group_id, topics, error_code }]
            })
        });
        let mut fetched = BTreeMap::from_iter(
            try_join_all(requests).await?.into_iter().flatten().map(|it| (it.group_id.clone(), it)),
        );
        let omitted = |name| Failure::unavailable(format!("the source has not described group {name:?}"));
        Ok(names
            .iter()
            .map(|name| SourceGroup::of(name, fetched.remove(name).ok_or_else(|| omitted(name)), topics))
            .collect())
    }
}
