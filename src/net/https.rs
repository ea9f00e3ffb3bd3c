//! The HTTP client for identity providers, object stores and schema registries. It follows no redirects.
//!
//! Only `BALSA_PROXY` turns a proxy on. Many hosts set `HTTPS_PROXY` for other programs, and obeying it would reroute nodes
//! that work. Plain HTTP is never proxied: it reaches loopback and instance metadata.

use crate::dial::{tcp_connector, TcpConnector};
use crate::tls::{Connector, Unfit};
use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::proxy::Tunnel};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor};
use rustls::RootCertStore;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tonic::codegen::http::Uri;
use tonic::codegen::{Body, Service, StdError};

/// Of Debian, Red Hat, SUSE, and Alpine or macOS.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

pub type Client<B> = legacy::Client<HttpsConnector<Route>, B>;

/// # Errors
/// If `BALSA_PROXY` is invalid.
pub fn client<B: Body<Data: Send> + Send>(tls: &Connector) -> Result<Client<B>, String> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let route = Route::new(variable("BALSA_PROXY"), variable("NO_PROXY").or(variable("no_proxy")))?;
    let builder = HttpsConnectorBuilder::new().with_tls_config(tls.config()).https_or_http().enable_http1();
    Ok(legacy::Client::builder(TokioExecutor::new()).build(builder.wrap_connector(route)))
}

/// Trusts the certificates in `pem`, or else [`default_roots`].
///
/// # Errors
/// If `pem` has no usable certificate.
pub fn trusting(pem: Option<&[u8]>) -> Result<Connector, Unfit> {
    let Some(pem) = pem else { return Connector::for_other_systems(&[], default_roots(), None, true) };
    let is_usable = |it: &CertificateDer<'_>| RootCertStore::empty().add(it.clone()).is_ok();
    match &Vec::from_iter(certificates(pem).filter(is_usable))[..] {
        [] => Err(Unfit("it contains no PEM certificate".into())),
        trusted => Connector::new(trusted, None),
    }
}

/// The built-in public CAs, and those of the system or of `SSL_CERT_FILE`.
#[must_use]
pub fn default_roots() -> &'static [TrustAnchor<'static>] {
    static ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
        let mut files = std::env::var_os("SSL_CERT_FILE").into_iter().chain(SYSTEM_BUNDLES.map(Into::into));
        let bundle = files.find_map(|file| std::fs::read(file).ok()).unwrap_or_default();
        let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
        roots.add_parsable_certificates(certificates(&bundle));
        roots
    });
    &ROOTS.roots
}

fn certificates(pem: &[u8]) -> impl Iterator<Item = CertificateDer<'static>> + '_ {
    CertificateDer::pem_slice_iter(pem).map_while(Result::ok)
}

/// Connects directly, or through the proxy.
#[derive(Clone)]
pub struct Route {
    tcp: TcpConnector,
    proxies: Arc<Matcher>,
}

/// The login ends at the last `@`. The matcher would take the rest of a password with a reserved character for the host, and
/// errors would print that.
fn escape_login(proxy: &str) -> String {
    let Some((start, host)) = proxy.rsplit_once('@') else { return proxy.to_owned() };
    let (scheme, login) = start.split_once("://").unwrap_or(("http", start));
    let escape = |byte: u8| match byte {
        b':' | b'%' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    format!("{scheme}://{}@{host}", String::from_iter(login.bytes().map(escape)))
}

/// An entry of `NO_PROXY` in the matcher's form. That has no ports, brackets or wildcards, and its `*` omits IP addresses.
fn to_exception(entry: &str) -> &str {
    if let Some((address, _port)) = entry.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return address;
    }
    let host = match entry.split_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => entry,
    };
    match host.strip_prefix('*') {
        Some("") => "*,0.0.0.0/0,::/0",
        Some(domain) if domain.starts_with('.') => domain,
        _ => host,
    }
}

impl Route {
    fn new(proxy: Option<String>, exceptions: Option<String>) -> Result<Route, String> {
        let proxy = proxy.as_deref().map(escape_login);
        let builder = || Matcher::builder().https(proxy.clone().unwrap_or_default());
        let parsed = builder().build().intercept(&Uri::from_static("https://example.org"));
        if proxy.is_some() && parsed.is_none_or(|it| it.uri().scheme_str() != Some("http")) {
            return Err("BALSA_PROXY must be of the form http://[USER:PASSWORD@]HOST:PORT".into());
        }
        let exceptions = exceptions.unwrap_or_default();
        let hosts = exceptions.split([',', ' ']).filter(|it| !it.is_empty()).map(to_exception);
        Ok(Route { tcp: tcp_connector(), proxies: Arc::new(builder().no(Vec::from_iter(hosts).join(",")).build()) })
    }
}

impl Service<Uri> for Route {
    type Response = TokioIo<TcpStream>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let Some(proxy) = self.proxies.intercept(&server) else { return self.tcp.call(server).err_into().boxed() };
        let mut tunnel = Tunnel::new(proxy.uri().clone(), self.tcp.clone());
        if let Some(login) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(login.clone());
        }
        let failed =
            move |error| format!("the proxy {} failed: {}", proxy.uri(), balsa_common::telemetry::chain(&error));
        tunnel.call(server).map_err(failed).err_into().boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    #[test]
    fn an_exception_may_have_a_wildcard_a_port_or_brackets() {
        for (exceptions, host, is_proxied) in [
            ("*.example.org", "login.example.org", false),
            ("other, *.example.org:443", "a.login.EXAMPLE.org", false),
            ("*.example.org", "login.bad-example.org", true),
            ("[::1]:443", "[::1]", false),
            ("::1", "[::1]", false),
            ("[::1]", "[::2]", true),
        ] {
            let route = Route::new(Some("http://127.0.0.1:1".into()), Some(exceptions.into())).unwrap();
            let server: Uri = format!("https://{host}").parse().unwrap();
            assert_eq!(route.proxies.intercept(&server).is_some(), is_proxied, "{exceptions} {host}");
        }
    }

    #[tokio::test]
    async fn only_https_to_hosts_that_are_no_exception_goes_through_the_proxy() {
        let (proxy, server) = (TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await);
        let (proxy, server) = (proxy.unwrap(), server.unwrap());
        let (via, direct) = (proxy.local_addr().unwrap(), server.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = proxy.accept().await {
                let (mut lines, mut status) = (BufReader::new(&mut stream).lines(), 407);
                while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                    // `a:b` and `a:b@/#?`.
                    status =
                        if line.ends_with("Basic YTpi") || line.ends_with("Basic YTpiQC8jPw==") { 200 } else { status };
                }
                stream.write_all(format!("HTTP/1.1 {status} \r\n\r\n").as_bytes()).await.unwrap();
            }
        });
        for (login, scheme, exceptions, expected) in [
            ("a:b", "https", "other", Some(via)),
            ("a:b@/#?", "https", "", Some(via)),
            ("a:b%40%2F%23%3F", "https", "", Some(via)),
            ("a:wrong", "https", "", None),
            ("a:b@wrong", "https", "", None),
            ("a:1/wrong", "https", "", None),
            ("a:b", "https", "other, 127.0.0.0/8", Some(direct)),
            ("a:b", "https", "other 127.0.0.1:443", Some(direct)),
            ("a:b", "https", "*", Some(direct)),
            ("a:b", "http", "", Some(direct)),
        ] {
            let mut route = Route::new(Some(format!("http://{login}@{via}")), Some(exceptions.into())).unwrap();
            let reached = route.call(format!("{scheme}://{direct}").parse().unwrap()).await;
            assert!(!reached.as_ref().is_err_and(|error| error.to_string().contains("wrong")));
            assert_eq!(reached.ok().map(|it| it.inner().peer_addr().unwrap()), expected, "{scheme} {exceptions}");
        }
        assert!(["socks5://a:1", "not a url"].iter().all(|it| Route::new(Some(it.to_string()), None).is_err()));
    }
}
