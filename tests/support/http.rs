//! Plain HTTP/1.1, as monitoring asks. Each connection ends with its answer.

use super::TIMEOUT;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// What a node answers: the status and the body.
pub fn get(address: SocketAddr, path: &str) -> (u16, String) {
    ask(address, "GET", path, "")
}

/// The same of any method, with more lines in the head.
pub fn ask(address: SocketAddr, method: &str, path: &str, headers: &str) -> (u16, String) {
    try_to_ask(address, method, path, headers).expect("an answer")
}

/// The same; `None` if the node closes the connection instead.
pub fn try_to_ask(address: SocketAddr, method: &str, path: &str, headers: &str) -> Option<(u16, String)> {
    whole_answer(address, method, path, headers, "").map(|(status, _, body)| (status, body))
}

/// What a node answers to JSON.
pub fn post(address: SocketAddr, path: &str, json: &str) -> (u16, String) {
    let headers = format!("connection: close\r\ncontent-length: {}\r\n", json.len());
    let (status, _, body) = whole_answer(address, "POST", path, &headers, json).expect("an answer");
    (status, body)
}

/// The status, the other lines of the head in lower case, and the body.
pub fn whole_answer(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> Option<(u16, String, String)> {
    answer_on(TcpStream::connect(address).expect("the node listens"), method, path, headers, body)
}

/// The same on a connection, for a node that may be down.
pub fn answer_on(
    mut stream: TcpStream,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> Option<(u16, String, String)> {
    let address = stream.peer_addr().ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    write!(stream, "{method} {path} HTTP/1.1\r\nhost: {address}\r\n{headers}\r\n{body}").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Some((status.expect("a status"), head.to_lowercase(), body.to_owned()))
}
