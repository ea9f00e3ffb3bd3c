//! Reads a stream over HTTP/1.1, as a browser does.

use super::TIMEOUT;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

pub const EVENTS: &str = "accept: text/event-stream\r\n";

pub struct Stream {
    pub status: u16,
    /// What a browser would send as `Last-Event-ID`.
    pub id: String,
    body: BufReader<Body>,
}

/// The bytes of an answer, without the lengths of its chunks.
struct Body {
    connection: BufReader<TcpStream>,
    /// Of this chunk; `None` if the answer has none.
    left: Option<u64>,
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let Some(left) = &mut self.left else { return self.connection.read(buffer) };
        if *left == 0 {
            let length = (&mut self.connection).lines().find(|line| !line.as_ref().is_ok_and(String::is_empty));
            *left = length.transpose()?.map_or(0, |length| u64::from_str_radix(&length, 16).expect("a length"));
        }
        let read = (&mut self.connection).take(*left).read(buffer)?;
        *left -= read as u64;
        Ok(read)
    }
}

impl Stream {
    pub fn open(address: SocketAddr, path: &str, headers: &str) -> Stream {
        let mut connection = TcpStream::connect(address).expect("the node listens");
        connection.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\n{headers}\r\n");
        connection.write_all(request.as_bytes()).expect("it is taken");
        let mut connection = BufReader::new(connection);
        let lines = (&mut connection).lines().map(|line| line.expect("a head"));
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let status = head[0].split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        let left = head.iter().any(|line| line == "transfer-encoding: chunked").then_some(0);
        Stream { status, id: String::new(), body: BufReader::new(Body { connection, left }) }
    }

    /// Events that go on behind an id.
    pub fn resume(address: SocketAddr, path: &str, id: &str) -> Stream {
        Stream::open(address, path, &format!("{EVENTS}last-event-id: {id}\r\n"))
    }

    pub fn line(&mut self) -> Option<String> {
        (&mut self.body).lines().next().map(|line| line.expect("it goes on"))
    }

    pub fn json_lines(mut self) -> Vec<Value> {
        std::iter::from_fn(|| self.line()).map(|line| serde_json::from_str(&line).expect("JSON")).collect()
    }

    /// The name and the data of the next event; a record's is `message`.
    pub fn event(&mut self) -> Option<(String, Value)> {
        let (mut name, mut data, deadline) = ("message".to_owned(), None, Instant::now() + TIMEOUT);
        loop {
            assert!(Instant::now() < deadline, "no event comes");
            let line = self.line()?;
            match line.split_once(": ") {
                Some(("event", text)) => name = text.to_owned(),
                Some(("id", text)) => self.id = text.to_owned(),
                Some(("data", text)) => data = Some(serde_json::from_str(text).expect("JSON")),
                None if line.is_empty() && data.is_some() => return Some((name, data?)),
                _ => {}
            }
        }
    }

    /// The data of the next event, which must have this name.
    pub fn expect(&mut self, wanted: &str) -> Value {
        let (name, data) = self.event().unwrap_or_else(|| panic!("the stream ends before {wanted}"));
        assert_eq!(name, wanted, "{data}");
        data
    }

    /// The values of the next records.
    pub fn values(&mut self, count: usize) -> Vec<String> {
        (0..count).map(|_| self.expect("message")["value"].as_str().expect("text").to_owned()).collect()
    }
}
