//! Secures a local cluster: creates a CA, a certificate and an administrator, and turns access control on.
//!
//! ```text
//! DIR/ca.pem, ca.key                  the CA, as `balsa certificate --dir DIR` keeps it
//! DIR/127.0.0.1.pem, 127.0.0.1.key    the certificate of all nodes
//! DIR/credentials.toml                servers, CA, and the administrator with its password
//! ```
//!
//! The credentials file has a temporary name until access control is on. The next start therefore completes an
//! interrupted setup, but does not turn access control back on after an operator has turned it off.

use super::ClusterDir;
use crate::certificate::{self, Folder};
use balsa_access::{AccessChange, ROOT};
use balsa_client::{Client, ClientOptions};
use balsa_node::config::NodeSection;
use balsa_server::tls::{TlsMode, TlsOptions};
use balsa_terminal::credentials::Credentials;
use balsa_terminal::exit::Failure;
use balsa_terminal::tls::TlsArgs;
use rand::distributions::{Alphanumeric, DistString};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub(crate) const ADMINISTRATOR: &str = "admin";
const CREDENTIALS: &str = "credentials.toml";
const CREDENTIALS_TO_COME: &str = "credentials.pending";
/// The names of all nodes; the first one names the files.
const NAMES: [&str; 2] = ["127.0.0.1", "localhost"];
const PASSWORD_CHARACTERS: usize = 24;
/// How long new nodes may take to come to their level and register their TLS.
const REGISTERED_WITHIN: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

/// Makes the files of a cluster that is yet to be laid out, and returns its nodes' settings.
pub(super) fn make_files(dir: &Path, members: &[NodeSection]) -> Result<TlsOptions, Failure> {
    let servers = Vec::from_iter(members.iter().map(|node| &node.client));
    let hosts = members.iter().filter_map(|node| Some(node.peer.rsplit_once(':')?.0));
    let tls = make_certificates_with(dir, hosts.filter(|host| !NAMES.contains(host)))?;
    let password = Alphanumeric.sample_string(&mut rand::thread_rng(), PASSWORD_CHARACTERS);
    let text =
        format!("servers = {servers:?}\ntls_ca = \"ca.pem\"\nuser = \"{ADMINISTRATOR}\"\npassword = \"{password}\"\n");
    certificate::place(&dir.join(CREDENTIALS_TO_COME), &text, true)?;
    Ok(tls)
}

/// The same without an administrator.
pub(crate) fn make_certificates(dir: &Path) -> Result<TlsOptions, Failure> {
    make_certificates_with(dir, std::iter::empty())
}

fn make_certificates_with<'a>(dir: &Path, hosts: impl Iterator<Item = &'a str>) -> Result<TlsOptions, Failure> {
    let folder = Folder::new(dir);
    if !folder.has_authority() {
        folder.make_authority(None)?;
    }
    folder.make_node(&Vec::from_iter(NAMES.into_iter().chain(hosts).map(String::from)))?;
    let above = |name: &str| Path::new("..").join(name);
    Ok(TlsOptions {
        clients: TlsMode::Only,
        nodes: TlsMode::Only,
        certificate: above(&format!("{}.pem", NAMES[0])),
        key: above(&format!("{}.key", NAMES[0])),
        ca: Some(above("ca.pem")),
        clients_ca: Some(above("ca.pem")),
        is_clients_certificate_optional: true,
        clients_names: Vec::new(),
    })
}

impl ClusterDir {
    /// The administrator's file, if `balsa up --secure` made one here.
    pub(crate) fn credentials(&self) -> Option<PathBuf> {
        Some(self.dir.join(CREDENTIALS)).filter(|file| file.exists())
    }

    /// Makes the administrator and switches rights on, unless that was done. The nodes serve.
    pub(crate) async fn finish_securing(&self) -> Result<(), Failure> {
        let pending = self.dir.join(CREDENTIALS_TO_COME);
        if !pending.exists() {
            return Ok(());
        }
        let file = Credentials::read(&pending)?;
        let password = file.password.clone().unwrap_or_default();
        let client = administrator(&file, self.servers(), ClientOptions::default())?;
        let began = Instant::now();
        // Nobody tells when all nodes have registered but by taking the change.
        while let Err(failure) = switch_rights_on(&client, &password).await {
            if began.elapsed() > REGISTERED_WITHIN {
                return Err(failure);
            }
            tokio::time::sleep(POLL).await;
        }
        fs::rename(&pending, self.dir.join(CREDENTIALS))
            .map_err(|error| Failure::failed(format!("cannot rename {}: {error}", pending.display())))
    }
}

/// A client that uses only this file, whatever options and the environment say.
pub(crate) fn administrator(
    file: &Credentials,
    servers: Vec<String>,
    options: ClientOptions,
) -> Result<Client, Failure> {
    let tls = TlsArgs::of_file(file)?.with_password(ADMINISTRATOR, file.password.as_deref().unwrap_or_default());
    Ok(Client::connect_by_tls(servers, options, &tls.map_err(|error| Failure::failed(error.to_string()))?)?)
}

async fn switch_rights_on(client: &Client, password: &str) -> Result<(), Failure> {
    if client.describe_access().await?.users.iter().all(|user| user.name != ADMINISTRATOR) {
        let (user, role) = (ADMINISTRATOR.into(), ROOT.into());
        let mut changes = vec![AccessChange::AddUser(ADMINISTRATOR.into()), AccessChange::Assign { user, role }];
        changes.extend(AccessChange::set_password(ADMINISTRATOR, password.as_bytes(), rand::random()));
        client.change_access(&changes).await?;
    }
    client.change_access(&[AccessChange::SwitchKeys(true), AccessChange::SwitchRest(true)]).await?;
    Ok(())
}
