//! What an operator needs to use a restored cluster: a login for a drill, or the way back to the layout of `balsa init`.

use super::renumbered;
use crate::certificate::{place, Folder};
use crate::local::{node_dir, ADMINISTRATOR};
use balsa_access::ROOT;
use balsa_backup::recovery::NewNode;
use balsa_state::access::Access;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::quoted;
use std::fs;
use std::path::{Path, PathBuf};
use toml::Table;

const CREDENTIALS: &str = "credentials.toml";

/// A local cluster has a new CA, so it refuses the old administrator's certificate. This issues another one.
pub(super) fn write_credentials(dir: &Path, access: &Access, nodes: &[NewNode]) -> Result<(), Failure> {
    let administrators =
        access.users().iter().filter(|(name, user)| user.roles.contains(ROOT) && access.issuer_of(name).is_none());
    let mut names = Vec::from_iter(administrators.map(|(name, _)| &**name));
    names.sort_by_key(|name| *name != ADMINISTRATOR);
    // Not every user's name can be that of a file.
    let Some(name) = names.into_iter().find(|name| Folder::new(dir).make_client(name).is_ok()) else { return Ok(()) };
    let servers = Vec::from_iter(nodes.iter().map(|node| node.client_address.as_str()));
    let [certificate, key] = ["pem", "key"].map(|extension| toml::Value::from(format!("{name}.{extension}")));
    let text =
        format!("servers = {servers:?}\ntls_ca = \"ca.pem\"\ntls_certificate = {certificate}\ntls_key = {key}\n");
    place(&dir.join(CREDENTIALS), &text, true)
}

pub(super) fn tell_credentials(dir: &Path) {
    let file = dir.join(CREDENTIALS);
    if file.exists() {
        eprintln!(
            "to log in as its administrator: export BALSA_CREDENTIALS={}",
            quoted(&std::path::absolute(&file).unwrap_or(file))
        );
    }
}

/// A configuration as it is installed on a host, with its data directory. `None` if that is relative to the file.
fn installed(file: &Path) -> Option<(Table, PathBuf)> {
    let settings: Table = fs::read_to_string(file).ok()?.parse().ok()?;
    let data_dir = PathBuf::from(settings.get("data_dir")?.as_str()?);
    data_dir.is_absolute().then_some((settings, data_dir))
}

fn installed_file(dir: &Path, node: &NewNode) -> PathBuf {
    node_dir(dir, node.id.0).join("installed.toml")
}

/// Writes the file that replaces `old` on its host: all paths stay, and only the node ids change.
pub(super) fn write_config(dir: &Path, old: &Path, node: &NewNode, all: &[NewNode]) -> Result<(), Failure> {
    let Some((settings, _)) = installed(old) else { return Ok(()) };
    place(&installed_file(dir, node), &renumbered(settings, node, all), false)
}

/// Prints how to install each node as a service. Returns false unless all have such a configuration.
pub(super) fn tell_steps(dir: &Path, files: &[PathBuf], nodes: &[NewNode]) -> bool {
    let Some(data_dirs) = files.iter().map(|file| Some(installed(file)?.1)).collect::<Option<Vec<_>>>() else {
        return false;
    };
    eprintln!("1. On each host, stop the node with `systemctl stop balsa@node`, and move its old data directory away.");
    eprintln!("2. Copy each node's data and configuration; never start two copies of a node. The node ids are new, so");
    eprintln!("   also replace your own copy of each file:");
    for ((file, data_dir), node) in files.iter().zip(&data_dirs).zip(nodes) {
        let host = node.client_address.rsplit_once(':').map_or("", |(host, _)| host);
        let on_host = |path: &Path| quoted(Path::new(&format!("root@{host}:{}", path.display())));
        let new = quoted(&installed_file(dir, node));
        eprintln!("     scp -rp {} {}", quoted(&node.dir), on_host(data_dir));
        eprintln!("     scp -p {new} {}", on_host(Path::new("/etc/balsa/node.toml")));
        eprintln!("     cp {new} {}", quoted(file));
    }
    eprintln!("3. On each host, as root, start the node. A new host first needs the package and its certificates.");
    eprintln!("     chown -R balsa: {}", quoted(&data_dirs[0]));
    eprintln!("     runuser -u balsa -- balsa config check /etc/balsa/node.toml");
    eprintln!("     systemctl enable --now balsa@node");
    true
}
