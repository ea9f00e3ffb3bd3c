//! etcd's JSON gateway over plain HTTP, for programs without gRPC.
//!
//! Each path maps to a call. The gateway converts the JSON request to protobuf, calls the normal service, and converts
//! the response back. Streaming calls return one object per line. [`websocket`] serves the same calls over WebSocket.

mod websocket;

use super::errors::{refusal, to_status};
use axum::body::Body as HttpBody;
use axum::extract::{Request, State};
use axum::http::header::{HeaderMap, AUTHORIZATION, CONTENT_TYPE, TE};
use axum::http::request::Parts;
use axum::http::{Method, Version};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use axum::Router;
use balsa_budget::SMALL_CLAIM_BYTES;
use balsa_common::limits::REQUEST_BYTES_MAX;
use balsa_common::wire::etcd::DESCRIPTORS;
use balsa_server::arrival::Arrival;
use balsa_server::rpc::elements::check_json;
use balsa_server::rpc::errors::http_status;
use balsa_server::rpc::metering::ReservedResponse;
use balsa_server::rpc::transport::Routes;
use balsa_server::rpc::Entrance;
use balsa_server::service::table;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt};
use http_body::Frame;
use http_body_util::{BodyExt, Limited, StreamBody};
use prost::Message;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions,
};
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::LazyLock;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::{Code, Status};

/// Bytes before each message of gRPC: whether it is compressed, and its length.
const PREFIX: usize = 5;
/// The last part of a path, and the call that it stands for.
type Calls = &'static [(&'static str, &'static str)];

/// Services, where their calls are, and these.
const PATHS: &[(&str, &str, Calls)] = &[
    (
        "etcdserverpb.KV",
        "kv",
        &[
            ("range", "Range"),
            ("put", "Put"),
            ("deleterange", "DeleteRange"),
            ("txn", "Txn"),
            ("compaction", "Compact"),
        ],
    ),
    ("etcdserverpb.Watch", "", &[("watch", "Watch")]),
    (
        "etcdserverpb.Lease",
        "lease",
        &[
            ("grant", "LeaseGrant"),
            ("revoke", "LeaseRevoke"),
            ("keepalive", "LeaseKeepAlive"),
            ("timetolive", "LeaseTimeToLive"),
            ("leases", "LeaseLeases"),
        ],
    ),
    // Where they were at first.
    (
        "etcdserverpb.Lease",
        "kv/lease",
        &[("revoke", "LeaseRevoke"), ("timetolive", "LeaseTimeToLive"), ("leases", "LeaseLeases")],
    ),
    (
        "etcdserverpb.Cluster",
        "cluster/member",
        &[
            ("add", "MemberAdd"),
            ("remove", "MemberRemove"),
            ("update", "MemberUpdate"),
            ("list", "MemberList"),
            ("promote", "MemberPromote"),
        ],
    ),
    (
        "etcdserverpb.Maintenance",
        "maintenance",
        &[
            ("alarm", "Alarm"),
            ("status", "Status"),
            ("defragment", "Defragment"),
            ("hash", "Hash"),
            ("hashkv", "HashKV"),
            ("snapshot", "Snapshot"),
            ("transfer-leadership", "MoveLeader"),
            ("downgrade", "Downgrade"),
        ],
    ),
    (
        "etcdserverpb.Auth",
        "auth",
        &[
            ("enable", "AuthEnable"),
            ("disable", "AuthDisable"),
            ("status", "AuthStatus"),
            ("authenticate", "Authenticate"),
            ("user/add", "UserAdd"),
            ("user/get", "UserGet"),
            ("user/list", "UserList"),
            ("user/delete", "UserDelete"),
            ("user/changepw", "UserChangePassword"),
            ("user/grant", "UserGrantRole"),
            ("user/revoke", "UserRevokeRole"),
            ("role/add", "RoleAdd"),
            ("role/get", "RoleGet"),
            ("role/list", "RoleList"),
            ("role/delete", "RoleDelete"),
            ("role/grant", "RoleGrantPermission"),
            ("role/revoke", "RoleRevokePermission"),
        ],
    ),
    ("v3lockpb.Lock", "lock", &[("lock", "Lock"), ("unlock", "Unlock")]),
    (
        "v3electionpb.Election",
        "election",
        &[
            ("campaign", "Campaign"),
            ("proclaim", "Proclaim"),
            ("leader", "Leader"),
            ("observe", "Observe"),
            ("resign", "Resign"),
        ],
    ),
];

/// The methods by path.
static CALLS: LazyLock<BTreeMap<String, MethodDescriptor>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("the descriptors come out of builds");
    let mut calls = BTreeMap::new();
    for (service, folder, names) in PATHS {
        let service = pool.get_service_by_name(service).expect("it is described");
        for (path, name) in *names {
            let method = service.methods().find(|method| method.name() == *name).expect("it is described");
            let path = [folder, *path].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
            calls.insert(format!("/v3/{path}"), method);
        }
    }
    calls
});

/// See the module's text. Cheap to clone.
#[derive(Clone)]
pub struct Gateway {
    entrance: Entrance,
    services: Routes,
}

impl Gateway {
    /// Hands calls to these services, which are behind this entrance.
    #[must_use]
    pub fn new(entrance: Entrance, services: Routes) -> Gateway {
        Gateway { entrance, services }
    }

    /// The paths of the API.
    pub fn router(self) -> Router {
        let version = || async {
            let version = super::VERSION;
            axum::Json(json!({"etcdserver": version, "etcdcluster": version, "storage": version}))
        };
        let router =
            Router::new().route(const { table::open("/version") }, get(version)).route("/v3/{*path}", any(answer));
        router.route("/v3beta/{*path}", any(answer)).with_state(self)
    }
}

async fn answer(State(gateway): State<Gateway>, request: Request) -> Response {
    // Clients of before etcd 3.4 know another beginning.
    let path = request.uri().path().replacen("/v3beta/", "/v3/", 1);
    let Some(method) = CALLS.get(&path).cloned() else {
        return failed(&Status::not_found("Not Found"));
    };
    if websocket::is_requested(&request) {
        return websocket::accept(gateway, method, request.into_parts().0).unwrap_or_else(|status| failed(&status));
    }
    if request.method() != Method::POST {
        return failed(&Status::unimplemented("Method Not Allowed"));
    }
    if let Some(arrival) = request.extensions().get::<Arrival>() {
        arrival.stay();
    }
    let answered = call(gateway, &method, request).await;
    answered.unwrap_or_else(|status| failed(&status))
}

/// Makes a call out of a request's JSON, and JSON out of its answer.
async fn call(gateway: Gateway, method: &MethodDescriptor, request: Request) -> Result<Response, Status> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await;
    let body = body.map_err(|error| Status::invalid_argument(error.to_string()))?.to_bytes();
    let messages = parse(&gateway.entrance, &head, method, body).await?;
    // A stream that says no more is no end of it, as when a client of gRPC closes its side.
    let messages = stream::iter(messages).boxed();
    respond(gateway.services, &head, method, messages).await
}

/// Makes the call with these messages. Each frame of the response's body is one JSON object.
async fn respond(
    mut services: Routes,
    head: &Parts,
    method: &MethodDescriptor,
    messages: BoxStream<'static, Bytes>,
) -> Result<Response, Status> {
    let call = http::Request::builder()
        .method(Method::POST)
        .version(Version::HTTP_2)
        .uri(grpc_path(method))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(grpc_body(messages));
    let mut call = call.map_err(|error| Status::internal(error.to_string()))?;
    if let Some(arrival) = head.extensions.get::<Arrival>() {
        call.extensions_mut().insert(arrival.clone());
    }
    if let Some(authorization) = head.headers.get(AUTHORIZATION) {
        call.headers_mut().insert(AUTHORIZATION, authorization.clone());
    }
    if let Some(requires_leader) = head.headers.get("grpc-metadata-hasleader") {
        call.headers_mut().insert("hasleader", requires_leader.clone());
    }
    let Ok(answer) = services.call(call).await;
    if let Some(status) = failure(answer.headers()) {
        return Err(status);
    }
    let memory = answer.extensions().get::<ReservedResponse>().cloned().map(axum::Extension);
    let large = answer.extensions().get::<super::large::Large>().cloned();
    let mut answers = Answers { body: answer.into_body(), received: BytesMut::new(), kind: method.output() };
    if !method.is_server_streaming() {
        let object = match large {
            None => answers.next().await?,
            Some(large) => large.compute(async move { answers.next().await }).await??,
        };
        let object = object.ok_or_else(|| Status::internal("the call returned no response"))?;
        return Ok(([(CONTENT_TYPE, "application/json")], memory, object).into_response());
    }
    let lines = stream::unfold(Some(answers), |answers| async move {
        let mut answers = answers?;
        match answers.next().await {
            Ok(Some(object)) => Some((line("result", &object), Some(answers))),
            Ok(None) => None,
            Err(status) => Some((line("error", &to_json(&status).to_string()), None)),
        }
    });
    let lines = HttpBody::from_stream(lines.map(Ok::<_, Infallible>));
    Ok(([(CONTENT_TYPE, "application/json")], lines).into_response())
}

fn grpc_path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

fn grpc_body(messages: BoxStream<'static, Bytes>) -> Body {
    Body::new(StreamBody::new(messages.map(|message| Ok::<_, Infallible>(Frame::data(message)))))
}

/// A large text is parsed only for a caller that may make the call, and not on a network thread. The call itself
/// authenticates the caller of any text.
async fn parse(
    entrance: &Entrance,
    head: &Parts,
    method: &MethodDescriptor,
    text: Bytes,
) -> Result<Vec<Bytes>, Status> {
    let kind = method.input();
    let bytes = text.len();
    let (Some(service), Some(arrival)) =
        (entrance.service().filter(|_| bytes > SMALL_CLAIM_BYTES), head.extensions.get::<Arrival>())
    else {
        return messages(&kind, &text);
    };
    let authorization = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let service = service.access().enter(arrival, None, authorization).await.map_err(to_status)?;
    service.access().admit_request(&grpc_path(method)).map_err(to_status)?;
    service.compute(bytes, move || messages(&kind, &text)).await.map_err(to_status)?
}

fn line(name: &str, object: &str) -> String {
    format!("{{\"{name}\":{object}}}\n")
}

/// The messages of a request, as gRPC sends them. No text at all is an empty message. What is not known is passed over,
/// as in etcd: fields and names of values, above all those of newer clients.
fn messages(kind: &MessageDescriptor, text: &[u8]) -> Result<Vec<Bytes>, Status> {
    check_json(text).map_err(refusal)?;
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let objects = serde_json::Deserializer::from_slice(text).into_iter::<Box<RawValue>>();
    let malformed = |error: serde_json::Error| Status::invalid_argument(error.to_string());
    let read = |object: Result<Box<RawValue>, _>| {
        let object = object.map_err(malformed)?;
        let json = unwrapped(object.get());
        let mut reader = serde_json::Deserializer::from_str(&json);
        DynamicMessage::deserialize_with_options(kind.clone(), &mut reader, &options).map_err(malformed)
    };
    let mut messages: Vec<DynamicMessage> = objects.map(read).collect::<Result<_, _>>()?;
    if messages.is_empty() {
        messages.push(DynamicMessage::new(kind.clone()));
    }
    Ok(messages.iter().map(framed).collect())
}

/// Removes the line breaks that the `base64` command writes. Passwords and names keep theirs.
fn unwrapped(mut rest: &str) -> String {
    const OF_BYTES: [&str; 4] = ["key", "value", "range_end", "rangeEnd"];
    let (mut json, mut previous) = (String::with_capacity(rest.len()), "");
    while let Some(start) = rest.find('"') {
        let strings = serde_json::Deserializer::from_str(&rest[start..]).into_iter::<&RawValue>();
        let Some(text) = strings.map_while(Result::ok).map(RawValue::get).next() else { break };
        json += &rest[..start];
        match rest[..start].trim() == ":" && OF_BYTES.contains(&previous.trim_matches('"')) {
            true => json += &text.replace(r"\n", "").replace(r"\r", ""),
            false => json += text,
        }
        (previous, rest) = (text, &rest[start + text.len()..]);
    }
    json + rest
}

fn framed(message: &DynamicMessage) -> Bytes {
    let encoded = message.encode_to_vec();
    let mut framed = BytesMut::with_capacity(PREFIX + encoded.len());
    framed.put_u8(0);
    framed.put_u32(encoded.len() as u32);
    framed.put_slice(&encoded);
    framed.freeze()
}

/// The messages of an answer, as they come.
struct Answers {
    body: Body,
    received: BytesMut,
    kind: MessageDescriptor,
}

impl Answers {
    /// The next one as JSON.
    async fn next(&mut self) -> Result<Option<String>, Status> {
        loop {
            if let Some([_, length @ ..]) = self.received.first_chunk::<PREFIX>() {
                let length = u32::from_be_bytes(*length) as usize;
                if self.received.len() >= PREFIX + length {
                    self.received.advance(PREFIX);
                    let message = self.received.split_to(length).freeze();
                    if self.received.is_empty() {
                        self.received = BytesMut::new(); // frees the buffer
                    }
                    return self.json(message).map(Some);
                }
            }
            match self.body.frame().await.transpose()? {
                None => return Ok(None),
                Some(frame) => match frame.into_data() {
                    Ok(data) => self.received.put(data),
                    Err(frame) => match frame.trailers_ref().and_then(failure) {
                        Some(status) => return Err(status),
                        None => continue,
                    },
                },
            }
        }
    }

    fn json(&self, message: Bytes) -> Result<String, Status> {
        let failed = |error: String| Status::internal(error);
        let message = DynamicMessage::decode(self.kind.clone(), message).map_err(|error| failed(error.to_string()))?;
        let mut json = Vec::new();
        let options = SerializeOptions::new().use_proto_field_name(true);
        let written = message.serialize_with_options(&mut serde_json::Serializer::new(&mut json), &options);
        written.map_err(|error| failed(error.to_string()))?;
        String::from_utf8(json).map_err(|error| failed(error.to_string()))
    }
}

/// What headers or trailers say of a call that failed.
fn failure(headers: &HeaderMap) -> Option<Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)
}

fn to_json(status: &Status) -> serde_json::Value {
    json!({"code": status.code() as i32, "message": status.message()})
}

fn failed(status: &Status) -> Response {
    (http_status(status), axum::Json(to_json(status))).into_response()
}

#[cfg(test)]
mod tests {
    #[test]
    fn line_breaks_are_dropped_only_from_base64() {
        let json = super::unwrapped(r#"{"name": "key", "password": "a\n\"", "put": {"value" : "YW\r\nJj\n"}}"#);
        assert_eq!(json, r#"{"name": "key", "password": "a\n\"", "put": {"value" : "YWJj"}}"#);
    }
}
