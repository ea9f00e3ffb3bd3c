//! A connection to a node that supports pipelined requests.

use super::super::{fields, Client};
use super::fields::Request;
use balsa::kafka::apis::{self, Api};
use balsa::kafka::client_side::Asked;
use balsa::kafka::codec::{Field, Reader};
use bytes::Bytes;
use madsim::net::TcpStream;
use madsim::time::timeout;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Produce is offered in earlier versions, and refused.
const PRODUCE_VERSION_MIN: i16 = 3;

/// See the module's text.
pub struct Connection {
    /// `None` once an answer did not come: the next one would be taken for it.
    stream: Option<TcpStream>,
    pub wait_max: Duration,
    pub client_id: &'static str,
    /// From the Metadata response that named this node as a partition's leader, or -1.
    pub leader_epoch: i32,
    /// Draws versions. Without it all requests have the newest.
    rng: Option<StdRng>,
    /// The versions of the requests that have no answer yet.
    sent: VecDeque<i16>,
}

impl Connection {
    /// One that speaks the newest versions.
    pub async fn to(address: SocketAddr, wait_max: Duration) -> Option<Connection> {
        let stream = timeout(wait_max, TcpStream::connect(address)).await.ok()?.ok()?;
        Some(Connection {
            stream: Some(stream),
            wait_max,
            client_id: "simulated",
            leader_epoch: -1,
            rng: None,
            sent: VecDeque::new(),
        })
    }

    /// One that speaks all versions.
    pub async fn of(client: &mut Client, address: SocketAddr) -> Option<Connection> {
        let rng = Some(StdRng::seed_from_u64(client.rng.gen()));
        Some(Connection { rng, ..Connection::to(address, client.wait_max()).await? })
    }

    /// The answer, if one comes in time.
    pub async fn ask<R: Request>(&mut self, request: &R) -> Option<R::Response> {
        self.ask_from(0, request).await
    }

    /// The same for a request that earlier versions can't express.
    pub async fn ask_from<R: Request>(&mut self, version_min: i16, request: &R) -> Option<R::Response> {
        self.send(version_min, request).await?;
        self.receive::<R>().await
    }

    pub async fn send<R: Request>(&mut self, version_min: i16, request: &R) -> Option<()> {
        let versions = &api::<R>().versions;
        let version_min = if R::KEY == apis::PRODUCE { PRODUCE_VERSION_MIN } else { version_min };
        let (oldest, newest) = (version_min.max(*versions.start()), api::<R>().newest_by_name());
        let version = self.rng.as_mut().map_or(newest, |rng| rng.gen_range(oldest..=newest + 2).min(newest));
        fields::count(super::fields::call(R::KEY));
        request.count(version);
        let bytes = asked::<R>(version, self.client_id).request(request).concat();
        let mut stream = self.stream.take()?;
        stream.write_all(&[&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat()).await.ok()?;
        stream.flush().await.ok()?;
        self.sent.push_back(version);
        self.stream = Some(stream);
        Some(())
    }

    /// The answer to the oldest request that has none.
    pub async fn receive<R: Request>(&mut self) -> Option<R::Response> {
        let (version, mut stream) = (self.sent.pop_front()?, self.stream.take()?);
        let reading = async {
            let mut answer = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut answer).await.map(|_| Bytes::from(answer))
        };
        let answer = timeout(self.wait_max, reading).await.ok()?.ok()?;
        self.stream = Some(stream);
        let answer = match R::KEY {
            // Its header never has tagged fields.
            apis::API_VERSIONS => {
                Field::read(&mut Reader::new(answer.slice(4..), version, api::<R>().is_flexible(version)))
            }
            _ => asked::<R>(version, self.client_id).answer(answer),
        };
        Some(answer.expect("a node's answers make sense"))
    }
}

fn api<R: Request>() -> &'static Api {
    Api::of(R::KEY).expect("it is served")
}

fn asked<R: Request>(version: i16, client: &str) -> Asked<'_> {
    Asked { api: api::<R>(), version, correlation: 1, client }
}
