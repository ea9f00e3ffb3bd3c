//! Reads from the etcd cluster that `balsa kv import` copies. It never writes there, and never sends Balsa's credentials.

use balsa_common::backoff::Backoff;
use balsa_common::telemetry::chain;
use balsa_common::wire::etcd::etcdserverpb::{
    auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient, AuthenticateRequest,
    LeaseTimeToLiveRequest, RangeRequest, RangeResponse,
};
use balsa_net::dial;
use balsa_net::tls::{certificates, Connector, Identity, Unfit};
use balsa_terminal::credentials::read_secret;
use balsa_terminal::exit::Failure;
use clap::Args;
use std::cell::{Cell, RefCell};
use std::error::Error;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const WINDOW_BYTES: u32 = 16 << 20;

#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// etcd's comma-separated endpoints, as host:port
    #[arg(long, required = true, value_name = "LIST", value_delimiter = ',')]
    from: Vec<String>,
    /// Use TLS, and verify etcd with this CA (PEM)
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// Present this certificate to etcd (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["from_ca", "from_key"])]
    from_certificate: Option<PathBuf>,
    /// That certificate's key (PEM)
    #[arg(long, value_name = "FILE", requires = "from_certificate")]
    from_key: Option<PathBuf>,
    /// Log in to etcd as this user
    #[arg(long, value_name = "NAME")]
    from_user: Option<String>,
    /// That user's password [default: standard input]
    #[arg(long, value_name = "FILE", requires = "from_user")]
    from_password_file: Option<PathBuf>,
}

pub(super) struct Source {
    endpoints: Vec<(String, Channel)>,
    /// The endpoint that responded last.
    current: Cell<Option<usize>>,
    login: Option<AuthenticateRequest>,
    token: RefCell<Option<AsciiMetadataValue>>,
    timeout: Duration,
}

impl SourceArgs {
    fn tls(&self) -> Result<Option<Connector>, Failure> {
        let Some(ca) = &self.from_ca else { return Ok(None) };
        let read = |file: &Path| {
            std::fs::read(file).map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))
        };
        let unfit = |Unfit(why): Unfit| Failure::usage(format!("cannot set up TLS for etcd: {why}"));
        let identity = match (&self.from_certificate, &self.from_key) {
            (Some(certificate), Some(key)) => Some(Identity::new(&read(certificate)?, &read(key)?).map_err(unfit)?),
            _ => None,
        };
        Connector::new(&certificates(&read(ca)?).map_err(unfit)?, identity.as_ref()).map(Some).map_err(unfit)
    }
}

impl Source {
    /// Connects when first used.
    pub fn new(args: &SourceArgs, timeout: Duration) -> Result<Source, Failure> {
        let (tls, mut endpoints) = (args.tls()?, Vec::new());
        for name in &args.from {
            let invalid = |why| Failure::usage(format!("{name:?} is not a valid etcd endpoint: {why}"));
            let endpoint = endpoint(name.trim(), tls.is_some()).map_err(invalid)?;
            endpoints.push((name.clone(), dial::channel(&endpoint, tls.as_ref())));
        }
        let password = || read_secret(args.from_password_file.as_deref().unwrap_or(Path::new("-")), "etcd password");
        let login = match args.from_user.clone() {
            Some(name) => Some(AuthenticateRequest { name, password: password()? }),
            None => None,
        };
        Ok(Source { endpoints, current: Cell::new(None), login, token: RefCell::new(None), timeout })
    }

    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Failure> {
        let call = |channel, request| async move {
            KvClient::new(channel).max_decoding_message_size(usize::MAX).range(request).await
        };
        self.call(request, call).await
    }

    /// The seconds for which a lease was granted; `None` if it has expired.
    pub async fn granted_ttl(&self, id: i64) -> Result<Option<i64>, Failure> {
        let call = |channel, request| async move { LeaseClient::new(channel).lease_time_to_live(request).await };
        let lease = self.call(LeaseTimeToLiveRequest { id, keys: false }, call).await?;
        Ok((lease.ttl >= 0).then_some(lease.granted_ttl))
    }

    /// Tries each endpoint. Once etcd has responded, it also waits out an election or a restart.
    async fn call<Q: Clone, R, F>(&self, request: Q, call: impl Fn(Channel, Request<Q>) -> F) -> Result<R, Failure>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let (started, first) = (Instant::now(), self.current.get());
        let mut backoff = Backoff::BACKGROUND;
        loop {
            let mut reasons = Vec::new();
            for turn in (0..self.endpoints.len()).map(|step| (first.unwrap_or(0) + step) % self.endpoints.len()) {
                let (name, channel) = &self.endpoints[turn];
                let attempt = async { call(channel.clone(), self.authorized(channel, request.clone()).await?).await };
                let attempt = tokio::time::timeout(self.timeout, attempt).await;
                match attempt.unwrap_or_else(|_| Err(Status::unavailable("no response within --timeout"))) {
                    Ok(response) => {
                        self.current.set(Some(turn));
                        return Ok(response.into_inner());
                    }
                    Err(status) if is_refusal(&status) => return Err(refused(name, &status)),
                    Err(status) => {
                        self.token.take(); // it may have expired, or be unknown to the next member
                        reasons.push(format!("{name}: {}", status.source().map_or(status.message().into(), chain)));
                    }
                }
            }
            if first.is_none() || started.elapsed() >= self.timeout {
                let failure = Failure::failed(format!("cannot read from etcd ({})", reasons.join("; ")));
                return Err(failure.advised("check --from; TLS needs --from-ca, and often --from-certificate"));
            }
            backoff.wait().await;
        }
    }

    async fn authorized<Q>(&self, channel: &Channel, request: Q) -> Result<Request<Q>, Status> {
        let mut request = Request::new(request);
        let Some(login) = &self.login else { return Ok(request) };
        let known = self.token.borrow().clone();
        let token: AsciiMetadataValue = match known {
            Some(token) => token,
            None => {
                let token = AuthClient::new(channel.clone()).authenticate(login.clone()).await?.into_inner().token;
                token.parse().map_err(|_| Status::invalid_argument("its token is malformed"))?
            }
        };
        request.metadata_mut().insert("token", token.clone());
        self.token.replace(Some(token));
        Ok(request)
    }
}

fn endpoint(name: &str, by_tls: bool) -> Result<Endpoint, &'static str> {
    let address = match name.split_once("://") {
        Some(("https", _)) if !by_tls => return Err("TLS needs a CA to verify etcd: add --from-ca FILE"),
        Some(("http", _)) if by_tls => return Err("--from-ca asks for TLS; write https, or leave out the scheme"),
        Some(("http" | "https", address)) => address.trim_end_matches('/'),
        _ => name,
    };
    let is_complete = |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
    let is_valid = address.rsplit_once(':').is_some_and(is_complete) && !address.contains(['/', '@', '?', '#']);
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok().filter(|_| is_valid);
    let endpoint = endpoint.ok_or("write host:port, as in etcd1:2379")?.connect_timeout(CONNECT_TIMEOUT);
    Ok(endpoint.initial_stream_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES))
}

/// Whether every member would respond the same.
fn is_refusal(status: &Status) -> bool {
    let codes = [Code::InvalidArgument, Code::PermissionDenied, Code::FailedPrecondition, Code::OutOfRange];
    codes.contains(&status.code())
}

fn refused(endpoint: &str, status: &Status) -> Failure {
    Failure::failed(format!("etcd at {endpoint} refused: {}", status.message())).advised(match status.code() {
        Code::OutOfRange => "pause etcd's compaction or stop its clients, then repeat the import with --replace",
        Code::PermissionDenied => "choose a --from-user who may read all keys, or a narrower --prefix",
        _ => "check --from-user and its password",
    })
}
