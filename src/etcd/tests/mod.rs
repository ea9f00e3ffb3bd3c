//! etcd's API of a stub node, called through its entrance. The expectations are etcd's answers.
//!
//! Messages are written as JSON, with bytes as text. Fields that are zero or empty are left out. A header stands as its
//! `revision` if all else in it is as usual, and an error as its code and its text.

mod auth;
mod backup;
mod elections;
mod entrance;
mod gateway;
mod kv;
mod large;
mod leases;
mod locks;
mod maintenance;
mod resends;
mod rights;
mod watches;
mod websocket;

use super::Etcd;
use balsa_budget::Port;
use balsa_common::wire::etcd::etcdserverpb::{request_op::Request, PutRequest};
use balsa_common::wire::etcd::DESCRIPTORS;
use balsa_server::arrival::{Arrival, Proof};
use balsa_server::hop::Hops;
use balsa_server::rpc::transport::Routes;
use balsa_server::rpc::Entrance;
use balsa_server::stub::callers::{client, KEYS};
use balsa_server::stub::serving::ServingNode;
use balsa_server::stub::settle;
use balsa_state::keys::KeysCommand;
use base64::prelude::{Engine, BASE64_STANDARD};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, ReflectMessage, SerializeOptions,
};
use serde_json::{json, Value};
use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::{Code, Status};

const CLUSTER: u64 = 0x0707_0707_0707_0707;
/// Only a test that fails waits so long.
const PATIENCE: Duration = Duration::from_secs(60);
/// What is heard of a call that waits.
const NOTHING: [Value; 0] = [];

const DENIED: &str = "PermissionDenied: etcdserver: permission denied";
const NO_KEY: &str = "InvalidArgument: etcdserver: key is not provided";
const NO_LEADER: &str = "Unavailable: etcdserver: no leader";
const NO_LEASE: &str = "NotFound: etcdserver: requested lease not found";
const NO_USER: &str = "InvalidArgument: etcdserver: user name is empty";
const STOPPED: &str = "Unavailable: etcdserver: server stopped";
const COMPACTED: &str = "OutOfRange: etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "OutOfRange: etcdserver: mvcc: required revision is a future revision";

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).unwrap());

#[derive(Clone)]
struct Client {
    entrance: Entrance,
    routes: Routes,
    arrival: Arrival,
    headers: Vec<(&'static str, String)>,
}

/// A call under way. It goes on while the test listens, and its client hangs up when it is dropped.
struct Call {
    input: MessageDescriptor,
    requests: Option<mpsc::UnboundedSender<Bytes>>,
    answers: BoxStream<'static, Value>,
}

/// A node alone that leads the keys, and a client without TLS.
async fn start() -> (ServingNode, Client) {
    let stub = ServingNode::with_keys(1).await;
    let etcd = Client::of(&stub);
    (stub, etcd)
}

impl Client {
    fn of(stub: &ServingNode) -> Client {
        let entrance = Entrance::default();
        entrance.open(stub.service.of_nobody());
        Client::at(&entrance, Port::Clients)
    }

    fn at(entrance: &Entrance, port: Port) -> Client {
        let routes = Etcd::new(Vec::new(), Hops::new(None, None)).routes(entrance, port, Routes::default());
        let arrival = Arrival::new(String::new(), port, Proof::Plain);
        Client { entrance: entrance.clone(), routes, arrival, headers: Vec::new() }
    }

    fn proving(&self, proof: Proof) -> Client {
        Client { arrival: client(proof), ..self.clone() }
    }

    fn named(&self, user: &str) -> Client {
        self.proving(Proof::Client(user.into()))
    }

    fn with(&self, header: &'static str, value: &str) -> Client {
        let mut client = self.clone();
        client.headers.push((header, value.into()));
        client
    }

    fn open(&self, method: &str) -> Call {
        let methods = POOL.services().flat_map(|service| service.methods().collect::<Vec<MethodDescriptor>>());
        let method = methods.into_iter().find(|known| known.name() == method).expect("there is such a call");
        let (requests, sent) = mpsc::unbounded_channel();
        let frames = UnboundedReceiverStream::new(sent).map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)));
        let head = http::Request::post(format!("/{}/{}", method.parent_service().full_name(), method.name()));
        let head = head.version(http::Version::HTTP_2).extension(self.arrival.clone());
        let head = self.headers.iter().fold(head, |head, (name, value)| head.header(*name, value));
        let answer = self.routes.clone().call(head.body(Body::new(StreamBody::new(frames))).unwrap());
        let output = method.output();
        let answers = stream::once(answer).flat_map(move |answer| answers_in(answer.unwrap(), output.clone()));
        Call { input: method.input(), requests: Some(requests), answers: answers.fuse().boxed() }
    }

    /// A call with one request.
    fn begin(&self, method: &str, request: Value) -> Call {
        let mut call = self.open(method);
        call.say(request);
        call.requests = None;
        call
    }

    async fn ask(&self, method: &str, request: Value) -> Value {
        self.begin(method, request).next().await
    }

    /// Asks for what must succeed.
    async fn must(&self, method: &str, request: Value) -> Value {
        let answer = self.ask(method, request).await;
        assert!(answer.is_object(), "{method}: {answer}");
        answer
    }

    async fn put(&self, key: &str, value: &str) {
        self.must("Put", json!({"key": key, "value": value})).await;
    }

    async fn grant(&self, leases: &[i64]) {
        for lease in leases {
            self.must("LeaseGrant", json!({"ID": lease, "TTL": 600})).await;
        }
    }

    /// The names of all keys.
    async fn keys(&self) -> Value {
        let all = self.must("Range", json!({"key": "\0", "range_end": "\0", "serializable": true})).await;
        all["kvs"].as_array().into_iter().flatten().map(|kv| kv["key"].clone()).collect()
    }
}

impl Call {
    fn say(&self, request: Value) {
        let request = recode(&Kind::Message(self.input.clone()), &request, |text| BASE64_STANDARD.encode(text));
        let message = DynamicMessage::deserialize(self.input.clone(), request).unwrap().encode_to_vec();
        let framed = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        self.requests.as_ref().expect("it may say more").send(framed.into()).unwrap();
    }

    async fn next(&mut self) -> Value {
        tokio::time::timeout(PATIENCE, self.answers.next()).await.expect("it is answered").expect("it goes on")
    }

    /// All that comes before the node has to wait for time or for the test.
    async fn heard(&mut self) -> Vec<Value> {
        let mut heard = Vec::new();
        loop {
            tokio::select! {
                biased;
                Some(answer) = self.answers.next() => heard.push(answer),
                () = settle() => return heard,
            }
        }
    }
}

fn answers_in(answer: http::Response<Body>, kind: MessageDescriptor) -> BoxStream<'static, Value> {
    let failure = |headers: &http::HeaderMap| {
        let status = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)?;
        Some(Value::from(words(&status)))
    };
    let (refusal, mut received) = (failure(answer.headers()), BytesMut::new());
    let frames = stream::unfold(answer.into_body(), |mut body| async move { Some((body.frame().await?, body)) });
    let answers = frames.flat_map(move |frame| {
        let (frame, mut answers) = (frame.unwrap(), Vec::new());
        received.put(frame.data_ref().cloned().unwrap_or_default());
        while received.has_remaining() {
            let length = (&received.split_to(5)[1..]).get_u32() as usize;
            answers.push(to_json(&DynamicMessage::decode(kind.clone(), received.split_to(length)).unwrap()));
        }
        stream::iter(answers.into_iter().chain(frame.trailers_ref().and_then(failure)))
    });
    stream::iter(refusal).chain(answers).boxed()
}

fn words(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

fn to_json(message: &DynamicMessage) -> Value {
    let options = SerializeOptions::new().use_proto_field_name(true).stringify_64_bit_integers(false);
    let json = message.serialize_with_options(serde_json::value::Serializer, &options).unwrap();
    let text = |base64: &str| String::from_utf8_lossy(&BASE64_STANDARD.decode(base64).unwrap()).into_owned();
    let mut json = recode(&Kind::Message(message.descriptor()), &json, text);
    let revision = json["header"]["revision"].clone();
    if json["header"] == header(revision.clone(), 1) {
        json.as_object_mut().unwrap().remove("header");
        json["revision"] = revision;
    }
    json
}

/// The same JSON with other texts for all bytes.
fn recode(kind: &Kind, json: &Value, bytes: fn(&str) -> String) -> Value {
    match (kind, json) {
        (_, Value::Array(all)) => all.iter().map(|one| recode(kind, one, bytes)).collect(),
        (Kind::Bytes, Value::String(text)) => bytes(text).into(),
        (Kind::Message(message), Value::Object(fields)) => {
            let kind_of = |name: &str| message.get_field_by_name(name).expect("there is such a field").kind();
            fields.iter().map(|(name, value)| (name.clone(), recode(&kind_of(name), value, bytes))).collect()
        }
        _ => json.clone(),
    }
}

fn header(revision: impl Into<Value>, term: u64) -> Value {
    json!({"cluster_id": CLUSTER, "member_id": 1, "revision": revision.into(), "raft_term": term})
}

/// A key with its create revision, its last revision and its version.
fn kv(key: &str, value: &str, [created, changed, version]: [i64; 3]) -> Value {
    let mut kv = json!({"key": key, "create_revision": created, "mod_revision": changed, "version": version});
    if !value.is_empty() {
        kv["value"] = value.into();
    }
    kv
}

fn leased(lease: i64, mut kv: Value) -> Value {
    kv["lease"] = lease.into();
    kv
}

/// The keys agree on a command, and this node has yet to hear of it.
fn agree_elsewhere(stub: &ServingNode, command: KeysCommand) {
    stub.node.agree_elsewhere(KEYS, &command.encode());
}

fn put_elsewhere(stub: &ServingNode, key: &str, value: &str, lease: i64) {
    let put = PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), lease, ..PutRequest::default() };
    agree_elsewhere(stub, KeysCommand::Transact(super::kv::only_if(Vec::new(), Request::RequestPut(put))));
}

fn catch_up(stub: &ServingNode) {
    stub.node.driver().group(KEYS).catch_up();
}

fn lose_leader(stub: &ServingNode) {
    stub.node.driver().group(KEYS).elect(None);
    stub.node.set_majority(KEYS, false);
}
