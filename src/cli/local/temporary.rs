//! What a temporary cluster needs: a directory that is always removed, free ports, and small files.
//!
//! `balsa up` removes the directory when it exits. In case it is killed, a cleaner process reads a pipe that `balsa up`
//! and all nodes keep open, and removes the directory after the last of them has gone. If the cleaner is killed too,
//! the next temporary cluster of the same user removes it.

use super::{is_locked, ClusterDir};
use balsa_node::config::{NodeConfig, NodeSection};
use balsa_node::Sizes;
use balsa_terminal::exit::Failure;
use rustix::process::{geteuid, getppid};
use std::fs::{self, DirBuilder, File};
use std::future::Future;
use std::io::{self, PipeWriter, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;
use tokio::net::TcpSocket;

/// The first argument of the cleaner process. The second is the directory.
pub(crate) const CLEANER_ARGUMENT: &str = "--remove-temporary-cluster";
const PREFIX: &str = "balsa-temporary-";
/// Contains the directory's name, so that a copy is never removed. It is locked while `balsa up` runs.
const MARKER: &str = "TEMPORARY";
const PARENT_POLL: Duration = Duration::from_millis(100);
const FIRST_JOURNAL_BYTES: u64 = 1 << 20;
const JOURNAL_BYTES: u64 = 4 << 20;
const RESERVE_BYTES: u64 = 64 << 20;

pub(crate) struct TemporaryDir {
    pub path: PathBuf,
    /// Each node inherits a copy.
    pub(super) in_use: PipeWriter,
    cleaner: Child,
    _marker: File,
}

impl TemporaryDir {
    pub(crate) fn create(nodes: u32) -> Result<TemporaryDir, Failure> {
        let base = Some(std::env::temp_dir()).filter(|base| base != Path::new("")).unwrap_or_else(|| "/tmp".into());
        fs::read_dir(&base).into_iter().flatten().flatten().for_each(|entry| remove_if_abandoned(&entry.path()));
        check_space(&base, nodes).and_then(|()| TemporaryDir::create_in(&base)).map_err(|error| {
            Failure::failed(format!("cannot create a temporary cluster in {}: {error}", base.display()))
                .advised("set TMPDIR to a writable directory with free space")
        })
    }

    fn create_in(base: &Path) -> io::Result<TemporaryDir> {
        let name = format!("{PREFIX}{:08x}", rand::random::<u32>());
        let path = std::path::absolute(base.join(&name))?;
        let (unused, in_use) = io::pipe()?;
        let mut cleaner = Command::new(std::env::current_exe()?);
        cleaner.arg(CLEANER_ARGUMENT).arg(&path).stdin(unused).stdout(Stdio::null()).stderr(Stdio::null());
        let cleaner = cleaner.process_group(0).spawn()?; // test runners kill whole process groups
        DirBuilder::new().mode(0o700).create(&path)?;
        let marker = File::create(path.join(MARKER)).and_then(|mut marker| {
            marker.lock()?; // before the name is written, or another cluster would take it for abandoned
            marker.write_all(name.as_bytes()).map(|()| marker)
        });
        let marker = marker.inspect_err(|_| drop(fs::remove_dir_all(&path)))?;
        Ok(TemporaryDir { path, in_use, cleaner, _marker: marker })
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        if let Some(error) = fs::remove_dir_all(&self.path).err().filter(|_| self.path.exists()) {
            eprintln!("cannot remove {}: {error}", self.path.display());
        }
        let _ = self.cleaner.kill();
        let _ = self.cleaner.wait();
    }
}

/// With less space the nodes would start, but refuse all writes.
fn check_space(base: &Path, nodes: u32) -> io::Result<()> {
    let disk = rustix::fs::statvfs(base)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let needed = RESERVE_BYTES + u64::from(nodes) * (FIRST_JOURNAL_BYTES + 2 * JOURNAL_BYTES);
    match free >= needed {
        true => Ok(()),
        false => Err(io::Error::other(format!("it needs {} MiB, and {} MiB are free", needed >> 20, free >> 20))),
    }
}

/// The cleaner process.
pub(crate) fn clean_up(dir: &Path) -> ExitCode {
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    // Locks are not checked: an exiting process may close the pipe first.
    match is_temporary(dir) && fs::remove_dir_all(dir).is_ok() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// Whether this user's `balsa up --temporary` created the directory, under this name.
fn is_temporary(dir: &Path) -> bool {
    let name = dir.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.starts_with(PREFIX)
        && fs::symlink_metadata(dir).is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
        && fs::read_to_string(dir.join(MARKER)).is_ok_and(|marker| marker == name)
}

fn remove_if_abandoned(dir: &Path) {
    let has_nodes = || ClusterDir::existing(dir).is_ok_and(|cluster| !cluster.running().is_empty());
    if is_temporary(dir) && !is_locked(&dir.join(MARKER)) && !has_nodes() {
        let _ = fs::remove_dir_all(dir);
    }
}

/// Free ports, kept from other programs even while their node is down.
///
/// Linux gives the port of a bound socket to no outgoing connection and to no request for a free port, but lets a node
/// listen on it. Other systems refuse that, so there the ports are only chosen.
#[derive(Default)]
pub(crate) struct ReservedPorts(Vec<TcpSocket>);

impl ReservedPorts {
    /// With `own_hosts`, node K listens for its peers on 127.0.0.K. The cluster then takes each node for a machine.
    pub(crate) fn reserve(&mut self, nodes: u32, own_hosts: bool) -> Result<Vec<NodeSection>, Failure> {
        let section = |id| {
            let peer_host = Ipv4Addr::new(127, 0, 0, if own_hosts { id as u8 } else { 1 });
            let mut reserve = |host| {
                self.reserve_one(host)
                    .map_err(|error| Failure::failed(format!("cannot find a free port on {host}: {error}")))
            };
            Ok(NodeSection { id, client: reserve(Ipv4Addr::LOCALHOST)?, peer: reserve(peer_host)? })
        };
        let sections = (1..=nodes).map(section).collect();
        if cfg!(not(target_os = "linux")) {
            self.0.clear();
        }
        sections
    }

    fn reserve_one(&mut self, host: Ipv4Addr) -> io::Result<String> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((host, 0).into())?;
        socket.set_reuseaddr(true)?; // only now, so that the port is not another cluster's
        let address = socket.local_addr()?;
        self.0.push(socket);
        Ok(address.to_string())
    }
}

/// Completes when the process that started this one has exited.
///
/// It polls, because Linux's parent-death signal is also sent when only the starting thread exits.
pub(crate) fn parent_exit() -> Result<impl Future<Output = ()>, Failure> {
    let parent = getppid();
    if is_adopted() {
        return Err(Failure::failed("a temporary cluster ends with its parent process, which has already exited")
            .advised("start it from a process that keeps running, or omit --temporary"));
    }
    Ok(async move {
        while getppid() == parent {
            tokio::time::sleep(PARENT_POLL).await;
        }
    })
}

/// A process is in its parent's session, unless it has started its own.
#[cfg(target_os = "linux")]
fn is_adopted() -> bool {
    use nix::unistd::{getpid, getppid, getsid};
    matches!((getsid(None), getsid(Some(getppid()))), (Ok(own), Ok(parents)) if own != parents && own != getpid())
}

#[cfg(not(target_os = "linux"))]
fn is_adopted() -> bool {
    getppid().is_some_and(rustix::process::Pid::is_init)
}

/// Makes a node start with small journal files, which grow under load. It syncs as any node does.
pub(crate) fn use_little_disk(config: &mut NodeConfig, sizes: &mut Sizes) {
    sizes.journal.first_file_bytes = FIRST_JOURNAL_BYTES;
    sizes.journal.file_bytes = JOURNAL_BYTES;
    config.reserve_bytes = RESERVE_BYTES;
}
