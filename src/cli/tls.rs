//! The command line's TLS settings. Options override the environment, which overrides the credentials file.

use super::credentials::Credentials;
use super::exit::Failure;
use balsa_client::{Client, ClientOptions, Tls};
use balsa_common::wire::NodeTls;
use balsa_server::tls::{NameRule, TlsMode, TlsOptions};
use clap::Args;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// The variables that name files where no option does.
const CA_ENV: &str = "BALSA_TLS_CA";
const CERTIFICATE_ENV: &str = "BALSA_TLS_CERTIFICATE";
const KEY_ENV: &str = "BALSA_TLS_KEY";

/// The global TLS options. clap must not fill them from the environment: `balsa start` uses the same options for the
/// node itself, which must not pick up a client's certificate.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct TlsArgs {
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
    pub(super) fn of_file(file: &Credentials) -> Result<Tls, Failure> {
        tls(file.tls_ca.as_deref().ok_or_else(|| Failure::usage("the credentials file has no tls_ca"))?, None)
    }

    pub(super) fn names_any(&self) -> bool {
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
            (Some(ca), None, None) => tls(&ca, None).map(Some),
            (Some(ca), Some(certificate), Some(key)) => tls(&ca, Some((&certificate, &key))).map(Some),
            (None, ..) => Err(Failure::usage("a client certificate needs a CA to verify servers: add --tls-ca FILE")),
            (_, Some(_), None) => Err(Failure::usage("--tls-certificate needs its key: add --tls-key FILE")),
            (_, None, Some(_)) => Err(Failure::usage("--tls-key needs its certificate: add --tls-certificate FILE")),
        }
    }
}

/// A client of a node with this configuration, as another node would be.
pub(super) fn client_of(
    node: Option<&TlsOptions>,
    servers: Vec<String>,
    options: ClientOptions,
) -> Result<Client, Failure> {
    let Some(node) = node.filter(|node| node.clients != TlsMode::Off) else {
        return Ok(Client::connect(servers, options)?);
    };
    let tls = tls(node.ca.as_ref().unwrap_or(&node.certificate), Some((&node.certificate, &node.key)))?;
    Ok(Client::connect_by_tls(servers, options, &tls)?)
}

/// The settings with which a new node at `ip` fits the others; `None` if they speak no TLS. Its files have the names that
/// `balsa certificate` gives them.
pub(super) async fn like_others(client: &Client, ip: IpAddr) -> Result<Option<TlsOptions>, Failure> {
    let told: Vec<NodeTls> = client.tls_of_nodes().await?.into_iter().filter_map(|(_, told)| told).collect();
    let Some(authorities) = told.iter().find_map(|node| node.authorities.as_ref()) else { return Ok(None) };
    let mode = |of: fn(&NodeTls) -> u32| {
        [TlsMode::Off, TlsMode::Only].into_iter().find(|mode| told.iter().all(|node| of(node) == *mode as u32))
    };
    let clients_ca = if authorities.of_clients == authorities.of_nodes { "ca.pem" } else { "clients-ca.pem" };
    let clients_names: Result<Vec<NameRule>, String> =
        authorities.clients_names.iter().map(|rule| rule.parse()).collect();
    let name = ip.to_string().replace(':', "-");
    Ok(Some(TlsOptions {
        clients: mode(|node| node.clients).unwrap_or(TlsMode::Also),
        nodes: mode(|node| node.nodes).unwrap_or(TlsMode::Also),
        certificate: format!("{name}.pem").into(),
        key: format!("{name}.key").into(),
        ca: Some("ca.pem".into()),
        clients_ca: (!authorities.of_clients.is_empty()).then(|| clients_ca.into()),
        is_clients_certificate_optional: authorities.is_clients_certificate_optional,
        clients_names: clients_names.map_err(Failure::failed)?,
    }))
}

fn tls(ca: &Path, identity: Option<(&Path, &Path)>) -> Result<Tls, Failure> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::TempDir;

    #[tokio::test]
    async fn a_node_is_asked_by_tls_with_its_own_files_unless_its_clients_come_without() {
        let (dir, unasked) = (TempDir::new("client-of"), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let refusal = |clients, ca: Option<&str>| {
            let (certificate, key, ca) = (dir.0.join("own.pem"), dir.0.join("own.key"), ca.map(|ca| dir.0.join(ca)));
            let node = TlsOptions { clients, nodes: TlsMode::Only, certificate, key, ca, ..TlsOptions::default() };
            let servers = vec![unasked.local_addr().unwrap().to_string()];
            dir.refusal(client_of(Some(&node), servers, ClientOptions::default()))
        };
        assert_eq!(refusal(TlsMode::Off, None), "none");
        assert!(refusal(TlsMode::Also, Some("ca.pem")).starts_with("2: cannot read DIR/ca.pem"));
        assert!(refusal(TlsMode::Only, None).starts_with("2: cannot read DIR/own.pem"));
    }
}
