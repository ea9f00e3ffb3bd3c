//! A server that answers from a script and notes what it is asked. It has no disk and no timers, so a test can show a
//! client any state of a cluster, and any failure at any step.
//!
//! A rule is a pattern and its answers: `Tail partition=1: refuse NO_LEADER | start=2 tail=5`. The last rule counts whose
//! words are all in the request. Its answers, parted by ` | `, are given in turn, and the last one stays. The steps of one
//! answer are parted by ` ; `:
//!
//! | step | what the server does |
//! |---|---|
//! | a message in the [`notation`], `-` if it is empty | sends it |
//! | `refuse REASON`, and more fields of `ErrorDetail` | refuses. Nothing happened, unless `outcome` says otherwise |
//! | `status CODE TEXT` | fails without details, as etcd's calls do |
//! | `break` | fails as a connection does that breaks |
//! | `hang` | says nothing any more |
//!
//! `$HERE` is the server's address, `$HASH` any hash. Other addresses in a script have no port, so that no client dials
//! them. On a stream of appends each batch counts as a request of its own, and a receipt is given its count.

#![allow(dead_code)] // each test binary uses a part of it

mod notation;

use balsa_batch::{peek, split};
use balsa_common::wire::{self, append_stream_response::Outcome};
use balsa_net::tls::{provider, Identity};
use base64::prelude::{Engine, BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use bytes::{Buf, Bytes, BytesMut};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request, Response};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

static DESCRIPTORS: LazyLock<[DescriptorPool; 3]> = LazyLock::new(|| {
    [wire::DESCRIPTORS, wire::etcd::DESCRIPTORS, wire::internal::DESCRIPTORS]
        .map(|set| DescriptorPool::decode(set).expect("descriptors"))
});

/// The first byte of TLS.
const HANDSHAKE: u8 = 0x16;

#[derive(Clone)]
pub struct StandIn {
    pub address: String,
    script: Arc<Mutex<Script>>,
}

#[derive(Default)]
struct Script {
    rules: Vec<(String, VecDeque<String>)>,
    asked: Vec<String>,
    certificates: PathBuf,
}

enum Step {
    Send(Vec<u8>),
    Fail(HeaderMap),
    Hang,
}

impl StandIn {
    /// Serves as long as the runtime lives. `rules` has one a line.
    pub async fn start(rules: &str) -> StandIn {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("its address").to_string();
        let stand_in = StandIn { address, script: Arc::default() };
        stand_in.on(rules);
        let serving = stand_in.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serving.clone().greet(socket));
            }
        });
        stand_in
    }

    /// Adds rules. No request sees only some of them.
    pub fn on(&self, rules: &str) {
        let mut script = self.script();
        for rule in rules.lines().map(str::trim).filter(|rule| !rule.is_empty()) {
            let rule = rule.replace("$HERE", &self.address).replace("$HASH", &"a".repeat(32));
            let (pattern, answers) = rule.split_once(": ").unwrap_or_else(|| panic!("{rule:?} is no rule"));
            script.rules.push((pattern.to_owned(), answers.split(" | ").map(String::from).collect()));
        }
    }

    /// A client that begins with TLS is shown the certificate for 127.0.0.1 that this folder holds by then.
    pub fn take_certificates_from(&self, dir: &Path) {
        self.script().certificates = dir.to_owned();
    }

    /// The requests so far that have the words of `pattern`, in their order. Who a caller says it is stands behind `as=`, and
    /// `hasleader` where it demands a server that has a leader.
    pub fn asked(&self, pattern: &str) -> Vec<String> {
        self.script().asked.iter().filter(|request| fits(pattern, request)).cloned().collect()
    }

    pub fn forget_requests(&self) {
        self.script().asked.clear();
    }

    fn script(&self) -> std::sync::MutexGuard<'_, Script> {
        self.script.lock().expect("nobody panics while holding it")
    }

    async fn greet(self, socket: TcpStream) -> Option<()> {
        socket.set_nodelay(true).ok()?;
        let mut first = [0];
        socket.peek(&mut first).await.ok()?;
        if first != [HANDSHAKE] {
            return self.serve(socket).await;
        }
        let dir = self.script().certificates.clone();
        let [certificate, key] = ["pem", "key"].map(|end| std::fs::read(dir.join(format!("127.0.0.1.{end}"))));
        let identity = Identity::new(&certificate.ok()?, &key.ok()?).ok()?;
        let versions = rustls::ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let mut config = versions.ok()?.with_no_client_auth().with_cert_resolver(identity.resolver());
        config.alpn_protocols = vec![b"h2".to_vec()];
        self.serve(TlsAcceptor::from(Arc::new(config)).accept(socket).await.ok()?).await
    }

    async fn serve(self, socket: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        let mut connection = h2::server::handshake(socket).await.ok()?;
        loop {
            let (request, respond) = connection.accept().await?.ok()?;
            tokio::spawn(self.clone().call(request, respond));
        }
    }

    async fn call(self, request: Request<RecvStream>, mut respond: SendResponse<Bytes>) -> Option<()> {
        let (service, name) = request.uri().path()[1..].split_once('/')?;
        let service = DESCRIPTORS.iter().find_map(|pool| pool.get_service_by_name(service))?;
        let method = service.methods().find(|method| method.name() == name)?;
        let caller = request.headers().get("authorization").map(|header| caller_of(header.to_str().expect("text")));
        let demand = if request.headers().get("hasleader").is_some_and(|it| it == "true") { " hasleader" } else { "" };
        let caller = caller.unwrap_or_default() + demand;
        let (mut body, mut buffer) = (request.into_body(), BytesMut::new());
        let head = || Response::builder().header("content-type", "application/grpc").body(()).expect("a head");
        let mut out: Option<SendStream<Bytes>> = None;
        while let Some(message) = next_message(&mut body, &mut buffer).await {
            for step in self.steps(&method, message, &caller) {
                match (step, &mut out) {
                    (Step::Hang, _) => std::future::pending().await,
                    (Step::Fail(status), Some(out)) => return out.send_trailers(status).ok(),
                    (Step::Fail(status), None) => {
                        let mut head = head();
                        head.headers_mut().extend(status);
                        return respond.send_response(head, true).ok().map(drop);
                    }
                    (Step::Send(message), out) => {
                        if out.is_none() {
                            *out = respond.send_response(head(), false).ok();
                        }
                        let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
                        out.as_mut()?.send_data(frame.into(), false).ok()?;
                    }
                }
            }
        }
        out?.send_trailers(status("0", "", &[])).ok()
    }

    fn steps(&self, method: &MethodDescriptor, message: Bytes, caller: &str) -> Vec<Step> {
        let answer_to = |of: MessageDescriptor, request: Bytes| {
            let fields = notation::written(&DynamicMessage::decode(of, request).expect("a request"));
            self.answer_to(format!("{} {fields}", method.name()).trim_end().to_owned() + caller)
        };
        // Commands ask for the nodes in the background, so a script cannot say when.
        if method.name() == "MemberList" {
            return vec![step_of(method, "-")];
        }
        if method.name() != "AppendStream" {
            let answer = answer_to(method.input(), message);
            return answer.split(" ; ").map(|text| step_of(method, text)).collect();
        }
        let request = wire::AppendStreamRequest::decode(message).expect("a request");
        let append = request.append.expect("an append");
        let step = |(first, batch): (u32, Bytes)| {
            let count = peek(&batch).expect("a batch").count;
            let alone = wire::AppendRequest { batch, ..append.clone() }.encode_to_vec();
            let step = step_of(method, &answer_to(described("AppendRequest"), alone.into()));
            let Step::Send(answer) = step else { return step };
            let mut outcome = wire::AppendStreamResponse::decode(&answer[..]).expect("an answer").outcome;
            if let Some(Outcome::Receipt(receipt @ wire::StreamReceipt { count: 0, .. })) = &mut outcome {
                receipt.count = count;
            }
            Step::Send(wire::AppendStreamResponse { number: request.number, first, more: 0, outcome }.encode_to_vec())
        };
        (0..).zip(split(&append.batch)).map(step).collect()
    }

    fn answer_to(&self, request: String) -> String {
        let mut script = self.script();
        let answer = match script.rules.iter_mut().rfind(|(pattern, _)| fits(pattern, &request)) {
            Some((_, answers)) if answers.len() > 1 => answers.pop_front().expect("there are several"),
            Some((_, answers)) => answers[0].clone(),
            None => format!("status 3 the script has no rule for {request}"),
        };
        script.asked.push(request);
        answer
    }
}

fn fits(pattern: &str, request: &str) -> bool {
    pattern.split_whitespace().all(|word| request.split([' ', '{', '}', '[', ']', '"']).any(|there| there == word))
}

fn caller_of(authorization: &str) -> String {
    match authorization.strip_prefix("Basic ") {
        Some(pair) => format!(" as={}", BASE64_STANDARD.decode(pair).expect("base64").escape_ascii()),
        None => format!(" as={}", authorization.replace("Bearer ", "token:")),
    }
}

async fn next_message(body: &mut RecvStream, buffer: &mut BytesMut) -> Option<Bytes> {
    loop {
        let length = buffer.get(1..5).map(|mut length| length.get_u32() as usize);
        if let Some(length) = length.filter(|length| buffer.len() >= 5 + length) {
            return Some(buffer.split_to(5 + length).freeze().slice(5..));
        }
        let data = body.data().await?.ok()?;
        body.flow_control().release_capacity(data.len()).ok()?;
        buffer.extend_from_slice(&data);
    }
}

fn described(name: &str) -> MessageDescriptor {
    DESCRIPTORS[0].get_message_by_name(&format!("balsa.v1.{name}")).expect("a message of ours")
}

fn step_of(method: &MethodDescriptor, text: &str) -> Step {
    match text.split_once(' ').unwrap_or((text, "")) {
        ("hang", _) => Step::Hang,
        ("break", _) => Step::Fail(status("2", "connection reset", &[])),
        ("-", _) => Step::Send(Vec::new()),
        ("status", rest) => {
            let (code, message) = rest.split_once(' ').unwrap_or((rest, ""));
            Step::Fail(status(code, message, &[]))
        }
        ("refuse", rest) if method.name() == "AppendStream" => {
            step_of(method, &format!("failure={{message=refused detail={{outcome=DID_NOT_HAPPEN reason={rest}}}}}"))
        }
        ("refuse", rest) => {
            let detail = notation::read(described("ErrorDetail"), &format!("outcome=DID_NOT_HAPPEN reason={rest}"));
            let type_url = "type.googleapis.com/balsa.v1.ErrorDetail".to_owned();
            let details = vec![wire::AnyDetail { type_url, value: detail.encode_to_vec().into() }];
            let details = wire::RpcStatus { code: 9, message: "refused".to_owned(), details };
            Step::Fail(status("9", "refused", &details.encode_to_vec()))
        }
        _ => Step::Send(notation::read(method.output(), text).encode_to_vec()),
    }
}

fn status(code: &str, message: &str, details: &[u8]) -> HeaderMap {
    let details = BASE64_STANDARD_NO_PAD.encode(details);
    let fields = [("grpc-status", code), ("grpc-message", message), ("grpc-status-details-bin", &details)];
    fields.into_iter().map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("text"))).collect()
}
