//! Random requests on topics and groups under random rights, held against a slow model.
//!
//! Kafka's requests name several topics at once, and each is judged by itself. What counts is what an answer shows and what
//! the administrator finds changed, not its codes.

use super::caller::{base64, Caller, Kafka};
use super::cases::kafka::{commit, fetch, produce};
use super::rows::{right, user};
use crate::support::secure::Secure;
use crate::support::seeds;
use balsa::access::{AccessChange, Right};
use balsa::kafka::apis::{FETCH, METADATA, OFFSET_COMMIT, PRODUCE};
use balsa::kafka::messages::*;
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};
use serde_json::{json, Value};
use std::collections::BTreeSet;

const SEEDS: u64 = 20;
const USER: &str = "ann";
/// Of topics, and of groups.
const NAMES: [&str; 3] = ["a", "ab", "b"];

/// A right as `balsa grant` takes it, and whether it denies.
type Rule = ([&'static str; 3], bool);

fn may(rules: &BTreeSet<Rule>, wanted: &str, kind: &str, name: &str) -> bool {
    let says = |denies: bool, operations: &[&str]| {
        rules.iter().any(|([operation, of, names], is_denial)| {
            let has_name = names.strip_suffix('*').map_or(*names == name, |prefix| name.starts_with(prefix));
            *is_denial == denies && *of == kind && has_name && operations.contains(operation)
        })
    };
    let implying = if wanted == "describe" { &["read", "write", "delete", "alter"][..] } else { &[] };
    !says(true, &["all", wanted]) && says(false, &[&["all", wanted], implying].concat())
}

fn rules(rng: &mut StdRng) -> BTreeSet<Rule> {
    let mut rule = || {
        let operations = ["read", "read", "write", "write", "describe", "delete", "alter-configs", "all"];
        let words = [&operations[..], &["topic", "topic", "group"], &["a", "ab", "b", "a*", "ab*", "*"]];
        (words.map(|choices| *choices.choose(rng).unwrap()), rng.gen_ratio(1, 5))
    };
    (0..8).map(|_| rule()).collect()
}

fn to_rights(rules: &BTreeSet<Rule>) -> impl Iterator<Item = Right> + '_ {
    rules.iter().map(|(words, denies)| right(USER, &words.join(" "), *denies))
}

fn secret(topic: &str) -> String {
    format!("<the secret of {topic}>")
}

fn those(is_in: impl Fn(&str) -> bool) -> Vec<&'static str> {
    NAMES.into_iter().filter(|name| is_in(name)).collect()
}

async fn tails(administrator: &Caller) -> Vec<Value> {
    let mut tails = Vec::new();
    for topic in NAMES {
        tails.push(administrator.call("/balsa.v1.Log/Tail", &json!({"topic": topic})).await.unwrap()["tail"].take());
    }
    tails
}

/// The topics that have grown since they had these tails.
async fn grown(administrator: &Caller, before: &[Value]) -> Vec<&'static str> {
    let after = tails(administrator).await;
    (0..NAMES.len()).filter(|at| before[*at] != after[*at]).map(|at| NAMES[at]).collect()
}

/// The topics in which a caller sees that a group has this offset.
async fn at_offset(caller: &Caller, group: &str, offset: u64) -> Vec<&'static str> {
    let described = caller.call("/balsa.v1.Consumers/DescribeGroup", &json!({"name": group})).await.unwrap_or_default();
    let positions = described["group"]["positions"].as_array().cloned().unwrap_or_default();
    those(|topic| positions.contains(&json!({"topic": topic, "offset": offset.to_string()})))
}

/// What each protocol shows of the topics: their names by Kafka's and by gRPC, then their records.
async fn seen(ann: &Caller, kafka: &mut Kafka) -> [Vec<&'static str>; 4] {
    let metadata: MetadataResponse = kafka.ask(METADATA, &MetadataRequest::default()).await.unwrap();
    let listed = ann.call("/balsa.v1.Topics/ListTopics", &json!({})).await.unwrap().to_string();
    let fetched = format!("{:?}", kafka.ask::<FetchResponse>(FETCH, &fetch(&NAMES)).await.unwrap());
    let mut read = String::new();
    for topic in NAMES {
        read +=
            &format!("{:?}", ann.call("/balsa.v1.Records/ReadRecords", &json!({"topic": topic, "count_max": 1})).await);
    }
    [
        those(|topic| metadata.topics.iter().any(|one| one.name.as_deref() == Some(topic))),
        those(|topic| listed.contains(&format!("\"name\":\"{topic}\""))),
        those(|topic| fetched.contains(&secret(topic))),
        those(|topic| read.contains(&base64(secret(topic)))),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_requests_show_and_change_only_the_topics_that_random_rights_permit() {
    let secure = Secure::start("rights-topics", 1, "");
    let administrator = Caller::administrator(&secure).await;
    administrator.change(&user(USER)).await;
    let append = |topic: &str| json!({"topic": topic, "records": [{"value": base64(secret(topic))}]});
    for topic in NAMES {
        secure.administer(&format!("topic create {topic}"));
        administrator.call("/balsa.v1.Records/AppendRecords", &append(topic)).await.expect("a record");
    }
    super::cases::make_things(&administrator).await;
    let (ann, mut model, mut kinds) = (administrator.as_user(USER), BTreeSet::new(), BTreeSet::new());
    // One connection lasts through all changes.
    let mut kafka = ann.kafka().await;
    for seed in seeds::in_turn(SEEDS) {
        let mut rng = StdRng::seed_from_u64(seed);
        let old = std::mem::replace(&mut model, rules(&mut rng));
        let changes = to_rights(&old).map(AccessChange::Revoke).chain(to_rights(&model).map(AccessChange::Grant));
        administrator.change(&changes.collect::<Vec<_>>()).await;
        let story = format!("seed {seed}: {model:?}");
        let [described, readable, writable] =
            ["describe", "read", "write"].map(|operation| those(|topic| may(&model, operation, "topic", topic)));
        kinds.insert((readable.len(), writable.len()));

        let expected = [&described, &described, &readable, &readable].map(Vec::clone);
        assert_eq!(seen(&ann, &mut kafka).await, expected, "{story}");

        let before = tails(&administrator).await;
        kafka.ask::<ProduceResponse>(PRODUCE, &produce(&NAMES)).await.expect("an answer");
        assert_eq!(grown(&administrator, &before).await, writable, "{story}");
        let before = tails(&administrator).await;
        for topic in NAMES {
            let _ = ann.call("/balsa.v1.Records/AppendRecords", &append(topic)).await;
        }
        assert_eq!(grown(&administrator, &before).await, writable, "{story}");

        let (group, offset) = (*NAMES.choose(&mut rng).unwrap(), seed + 1);
        kafka.ask::<OffsetCommitResponse>(OFFSET_COMMIT, &commit(group, &NAMES, offset as i64)).await.unwrap();
        let committed = those(|topic| may(&model, "read", "group", group) && readable.contains(&topic));
        assert_eq!(at_offset(&administrator, group, offset).await, committed, "{story}");
        let sees = |topic: &str| may(&model, "describe", "group", group) && described.contains(&topic);
        assert_eq!(
            at_offset(&ann, group, offset).await,
            those(|topic| sees(topic) && committed.contains(&topic)),
            "{story}"
        );
    }
    assert!(seeds::first().is_some() || kinds.len() > 10, "the rights were too much alike: {kinds:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_rights_on_topics_reach_neither_keys_nor_positions() {
    let secure = Secure::start("rights-internal", 1, "");
    secure.add_user(USER, &["all topic *"]);
    let administrator = Caller::administrator(&secure).await;
    super::cases::make_things(&administrator).await;
    let (ann, before) = (administrator.as_user(USER), secure.administer("kv get /app/key"));
    for topic in [":keys", ":consumers"] {
        let batch = base64(super::cases::kafka::batch("x"));
        for (call, message) in [
            ("Log/Read", json!({"topic": topic, "earliest": true})),
            ("Records/ReadRecords", json!({"topic": topic})),
            ("Log/Append", json!({"topic": topic, "batch": batch})),
            ("Log/Trim", json!({"topic": topic, "offset": 1})),
            ("Log/RaiseFence", json!({"topic": topic, "fence": {"name": "f", "token": 1}})),
            ("Producers/OpenSession", json!({"topic": topic})),
            ("Topics/AlterTopic", json!({"name": topic, "retention": {"bytes": 1}})),
            ("Topics/AlterTopic", json!({"name": topic, "partitions": 2})),
            ("Topics/DeleteTopic", json!({"name": topic, "force": true})),
        ] {
            let answer = ann.call(&format!("/balsa.v1.{call}"), &message).await;
            assert!(answer.is_err(), "{call} {message}: {answer:?}");
        }
        let fetched: FetchResponse = ann.kafka().await.ask(FETCH, &fetch(&[topic])).await.expect("an answer");
        assert_ne!(fetched.responses[0].partitions[0].error_code, 0, "{fetched:?}");
    }
    assert_eq!(secure.administer("kv get /app/key"), before);
}
