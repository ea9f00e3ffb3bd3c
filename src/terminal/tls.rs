//! The command line's TLS settings. Options override the environment, which overrides the credentials file.

use super::credentials::Credentials;
use super::exit::Failure;
use balsa_client::Tls;
use clap::Args;
use std::path::{Path, PathBuf};

/// The variables that name files where no option does.
const CA_ENV: &str = "BALSA_TLS_CA";
const CERTIFICATE_ENV: &str = "BALSA_TLS_CERTIFICATE";
const KEY_ENV: &str = "BALSA_TLS_KEY";

/// The global TLS options. clap must not fill them from the environment: `balsa start` uses the same options for the
/// node itself, which must not pick up a client's certificate.
#[derive(Clone, Debug, Default, Args)]
pub struct TlsArgs {
    /// Use TLS, and verify servers with this CA (PEM) [env: BALSA_TLS_CA]
    #[arg(long, global = true, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// Present this certificate (PEM) [env: BALSA_TLS_CERTIFICATE]
    #[arg(long, global = true, value_name = "FILE")]
    pub tls_certificate: Option<PathBuf>,
    /// The certificate's key (PEM) [env: BALSA_TLS_KEY]
    #[arg(long, global = true, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
}

impl TlsArgs {
    /// Trusts by the authority of a file of credentials, whatever options and the environment say.
    pub fn of_file(file: &Credentials) -> Result<Tls, Failure> {
        from_files(file.tls_ca.as_deref().ok_or_else(|| Failure::usage("the credentials file has no tls_ca"))?, None)
    }

    pub fn names_any(&self) -> bool {
        self.tls_ca.is_some() || self.tls_certificate.is_some() || self.tls_key.is_some()
    }

    /// Whether an option or the environment names a certificate.
    pub(super) fn names_certificate(&self) -> bool {
        self.tls_certificate.is_some() || std::env::var_os(CERTIFICATE_ENV).is_some_and(|file| !file.is_empty())
    }

    /// How to speak with servers; `None`: in clear.
    ///
    /// # Errors
    /// If a file does not do, or is missing beside the others.
    pub(super) fn tls(&self, file: &Credentials) -> Result<Option<Tls>, Failure> {
        let named = |option: &Option<PathBuf>, variable| {
            let of_environment = || std::env::var_os(variable).filter(|file| !file.is_empty()).map(PathBuf::from);
            option.clone().or_else(of_environment)
        };
        let ca = named(&self.tls_ca, CA_ENV).or(file.tls_ca.clone());
        let certificate = named(&self.tls_certificate, CERTIFICATE_ENV).or(file.tls_certificate.clone());
        match (ca, certificate, named(&self.tls_key, KEY_ENV).or(file.tls_key.clone())) {
            (None, None, None) => Ok(None),
            (Some(ca), None, None) => from_files(&ca, None).map(Some),
            (Some(ca), Some(certificate), Some(key)) => from_files(&ca, Some((&certificate, &key))).map(Some),
            (None, ..) => Err(Failure::usage("a client certificate needs a CA to verify servers: add --tls-ca FILE")),
            (_, Some(_), None) => Err(Failure::usage("--tls-certificate needs its key: add --tls-key FILE")),
            (_, None, Some(_)) => Err(Failure::usage("--tls-key needs its certificate: add --tls-certificate FILE")),
        }
    }
}

/// Reads a CA, and optionally a certificate and its key.
pub fn from_files(ca: &Path, identity: Option<(&Path, &Path)>) -> Result<Tls, Failure> {
    let read = |file: &Path| {
        std::fs::read(file).map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))
    };
    let tls = match identity {
        Some((certificate, key)) => Tls::with_certificate(&read(ca)?, &read(certificate)?, &read(key)?),
        None => Tls::trusting(&read(ca)?),
    };
    let certificate = identity.map(|(certificate, _)| format!(" with {}", certificate.display())).unwrap_or_default();
    tls.map_err(|error| Failure::usage(format!("cannot set up TLS from {}{certificate}: {error}", ca.display())))
}
