//! Loads and validates one set of certificates.

use super::callers::{verifier, Callers, Others};
use super::{Advertised, TlsError, TlsMode, TlsOptions};
use crate::arrival::Proof;
use balsa_budget::Port;
use balsa_common::clock::Clock;
use balsa_common::ids::TimestampMs;
use balsa_common::wire;
use balsa_net::isolation::Socket;
use balsa_net::tls::{self, fingerprint, Connector, Identity, Subject, Unfit};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::{CertificateError, Error, ServerConfig};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::server::TlsStream;
use tokio_rustls::TlsAcceptor;

/// What gRPC and browsers ask for. Kafka's clients ask for nothing.
const PROTOCOLS: [&[u8]; 3] = [b"h2", b"http/1.1", b"http/1.0"];
/// How long, and for how many bytes, a refused client is given to close the connection itself.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const DRAINED_BYTES_MAX: u64 = 64 * 1024;
/// A file of certificates is not larger.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The files of a set, as they were at one time.
#[derive(Clone, PartialEq, Eq)]
pub struct Files {
    certificate: Vec<u8>,
    key: Vec<u8>,
    ca: Option<Vec<u8>>,
    clients_ca: Option<Vec<u8>>,
}

/// A set that fits together.
pub struct Certificates {
    clients_port: Door,
    nodes_port: Door,
    pub authorities: wire::Authorities,
    /// For connections to other nodes.
    pub connector: Connector,
    /// When the first certificate on the path from the node's own to its CA expires, and the subject of that one.
    pub end: TimestampMs,
    pub expires_first: Subject,
    /// Why others will refuse it, which time alone can bring about.
    pub caution: Option<String>,
}

/// How one port takes connections.
struct Door {
    acceptor: TlsAcceptor,
    callers: Arc<Callers>,
}

impl Files {
    /// Reads them.
    ///
    /// # Errors
    /// If one of them can't be read.
    pub fn read(options: &TlsOptions) -> Result<Files, TlsError> {
        let optional = |setting, file: &Option<_>| file.as_deref().map(|file| read(setting, file)).transpose();
        Ok(Files {
            certificate: read("tls_certificate", &options.certificate)?,
            key: read("tls_key", &options.key)?,
            ca: optional("tls_ca", &options.ca)?,
            clients_ca: optional("tls_clients_ca", &options.clients_ca)?,
        })
    }
}

fn read(setting: &'static str, file: &Path) -> Result<Vec<u8>, TlsError> {
    let refuse = |problem| TlsError { setting, file: file.to_owned(), problem };
    match std::fs::metadata(file) {
        Ok(found) if found.len() > FILE_BYTES_MAX => Err(refuse("is too large for a certificate file".to_owned())),
        Ok(_) => std::fs::read(file).map_err(|error| refuse(format!("cannot be read: {error}"))),
        Err(error) => Err(refuse(format!("cannot be read: {error}"))),
    }
}

impl Certificates {
    /// Holds the files against each other, against the clock, and against the names by which others reach this node.
    ///
    /// # Errors
    /// What does not fit, and would not tomorrow either.
    pub fn new(options: &TlsOptions, files: &Files, at: &Advertised) -> Result<Certificates, TlsError> {
        let blame = |setting: &'static str, file: &Path| {
            let file = file.to_owned();
            move |Unfit(problem): Unfit| TlsError { setting, file, problem }
        };
        let of_certificate = || blame("tls_certificate", &options.certificate);
        let identity = Identity::new(&files.certificate, &files.key).map_err(of_certificate())?;
        let trusted = match (&files.ca, &options.ca) {
            (Some(ca), Some(file)) => tls::certificates(ca).map_err(blame("tls_ca", file))?,
            _ => identity.chain().to_vec(),
        };
        let (clients, of_clients) = match (&files.clients_ca, &options.clients_ca) {
            (Some(ca), Some(file)) => {
                let trusted = tls::certificates(ca).map_err(blame("tls_clients_ca", file))?;
                let verifier = verifier(&trusted).map_err(blame("tls_clients_ca", file))?;
                let (is_optional, names) = (options.is_clients_certificate_optional, options.clients_names.clone());
                (Others::Clients { verifier, is_optional, names }, trusted)
            }
            _ => (Others::Anybody, Vec::new()),
        };
        let set = Certificates::of(&identity, &trusted, clients, &of_clients).map_err(of_certificate())?;
        let caution = set.check_own(options, &identity, at).map_err(of_certificate())?;
        Ok(Certificates { caution, ..set })
    }

    fn of(
        identity: &Identity,
        trusted: &[CertificateDer<'static>],
        clients: Others,
        of_clients: &[CertificateDer<'static>],
    ) -> Result<Certificates, Unfit> {
        let nodes = verifier(trusted)?;
        let is_clients_certificate_optional = matches!(clients, Others::Clients { is_optional: true, .. });
        let clients_names = match &clients {
            Others::Clients { names, .. } => names.iter().map(ToString::to_string).collect(),
            Others::Nobody | Others::Anybody => Vec::new(),
        };
        let has_issued = |authority: &&CertificateDer<'static>| {
            let verifier = verifier(std::slice::from_ref(authority));
            verifier.is_ok_and(|it| it.verify_client_cert(identity.certificate(), identity.issuers(), now()).is_ok())
        };
        let issuer = trusted.iter().find(has_issued);
        let issuers = identity.issuers().iter().chain(issuer.map_or(trusted, std::slice::from_ref));
        let (expires_first, end) = tls::first_to_expire(identity.certificate(), &Vec::from_iter(issuers))?;
        Ok(Certificates {
            clients_port: Door::new(identity, Callers::new(nodes.clone(), clients))?,
            nodes_port: Door::new(identity, Callers::new(nodes, Others::Nobody))?,
            authorities: wire::Authorities {
                issuer: issuer.map(fingerprint).unwrap_or_default(),
                of_nodes: trusted.iter().map(fingerprint).collect(),
                of_clients: of_clients.iter().map(fingerprint).collect(),
                is_clients_certificate_optional,
                clients_names,
            },
            connector: Connector::new(trusted, Some(identity))?,
            end: TimestampMs(end.saturating_mul(1_000)),
            expires_first: Subject::of(expires_first),
            caution: None,
        })
    }

    /// Judges this node as others will. Returns what time alone has against it.
    fn check_own(&self, options: &TlsOptions, identity: &Identity, at: &Advertised) -> Result<Option<String>, Unfit> {
        let ports = [(options.clients, &at.client), (options.nodes, &at.peer)];
        let addresses = ports.into_iter().filter(|(mode, _)| *mode != TlsMode::Off).map(|(_, address)| address);
        for address in addresses.chain(&at.listeners) {
            let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
            match self.connector.judge(identity, host, now()) {
                Err(error) if passes(&error) => return Ok(Some(tls::why(&error))),
                Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) if options.ca.is_none() => {
                    let problem =
                        "contains only the node's own certificate and no CA; set tls_ca to the file of the CA that \
                         nodes use to verify each other";
                    return Err(Unfit(problem.to_owned()));
                }
                judged => judged?,
            }
        }
        let (door, refuses) = match options.nodes {
            TlsMode::Off if options.clients_ca.is_none() => return Ok(None),
            TlsMode::Off => (&self.clients_port, "tls_clients_ca would reject this node's own requests to other nodes"),
            _ => (&self.nodes_port, "other nodes will refuse it; create a valid one with `balsa certificate node`"),
        };
        match door.callers.judge(identity.certificate(), identity.issuers(), now()) {
            Ok(_) => Ok(None),
            Err(error) => Err(Unfit(format!("{refuses}: {}", tls::why(&error)))),
        }
    }

    /// Speaks TLS with a caller, and says what that proved of it.
    ///
    /// # Errors
    /// If the port does not take it.
    pub async fn accept(&self, port: Port, tcp: Socket) -> io::Result<(TlsStream<Socket>, Proof)> {
        let door = if port == Port::Nodes { &self.nodes_port } else { &self.clients_port };
        let stream = match door.acceptor.accept(tcp).into_fallible().await {
            Ok(stream) => stream,
            Err((error, tcp)) => {
                close_after_alert(tcp).await;
                return Err(error);
            }
        };
        // A resumed session brings the certificate that it began with, which may have ended since.
        let proof = match stream.get_ref().1.peer_certificates().and_then(<[_]>::split_first) {
            Some((own, issuers)) => door.callers.judge(own, issuers, now()).map_err(io::Error::other)?,
            None => Proof::Anonymous,
        };
        Ok((stream, proof))
    }
}

/// Under TLS 1.3 a client sends its first request before it learns that its certificate was refused. Closing the socket with
/// these bytes unread would reset the connection, and the client might never read the alert that says why.
async fn close_after_alert(mut tcp: Socket) {
    let draining = async {
        tcp.shutdown().await?;
        tokio::io::copy(&mut (&mut tcp).take(DRAINED_BYTES_MAX), &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, draining).await;
}

fn now() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(Clock::default().now().0))
}

/// Whether time brings it about, or takes it away.
fn passes(error: &Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    let Error::InvalidCertificate(error) = error else { return false };
    matches!(error, Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. })
}

impl Door {
    fn new(identity: &Identity, callers: Callers) -> Result<Door, Unfit> {
        let callers = Arc::new(callers);
        let builder = ServerConfig::builder_with_provider(tls::provider()).with_safe_default_protocol_versions()?;
        let mut config = builder.with_client_cert_verifier(callers.clone()).with_cert_resolver(identity.resolver());
        config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
        // A client that resumes a session does not prove possession of its key again.
        if callers.needs_certificates() {
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        } else {
            config.ticketer = rustls::crypto::ring::Ticketer::new()?;
        }
        Ok(Door { acceptor: TlsAcceptor::from(Arc::new(config)), callers })
    }
}

#[cfg(test)]
mod tests;
