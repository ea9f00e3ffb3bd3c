//! Sends one HTTP request for `object_store`, and names the cause if it fails. It follows no redirects.
//!
//! Only the status and the code of an error response are reported, because S3 repeats session tokens in the rest.

use super::settings::is_name;
use balsa_common::telemetry::chain;
use balsa_net::https::{self, Client};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use std::error::Error;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const SILENCE_MAX: Duration = Duration::from_secs(30);
/// An upload that is slower than this starts again.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 128 << 10;
const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Debug, Default, thiserror::Error)]
#[error("{text}")]
pub(super) struct RequestError {
    pub text: String,
    pub is_transient: bool,
    /// The multipart upload has been completed or aborted.
    pub is_upload_gone: bool,
    /// The object does not exist, or ends before the range.
    pub is_missing: bool,
    /// It is in Glacier, or a similar class.
    pub is_frozen: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: Client<HttpRequestBody>,
    has_seen_delete_marker: Arc<AtomicBool>,
}

impl Transport {
    /// Trusts the CAs in `ca_bundle`, or else the default ones.
    pub fn new(ca_bundle: Option<&str>) -> Result<Transport, String> {
        let path = ca_bundle.unwrap_or_default();
        let pem = ca_bundle.map(std::fs::read).transpose();
        let pem = pem.map_err(|error| format!("cannot read AWS_CA_BUNDLE {path}: {error}"))?;
        let tls = https::trusting(pem.as_deref()).map_err(|why| format!("cannot use AWS_CA_BUNDLE {path}: {why}"))?;
        Ok(Transport { client: https::client(&tls)?, has_seen_delete_marker: Arc::default() })
    }

    pub fn has_seen_delete_marker(&self) -> bool {
        self.has_seen_delete_marker.load(Relaxed)
    }

    async fn exchange(&self, request: HttpRequest) -> Result<http::Response<Bytes>, Box<dyn Error + Send + Sync>> {
        let upload = Duration::from_secs(request.body().content_length() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        let response = timeout(SILENCE_MAX + upload, self.client.request(request)).await.map_err(|_| "timed out")??;
        let (mut head, body) = response.into_parts();
        // rclone sends a range with status 200, which `object_store` would reject.
        if head.status == http::StatusCode::OK && head.headers.contains_key(http::header::CONTENT_RANGE) {
            head.status = http::StatusCode::PARTIAL_CONTENT;
        }
        let length = head.headers.get(http::header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
        let mut bytes = Vec::with_capacity(length.unwrap_or(0).min(RESPONSE_BYTES_MAX));
        let mut body = Limited::new(body, RESPONSE_BYTES_MAX);
        while let Some(frame) = timeout(SILENCE_MAX, body.frame()).await.map_err(|_| "timed out")? {
            bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        Ok(http::Response::from_parts(head, bytes.into()))
    }

    async fn send(&self, request: HttpRequest) -> Result<http::Response<Bytes>, RequestError> {
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let (deletes, posts) = (request.method() == http::Method::DELETE, request.method() == http::Method::POST);
        let lists = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let response = self.exchange(request).await.map_err(|error| RequestError::of_network(&host, &*error))?;
        let body = || String::from_utf8_lossy(response.body());
        if deletes && response.headers().get("x-amz-delete-marker").is_some_and(|value| value == "true") {
            self.has_seen_delete_marker.store(true, Relaxed);
        }
        // A gateway's maintenance page would parse as an empty directory. CompleteMultipartUpload may fail with status 200.
        let is_failure = (lists && !body().contains("</ListBucketResult>")) || (posts && body().contains("<Error>"));
        match response.status().as_u16() {
            200..300 if !is_failure => Ok(response),
            404 if deletes && element(&body(), "Code") == Some("NoSuchKey") => Ok(http::Response::default()),
            status => {
                let region = response.headers().get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
                Err(RequestError::of_response(&host, status, &body(), region))
            }
        }
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &object_store::ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.send(request).await.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        Ok(response.map(Into::into))
    }
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (text, _) = xml.split_once(&format!("<{name}>"))?.1.split_once('<')?;
    (text.len() <= 64 && is_name(text, "-.")).then_some(text)
}

fn cause<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    error.downcast_ref().or_else(|| match error.downcast_ref::<io::Error>() {
        Some(error) => cause(error.get_ref()?),
        None => cause(error.source()?),
    })
}

impl From<object_store::Error> for RequestError {
    fn from(error: object_store::Error) -> RequestError {
        let text = match error {
            object_store::Error::InvalidPath { .. } => "the location contains an object with an unsupported name",
            _ => "the store or the source of credentials gave an invalid response",
        };
        let unexplained = || RequestError { text: text.to_owned(), is_transient: true, ..RequestError::default() };
        cause(&error).cloned().unwrap_or_else(unexplained)
    }
}

/// Whether a request has failed with `NoSuchUpload`.
pub(super) fn is_upload_gone(error: &object_store::Error) -> bool {
    cause::<RequestError>(error).is_some_and(|error| error.is_upload_gone)
}

impl RequestError {
    fn of_network(host: &str, error: &(dyn Error + 'static)) -> RequestError {
        let (text, is_transient) = match cause(error) {
            Some(error @ rustls::Error::InvalidCertificate(_)) => {
                (format!("cannot trust {host}: {error}; for a private CA, set AWS_CA_BUNDLE"), false)
            }
            Some(error) => (format!("TLS with {host} failed: {error}; check AWS_ENDPOINT_URL"), true),
            None => (format!("network error with {host}: {}", chain(error)), true),
        };
        RequestError { text, is_transient, ..RequestError::default() }
    }

    fn of_response(host: &str, status: u16, body: &str, region: Option<&str>) -> RequestError {
        let code = element(body, "Code").unwrap_or_default();
        let region = element(body, "Region").or(region).unwrap_or("the bucket's region");
        let wrong_region = format!("the region is wrong; set AWS_REGION to {region}");
        let (cause, is_transient) = match (status, code) {
            (_, "NoSuchBucket") => ("the bucket does not exist", false),
            (_, "NoSuchKey") => ("a file was deleted while it was being read, perhaps by --keep; try again", false),
            (_, "NoSuchUpload") => ("an upload was aborted, perhaps by a lifecycle rule; try again", false),
            (_, "InvalidStorageClass") => ("the store does not have the class in BALSA_S3_STORAGE_CLASS", false),
            (501, _) | (_, "NotImplemented") => (
                "the store lacks a feature; try AWS_REQUEST_CHECKSUM_CALCULATION=when_required, and check the \
                 BALSA_S3_* variables",
                false,
            ),
            (_, "RequestTimeTooSkewed") => ("this machine's clock differs too much from the store's", true),
            (301, _) | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" | "InvalidRegion") => {
                (wrong_region.as_str(), false)
            }
            (_, "ExpiredToken" | "InvalidToken") => ("the credentials' session token is invalid or expired", false),
            (401, _) | (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => {
                ("the credentials are wrong; check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", false)
            }
            (_, "InvalidObjectState") => ("a file is archived; retrieve it from its storage class first", false),
            (507, _) | (_, "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded") => ("the bucket is full", false),
            (403, _) => ("access is denied; check the credentials and their permissions on the bucket", false),
            (429, _) | (_, "SlowDown") => ("the store is throttling requests", true),
            (_, "BadDigest" | "XAmzContentSHA256Mismatch") => ("an upload failed the store's checksum", true),
            (408 | 409 | 500 | 502.., _) | (_, "RequestTimeout" | "IncompleteBody" | "InternalError") => {
                ("the store is unavailable", true)
            }
            (_, "") => ("the response is not from an S3 store; check AWS_ENDPOINT_URL", true),
            _ => ("the store refused the request", false),
        };
        let text = format!("{cause} ({host}: HTTP {})", format!("{status} {code}").trim_end());
        RequestError {
            text,
            is_transient,
            is_upload_gone: code == "NoSuchUpload",
            is_missing: code == "NoSuchKey" || status == 416,
            is_frozen: code == "InvalidObjectState",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_its_cause_and_repeats_no_token() {
        for (status, code, cause, is_transient) in [
            (400, "ExpiredToken", "credentials", false),
            (400, "AuthorizationHeaderMalformed", "AWS_REGION to eu-west-1", false),
            (403, "RequestTimeTooSkewed", "clock", true),
            (503, "SlowDown", "throttling", true),
            (501, "NotImplemented", "AWS_REQUEST_CHECKSUM_CALCULATION", false),
            (404, "", "not from an S3 store", true),
        ] {
            let body = format!("<Code>{code}</Code><Message>hush</Message><Region>eu-west-1</Region>");
            let error = RequestError::of_response("host", status, &body, None);
            assert!(error.text.contains(cause) && !error.text.contains("hush"), "{error}");
            assert_eq!(error.is_transient, is_transient, "{error}");
        }
    }
}
