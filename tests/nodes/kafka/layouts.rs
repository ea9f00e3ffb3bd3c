//! Every message lies in its bytes as Apache Kafka defines it, in every version that is served. The definitions are in the
//! jar of Kafka's clients; versions that newer ones have dropped are in that of 3.9. `layouts.txt` has their gist, for runs
//! without these jars.

use crate::support::{in_repository, tools};
use balsa::kafka::apis::{self, SERVED};
use balsa::kafka::codec::{Field, Reader, Writer};
use balsa::kafka::messages::*;
use bytes::{BufMut, Bytes};
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// Reads bytes as a message, and writes it again. What it holds is told in words.
type Check = fn(&Bytes, i16, bool) -> (Vec<u8>, String);

fn check<T: Field + std::fmt::Debug>(bytes: &Bytes, version: i16, is_flexible: bool) -> (Vec<u8>, String) {
    let message: T = match read(Reader::new(bytes.clone(), version, is_flexible)) {
        Ok(message) => message,
        Err(error) => return (Vec::new(), error.to_string()),
    };
    let mut into = Writer::new(version, is_flexible);
    message.write(&mut into);
    (into.finish().concat(), format!("{message:?}"))
}

macro_rules! messages {
    ($($key:ident $request:ident $response:ident,)*) => {
        [$((apis::$key, check::<$request> as Check, check::<$response> as Check)),*]
    };
}

const MESSAGES: [(i16, Check, Check); SERVED.len()] = messages! {
    PRODUCE ProduceRequest ProduceResponse,
    FETCH FetchRequest FetchResponse,
    LIST_OFFSETS ListOffsetsRequest ListOffsetsResponse,
    METADATA MetadataRequest MetadataResponse,
    OFFSET_COMMIT OffsetCommitRequest OffsetCommitResponse,
    OFFSET_FETCH OffsetFetchRequest OffsetFetchResponse,
    FIND_COORDINATOR FindCoordinatorRequest FindCoordinatorResponse,
    JOIN_GROUP JoinGroupRequest JoinGroupResponse,
    HEARTBEAT HeartbeatRequest HeartbeatResponse,
    LEAVE_GROUP LeaveGroupRequest LeaveGroupResponse,
    SYNC_GROUP SyncGroupRequest SyncGroupResponse,
    DESCRIBE_GROUPS DescribeGroupsRequest DescribeGroupsResponse,
    LIST_GROUPS ListGroupsRequest ListGroupsResponse,
    SASL_HANDSHAKE SaslHandshakeRequest SaslHandshakeResponse,
    API_VERSIONS ApiVersionsRequest ApiVersionsResponse,
    CREATE_TOPICS CreateTopicsRequest CreateTopicsResponse,
    DELETE_TOPICS DeleteTopicsRequest DeleteTopicsResponse,
    DELETE_RECORDS DeleteRecordsRequest DeleteRecordsResponse,
    INIT_PRODUCER_ID InitProducerIdRequest InitProducerIdResponse,
    OFFSET_FOR_LEADER_EPOCH EpochEndsRequest EpochEndsResponse,
    DESCRIBE_ACLS AclFilter DescribeAclsResponse,
    CREATE_ACLS CreateAclsRequest CreateAclsResponse,
    DELETE_ACLS DeleteAclsRequest DeleteAclsResponse,
    DESCRIBE_CONFIGS DescribeConfigsRequest DescribeConfigsResponse,
    ALTER_CONFIGS AlterConfigsRequest AlterConfigsResponse,
    ALTER_REPLICA_LOG_DIRS AlterLogDirsRequest AlterLogDirsResponse,
    DESCRIBE_LOG_DIRS DescribeLogDirsRequest DescribeLogDirsResponse,
    ELECT_LEADERS ElectLeadersRequest ElectLeadersResponse,
    ALTER_PARTITION_REASSIGNMENTS AlterReassignmentsRequest AlterReassignmentsResponse,
    LIST_PARTITION_REASSIGNMENTS ListReassignmentsRequest ListReassignmentsResponse,
    DESCRIBE_QUORUM DescribeQuorumRequest DescribeQuorumResponse,
    SASL_AUTHENTICATE SaslAuthenticateRequest SaslAuthenticateResponse,
    CREATE_PARTITIONS CreatePartitionsRequest CreatePartitionsResponse,
    DELETE_GROUPS DeleteGroupsRequest DeleteGroupsResponse,
    INCREMENTAL_ALTER_CONFIGS IncrementalAlterConfigsRequest AlterConfigsResponse,
    OFFSET_DELETE OffsetDeleteRequest OffsetDeleteResponse,
    DESCRIBE_CLIENT_QUOTAS DescribeQuotasRequest DescribeQuotasResponse,
    ALTER_CLIENT_QUOTAS AlterQuotasRequest AlterQuotasResponse,
    DESCRIBE_USER_SCRAM_CREDENTIALS DescribeCredentialsRequest DescribeCredentialsResponse,
    ALTER_USER_SCRAM_CREDENTIALS AlterCredentialsRequest AlterCredentialsResponse,
    DESCRIBE_CLUSTER DescribeClusterRequest DescribeClusterResponse,
    ADD_PARTITIONS_TO_TXN AddPartitionsToTxnRequest AddPartitionsToTxnResponse,
    ADD_OFFSETS_TO_TXN AddOffsetsToTxnRequest AddOffsetsToTxnResponse,
    END_TXN EndTxnRequest EndTxnResponse,
    WRITE_TXN_MARKERS WriteTxnMarkersRequest WriteTxnMarkersResponse,
    TXN_OFFSET_COMMIT TxnOffsetCommitRequest TxnOffsetCommitResponse,
    DESCRIBE_PRODUCERS DescribeProducersRequest DescribeProducersResponse,
    DESCRIBE_TRANSACTIONS DescribeTransactionsRequest DescribeTransactionsResponse,
    LIST_TRANSACTIONS ListTransactionsRequest ListTransactionsResponse,
    CONSUMER_GROUP_HEARTBEAT ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse,
    CONSUMER_GROUP_DESCRIBE ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse,
    LIST_CONFIG_RESOURCES ListConfigResourcesRequest ListConfigResourcesResponse,
    DESCRIBE_TOPIC_PARTITIONS DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse,
    SHARE_GROUP_HEARTBEAT ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse,
    SHARE_GROUP_DESCRIBE ShareGroupDescribeRequest ShareGroupDescribeResponse,
    SHARE_FETCH ShareFetchRequest ShareFetchResponse,
    SHARE_ACKNOWLEDGE ShareAcknowledgeRequest ShareAcknowledgeResponse,
    DESCRIBE_SHARE_GROUP_OFFSETS DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse,
    ALTER_SHARE_GROUP_OFFSETS AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse,
    DELETE_SHARE_GROUP_OFFSETS DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse,
};

/// Whether a range such as `1+`, `0-3`, `4` or `none` has a version.
fn has(range: &Value, version: i16) -> bool {
    let range = range.as_str().unwrap_or("none");
    let number = |text: &str| text.parse::<i16>().expect("a version");
    match (range.strip_suffix('+'), range.split_once('-')) {
        _ if range == "none" => false,
        (Some(from), _) => version >= number(from),
        (_, Some((from, to))) => (number(from)..=number(to)).contains(&version),
        _ => version == number(range),
    }
}

/// What a field is called in Rust.
fn name_of(field: &Value) -> String {
    // Members with `group.protocol=consumer` have an epoch there.
    let name = field["name"].as_str().expect("a name").trim_end_matches("OrMemberEpoch");
    let name = match name.trim_start_matches("V3AndBelow") {
        "PartitionErrorCode" => "ErrorCode",
        "Match" => "Name",
        "BatchIndexErrorMessage" => "Message",
        same => same,
    };
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

/// A message as a definition has it, with something else in each field.
struct Example<'a> {
    definition: &'a Value,
    version: i16,
    is_flexible: bool,
    /// What can be missing is.
    with_nulls: bool,
    bytes: Vec<u8>,
    count: u8,
    /// What the fields of numbers are called, and hold.
    numbers: Vec<String>,
    /// The same of texts.
    texts: Vec<String>,
}

impl Example<'_> {
    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }

    fn len(&mut self, len: Option<usize>, is_short: bool) {
        match (self.is_flexible, is_short) {
            (true, _) => self.varint(len.map_or(0, |len| len + 1)),
            (false, true) => self.bytes.put_i16(len.map_or(-1, |len| len as i16)),
            (false, false) => self.bytes.put_i32(len.map_or(-1, |len| len as i32)),
        }
    }

    fn number(&mut self, field: &Value, bytes: usize) {
        self.count = self.count % 120 + 1;
        self.bytes.extend(std::iter::repeat_n(0, bytes - 1));
        self.bytes.push(self.count);
        if !field["type"].as_str().expect("a type").starts_with("[]") {
            self.numbers.push(format!("{}: {}", name_of(field), self.count));
        }
    }

    fn fields(&mut self, fields: &[Value]) {
        let version = self.version;
        for field in fields.iter().filter(|field| has(&field["versions"], version)) {
            if !has(&field["taggedVersions"], version) {
                self.field(field, field["type"].as_str().expect("a type"));
            }
        }
        if self.is_flexible {
            self.bytes.push(0);
        }
    }

    fn field(&mut self, field: &Value, kind: &str) {
        let is_null = self.with_nulls && has(&field["nullableVersions"], self.version) && kind != "records";
        match kind {
            "bool" => self.bytes.push(1),
            "int8" => self.number(field, 1),
            "int16" | "uint16" => self.number(field, 2),
            "int32" => self.number(field, 4),
            "int64" | "float64" => self.number(field, 8),
            "uuid" => self.bytes.extend([7; 16]),
            "string" | "bytes" | "records" => {
                self.count = self.count % 120 + 1;
                let text = Some(format!("text {}", self.count)).filter(|_| !is_null);
                self.len(text.as_ref().map(String::len), kind == "string");
                if let Some(text) = text.as_ref().filter(|_| field["type"] == "string") {
                    self.texts.push(format!("{}: {text:?}", name_of(field)));
                }
                self.bytes.extend(text.unwrap_or_default().as_bytes());
            }
            _ => match kind.strip_prefix("[]") {
                Some(_) if is_null => self.len(None, false),
                Some(element) => {
                    self.len(Some(2), false);
                    let plain = json!({ "name": field["name"], "type": kind });
                    (0..2).for_each(|_| match field["fields"].as_array() {
                        Some(fields) => self.fields(fields),
                        None => self.field(&plain, element),
                    });
                }
                None if is_null => self.bytes.put_i8(-1),
                None => {
                    self.bytes.extend(has(&field["nullableVersions"], self.version).then_some(1_u8));
                    self.fields(field["fields"].as_array().expect("a structure"));
                }
            },
        }
    }
}

/// Structures that several fields have in common are put where they are used.
fn resolve(fields: &mut Value, common: &[Value]) {
    for field in fields.as_array_mut().into_iter().flatten() {
        let name = field["type"].as_str().expect("a type").trim_start_matches("[]").to_owned();
        if let Some(found) = common.iter().find(|one| one["name"] == name.as_str()) {
            field["fields"] = found["fields"].clone();
        }
        resolve(&mut field["fields"], common);
    }
}

/// By key and whether they are requests.
type Definitions = BTreeMap<(i64, bool), Value>;

/// Those in a jar.
fn definitions(jar: &Path, scratch: &Path) -> Definitions {
    let unpacked = Command::new("python3").args(["-m", "zipfile", "-e"]).arg(jar).arg(scratch).status();
    assert!(unpacked.expect("python3 runs").success());
    let files = std::fs::read_dir(scratch.join("common/message")).expect("definitions");
    let mut definitions = BTreeMap::new();
    for file in
        files.map(|file| file.expect("a file").path()).filter(|file| file.extension().is_some_and(|e| e == "json"))
    {
        let text = std::fs::read_to_string(&file).expect("text");
        let json: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let mut definition: Value = serde_json::from_str(&json.join("\n")).expect("JSON");
        let common = definition["commonStructs"].as_array().cloned().unwrap_or_default();
        resolve(&mut definition["fields"], &common);
        if let Some(key) = definition["apiKey"].as_i64() {
            definitions.insert((key, definition["type"] == "request"), definition);
        }
    }
    definitions
}

/// Those in `layouts.txt`.
fn recorded() -> Definitions {
    let mut messages = json!([]);
    for line in include_str!("layouts.txt").lines().filter(|line| !line.starts_with('#')) {
        let (words, depth): (Vec<&str>, _) =
            (line.split_whitespace().collect(), (line.len() - line.trim_start().len()) / 2);
        let item = match depth {
            0 => json!({ "key": words[0], "name": words[1], "validVersions": words[2], "flexibleVersions": words[3] }),
            _ => json!({ "name": words[0], "type": words[1], "versions": words[2], "nullableVersions": words.get(3) }),
        };
        let list = (0..depth).fold(&mut messages, |list, _| {
            &mut list.as_array_mut().and_then(|list| list.last_mut()).expect("a line above")["fields"]
        });
        match list.as_array_mut() {
            Some(list) => list.push(item),
            None => *list = json!([item]),
        }
    }
    let entry = |message: &Value| {
        let [key, name] = ["key", "name"].map(|field| message[field].as_str().expect("a word"));
        ((key.parse().expect("a key"), name.ends_with("Request")), message.clone())
    };
    messages.as_array().expect("a list").iter().map(entry).collect()
}

#[test]
fn every_message_lies_as_recorded_from_kafkas_definitions() {
    assert_layouts(&[recorded()]);
}

#[test]
#[ignore = "needs Maven and Python; run: cargo test --test nodes -- --ignored"]
fn every_message_lies_as_kafka_defines_it_in_every_version() {
    let (program, work) = (in_repository("tests/kafka/original/run"), tools::folder("kafka/definitions"));
    assert!(Command::new(program).arg(&work).arg("definitions").status().expect("it runs").success());
    let of = |version: &str| definitions(&work.join(format!("kafka-clients-{version}.jar")), &work.join(version));
    let newest = of("4.4.0");
    // Their later versions are for brokers, for `transaction.version` 2, or take a regular expression.
    let stops_early = |key: i16| apis::OF_TRANSACTIONS.contains(&key) || key == apis::LIST_TRANSACTIONS;
    for api in SERVED.iter().filter(|api| !stops_early(api.key)) {
        let versions = &newest[&(api.key.into(), true)]["validVersions"];
        assert!(!has(versions, api.versions.end() + 1), "Kafka has {versions} of {}", apis::name(api.key));
    }
    assert_layouts(&[newest, of("3.9.1")]);
}

/// Each version is held against the first of these that has it.
fn assert_layouts(definitions: &[Definitions]) {
    let mut wrong = Vec::new();
    for api in &SERVED {
        let (_, request, response) = MESSAGES.iter().find(|(key, ..)| *key == api.key).expect("it is in the list");
        for (is_request, check) in [(true, request), (false, response)] {
            for version in api.versions.clone() {
                let mut known = definitions.iter().map(|all| &all[&(api.key.into(), is_request)]);
                let Some(definition) = known.find(|one| has(&one["validVersions"], version)) else {
                    // Of produce, which is offered below its first version and refused.
                    assert!(api.key == apis::PRODUCE && version < 3, "Kafka has no version {version} of {}", api.key);
                    continue;
                };
                let is_flexible = has(&definition["flexibleVersions"], version);
                let what = format!("{} version {version}", definition["name"].as_str().expect("a name"));
                if is_flexible != api.is_flexible(version) {
                    wrong.push(format!("{what}: flexible {is_flexible}"));
                }
                for with_nulls in [false, true] {
                    let (bytes, numbers, texts) = Default::default();
                    let mut example =
                        Example { definition, version, is_flexible, with_nulls, bytes, count: 0, numbers, texts };
                    example.fields(example.definition["fields"].as_array().expect("fields"));
                    let (written, told) = check(&Bytes::from(example.bytes.clone()), version, is_flexible);
                    if written != example.bytes {
                        wrong.push(format!("{what}: {told}\n  {:?}\n  {written:?}", example.bytes));
                    }
                    let plain = told.replace("Some(", "");
                    let strange = example.numbers.iter().chain(&example.texts).filter(|field| !plain.contains(*field));
                    wrong.extend(strange.map(|field| format!("{what}: no {field} in {told}")));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
