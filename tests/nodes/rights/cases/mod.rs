//! One or more cases for each request: what is sent, and which rights that needs.

mod balsa_v1;
mod by_key;
mod etcd;
pub mod kafka;
mod schemas;

use super::caller::{base64, Caller};
use crate::support::wait_until;
use futures::future::BoxFuture;
use serde_json::{json, Value};
use std::fmt;
use std::sync::Arc;
use tonic::{Code, Status};

pub const TOPIC: &str = "orders";
pub const GROUP: &str = "billing";
/// A key, and the lease that holds it.
const KEY: &str = "/app/key";
const LEASE: i64 = 7007;
/// The value of that key, and of the topic's first record.
const SECRET: &str = "secret";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Served,
    /// It was served, and left out what the case is about.
    Hidden,
    Denied,
    Unauthenticated,
    /// For a reason that has nothing to do with rights.
    Failed,
}

type Sender = dyn Fn(Caller) -> BoxFuture<'static, (Outcome, String)> + Send + Sync;

#[derive(Clone)]
pub struct Request {
    /// As the table has it.
    pub name: &'static str,
    /// What tells it from others of that name.
    detail: String,
    send: Arc<Sender>,
}

#[derive(Clone)]
pub struct Case {
    pub request: Request,
    /// In the words of `balsa grant`.
    pub needs: &'static [&'static str],
    /// It passes the entrance without a name, and its operation asks for one.
    pub needs_a_name: bool,
    /// What the answer has for a caller with these rights, and for no other.
    pub shows: Option<String>,
    /// A caller without them is served, too.
    pub is_list: bool,
    /// A failure that only a caller with these rights gets to hear.
    pub or_fails: Option<&'static str>,
    /// What the administrator sends so that it can succeed, and what after it has.
    pub before: Vec<Request>,
    pub after: Vec<Request>,
}

impl Request {
    fn new<F>(name: &'static str, detail: String, send: impl Fn(Caller) -> F + Send + Sync + 'static) -> Request
    where
        F: std::future::Future<Output = (Outcome, String)> + Send + 'static,
    {
        Request { name, detail, send: Arc::new(move |caller| Box::pin(send(caller))) }
    }

    /// What came of it, and the answer as text.
    pub async fn send(&self, caller: &Caller) -> (Outcome, String) {
        (self.send)(caller.clone()).await
    }

    fn needs(self, needs: &'static [&'static str]) -> Case {
        let (before, after) = (Vec::new(), Vec::new());
        Case { request: self, needs, needs_a_name: false, shows: None, is_list: false, or_fails: None, before, after }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:.120}", self.name, self.detail)
    }
}

impl Case {
    fn shows(self, text: impl ToString) -> Case {
        Case { shows: Some(text.to_string()), ..self }
    }

    fn lists(self, text: impl ToString) -> Case {
        Case { is_list: true, ..self.shows(text) }
    }

    fn or_fails(self, failure: &'static str) -> Case {
        Case { or_fails: Some(failure), ..self }
    }

    fn before(mut self, request: &Request) -> Case {
        self.before.push(request.clone());
        self
    }

    fn after(mut self, request: &Request) -> Case {
        self.after.push(request.clone());
        self
    }
}

fn grpc(path: &'static str, message: Value) -> Request {
    Request::new(path, message.to_string(), move |caller| {
        let message = message.clone();
        async move { outcome_of(caller.call(path, &message).await) }
    })
}

/// Streams of appends and of watches refuse within a message.
fn outcome_of(answer: Result<Value, Status>) -> (Outcome, String) {
    let (code, text) = match answer {
        Err(status) => (status.code(), format!("{:?}: {}", status.code(), status.message())),
        Ok(message) if message["canceled"] == true => (Code::Cancelled, message.to_string()),
        Ok(message) => (Code::from(message["failure"]["code"].as_i64().unwrap_or(0) as i32), message.to_string()),
    };
    let outcome = match code {
        Code::Ok => Outcome::Served,
        Code::PermissionDenied => Outcome::Denied,
        Code::Cancelled if text.contains("etcdserver: permission denied") => Outcome::Denied,
        Code::Unauthenticated => Outcome::Unauthenticated,
        Code::InvalidArgument if text.contains("etcdserver: user name is empty") => Outcome::Unauthenticated,
        _ => Outcome::Failed,
    };
    (outcome, text)
}

fn outcome_of_status(status: u16) -> Outcome {
    match status {
        200 => Outcome::Served,
        401 => Outcome::Unauthenticated,
        403 => Outcome::Denied,
        _ => Outcome::Failed,
    }
}

/// What everybody may ask.
fn open() -> Vec<Case> {
    let paths = ["/", "/healthz", "/livez", "/livez/serializable_read", "/readyz", "/readyz/{check}", "/health"];
    let more = ["/metrics", "/version", "/sign-on", "/page/{file}", "/manual/", "/manual/{page}"];
    let pages = paths.into_iter().chain(more).map(|path| {
        Request::new(path, String::new(), move |caller| async move {
            let path = path.replace("{check}", "linearizable_read").replace("{file}", "main.js");
            let (status, text) = caller.http(&path.replace("{page}", "tutorial"), None).await;
            (if status == 200 { Outcome::Served } else { Outcome::Failed }, text)
        })
    });
    let calls = [
        grpc("/balsa.internal.Tokens/CheckToken", json!({})),
        grpc("/grpc.health.v1.Health/Check", json!({})),
        grpc("/grpc.health.v1.Health/Watch", json!({})),
        grpc("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", json!({"list_services": ""})),
        grpc("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", json!({"list_services": ""})),
    ];
    pages.chain(calls).map(|request| request.needs(&[])).collect()
}

/// What users ask over plain HTTP.
fn over_http() -> Vec<Case> {
    let ask = |name: &'static str, query: &'static str| {
        Request::new(name, query.to_owned(), move |caller| async move {
            let path = name.replace("{topic}", TOPIC) + query;
            let (status, text) = match name {
                "/overview" => caller.first_look(&path).await,
                _ => caller.http(&path, (name == "/token").then(|| json!({})).as_ref()).await,
            };
            (outcome_of_status(status), text)
        })
    };
    let post = |name: &'static str, path: &'static str, body: Value| {
        Request::new(name, path.to_owned(), move |caller| {
            let body = body.clone();
            async move {
                let (status, text) = caller.http(path, Some(&body)).await;
                (outcome_of_status(status), text)
            }
        })
    };
    let console = |path, body| post("/console/{call}", path, body);
    vec![
        post("POST /topics/{topic}/records", "/topics/orders/records", json!(1)).needs(&["write topic orders"]),
        console("/console/TopicSettings?name=orders", json!({})).needs(&["describe-configs topic orders"]),
        console("/console/GroupSettings?name=billing", json!({})).needs(&["describe-configs group billing"]),
        console("/console/FindOffsets?name=orders", json!({})).needs(&["read topic orders"]),
        console("/console/DescribeGroup", json!({"name": GROUP})).needs(&["describe group billing"]),
        grpc("/balsa.internal.DeadLetters/Requeue", json!({"group": GROUP}))
            .needs(&["describe-configs group billing", "describe group billing"])
            .or_fails("not a share group"),
        grpc("/balsa.internal.DeadLetters/Discard", json!({"group": GROUP}))
            .needs(&["read group billing"])
            .or_fails("not a share group"),
        ask("/topics/{topic}/records", "?first=1").needs(&["read topic orders"]).shows(SECRET),
        Case { needs_a_name: true, ..ask("/token", "").needs(&[]) },
        ask("/overview", "").needs(&[]),
        ask("/overview", "?group=billing")
            .needs(&["describe group billing", "describe topic orders"])
            .lists(format!("{GROUP:?}")),
    ]
}

/// Makes what most cases are about.
pub async fn make_things(administrator: &Caller) {
    let record = json!({"topic": TOPIC, "records": [{"value": base64(SECRET)}]});
    let topic = [balsa_v1::create_topic(TOPIC), grpc("/balsa.v1.Records/AppendRecords", record)];
    let others = [balsa_v1::set_position(), etcd::grant_lease(), etcd::put_key(), schemas::register()];
    for request in topic.into_iter().chain(others) {
        // The first one makes an internal topic, which has yet to elect its leader.
        let is_served = || async { (request.send(administrator).await.0 == Outcome::Served).then_some(()) };
        wait_until(&request.to_string(), is_served).await;
    }
}

/// Lists of cases that share nothing, and may run side by side.
pub fn lanes() -> Vec<Vec<Case>> {
    let others = [
        [over_http(), balsa_v1::cases(), by_key::cases(), kafka::cases()].concat(),
        [open(), kafka::access()].concat(),
    ];
    others.into_iter().chain(etcd::lanes()).chain([schemas::cases()]).collect()
}

pub fn all() -> Vec<Case> {
    lanes().concat()
}
