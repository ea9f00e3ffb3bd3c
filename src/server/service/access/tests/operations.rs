//! Each operation asks for the right that `docs/security.md` names, whichever protocol calls it.

use super::*;
use crate::service::consumers::{Claim, JoinRequest, PartitionOffset};
use crate::service::{AppendRequest, KeysAt, LocalKeys, PlainRecord, Position, ReadRequest, Target, VerifyRequest};
use crate::stub::at_once;
use crate::stub::callers::KEYS;
use crate::stub::serving::small;
use balsa_client::{AppendConditions, LogPiece, NewTopic, NodeMark, ReadFrom};
use balsa_common::ids::{LogIndex, NodeId, Offset, ProducerId, Revision};
use balsa_state::catalog::{CatalogCommand, ConfigureTopic, SettingsChange, TopicDefaults};
use balsa_state::keys::{RangeRequest, TxnOperation, TxnRequest};
use std::future::Future;
use std::time::Duration;

/// A node with the topic `t`, its partition, and `ann` with these rights.
async fn ann_with(rights: impl Into<Vec<AccessChange>>) -> (ServingNode, Target, Service) {
    let stub = guarded(rights).await;
    stub.topic("t", 1, 1);
    stub.coordinate();
    let (target, ann) = (stub.service.target_for(Operation::Read, "t", 0).await.unwrap(), stub.user("ann").await);
    (stub, target, ann)
}

/// The operation is refused at once, for want of this right.
#[track_caller]
fn needs<T, E: ToString>(right: &str, operation: impl Future<Output = Result<T, E>>) {
    let refusal = futures::FutureExt::now_or_never(operation).expect("it waits for nothing").err();
    assert_eq!(refusal.map(|error| error.to_string()), Some(format!("user ann may not {right}")));
}

#[tokio::test]
async fn records_are_written_read_and_trimmed_each_by_its_own_right() {
    let (_stub, target, ann) = ann_with([]).await;
    let (write, read, conditions) = ("write topic 't'", "read topic 't'", AppendConditions::default);
    let record = || [PlainRecord { key: None, value: None, headers: Vec::new(), timestamp: None }].into_iter();
    needs(
        write,
        ann.appends().append(AppendRequest {
            topic: "t".into(),
            partition: 0,
            batch: small(1),
            conditions: conditions(),
            input_digest: None,
        }),
    );
    for partition in [None, Some(0)] {
        needs(write, ann.appends().append_records("t".into(), partition, record(), conditions(), None));
    }
    needs(write, ann.appends().produce(&target, small(1)));
    needs(write, ann.appends().raise_fence(&target, ("f".into(), 1)));
    needs(write, ann.appends().open_session(&target, String::new()));
    needs(write, ann.appends().close_session(&target, ProducerId(1), 0));
    needs("idempotent-write cluster", ann.appends().new_producer());
    needs("delete topic 't'", ann.appends().trim(&target, Offset(0)));
    needs("delete topic 't'", ann.topics().request_compaction(&target));
    needs("describe topic 't'", ann.topics().compaction_report(&target));

    let from = ReadFrom::Earliest;
    needs(
        read,
        ann.reads().read(
            target.clone(),
            ReadRequest {
                from,
                follow: false,
                count_max: None,
                stale: true,
                bytes_max: 0,
                bookmark: None,
                accepts_gaps: false,
                accepts_sparse_batches: false,
                accepts_large_batches: false,
            },
        ),
    );
    needs(read, ann.reads().fetch(target.clone(), (from, None), true, 0, Duration::ZERO));
    let positions = [Position {
        target,
        offset: Offset(0),
        bytes_max: 1,
        is_known: None,
        follower_term: None,
        reads_committed: false,
    }];
    needs(read, async { ann.reads().read_all(&positions, 1, 1, Duration::from_secs(60)).await.remove(0) });
}

#[tokio::test]
async fn partitions_take_the_right_to_alter_a_topic_and_settings_that_to_alter_its_configs() {
    let (stub, _, ann) = ann_with([]).await;
    let (configs, change) = ("alter-configs topic 't'", SettingsChange::default());
    let configure = || ConfigureTopic { name: "t".into(), ..ConfigureTopic::default() };
    needs("create topic 'u'", ann.topics().create_topic("u", &NewTopic::default(), Default::default()));
    needs("create topic 't'", ann.topics().topic_for(Operation::Create, "t"));
    needs("describe-configs topic 't'", ann.topics().topic_for(Operation::DescribeConfigs, "t"));
    needs("alter topic 't'", ann.topics().alter_topic("t", Some(2), None));
    needs(configs, ann.topics().alter_topic("t", None, Some(700)));
    needs(configs, ann.topics().set_topic("t", change));
    needs(configs, ann.topics().configure_topic(configure()));
    needs("describe topic 't'", ann.topics().alter_and_set_topic("t", None, None, change));
    needs("delete topic 't'", ann.topics().delete_topic("t", true));
    assert_eq!((ann.topics().topic_named([b't'; 16]), ann.topics().list_topics().await.unwrap().len()), (None, 0));

    stub.change_rights([grant("ann", Operation::Alter, Kind::Topic, "t")]).await;
    needs(configs, ann.topics().alter_topic("t", Some(2), Some(700)));
    needs(configs, ann.topics().alter_and_set_topic("t", Some(2), None, change));
    assert_eq!(
        (ann.topics().topic_named([b't'; 16]), ann.topics().list_topics().await.unwrap().len()),
        (Some("t".into()), 1)
    );
    assert!(stub.proposed(GroupId::CATALOG).is_empty());
}

#[tokio::test]
async fn who_may_create_in_the_cluster_keeps_the_settings_of_a_new_topic_and_changes_none_later() {
    let (_stub, _, ann) = ann_with([grant("ann", Operation::Create, Kind::Cluster, "*")]).await;
    let kept = [("cleanup.policy".into(), Some("delete".into()))].into();
    let configure = ConfigureTopic { name: "t".into(), kept, ..ConfigureTopic::default() };
    needs("alter-configs topic 't'", ann.topics().configure_topic(configure));
    assert_eq!(outcome(ann.topics().topic_for(Operation::Create, "t").await), "ok");
}

#[tokio::test]
async fn the_cluster_is_looked_at_by_one_right_and_changed_by_another() {
    let (stub, target, ann) = ann_with([]).await;
    let (describe, alter, node) = ("describe cluster", "alter cluster", NodeId(1));
    let stretch = VerifyRequest { after: LogIndex(1), through: LogIndex(2), known: None };
    needs(describe, ann.nodes().layout());
    needs(describe, ann.monitoring().holdings(false));
    needs(describe, ann.verification().verify(target.group(), stretch));
    needs(describe, ann.recovery().accounts(0));
    needs(describe, ann.access().refusals(true));
    needs(describe, ann.access().await_access(Revision::ZERO));
    needs(describe, ann.target_in_cluster(Operation::Describe, "t", 0));

    stub.change_rights([grant("ann", Operation::Describe, Kind::Cluster, "*")]).await;
    for dry_run in [true, false] {
        needs(alter, ann.nodes().mark_node(node, None, NodeMark::Draining, dry_run, false));
        needs(alter, ann.nodes().move_partition(&target, &[node], dry_run));
        needs(alter, ann.nodes().set_replication("t", 1, dry_run));
    }
    needs(alter, ann.nodes().transfer_leader(&target, node));
    needs(alter, ann.recovery().recover_partition(("t", 0), None));
    needs("backup cluster", ann.backups().copy_log(target.group(), LogPiece::Oldest));
    needs(alter, ann.recovery().accounts(1));
    needs(alter, ann.access().change_access(Vec::new()));
    needs(alter, ann.topics().delete_topic(":consumers", true));
    needs(alter, ann.nodes().join(crate::service::tests::newcomer(2)));
    needs("alter-configs cluster", ann.topics().set_topic_defaults(TopicDefaults::default()));
    needs("alter-configs cluster", ann.topics().check_copy_limit(0));

    stub.change_rights([grant("ann", Operation::Alter, Kind::Cluster, "*")]).await;
    assert_eq!(outcome(ann.nodes().set_replication("t", 1, true).await), "ok", "it needs no right on the topic");
}

#[tokio::test]
async fn a_consumer_group_is_joined_described_and_deleted_each_by_its_own_right() {
    let (stub, _, ann) = ann_with([]).await;
    let (read, claim) = ("read group 'g'", Claim { member: "m", instance: "", generation: 1 });
    needs(read, ann.consumer_groups().join_group("g", JoinRequest::default()));
    needs(read, ann.consumer_groups().sync_group("g", claim, Vec::new()));
    needs(read, ann.consumer_groups().heartbeat("g", claim));
    needs(read, ann.consumer_groups().leave_group("g", "m", ""));
    needs(read, ann.consumer_groups().commit_offsets("g", Some(claim), Vec::new()));
    needs(read, ann.consumer_groups().set_offsets("g", Vec::new()));
    needs("describe group 'g'", ann.consumer_groups().committed_offsets("g"));
    needs("describe group 'g'", ann.consumer_groups().consumer_group("g"));
    needs("delete group 'g'", ann.consumer_groups().delete_group("g"));
    needs("delete group 'g'", ann.consumer_groups().delete_offsets("g", &[]));

    stub.change_rights([
        grant("ann", Operation::Delete, Kind::Group, "g"),
        grant("ann", Operation::Read, Kind::Topic, "t"),
    ])
    .await;
    needs("read topic 'u'", ann.consumer_groups().delete_offsets("g", &[("t".into(), 0), ("u".into(), 0)]));
}

#[tokio::test]
async fn offsets_and_groups_are_shown_as_far_as_the_caller_may_describe_them() {
    let rights = [(Kind::Cluster, "*"), (Kind::Group, "hers"), (Kind::Topic, "t")];
    let (stub, target, ann) = ann_with(rights.map(|(kind, name)| grant("ann", Operation::Describe, kind, name))).await;
    stub.topic("u", 1, 1);
    stub.set_figures(Vec::new());
    let at = |topic: &str| PartitionOffset {
        topic: topic.into(),
        partition: 0,
        offset: Some(Offset(4)),
        epoch: 2,
        text: "".into(),
    };
    for group in ["hers", "hidden"] {
        stub.service.consumer_groups().set_offsets(group, vec![at("t"), at("u")]).await.unwrap();
    }
    let nothing_read = PartitionOffset { partition: 1, offset: None, ..at("t") };
    stub.change(CatalogCommand::AlterTopic { name: "t".into(), partitions: Some(2), batch_bytes_max: None });
    stub.service.consumer_groups().set_offsets("hers", vec![nothing_read.clone()]).await.unwrap();
    let held = at_once(ann.monitoring().holdings(true)).await.unwrap().consumers;
    let held = Vec::from_iter(held.into_iter().map(|group| (group.name, group.offsets)));
    assert_eq!(held, [("hers".into(), [(target.group(), Some(Offset(4)))].into())]);
    assert_eq!(ann.consumer_groups().committed_offsets("hers").await.unwrap(), [at("t"), nothing_read]);
    let groups = ann.consumer_groups().list_groups().await.unwrap();
    assert_eq!(Vec::from_iter(groups.iter().map(|group| &*group.name)), ["hers"]);
}

/// A transaction that puts the key `k` under a lease.
fn put_under(lease: i64) -> TxnRequest {
    let mut operation = TxnOperation::RequestPut(Default::default());
    if let TxnOperation::RequestPut(put) = &mut operation {
        (put.key, put.lease) = ("k".into(), lease);
    }
    let mut request = TxnRequest { success: vec![Default::default()], ..TxnRequest::default() };
    request.success[0].request = Some(operation);
    request
}

async fn keys_of(caller: &Service) -> LocalKeys {
    let Ok(KeysAt::Here(keys)) = caller.keys().locate_keys(false).await else { panic!("they are here") };
    keys
}

#[tokio::test]
async fn keys_are_read_by_a_right_on_the_whole_range_and_a_lease_is_looked_at_by_a_user() {
    let stub = ServingNode::with_keys(1).await;
    stub.administer([grant("ann", Operation::Read, Kind::Keys, "a"), SwitchKeys(true)]).await;
    let keys = keys_of(&stub.user("ann").await).await;
    for (key, range_end, is_permitted) in [("a", "", true), ("b", "", false), ("a", "b", false)] {
        for serializable in [false, true] {
            let range =
                RangeRequest { key: key.into(), range_end: range_end.into(), serializable, ..Default::default() };
            assert_eq!(keys.range(&range).await.err().map(|error| error.is_denial()), (!is_permitted).then_some(true));
        }
    }
    assert_eq!(outcome(stub.service.of_nobody().access().permit_lease(Operation::Read, &keys.local(), 7)), NO_NAME);
}

#[tokio::test]
async fn a_majority_is_asked_for_the_keys_of_a_lease_only_if_they_could_change_the_verdict() {
    let stub = ServingNode::with_keys(1).await;
    stub.administer([grant("ann", Operation::Write, Kind::Keys, "k")]).await;
    stub.set_majority(KEYS, false);
    for (are_on, user, lease, asks) in
        [(false, "ann", 7, false), (true, "ann", 7, true), (true, "ann", 0, false), (true, "admin", 7, false)]
    {
        stub.change_rights([SwitchKeys(are_on)]).await;
        let judged = keys_of(&stub.user(user).await).await.permit_transaction(&put_under(lease)).await;
        assert_eq!(judged.err().map(|error| error.is_denial()), asks.then_some(false), "{are_on} {user} {lease}");
    }
}

#[tokio::test]
async fn the_permission_for_backups_reaches_neither_users_nor_the_entries_of_the_catalog() {
    let (_stub, _, ann) = ann_with([grant("ann", Operation::Backup, Kind::Cluster, "*")]).await;
    needs("alter cluster", ann.access().change_access(Vec::new()));
    for piece in [
        LogPiece::Oldest,
        LogPiece::Frames { from: LogIndex(2), end: LogIndex(9) },
        LogPiece::Snapshot { index: LogIndex(1), position: 0 },
    ] {
        let refusal = outcome(ann.backups().copy_log(GroupId::CATALOG, piece).await);
        assert!(refusal.starts_with("only the newest snapshot"), "{refusal}");
    }
}

#[tokio::test]
async fn all_of_the_cluster_without_alter_allows_no_backup() {
    let alter = crate::stub::callers::right("ann", Operation::Alter, Kind::Cluster, "*");
    let denied = AccessChange::Grant(balsa_access::Right { denies: true, ..alter });
    let (_stub, target, ann) = ann_with([grant("ann", Operation::All, Kind::Cluster, "*"), denied]).await;
    needs("backup cluster", ann.backups().copy_log(target.group(), LogPiece::Oldest));
}
