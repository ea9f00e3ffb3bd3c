//! One connection to a broker of the source: versions, login, and one request at a time. After an error it must be dropped.

use super::config::{ClientSettings, Login};
use crate::Result;
use balsa_access::Mechanism;
use balsa_common::telemetry::chain;
use balsa_kafka::apis::{self, Api};
use balsa_kafka::client_side::Asked;
use balsa_kafka::codec::Field;
use balsa_kafka::messages::*;
use balsa_net::dial::{self, Stream};
use balsa_terminal::exit::Failure;
use base64::prelude::{Engine, BASE64_STANDARD};
use bytes::{BufMut, Bytes, BytesMut};
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Without a byte. A broker that enforces a quota is silent for a while.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 128 << 20;
const SCRAM_ITERATIONS: RangeInclusive<u32> = 4_096..=1_000_000;

/// A request's key, and the versions that the caller can handle.
pub(crate) type Call = (i16, RangeInclusive<i16>);

pub(crate) struct Connection {
    /// Only for Balsa. Kafka would take such a fetch for a broker's.
    pub asks_append_times: bool,
    stream: Stream,
    address: String,
    client_id: String,
    versions: Vec<ApiVersion>,
    correlation: i32,
}

impl Connection {
    pub async fn open(address: &str, settings: &ClientSettings) -> Result<Connection> {
        let stream = dial::stream(address, CONNECT_TIMEOUT, settings.tls.as_ref()).await;
        let failed =
            |error| Failure::unavailable(format!("cannot connect to the source at {address}: {}", chain(&error)));
        let mut connection = Connection {
            asks_append_times: false,
            stream: stream.map_err(|error: io::Error| failed(error))?,
            address: address.into(),
            client_id: settings.get("client.id").unwrap_or("balsa-mirror").into(),
            versions: vec![ApiVersion { api_key: apis::API_VERSIONS, ..ApiVersion::default() }],
            correlation: 0,
        };
        let greeted = timeout(2 * CONNECT_TIMEOUT, connection.greet(settings)).await;
        greeted.unwrap_or_else(|late| Err(failed(late.into()))).map(|()| connection)
    }

    async fn greet(&mut self, settings: &ClientSettings) -> Result<()> {
        let served: ApiVersionsResponse =
            self.call((apis::API_VERSIONS, 0..=0), &ApiVersionsRequest::default()).await?;
        self.versions = served.api_keys;
        let Some(login) = &settings.login else { return Ok(()) };
        let request = SaslHandshakeRequest { mechanism: login.scram.map_or("PLAIN", Mechanism::name).into() };
        let offered: SaslHandshakeResponse = self.call((apis::SASL_HANDSHAKE, 1..=1), &request).await?;
        if offered.error_code != 0 {
            let why = format!("the source does not accept {}; it offers {:?}", request.mechanism, offered.mechanisms);
            return Err(Failure::denied(why));
        }
        match login.scram {
            Some(mechanism) => self.scram(mechanism, login).await,
            None => self.authenticate(format!("\0{}\0{}", login.user, login.password)).await.map(drop),
        }
    }

    /// RFC 5802, without channel binding.
    async fn scram(&mut self, mechanism: Mechanism, login: &Login) -> Result<()> {
        let invalid = || Failure::denied("the source has not proved that it knows the password");
        let nonce = format!("{:032x}", rand::random::<u128>());
        let first = format!("n={},r={nonce}", login.user.replace('=', "=3D").replace(',', "=2C"));
        let challenge = self.authenticate(format!("n,,{first}")).await?;
        let field = |name: &str| challenge.split(',').find_map(|field| field.strip_prefix(name));
        let both_nonces = field("r=").filter(|both| both.starts_with(&nonce)).ok_or_else(invalid)?;
        let salt = field("s=").and_then(|salt| BASE64_STANDARD.decode(salt).ok()).ok_or_else(invalid)?;
        let iterations = field("i=").and_then(|count| count.parse().ok()).filter(|it| SCRAM_ITERATIONS.contains(it));
        let last = format!("c=biws,r={both_nonces}");
        let messages = format!("{first},{challenge},{last}");
        let (own, expected) =
            mechanism.proofs(login.password.as_bytes(), &salt, iterations.ok_or_else(invalid)?, messages.as_bytes());
        let proof = self.authenticate(format!("{last},p={}", BASE64_STANDARD.encode(own))).await?;
        proof.starts_with(&format!("v={}", BASE64_STANDARD.encode(expected))).then_some(()).ok_or_else(invalid)
    }

    async fn authenticate(&mut self, message: String) -> Result<String> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        let response: SaslAuthenticateResponse = self.call((apis::SASL_AUTHENTICATE, 0..=1), &request).await?;
        match response.error_code {
            0 => Ok(String::from_utf8_lossy(&response.auth_bytes).into()),
            _ => Err(Failure::denied(format!(
                "the source refused the login: {}",
                response.error_message.unwrap_or_default()
            ))),
        }
    }

    /// The newest version that both sides have.
    pub fn version(&self, (key, wanted): &Call) -> Option<i16> {
        let served = self.versions.iter().find(|api| api.api_key == *key)?;
        wanted.clone().rfind(|version| (served.min_version..=served.max_version).contains(version))
    }

    pub async fn call<T: Field>(&mut self, call: Call, request: &impl Field) -> Result<T> {
        let (address, name) = (&self.address, || apis::name(call.0));
        let too_old = || {
            Failure::failed(format!("{address} lacks a suitable version of {}; Kafka 2.8 or later is needed", name()))
        };
        let (api, version) = Api::of(call.0).zip(self.version(&call)).ok_or_else(too_old)?;
        self.correlation = self.correlation.wrapping_add(1);
        let asked = Asked { api, version, correlation: self.correlation, client: &self.client_id };
        let response = exchange(&mut self.stream, &asked.request(request).concat()).await;
        let response =
            response.map_err(|error| Failure::unavailable(format!("lost the source at {address}: {error}")))?;
        asked
            .answer(response)
            .map_err(|why| Failure::failed(format!("invalid {} response from {address}: {}", name(), why.0)))
    }
}

async fn exchange(stream: &mut Stream, request: &[u8]) -> io::Result<Bytes> {
    let head = async {
        stream.write_all(&[&(request.len() as u32).to_be_bytes(), request].concat()).await?;
        stream.flush().await?;
        stream.read_u32().await
    };
    let len = timeout(SILENCE_MAX, head).await?? as usize;
    if len > RESPONSE_BYTES_MAX {
        return Err(io::Error::other("it uses TLS or another protocol, or its response exceeds 128 MiB"));
    }
    let mut response = BytesMut::with_capacity(len).limit(len);
    while response.has_remaining_mut() {
        if timeout(SILENCE_MAX, stream.read_buf(&mut response)).await?? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(response.into_inner().freeze())
}
