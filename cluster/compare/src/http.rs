//! HTTP/1.1 requests to a node: its metrics, its schema registry and etcd's JSON gateway.
//!
//! Every function returns `Io` if it cannot connect, and `Failed` unless the response has the status 200.

use crate::child::json;
use crate::failure::Failure;
use http_body_util::BodyExt;
use hyper::client::conn::http1::{handshake, SendRequest};
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

/// One connection, for one request at a time.
pub struct Connection {
    address: String,
    sender: SendRequest<String>,
}

impl Connection {
    pub async fn open(address: &str) -> Result<Connection, Failure> {
        let socket = TcpStream::connect(address).await.map_err(Failure::io(format!("connect to {address}")))?;
        socket.set_nodelay(true).map_err(Failure::io("set TCP_NODELAY"))?;
        let (sender, driver) = handshake(TokioIo::new(socket)).await?;
        // If the connection fails, its requests report the error.
        tokio::spawn(driver);
        Ok(Connection { address: address.to_string(), sender })
    }

    pub async fn get(&mut self, path: &str) -> Result<String, Failure> {
        self.send(Method::GET, path, String::new()).await
    }

    pub async fn post(&mut self, path: &str, body: &Value) -> Result<Value, Failure> {
        json(&self.send(Method::POST, path, body.to_string()).await?)
    }

    async fn send(&mut self, method: Method, path: &str, body: String) -> Result<String, Failure> {
        let head = Request::builder().method(method).uri(path).header(HOST, &self.address);
        let request = head.header(CONTENT_TYPE, "application/json").body(body);
        self.sender.ready().await?;
        let response = self.sender.send_request(request.map_err(|error| Failure::of(path, error))?).await?;
        let status = response.status();
        let text = String::from_utf8_lossy(&response.collect().await?.to_bytes()).into_owned();
        match status {
            StatusCode::OK => Ok(text),
            _ => Err(Failure::Failed(format!("{path}: {status}: {text}"))),
        }
    }
}

/// Calls a method of etcd's API, such as `kv/range`, on a new connection.
pub async fn etcd_call(address: &str, method: &str, request: Value) -> Result<Value, Failure> {
    Connection::open(address).await?.post(&format!("/v3/{method}"), &request).await
}

/// The value of a metric without labels.
pub async fn metric(address: &str, name: &str) -> Result<f64, Failure> {
    let text = Connection::open(address).await?.get("/metrics").await?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.ok_or_else(|| Failure::Failed(format!("{address} does not report {name}")))
}

impl From<hyper::Error> for Failure {
    fn from(error: hyper::Error) -> Failure {
        Failure::of("HTTP/1.1", error)
    }
}
