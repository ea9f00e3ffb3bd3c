//! Somebody at one node, who sends any request of any protocol as it is, once.

use crate::support::secure::{Secure, ADMINISTRATOR, PASSWORD};
use crate::support::TIMEOUT;
use balsa::access::AccessChange;
use balsa::common::wire;
use balsa::kafka::apis::{self, Api};
use balsa::kafka::client_side::{exchange, Asked};
use balsa::kafka::codec::Field;
use balsa::kafka::messages::*;
use balsa::net::tls::{certificates, Connector};
use base64::prelude::{Engine, BASE64_STANDARD};
use bytes::{Buf, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::LazyLock;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tonic::codegen::http::{Method, Request, Response};
use tonic::{Code, Status};

static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut pool = DescriptorPool::new();
    for set in [
        wire::DESCRIPTORS,
        wire::internal::DESCRIPTORS,
        wire::etcd::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ] {
        pool.decode_file_descriptor_set(set).expect("descriptors");
    }
    pool
});

#[derive(Clone)]
pub struct Caller {
    address: SocketAddr,
    connector: Connector,
    /// Empty: nobody.
    user: String,
    /// Sent with each request of HTTP.
    pub headers: Vec<(&'static str, String)>,
    http: SendRequest<Bytes>,
}

/// A call of gRPC that is under way.
pub struct Call {
    method: MethodDescriptor,
    requests: SendStream<Bytes>,
    answers: RecvStream,
    received: BytesMut,
}

/// A connection in Kafka's protocol.
pub struct Kafka(TlsStream<TcpStream>);

impl Caller {
    /// A user with its password, or nobody for an empty name. `node` is a place among the cluster's nodes.
    pub async fn at(secure: &Secure, node: usize, user: &str) -> Caller {
        let trusted = certificates(&std::fs::read(secure.ca()).expect("the authority")).expect("PEM");
        let connector = Connector::new(&trusted, None).expect("a client");
        let address = secure.cluster.nodes[node].client;
        let (http, connection) = h2::client::handshake(connect(&connector, address, Some(b"h2")).await).await.unwrap();
        tokio::spawn(connection);
        Caller { address, connector, user: String::new(), headers: Vec::new(), http }.as_user(user)
    }

    pub async fn administrator(secure: &Secure) -> Caller {
        Caller::at(secure, 0, ADMINISTRATOR).await
    }

    /// Another user on the same connection.
    pub fn as_user(&self, user: &str) -> Caller {
        let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{PASSWORD}")));
        let headers = (!user.is_empty()).then_some(("authorization", basic)).into_iter().collect();
        Caller { user: user.to_owned(), headers, ..self.clone() }
    }

    pub fn with_authorization(&self, header: &str) -> Caller {
        Caller { headers: vec![("authorization", header.to_owned())], ..self.clone() }
    }

    pub async fn is_closed(&self) -> bool {
        self.http.clone().ready().await.is_err()
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        kind: &str,
        body: Bytes,
        is_whole: bool,
    ) -> (Response<RecvStream>, SendStream<Bytes>) {
        let head = Request::builder().method(method).uri(format!("https://{}{path}", self.address));
        let head = self.headers.iter().fold(head, |head, (name, value)| head.header(*name, value));
        let head = head.header("content-type", kind).header("te", "trailers").body(()).expect("a request");
        let mut http = self.http.clone().ready().await.expect("the connection stands");
        let (answer, mut requests) = http.send_request(head, false).expect("a stream");
        let _ = requests.send_data(body, is_whole); // a refusal may have ended the stream already
        let answer = timeout(TIMEOUT, answer).await.unwrap_or_else(|_| panic!("{path} has no answer"));
        (answer.unwrap_or_else(|error| panic!("{path}: {error}")), requests)
    }

    /// The status of an answer over HTTP, and its first line. Without a body it is a GET.
    pub async fn http(&self, path: &str, json: Option<&Value>) -> (u16, String) {
        let method = if json.is_some() { Method::POST } else { Method::GET };
        let body = json.map(Value::to_string).unwrap_or_default();
        let (answer, _requests) = self.request(method, path, "application/json", body.into(), true).await;
        let (status, mut body, mut text) = (answer.status().as_u16(), answer.into_body(), Vec::new());
        while json.is_none() || !text.contains(&b'\n') {
            let Some(Ok(data)) = timeout(TIMEOUT, body.data()).await.expect("it goes on") else { break };
            body.flow_control().release_capacity(data.len()).expect("a window");
            text.extend_from_slice(&data);
        }
        (status, String::from_utf8_lossy(&text).into_owned())
    }

    /// The status of a request with any method.
    pub async fn status(&self, method: &str, path: &str, json: Option<&Value>) -> u16 {
        let (method, body) = (method.parse().expect("a method"), json.map(Value::to_string).unwrap_or_default());
        self.request(method, path, "application/json", body.into(), true).await.0.status().as_u16()
    }

    /// The status of an overview, and its first look at the cluster.
    pub async fn first_look(&self, path: &str) -> (u16, String) {
        let (answer, _requests) = self.request(Method::GET, path, "application/json", Bytes::new(), true).await;
        (answer.status().as_u16(), Events(answer.into_body()).until("}\n").await)
    }

    /// Opens a stream of events, and reads it until it has said `text`.
    pub async fn events(&self, path: &str, text: &str) -> Events {
        let mut asking = self.clone();
        asking.headers.push(("accept", "text/event-stream".into()));
        let (answer, _requests) = asking.request(Method::GET, path, "application/json", Bytes::new(), true).await;
        let mut events = Events(answer.into_body());
        events.until(text).await;
        events
    }

    async fn open_encoded(&self, path: &str, message: Vec<u8>) -> Result<Call, Status> {
        let method = method_of(path);
        let is_whole = !method.is_client_streaming();
        let (answer, requests) = self.request(Method::POST, path, "application/grpc", framed(message), is_whole).await;
        match Status::from_header_map(answer.headers()) {
            Some(status) => Err(status),
            None => Ok(Call { method, requests, answers: answer.into_body(), received: BytesMut::new() }),
        }
    }

    /// Begins a call with its first message.
    pub async fn open(&self, path: &str, message: &Value) -> Result<Call, Status> {
        self.open_encoded(path, encoded(&method_of(path), message)).await
    }

    /// The first message of the answer.
    pub async fn call(&self, path: &str, message: &Value) -> Result<Value, Status> {
        self.open(path, message).await?.next().await
    }

    /// The same with generated messages.
    pub async fn ask<A: Message + Default>(&self, path: &str, message: &impl Message) -> Result<A, Status> {
        let answer = self.open_encoded(path, message.encode_to_vec()).await?.next_encoded().await?;
        Ok(A::decode(answer).expect("the answer's message"))
    }

    /// Changes users and rights, and expects that all nodes have heard of it.
    pub async fn change(&self, changes: &[AccessChange]) {
        let request = wire::ChangeAccessRequest { changes: changes.iter().map(Into::into).collect() };
        let changed: wire::ChangeAccessResponse = self.ask("/balsa.v1.Access/ChangeAccess", &request).await.unwrap();
        assert_eq!(changed.lagging_nodes, [0; 0]);
    }

    /// A new connection that has logged in by PLAIN, unless the caller is nobody.
    pub async fn kafka(&self) -> Kafka {
        let mut kafka = Kafka(connect(&self.connector, self.address, None).await);
        if !self.user.is_empty() {
            assert_eq!(kafka.log_in(&self.user, PASSWORD).await, 0, "{} logs in", self.user);
        }
        kafka
    }
}

/// An answer over HTTP that goes on.
pub struct Events(RecvStream);

impl Events {
    /// What comes from now on, until it holds `text`.
    pub async fn until(&mut self, text: &str) -> String {
        let mut said = String::new();
        let reading = async {
            while !said.contains(text) {
                let Some(Ok(data)) = self.0.data().await else { break };
                self.0.flow_control().release_capacity(data.len()).expect("a window");
                said += &String::from_utf8_lossy(&data);
            }
        };
        let _ = timeout(TIMEOUT, reading).await;
        assert!(said.contains(text), "{text} is not said: {said}");
        said
    }
}

impl Call {
    pub fn send(&mut self, message: &Value) {
        self.requests.send_data(framed(encoded(&self.method, message)), false).expect("the stream is open");
    }

    /// The next message, or the status with which the call ended.
    pub async fn next(&mut self) -> Result<Value, Status> {
        let message = DynamicMessage::decode(self.method.output(), self.next_encoded().await?).expect("its message");
        let options = SerializeOptions::new().use_proto_field_name(true);
        Ok(message.serialize_with_options(serde_json::value::Serializer, &options).expect("JSON"))
    }

    async fn next_encoded(&mut self) -> Result<Bytes, Status> {
        loop {
            if let Some([_, len @ ..]) = self.received.first_chunk::<5>() {
                let len = u32::from_be_bytes(*len) as usize;
                if self.received.len() >= 5 + len {
                    self.received.advance(5);
                    return Ok(self.received.split_to(len).freeze());
                }
            }
            let data = timeout(TIMEOUT, self.answers.data()).await;
            let Some(data) = data.unwrap_or_else(|_| panic!("{} says nothing", self.method.name())) else {
                let trailers = self.answers.trailers().await.expect("its end").expect("trailers");
                return Err(Status::from_header_map(&trailers).expect("a status"));
            };
            let data = data.map_err(|error| Status::new(Code::Aborted, error.to_string()))?;
            self.answers.flow_control().release_capacity(data.len()).expect("a window");
            self.received.extend_from_slice(&data);
        }
    }
}

impl Kafka {
    /// Asks in the newest version. `None` if the node ends the connection instead of an answer.
    pub async fn ask<A: Field>(&mut self, key: i16, request: &impl Field) -> Option<A> {
        let api = Api::of(key).expect("it is served");
        // The answer to the newest one has a head of its own.
        let version = if key == apis::API_VERSIONS { 0 } else { api.newest_by_name() };
        let asked = Asked { api, version, correlation: 1, client: "test" };
        let answer =
            timeout(TIMEOUT, exchange(&mut self.0, asked.request(request))).await.expect("an answer or an end");
        Some(asked.answer(answer.ok()?).expect("the answer can be read"))
    }

    /// `None` if the node closes the connection.
    pub async fn bear(&mut self, token: &str) -> Option<SaslAuthenticateResponse> {
        let handshake = SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() };
        assert_eq!(self.ask::<SaslHandshakeResponse>(apis::SASL_HANDSHAKE, &handshake).await?.error_code, 0);
        let request =
            SaslAuthenticateRequest { auth_bytes: format!("n,,\x01auth=Bearer {token}\x01a=b\x01\x01").into() };
        self.ask(apis::SASL_AUTHENTICATE, &request).await
    }

    /// Returns the code of the answer.
    pub async fn log_in(&mut self, user: &str, password: &str) -> i16 {
        let plain = SaslHandshakeRequest { mechanism: "PLAIN".into() };
        let shaken: SaslHandshakeResponse = self.ask(apis::SASL_HANDSHAKE, &plain).await.expect("an answer");
        assert_eq!(shaken.error_code, 0);
        let request = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{password}").into() };
        self.ask::<SaslAuthenticateResponse>(apis::SASL_AUTHENTICATE, &request).await.expect("an answer").error_code
    }
}

async fn connect(connector: &Connector, address: SocketAddr, protocol: Option<&[u8]>) -> TlsStream<TcpStream> {
    let stream = TcpStream::connect(address).await.expect("the node listens");
    stream.set_nodelay(true).expect("a socket");
    connector.connect("127.0.0.1", stream, protocol).await.expect("it speaks TLS")
}

fn method_of(path: &str) -> MethodDescriptor {
    let (service, name) = path[1..].split_once('/').expect("the path of a call");
    let service = DESCRIPTORS.get_service_by_name(service).expect("a service");
    let method = service.methods().find(|method| method.name() == name);
    method.expect("a call")
}

fn encoded(method: &MethodDescriptor, message: &Value) -> Vec<u8> {
    let read = DynamicMessage::deserialize(method.input(), message.clone());
    read.unwrap_or_else(|error| panic!("{message} is no request of {}: {error}", method.name())).encode_to_vec()
}

fn framed(message: Vec<u8>) -> Bytes {
    [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat().into()
}

/// Bytes as JSON has them.
pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}
