//! Settings of topics, groups and nodes, in Kafka's names.

use super::client::*;
use balsa_access::{Kind, Operation};
use balsa_common::ids::NodeId;
use balsa_state::catalog::{CatalogCommand, TopicDefaults};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const OF_GROUP: i8 = 32;

async fn describe(client: &mut Client, resource_type: i8, name: &str, keys: Option<&[&str]>) -> DescribedConfigs {
    let resource =
        DescribeConfigsResource { resource_type, resource_name: name.into(), configuration_keys: keys.map(texts) };
    let described =
        client.ask(DescribeConfigsRequest { resources: vec![resource], ..Default::default() }).await.results.remove(0);
    assert_eq!((described.resource_type, &*described.resource_name), (resource_type, name));
    described
}

fn line(config: &DescribedConfig) -> String {
    format!("{}={}", config.name, config.value.as_deref().unwrap())
}

/// What a topic shows as set on it.
async fn set_on(client: &mut Client, topic: &str) -> Vec<String> {
    describe(client, TOPIC, topic, None).await.configs.iter().filter(|it| it.config_source == 1).map(line).collect()
}

/// `name=value` sets, `name` deletes, and `name+value` appends.
fn changing(topic: &str, changes: &[&str]) -> IncrementalResource {
    let configs = changes.iter().map(|change| {
        let (name, value) = change.split_once(['=', '+']).unwrap_or((change, "ignored"));
        let config_operation = if change.contains('=') { 0 } else { 1 + i8::from(change.contains('+')) };
        ConfigOperation { name: name.into(), config_operation, value: Some(value.into()) }
    });
    IncrementalResource { resource_type: TOPIC, resource_name: topic.into(), configs: configs.collect() }
}

async fn change(client: &mut Client, topic: &str, changes: &[&str]) -> i16 {
    let request = IncrementalAlterConfigsRequest { resources: vec![changing(topic, changes)], validate_only: false };
    client.ask(request).await.responses[0].error_code
}

async fn with_topics() -> (ServingNode, Client) {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    node.topic("u", 1, 1);
    let client = Client::of(&node);
    (node, client)
}

const SOME: [&str; 5] = [
    "retention.ms=5",
    "retention.bytes=6",
    "max.message.bytes=700",
    "message.timestamp.type=LogAppendTime",
    "segment.ms=8",
];

#[tokio::test]
async fn a_new_topic_shows_defaults_with_their_types() {
    let (_node, mut client) = with_topics().await;
    let all = describe(&mut client, TOPIC, "t", None).await.configs;
    assert!(all.iter().all(|config| config.config_source == 5 && !config.read_only && !config.is_sensitive));
    assert_eq!(all.len(), 37);
    assert_eq!(describe(&mut client, TOPIC, "t", Some(&[])).await.configs, all);
    let expected = [
        ("retention.ms=-1", 5),
        ("retention.bytes=-1", 5),
        ("max.message.bytes=1048576", 3),
        ("message.timestamp.type=CreateTime", 2),
        ("compression.type=producer", 2),
        ("min.cleanable.dirty.ratio=0.5", 6),
        ("min.insync.replicas=2", 3),
        ("segment.bytes=1073741824", 3),
        ("unclean.leader.election.enable=false", 1),
        ("cleanup.policy=delete", 7),
    ];
    let keys = expected.map(|(line, _)| line.split_once('=').unwrap().0);
    let some = describe(&mut client, TOPIC, "t", Some(&keys)).await.configs;
    let some: Vec<_> = some.iter().map(|config| (line(config), config.config_type)).collect();
    assert_eq!(some, expected.map(|(line, kind)| (line.to_owned(), kind)));

    let lines: Vec<String> = all.iter().map(line).collect();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    assert_eq!(change(&mut client, "t", &lines).await, NONE, "tools copy what they were shown");
    assert!(describe(&mut client, TOPIC, "t", None).await.configs.iter().map(line).eq(lines));
}

/// As in the list of a topic's settings in Kafka's documentation.
#[tokio::test]
async fn settings_without_an_effect_show_kafkas_defaults() {
    const BY_TYPE: [(i8, &str); 4] = [
        (1, "preallocate=false remote.log.copy.disable=false remote.log.delete.on.disable=false remote.storage.enable=false"),
        (
            3,
            "compression.gzip.level=-1 compression.lz4.level=9 compression.zstd.level=3 index.interval.bytes=4096
             segment.index.bytes=10485760",
        ),
        (
            5,
            "delete.retention.ms=86400000 file.delete.delay.ms=60000 flush.messages=MAX flush.ms=MAX local.retention.bytes=-2
             local.retention.ms=-2 max.compaction.lag.ms=MAX message.timestamp.after.max.ms=MAX
             message.timestamp.before.max.ms=MAX min.compaction.lag.ms=0 segment.jitter.ms=0 segment.ms=604800000",
        ),
        (7, "follower.replication.throttled.replicas= leader.replication.throttled.replicas="),
    ];
    let (_node, mut client) = with_topics().await;
    let all = describe(&mut client, TOPIC, "t", None).await.configs;
    for (kind, settings) in BY_TYPE {
        for setting in settings.replace("MAX", &i64::MAX.to_string()).split_whitespace() {
            assert!(all.iter().any(|config| line(config) == setting && config.config_type == kind), "{setting}");
        }
    }
}

#[tokio::test]
async fn a_value_is_taken_or_refused_with_all_others_of_its_request() {
    for (wanted, shown) in [
        ("retention.ms=0", Some(&["retention.ms=0"][..])),
        ("retention.ms= 7 ", Some(&["retention.ms=7"])),
        ("retention.ms=-1", Some(&["retention.ms=-1"])),
        ("retention.ms=-2", None),
        ("retention.bytes=9223372036854775807", Some(&["retention.bytes=9223372036854775807"])),
        ("retention.bytes=1k", None),
        ("max.message.bytes=1048575", Some(&["max.message.bytes=1048575"])),
        ("max.message.bytes=1048588", Some(&["max.message.bytes=1048588"])),
        ("max.message.bytes=16777216", Some(&["max.message.bytes=16777216"])),
        ("max.message.bytes=16777217", Some(&["max.message.bytes=16777216"])),
        ("max.message.bytes=2147483647", Some(&["max.message.bytes=16777216"])),
        ("max.message.bytes=2147483648", None),
        ("max.message.bytes=0", None),
        ("max.message.bytes=-1", None),
        ("message.timestamp.type=CreateTime", Some(&["message.timestamp.type=CreateTime"])),
        ("message.timestamp.type=Now", None),
        ("cleanup.policy=delete", Some(&["cleanup.policy=delete"])),
        ("cleanup.policy=compact", Some(&["cleanup.policy=compact"])),
        ("cleanup.policy=delete,compact", Some(&["cleanup.policy=delete,compact"])),
        ("cleanup.policy+compact", Some(&["cleanup.policy=delete,compact"])),
        ("delete.retention.ms=-1", None),
        ("remote.storage.enable=false", Some(&["remote.storage.enable=false"])),
        ("remote.storage.enable=true", None),
        ("min.insync.replicas=1", Some(&["min.insync.replicas=1"])),
        ("min.insync.replicas=2", Some(&["min.insync.replicas=2"])),
        ("min.insync.replicas=3", None),
        ("min.insync.replicas=0", None),
        ("preallocate=true", Some(&["preallocate=true"])),
        ("preallocate=True", Some(&["preallocate=true"])),
        ("cleanup.policy=", Some(&["cleanup.policy="])),
        ("max.decompressed.message.bytes=1048576", Some(&["max.decompressed.message.bytes=1048576"])),
        ("max.decompressed.message.bytes=1048575", None),
        ("preallocate=1", None),
        ("segment.bytes=2147483648", None),
        ("segment.ms=2147483648", Some(&["segment.ms=2147483648"])),
        ("segment.ms=0.5", None),
        ("min.cleanable.dirty.ratio=0.1", Some(&["min.cleanable.dirty.ratio=0.1"])),
        ("min.cleanable.dirty.ratio=half", None),
        ("no.such.setting=1", None),
        ("no.such.setting", Some(&[])),
    ] {
        let (_node, mut client) = with_topics().await;
        let code = change(&mut client, "t", &["flush.ms=3", wanted]).await;
        let (other, set): (Vec<_>, Vec<_>) =
            set_on(&mut client, "t").await.into_iter().partition(|it| it == "flush.ms=3");
        let expected = shown.map_or((INVALID_CONFIG, 0, vec![]), |shown| (NONE, 1, texts(shown)));
        assert_eq!((code, other.len(), set), expected, "{wanted}");
    }
}

#[tokio::test]
async fn an_incremental_change_leaves_what_it_does_not_name() {
    let (_node, mut client) = with_topics().await;
    assert_eq!(change(&mut client, "t", &SOME).await, NONE);
    assert_eq!((set_on(&mut client, "t").await, set_on(&mut client, "u").await), (texts(&SOME), vec![]));
    for (done, setting) in (1..).zip(SOME) {
        assert_eq!(change(&mut client, "t", &[setting.split_once('=').unwrap().0]).await, NONE);
        assert_eq!(set_on(&mut client, "t").await, SOME[done..]);
    }
}

#[tokio::test]
async fn the_older_request_resets_what_it_does_not_name_and_a_dry_run_changes_nothing() {
    let (_node, mut client) = with_topics().await;
    change(&mut client, "t", &SOME).await;
    let resources = [(TOPIC, "x", "1"), (BROKER, "t", "1"), (TOPIC, "u", "soon"), (TOPIC, "t", "3")];
    let expected = [UNKNOWN_TOPIC_OR_PARTITION, INVALID_REQUEST, INVALID_CONFIG, NONE];
    let check = |response: AlterConfigsResponse| {
        assert!(response
            .responses
            .iter()
            .map(|it| (it.resource_type, &*it.resource_name))
            .eq(resources.map(|it| (it.0, it.1))));
        assert_eq!(response.responses.iter().map(|it| it.error_code).collect::<Vec<_>>(), expected);
    };
    let incremental = resources.map(|(resource_type, name, value)| IncrementalResource {
        resource_type,
        ..changing(name, &[&format!("flush.ms={value}")])
    });
    let whole = resources.map(|(resource_type, name, value)| {
        let configs = vec![ConfigValue { name: "flush.ms".into(), value: Some(value.into()) }];
        AlterConfigsResource { resource_type, resource_name: name.into(), configs }
    });
    check(client.ask(IncrementalAlterConfigsRequest { resources: incremental.into(), validate_only: true }).await);
    check(client.ask(AlterConfigsRequest { resources: whole.to_vec(), validate_only: true }).await);
    assert_eq!(set_on(&mut client, "t").await, SOME);
    check(client.ask(AlterConfigsRequest { resources: whole.into(), validate_only: false }).await);
    assert_eq!(set_on(&mut client, "t").await, ["flush.ms=3"]);
}

#[tokio::test]
async fn a_node_shows_what_holds_for_new_topics_to_those_who_may_see_it() {
    let (node, mut client) = with_topics().await;
    let expected = |create: bool, partitions: u32| {
        let (create, partitions) =
            (format!("auto.create.topics.enable={create}"), format!("num.partitions={partitions}"));
        texts(&[
            &create,
            "inter.broker.protocol.version=3.9",
            &partitions,
            "message.max.bytes=1048576",
            "log.retention.ms=-1",
            "log.cleanup.policy=delete",
            "group.share.max.record.lock.duration.ms=3600000",
            "node.id=1",
            "transaction.max.timeout.ms=3600000",
        ])
    };
    let shown = describe(&mut client, BROKER, "1", None).await.configs;
    assert!(shown.iter().all(|config| config.read_only));
    let has_all = |shown: Vec<DescribedConfig>, lines: Vec<String>| {
        lines.iter().all(|it| shown.iter().any(|one| line(one) == *it))
    };
    assert!(has_all(shown, expected(false, 1)));
    let said = TopicDefaults { create_topics: Some(true), topic_partitions: Some(6) };
    node.change(CatalogCommand::SetDefaults { node: NodeId(0), said });
    assert!(has_all(describe(&mut client, BROKER, "1", None).await.configs, expected(true, 6)));

    let rights = [(Operation::DescribeConfigs, Kind::Topic, "x"), (Operation::Alter, Kind::Topic, "t")];
    let mut ann = Client::who_may(&node, &rights);
    for (kind, name, code) in [
        (TOPIC, "x", UNKNOWN_TOPIC_OR_PARTITION),
        (TOPIC, "t", TOPIC_AUTHORIZATION_FAILED),
        (BROKER, "1", CLUSTER_AUTHORIZATION_FAILED),
        (8, "1", INVALID_REQUEST),
    ] {
        let refused = describe(&mut ann, kind, name, None).await;
        assert_eq!((refused.error_code, refused.configs), (code, vec![]));
    }
    let dry = IncrementalAlterConfigsRequest { resources: vec![changing("t", &SOME)], validate_only: true };
    assert_eq!(ann.ask(dry).await.responses[0].error_code, TOPIC_AUTHORIZATION_FAILED);
}

#[tokio::test]
async fn either_bound_of_retention_alone_is_told_to_the_partitions() {
    let (node, mut client) = with_topics().await;
    let group = node.catalog().topic("t").unwrap().groups[0];
    for (setting, commands) in [("retention.bytes", 1), ("retention.ms", 1), ("segment.ms=8", 0)] {
        assert_eq!(
            (change(&mut client, "t", &[setting]).await, node.proposed(group).len()),
            (NONE, commands),
            "{setting}"
        );
    }
}

#[tokio::test]
async fn the_settings_of_a_node_have_their_types_and_are_defaults() {
    let (_node, mut client) = with_topics().await;
    let shown = describe(&mut client, BROKER, "1", None).await.configs;
    for DescribedConfig { name, value, config_type, config_source, .. } in &shown {
        let value = value.as_deref().unwrap();
        let is_of_type = match config_type {
            1 => value.parse::<bool>().is_ok(),
            3 => value.parse::<i32>().is_ok(),
            4 => value.parse::<i16>().is_ok(),
            5 => value.parse::<i64>().is_ok(),
            6 => value.parse::<f64>().is_ok(),
            _ => [2, 7].contains(config_type),
        };
        assert!(is_of_type && *config_source == 5, "{name}={value}");
    }
    assert!(shown.len() > 60 && shown.is_sorted_by(|one, next| one.name < next.name));
}

#[tokio::test]
async fn a_new_topic_may_ask_for_larger_batches_than_are_in_effect() {
    let node = ServingNode::among(1).await;
    node.lead_new_partitions();
    let mut client = Client::of(&node);
    let configs = vec![ConfigValue { name: "max.message.bytes".into(), value: Some("52428800".into()) }];
    let topic =
        CreatableTopic { name: "t".into(), num_partitions: 1, replication_factor: 1, configs, ..Default::default() };
    let created = client.ask(CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await;
    assert_eq!(created.topics[0].error_code, NONE);
    let shown = describe(&mut client, TOPIC, "t", Some(&["max.message.bytes"])).await.configs.remove(0);
    assert_eq!(line(&shown), "max.message.bytes=16777216");
    assert!(shown.documentation.is_some_and(|text| text.contains("16 MiB")));
}

#[tokio::test]
async fn a_refused_setting_is_told_what_would_be_taken() {
    let (_node, mut client) = with_topics().await;
    for (wanted, why) in [
        ("retention.ms=-2", r#"retention.ms cannot be "-2": use a number, or -1 for no limit"#),
        ("max.message.bytes=0", "max.message.bytes is 0; 1 to 2147483647 are allowed"),
        ("message.timestamp.type=Now", r#"message.timestamp.type must be CreateTime or LogAppendTime, not "Now""#),
        ("cleanup.policy=shred", r#"cleanup.policy cannot be "shred": use compact, delete, or both with a comma"#),
        ("flush.ms+1", "cannot append to or subtract from flush.ms: it is not a list"),
        ("remote.storage.enable=true", "the cluster has no archive; run `balsa archive enable s3://BUCKET/PATH` first"),
        (
            "min.insync.replicas=3",
            "min.insync.replicas=3 needs a replication factor of at least 4, not 1: a write waits for a majority of the replicas",
        ),
        ("preallocate=1", r#"preallocate cannot be "1""#),
        ("no.such.setting=1", r#"there is no setting "no.such.setting""#),
    ] {
        let request =
            IncrementalAlterConfigsRequest { resources: vec![changing("t", &[wanted])], validate_only: false };
        assert_eq!(client.ask(request).await.responses[0].error_message.as_deref(), Some(why));
    }
}

#[tokio::test]
async fn min_insync_replicas_is_at_most_a_majority_and_keeps_the_replication_factor_from_falling() {
    let node = ServingNode::among(7).await;
    node.lead_new_partitions();
    let mut client = Client::of(&node);
    for (replication_factor, most) in [(-1, 2), (3, 2), (4, 3), (5, 3), (7, 4)] {
        let name = format!("t{replication_factor}");
        for (wanted, validate_only, code) in
            [(most + 1, true, INVALID_CONFIG), (most + 1, false, INVALID_CONFIG), (most, false, NONE)]
        {
            let configs = vec![ConfigValue { name: "min.insync.replicas".into(), value: Some(wanted.to_string()) }];
            let topic = CreatableTopic {
                name: name.clone(),
                num_partitions: 1,
                replication_factor,
                configs,
                ..Default::default()
            };
            let request = CreateTopicsRequest { topics: vec![topic], validate_only, ..Default::default() };
            assert_eq!(client.ask(request).await.topics[0].error_code, code, "{wanted} in {name}");
        }
        for (wanted, code) in [(1, NONE), (most, NONE), (most + 1, INVALID_CONFIG)] {
            assert_eq!(change(&mut client, &name, &[&format!("min.insync.replicas={wanted}")]).await, code, "{name}");
        }
        assert_eq!(set_on(&mut client, &name).await, [format!("min.insync.replicas={most}")]);
    }
    let nodes = node.service.nodes();
    nodes.set_replication("t5", 4, false).await.expect("three are a majority of four");
    let refused = nodes.set_replication("t5", 3, false).await.expect_err("a write would wait for two");
    assert!(refused.to_string().contains("min.insync.replicas=3"), "{refused}");
    assert_eq!(change(&mut client, "t5", &["min.insync.replicas"]).await, NONE);
    nodes.set_replication("t5", 1, false).await.expect("the setting is gone");
}

const TIMES: [&str; 2] = ["consumer.heartbeat.interval.ms=7000", "consumer.session.timeout.ms=8000"];

async fn change_group(client: &mut Client, group: &str, changes: &[&str], validate_only: bool) -> AlteredConfigs {
    let resources = vec![IncrementalResource { resource_type: OF_GROUP, ..changing(group, changes) }];
    client.ask(IncrementalAlterConfigsRequest { resources, validate_only }).await.responses.remove(0)
}

/// The settings of group `g` from one source: 5 is the default, and 8 the group.
async fn group_shows(client: &mut Client, source: i8) -> Vec<String> {
    let configs = describe(client, OF_GROUP, "g", None).await.configs;
    configs.iter().filter(|it| it.config_source == source).map(line).collect()
}

#[tokio::test]
async fn a_group_that_does_not_exist_takes_all_settings_or_none() {
    let (_node, mut client) = with_topics().await;
    assert_eq!(change_group(&mut client, "g", &TIMES, true).await.error_code, NONE);
    let defaults = [
        "consumer.assignment.interval.ms=1000",
        "consumer.assignor.offload.enable=true",
        "consumer.heartbeat.interval.ms=5000",
        "consumer.session.timeout.ms=45000",
        "errors.deadletterqueue.copy.record.enable=false",
        "errors.deadletterqueue.topic.name=",
        "errors.drop.failed.records.enable=false",
        "share.assignment.interval.ms=1000",
        "share.assignor.offload.enable=true",
        "share.auto.offset.reset=earliest",
        "share.delivery.count.limit=5",
        "share.heartbeat.interval.ms=5000",
        "share.isolation.level=read_committed",
        "share.partition.max.record.locks=2000",
        "share.record.lock.duration.ms=30000",
        "share.renew.acknowledge.enable=true",
        "share.session.timeout.ms=45000",
    ];
    assert_eq!(group_shows(&mut client, 5).await, defaults);
    assert_eq!(change_group(&mut client, "g", &TIMES, false).await.error_code, NONE);
    for (wanted, why) in [
        ("consumer.session.timeout.ms=7000", "must be below"),
        ("consumer.session.timeout.ms=1800001", "from 6000 to 1800000"),
        ("consumer.heartbeat.interval.ms=99", "from 100"),
        ("consumer.heartbeat.interval.ms+100", "list"),
        ("consumer.assignor.offload.enable=1", "true or false"),
        ("share.auto.offset.reset=none", "by_duration"),
        ("share.isolation.level=serializable", "read_committed"),
        ("share.heartbeat.interval.ms=45000", "must be below share.session"),
        ("share.delivery.count.limit=0", "from 1 to 100"),
        ("share.partition.max.record.locks=10001", "from 1 to 10000"),
        ("share.record.lock.duration.ms=999", "from 1000 to 3600000"),
        ("errors.deadletterqueue.topic.name=:keys", "contains ':'"),
        ("errors.deadletterqueue.topic.name=__dead", "start with __"),
        ("streams.num.standby.replicas=1", "not supported"),
        ("retention.ms=1", "no group setting"),
    ] {
        let refused = change_group(&mut client, "g", &[defaults[0], wanted], false).await;
        assert_eq!(refused.error_code, INVALID_CONFIG, "{wanted}");
        assert!(refused.error_message.unwrap().contains(why), "{wanted}");
    }
    assert_eq!(change_group(&mut client, "", &TIMES, false).await.error_code, INVALID_REQUEST);
    assert_eq!(group_shows(&mut client, 8).await, TIMES);
    change_group(&mut client, "g", &["consumer.session.timeout.ms"], false).await;
    assert_eq!(group_shows(&mut client, 8).await, TIMES[..1]);

    let configs = vec![ConfigValue { name: "consumer.assignor.offload.enable".into(), value: Some(" FALSE".into()) }];
    let resources = vec![AlterConfigsResource { resource_type: OF_GROUP, resource_name: "g".into(), configs }];
    client.ask(AlterConfigsRequest { resources, validate_only: false }).await;
    assert_eq!(group_shows(&mut client, 8).await, ["consumer.assignor.offload.enable=false"]);
}

#[tokio::test]
async fn group_settings_need_their_own_permissions_and_level_4() {
    let node = ServingNode::among(1).await;
    let rights = [
        (Operation::AlterConfigs, Kind::Group, "a"),
        (Operation::DescribeConfigs, Kind::Group, "d"),
        (Operation::Read, Kind::Group, "r"),
    ];
    let (mut ann, denied) = (Client::who_may(&node, &rights), GROUP_AUTHORIZATION_FAILED);
    for (group, described, altered) in [("a", NONE, NONE), ("d", NONE, denied), ("r", denied, denied)] {
        assert_eq!(describe(&mut ann, OF_GROUP, group, None).await.error_code, described, "{group}");
        assert_eq!(change_group(&mut ann, group, &TIMES, true).await.error_code, altered, "{group}");
    }
}

#[tokio::test]
async fn sending_dead_letters_to_a_topic_needs_write_on_it() {
    let node = ServingNode::among(1).await;
    change_group(&mut Client::of(&node), "g", &["errors.deadletterqueue.topic.name=theirs"], false).await;
    let rights = [(Operation::AlterConfigs, Kind::Group, "g"), (Operation::Write, Kind::Topic, "hers")];
    let mut ann = Client::who_may(&node, &rights);
    for (change, code) in [
        ("topic.name=other", TOPIC_AUTHORIZATION_FAILED),
        ("copy.record.enable=TRUE", TOPIC_AUTHORIZATION_FAILED),
        ("copy.record.enable=false", NONE),
        ("topic.name=", NONE),
        ("topic.name=hers", NONE),
        ("copy.record.enable=true", NONE),
    ] {
        let change = format!("errors.deadletterqueue.{change}");
        assert_eq!(change_group(&mut ann, "g", &[change.as_str()], false).await.error_code, code, "{change}");
    }
}

#[tokio::test]
async fn health_checks_find_replica_counts_that_the_cluster_can_meet() {
    let names = ["default.replication.factor", "min.insync.replicas", "offsets.topic.replication.factor"];
    for (nodes, expected) in [(1, ["1", "1", "1"]), (2, ["2", "2", "1"]), (3, ["3", "2", "3"]), (6, ["3", "2", "5"])] {
        let node = ServingNode::among(nodes).await;
        let shown = describe(&mut Client::of(&node), BROKER, "1", Some(&names)).await.configs;
        assert_eq!(Vec::from_iter(shown.into_iter().filter_map(|config| config.value)), expected);
    }
}
