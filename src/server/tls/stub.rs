//! A node's certificate for unit tests, in one file with its authority and its key.

use super::{Advertised, Tls, TlsMode, TlsOptions};
use balsa_common::metrics::Metrics;
use balsa_net::tls::{authority, certificate, certificates, Connector, Holder, Identity, Span};
use slog::Logger;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::Arc;

pub const LASTING: Span = Span { from: 0, until: 1 << 33 };

/// The file is removed when this is dropped.
pub struct CertificateFile {
    pub path: PathBuf,
    pub metrics: Arc<Metrics>,
}

impl CertificateFile {
    pub fn new(span: Span) -> CertificateFile {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let name = format!("balsa-certificate-{}-{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let file = CertificateFile { path: std::env::temp_dir().join(name), metrics: Arc::default() };
        file.renew(span);
        file
    }

    /// Writes a certificate for 127.0.0.1, of a new authority.
    pub fn renew(&self, span: Span) {
        let (ca, names) = (authority("nodes", LASTING).unwrap(), ["127.0.0.1".to_owned()]);
        let own = certificate((ca.certificate.as_bytes(), ca.key.as_bytes()), &Holder::Node(&names), span).unwrap();
        std::fs::write(&self.path, [own.certificate, ca.certificate, own.key].concat()).unwrap();
    }

    /// The TLS of a node that starts with it.
    pub fn tls(&self, clients: TlsMode, nodes: TlsMode, log: &Logger) -> Tls {
        let (certificate, key) = (self.path.clone(), self.path.clone());
        let options = TlsOptions { clients, nodes, certificate, key, ..TlsOptions::default() };
        let at = Advertised { client: "127.0.0.1:1".into(), peer: "127.0.0.1:2".into(), listeners: Vec::new() };
        Tls::new(options, at, self.metrics.clone(), log).unwrap()
    }

    pub fn identity(&self) -> Identity {
        let text = std::fs::read(&self.path).unwrap();
        Identity::new(&text, &text).unwrap()
    }

    /// For a caller that trusts its authority, and shows it.
    pub fn connector(&self) -> Connector {
        Connector::new(&certificates(&std::fs::read(&self.path).unwrap()).unwrap(), Some(&self.identity())).unwrap()
    }
}

impl Drop for CertificateFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}
