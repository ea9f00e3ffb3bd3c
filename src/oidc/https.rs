//! Requests JSON from a provider, over HTTPS or on loopback. It follows no redirects.

use balsa_common::telemetry::chain;
use balsa_net::https;
use futures::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde_json::Value;
use std::error::Error;
use std::time::Duration;
use url::{Host, Url};

const TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("cannot reach {url}: {why}")]
    Unreachable { url: String, why: String },
    /// `code` is OAuth's error code. The rest of a response may repeat secrets.
    #[error("{url} responded with HTTP {status}{}", code.as_ref().map_or(String::new(), |code| format!(" ({code:.40})")))]
    Status { url: String, status: u16, code: Option<String> },
    #[error("{0}")]
    Invalid(String),
}

impl FetchError {
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, FetchError::Unreachable { .. } | FetchError::Status { status: 408 | 429 | 500.., .. })
    }

    fn of_transport(url: &Url, error: &(dyn Error + 'static)) -> FetchError {
        let mut causes = std::iter::successors(Some(error), |&error| match error.downcast_ref::<std::io::Error>() {
            Some(error) => Some(error.get_ref()? as &dyn Error),
            None => error.source(),
        });
        match causes.find_map(|error| error.downcast_ref()) {
            Some(error @ rustls::Error::InvalidCertificate(_)) => FetchError::Invalid(format!(
                "cannot trust the TLS certificate of {url} ({error}); name the CA that signed it with the issuer's --ca, \
                 or with BALSA_OAUTH_CA for client credentials"
            )),
            _ if error.is::<LengthLimitError>() => FetchError::Invalid(format!("the response of {url} exceeds {RESPONSE_BYTES_MAX} bytes")),
            _ => FetchError::Unreachable { url: url.to_string(), why: chain(error) },
        }
    }
}

pub(crate) fn secure_url(text: &str) -> Result<Url, FetchError> {
    let invalid = |why: &str| FetchError::Invalid(format!("the URL {text:.200} {why}"));
    let url = Url::parse(text).map_err(|error| invalid(&format!("is invalid: {error}")))?;
    match url.scheme() {
        _ if url.password().is_some() => Err(FetchError::Invalid("a provider's URL cannot contain a password".into())),
        "https" => Ok(url),
        "http" if is_loopback(&url) => Ok(url),
        _ => Err(invalid("must begin with https://, unless it is on loopback")),
    }
}

pub(crate) fn is_loopback(url: &Url) -> bool {
    url.host().is_some_and(|host| match host {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => address.is_loopback(),
        Host::Ipv6(address) => address.is_loopback(),
    })
}

/// A POST if there is a `form`, and otherwise a GET. Unless `ca` is empty, only its certificates are trusted.
pub(crate) fn request<'a>(
    url: &'a Url,
    ca: &'a str,
    authorization: Option<String>,
    form: Option<String>,
) -> BoxFuture<'a, Result<Value, FetchError>> {
    Box::pin(async move {
        let tls = https::trusting(Some(ca.as_bytes()).filter(|pem| !pem.is_empty()))
            .map_err(|error| FetchError::Invalid(format!("cannot use the provider's CA: {error}")))?;
        let mut request = http::Request::get(url.as_str()).header(USER_AGENT, "balsa").header(ACCEPT, "*/*");
        if form.is_some() {
            request = request.method("POST").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(form.unwrap_or_default()).map_err(|error| FetchError::of_transport(url, &error))?;
        let client = https::client(&tls).map_err(FetchError::Invalid)?;
        let exchange = async {
            let (head, body) =
                client.request(request).await.map_err(|error| FetchError::of_transport(url, &error))?.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX)
                .collect()
                .await
                .map_err(|error| FetchError::of_transport(url, &*error))?;
            Ok((head.status.as_u16(), body.to_bytes()))
        };
        let timed_out = |_| Err(FetchError::Unreachable { url: url.to_string(), why: "timed out".into() });
        let (status, body) = tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(timed_out)?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let code = json["error"].as_str().filter(|code| code.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'_')));
        match status {
            200 if json.is_object() => Ok(json),
            200 => Err(FetchError::Invalid(format!("the response of {url} is not a JSON object"))),
            _ => Err(FetchError::Status { url: url.to_string(), status, code: code.map(String::from) }),
        }
    })
}
