//! Keeps a command's token current: rereads its file, or renews it with client credentials.

use super::credentials::read_token;
use super::exit::Failure;
use balsa_client::Tls;
use balsa_common::clock::Moment;
use balsa_oidc::{ClientCredentials, FetchError};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::{mpsc, Arc, OnceLock};
use std::time::{Duration, Instant};

const REREAD_INTERVAL: Duration = Duration::from_secs(1);
/// A token that replaces a refused one is not replaced again for this long, so that a wrong setting ends the command.
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(4);
/// Providers round the expiry down to a second, and the nodes' clocks may be ahead.
const EXPIRY_MARGIN: Duration = Duration::from_secs(30);

/// While the file is missing or empty, as during a rewrite, the last token stays in use.
pub(super) fn from_file(tls: Tls, file: PathBuf) -> Result<Tls, Failure> {
    let first = read_token(&file)?;
    let tls = tls.with_token(&first).map_err(|error| Failure::usage(error.to_string()))?;
    let last = Mutex::new((Arc::<str>::from(first), Instant::now()));
    Ok(tls.with_token_source(move |was_refused| {
        let (token, read) = &mut *last.lock();
        if was_refused || read.elapsed() >= REREAD_INTERVAL {
            (*token, *read) = (read_token(&file).map_or_else(|_| token.clone(), Arc::from), Instant::now());
        }
        Ok(token.clone())
    }))
}

/// Times are since the machine's start, and include suspends.
struct Grant {
    token: Arc<str>,
    renews: Duration,
    expires: Duration,
    /// From when a refusal causes a renewal. `None` while such a renewal is pending.
    replaceable: Option<Duration>,
    /// Why it could not be renewed.
    failure: Option<String>,
}

impl Grant {
    async fn request(credentials: &ClientCredentials) -> Result<Grant, FetchError> {
        let asked = Moment::now().up;
        let (token, lifetime) = credentials.token().await?;
        let (renews, expires) = (asked + lifetime / 2, asked + lifetime - EXPIRY_MARGIN.min(lifetime / 4));
        Ok(Grant { token: token.into(), renews, expires, replaceable: Some(asked), failure: None })
    }

    async fn request_within(timeout: Duration, credentials: &ClientCredentials) -> Result<Grant, FetchError> {
        let (began, mut pause) = (Instant::now(), RETRY_INTERVAL);
        loop {
            match Grant::request(credentials).await {
                Err(error) if error.is_transient() && began.elapsed() + pause < timeout => {
                    if pause == RETRY_INTERVAL {
                        eprintln!("balsa: waiting for a token: {error}");
                    }
                }
                outcome => return outcome,
            }
            tokio::time::sleep(pause).await;
            pause = RETRY_INTERVAL_MAX.min(2 * pause);
        }
    }

    /// A token is refused early if its key is withdrawn, or if the provider has overstated its lifetime.
    fn token(&mut self, was_refused: bool) -> Result<Arc<str>, String> {
        let now = Moment::now().up;
        if self.replaceable.take_if(|from| was_refused && *from <= now).is_some() {
            (self.renews, self.expires) = (now, now);
        }
        let missing =
            || format!("there is no valid token: {}", self.failure.as_deref().unwrap_or("it is being renewed"));
        (now < self.expires).then(|| self.token.clone()).ok_or_else(missing)
    }

    fn renew(&mut self, renewed: Grant) {
        let replaceable = self.replaceable.or(Some(Moment::now().up + REPLACEMENT_INTERVAL));
        *self = Grant { replaceable, ..renewed };
    }
}

/// Requests wait for a renewal as they would for a node, so a command outlasts an outage of the provider.
pub(super) fn from_provider(tls: Tls, credentials: ClientCredentials, timeout: Duration) -> Result<Tls, Failure> {
    // A command may make several clients.
    static GRANT: OnceLock<Result<Arc<Mutex<Grant>>, FetchError>> = OnceLock::new();
    let grant = GRANT.get_or_init(|| start_renewing(credentials, timeout)).as_ref().map_err(|error| {
        let message = format!("cannot get a token: {error}");
        match error {
            FetchError::Status { status: 400 | 401 | 403, .. } => Failure::denied(message),
            _ if error.is_transient() => Failure::unavailable(message),
            _ => Failure::usage(message),
        }
    })?;
    Ok(tls.with_token_source(|was_refused| grant.lock().token(was_refused)))
}

/// Returns with the first token. The thread is its own, because a command may block on its input or output.
fn start_renewing(credentials: ClientCredentials, timeout: Duration) -> Result<Arc<Mutex<Grant>>, FetchError> {
    let (started, first) = mpsc::channel();
    let work = async move {
        let first = Grant::request_within(timeout, &credentials).await.map(|grant| Arc::new(Mutex::new(grant)));
        let grant = first.as_ref().ok().cloned();
        if let (Ok(()), Some(grant)) = (started.send(first), grant) {
            keep_renewing(&credentials, &grant).await;
        }
    };
    std::thread::spawn(|| {
        tokio::runtime::Builder::new_current_thread().enable_all().build().map(|it| it.block_on(work))
    });
    first.recv().unwrap_or_else(|_| Err(FetchError::Invalid("cannot start the runtime for its renewal".into())))
}

async fn keep_renewing(credentials: &ClientCredentials, grant: &Mutex<Grant>) {
    let (grant, mut pause) = (|| grant.lock(), RETRY_INTERVAL);
    loop {
        tokio::time::sleep(pause).await;
        if Moment::now().up < grant().renews {
            continue;
        }
        match Grant::request(credentials).await {
            Ok(renewed) => {
                grant().renew(renewed);
                pause = RETRY_INTERVAL;
            }
            Err(error) => {
                pause = RETRY_INTERVAL_MAX.min(2 * pause);
                if grant().failure.replace(error.to_string()).is_none() {
                    eprintln!("balsa: cannot renew the token, and will keep trying: {error}");
                }
            }
        }
    }
}
