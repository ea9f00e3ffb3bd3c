//! Compares a valid configuration with this machine: its files, their permissions, and its addresses. Nothing is written.

use crate::start::{read_zone, volatile_refusal};
use balsa_common::level::Level;
use balsa_node::config::NodeConfig;
use balsa_node::identity;
use balsa_server::tls::{self, TlsMode};
use balsa_storage::disk::file_system::{caution, Caution};
use balsa_storage::disk::Disk;
use rustix::fs::{access, Access};
use std::fs::{self, File, Metadata};
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The node would not start, or would refuse its clients.
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
}

pub(super) async fn examine(disk: &dyn Disk, file: &Path, config: &NodeConfig) -> Findings {
    let mut findings = Findings { errors: Vec::new(), warnings: config.warnings.clone() };
    findings.check_data_dir(&config.data_dir);
    let has_data = findings.errors.is_empty() && config.data_dir.exists();
    let level = if has_data { findings.check_data(disk, config).await } else { None };
    findings.check_file_system(config);
    findings.check_certificates(config);
    findings.check_other_files(config);
    findings.check_owner(file, config);
    findings.check_addresses(config);
    if findings.errors.is_empty() && config.needs_logins() {
        findings.check_logins(config, level).await;
    }
    findings
}

/// The listen addresses beyond loopback that accept plaintext.
fn open_ports(config: &NodeConfig) -> impl Iterator<Item = SocketAddr> + '_ {
    let open = all_ports(config).filter(|(address, tls)| !address.ip().is_loopback() && *tls != TlsMode::Only);
    open.map(|(address, _)| address)
}

fn all_ports(config: &NodeConfig) -> impl Iterator<Item = (SocketAddr, TlsMode)> + '_ {
    config.client_ports().chain([(config.listen.peer, config.tls.as_ref().map_or(TlsMode::Off, |tls| tls.nodes))])
}

pub(super) fn has_files(dir: &Path) -> bool {
    fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some())
}

/// The directory itself, or else the one in which it would be created.
fn nearest_existing(dir: &Path) -> &Path {
    dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."))
}

/// Such a file remains after a node was run as root. Files that a running node deletes meanwhile do not count.
fn first_unwritable(dir: &Path) -> Option<PathBuf> {
    let mut entries = fs::read_dir(dir).ok()?.flatten().filter(|entry| entry.file_name() != "lost+found");
    entries.find_map(|entry| match access(entry.path(), Access::READ_OK | Access::WRITE_OK) {
        Err(rustix::io::Errno::ACCESS) => Some(entry.path()),
        _ if entry.file_type().is_ok_and(|kind| kind.is_dir()) => first_unwritable(&entry.path()),
        _ => None,
    })
}

/// By the mode alone, for a user in one group.
fn may_read(file: &Metadata, (user, group): (u32, u32)) -> bool {
    let shift = if file.uid() == user { 6 } else { 3 * u32::from(file.gid() == group) };
    file.mode() >> shift & 0o4 != 0
}

impl Findings {
    fn check_data_dir(&mut self, dir: &Path) {
        let (existing, setting) = (nearest_existing(dir), format!("data_dir = {dir:?}"));
        let needs =
            if existing == dir { Access::READ_OK } else { Access::empty() } | Access::WRITE_OK | Access::EXEC_OK;
        if !existing.is_dir() {
            self.errors.push(format!("{setting}: {} is not a directory", existing.display()));
        } else if let Err(error) = access(existing, needs) {
            self.errors.push(format!("{setting}: this user cannot write to {}: {error}", existing.display()));
        }
        // The node corrects the mode of an empty directory.
        if has_files(dir) && fs::metadata(dir).is_ok_and(|dir| dir.mode() & 0o007 != 0) {
            self.warnings.push(format!("{setting} is accessible to all local users; run chmod 700 on it"));
        }
    }

    fn check_file_system(&mut self, config: &NodeConfig) {
        let dir = &config.data_dir;
        if let Some(refusal) = volatile_refusal(dir).filter(|_| !config.allow_volatile_data_dir) {
            self.errors.push(refusal);
        } else if let Some(Caution { file_system, consequence }) = caution(dir) {
            self.warnings.push(format!("data_dir = {dir:?} is on {file_system}: {consequence}"));
        }
    }

    /// Returns the directory's feature level.
    async fn check_data(&mut self, disk: &dyn Disk, config: &NodeConfig) -> Option<Level> {
        if let Some(file) = first_unwritable(&config.data_dir) {
            let file = file.display();
            self.errors.push(format!("this user cannot write to {file}; run chown -R on data_dir"));
            return None;
        }
        let examined = identity::examine(disk, &config.data_dir, config.node_id).await;
        let level = examined.map_err(|error| self.errors.push(balsa_common::telemetry::chain(&error))).ok()?;
        if level > config.level_max {
            self.warnings.push(format!("level_max is ignored, because data_dir has feature level {level}"));
        }
        Some(level)
    }

    fn check_certificates(&mut self, config: &NodeConfig) {
        let Some(options) = &config.tls else { return };
        match tls::check(options, &config.advertised()) {
            Ok(warning) => self.warnings.extend(warning),
            Err(error) => self.errors.push(error.to_string()),
        }
        if fs::metadata(&options.key).is_ok_and(|key| key.mode() & 0o006 != 0) {
            let key = &options.key;
            self.warnings.push(format!("tls_key = {key:?} is accessible to all local users; run chmod 600 on it"));
        }
        if options.ca.as_ref().is_some_and(|ca| ca.with_extension("key").exists())
            && !config.listen.peer.ip().is_loopback()
        {
            self.warnings.push("the CA's key is beside tls_ca; keep it off the nodes".to_owned());
        }
    }

    fn check_other_files(&mut self, config: &NodeConfig) {
        if let Some(Err(failure)) = config.zone_file.as_deref().map(read_zone) {
            self.errors.push(failure.message().to_owned());
        }
        if let Some(Err(error)) = config.initial_administrator_password_file.as_deref().map(balsa_node::read_password) {
            // Only a new cluster reads it.
            let findings = if has_files(&config.data_dir) { &mut self.warnings } else { &mut self.errors };
            findings.push(error.to_string());
        }
        for file in config.issuer_token_files.values() {
            if let Err(error) = File::open(file) {
                self.warnings.push(format!("issuer_token_files: {} cannot be read: {error}", file.display()));
            }
        }
    }

    /// Root may read everything, so it checks for the owner of the data directory, who presumably runs the node.
    fn check_owner(&mut self, file: &Path, config: &NodeConfig) {
        let Ok(dir) = fs::metadata(nearest_existing(&config.data_dir)) else { return };
        if !rustix::process::geteuid().is_root() || dir.uid() == 0 {
            return;
        }
        let of_tls = config
            .tls
            .iter()
            .flat_map(|tls| [&tls.certificate, &tls.key].into_iter().chain(&tls.ca).chain(&tls.clients_ca));
        let others = of_tls
            .chain(&config.zone_file)
            .chain(&config.initial_administrator_password_file)
            .chain(config.issuer_token_files.values());
        for file in std::collections::BTreeSet::from_iter(others.map(AsRef::as_ref).chain([file])) {
            if fs::metadata(file).is_ok_and(|file| !may_read(&file, (dir.uid(), dir.gid()))) {
                let (file, user) = (file.display(), dir.uid());
                self.warnings
                    .push(format!("{file} is not readable by user {user}, who owns data_dir; run chown {user} on it"));
            }
        }
    }

    fn check_addresses(&mut self, config: &NodeConfig) {
        for (address, _) in all_ports(config) {
            // UDP has the same rules as TCP, and does not take the port from a node that is starting.
            let problem = match UdpSocket::bind(address).map_err(|error| error.kind()) {
                Err(ErrorKind::AddrNotAvailable) => "does not belong to this machine",
                Err(ErrorKind::PermissionDenied) => "has a port that this user may not use",
                _ => continue,
            };
            self.errors.push(format!("the listen address {address} {problem}"));
        }
        let open = Vec::from_iter(open_ports(config));
        if !open.is_empty() {
            let open = balsa_common::telemetry::listed(open);
            self.warnings.push(format!("plaintext connections are accepted beyond loopback, on {open}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::Folder;
    use crate::tests::TempDir;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn what_would_stop_a_node_is_an_error_and_what_exposes_it_a_warning() {
        let dir = TempDir::new("config-check");
        let certificates = Folder::new(&dir.0);
        certificates.make_authority(None).unwrap();
        certificates.make_node(&["a".into()]).unwrap();
        let good = "node_id = 1\ndata_dir = 'data'\ntls = 'only'\ntls_certificate = 'a.pem'\ntls_key = 'a.key'\n\
                    tls_ca = 'ca.pem'\nlisten = {client = '127.0.0.1:7001', peer = '127.0.0.1:7002'}\n\
                    nodes = [{id = 1, client = 'a:1', peer = 'a:2'}]\n";
        let (runtime, disk) = (tokio::runtime::Runtime::new().unwrap(), crate::disk().unwrap());
        let found = |text: &str| {
            let file = dir.0.join("node.toml");
            let mut findings = runtime.block_on(examine(&disk, &file, &NodeConfig::from_toml(text, &file).unwrap()));
            findings.warnings.retain(|warning| !warning.contains(" is on ")); // the file system of this test
            [findings.errors.join("\n"), findings.warnings.join("\n")]
        };
        assert_eq!(found(good), ["", ""]);
        for (text, names) in [
            (good.replace("'a.key'", "'ca.key'"), "tls_certificate"),
            (good.replace("'ca.pem'", "'none.pem'"), "tls_ca"),
            (good.replace("'a:1'", "'b:1'"), "tls_certificate"),
            (format!("{good}listeners.x = {{listen = '127.0.0.1:7003', advertise = 'b:3'}}"), "tls_certificate"),
            (good.replace("'data'", "'a.pem/data'"), "data_dir"),
            (good.replace("127.0.0.1:7001", "192.0.2.1:7001"), "192.0.2.1"),
            (format!("{good}zone_file = 'none'"), "zone_file"),
        ] {
            assert!(found(&text)[0].contains(names), "{text}: {:?}", found(&text));
        }
        let [errors, warnings] = found(&format!("{good}advertise = {{client = 'b:1', peer = 'b:2'}}"));
        assert!(errors.is_empty() && warnings.contains("advertise"), "{errors}{warnings}");
        fs::set_permissions(dir.0.join("a.key"), fs::Permissions::from_mode(0o644)).unwrap();
        assert!(found(good)[1].contains("tls_key"));
        assert!(!dir.0.join("data").exists(), "a check changes nothing");
        fs::create_dir_all(dir.0.join("data/journal")).unwrap();
        assert!(found(good)[0].contains("data"), "it has files, but no identity");
    }

    #[test]
    fn a_pem_file_that_only_earlier_releases_load_is_an_error_that_names_the_repair() {
        let dir = TempDir::new("config-check-pem");
        let certificates = Folder::new(&dir.0);
        certificates.make_authority(None).unwrap();
        certificates.make_node(&["a".into()]).unwrap();
        fs::copy(dir.0.join("ca.pem"), dir.0.join("clients.pem")).unwrap();
        let text = "node_id = 1\ndata_dir = 'data'\ntls = 'only'\ntls_certificate = 'a.pem'\ntls_key = 'a.key'\n\
                    tls_ca = 'ca.pem'\ntls_clients_ca = 'clients.pem'\n\
                    listen = {client = '127.0.0.1:7001', peer = '127.0.0.1:7002'}\n\
                    nodes = [{id = 1, client = 'a:1', peer = 'a:2'}]\n";
        let file = dir.0.join("node.toml");
        let config = NodeConfig::from_toml(text, &file).unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let disk = crate::disk().unwrap();
        let errors = || runtime.block_on(examine(&disk, &file, &config)).errors.join("\n");

        let other = balsa_net::tls::written("DH PARAMETERS", &[1]);
        for (name, blamed) in [
            ("a.pem", "the certificate file"),
            ("a.key", "the key file"),
            ("ca.pem", "tls_ca"),
            ("clients.pem", "tls_clients_ca"),
        ] {
            let path = dir.0.join(name);
            let clean = fs::read_to_string(&path).unwrap();
            let utf_16 = Vec::from_iter(format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes));
            for (contents, repair) in [
                (utf_16, "iconv -f UTF-16"),
                (format!("  {}", clean.replace('\n', "\n  ")).into_bytes(), "remove indentation"),
                (format!("{other}\u{feff}{clean}").into_bytes(), "invisible characters"),
                (format!("{}{clean}", other.trim_end()).into_bytes(), "line break between blocks"),
                (clean.replacen('\n', "\n\u{a0}", 1).into_bytes(), "non-breaking spaces"),
            ] {
                fs::write(&path, contents).unwrap();
                let found = errors();
                assert!(found.contains(blamed) && found.contains(repair), "{name}, {repair}: {found}");
            }
            fs::write(&path, format!("\u{feff}{}", clean.replace('\n', "\r\n"))).unwrap();
            assert_eq!(errors(), "", "{name} with a byte-order mark and CRLF");
        }
    }

    #[test]
    fn the_first_class_that_a_user_is_in_decides_whether_it_may_read() {
        let dir = TempDir::new("config-modes");
        fs::create_dir(&dir.0).unwrap();
        for (mode, expected) in
            [(0o400, [true, false, false]), (0o040, [false, true, false]), (0o004, [false, false, true])]
        {
            fs::set_permissions(&dir.0, fs::Permissions::from_mode(mode)).unwrap();
            let file = fs::metadata(&dir.0).unwrap();
            let users = [(file.uid(), file.gid()), (file.uid() + 1, file.gid()), (file.uid() + 1, file.gid() + 1)];
            assert_eq!(users.map(|user| may_read(&file, user)), expected);
        }
        fs::set_permissions(&dir.0, fs::Permissions::from_mode(0o700)).unwrap();
    }
}
