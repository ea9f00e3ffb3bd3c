//! The protocol between `balsa fault` or `down` and `balsa up`: one request and one response, as JSON, on a Unix socket.
//!
//! Each node has its own socket, because a second `balsa up` may run some nodes of the same directory. The socket
//! belongs to `balsa up`, not to the node, and only its user can use it.

use rustix::process::{geteuid, Pid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{symlink, MetadataExt, PermissionsExt};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::task::{ready, Context, Poll};
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

const SOCKET: &str = "control";
const MESSAGE_BYTES_MAX: u64 = 16 << 10;
/// How long a silent caller may delay the others.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Request {
    Describe,
    Kill,
    Freeze,
    Isolate,
    /// Its end of the link to this node.
    Cut(u32),
    Repair(u32),
    SlowDisk {
        delay_ms: u64,
    },
    /// Tells it that [`super::LostResponses`] has been set.
    LoseResponses,
    Restore,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Running,
    Down,
    Frozen,
    Isolated,
    /// It runs, but `balsa up` did not start it.
    Unmanaged,
}

impl fmt::Display for State {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// A node's process after a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Process {
    pub state: State,
    pub pid: Option<u32>,
    #[serde(default)]
    pub faults: NodeFaults,
    #[serde(default)]
    pub has_random_fault: bool,
}

/// The faults that a node's process applies to itself.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NodeFaults {
    pub is_isolated: bool,
    pub cut_from: BTreeSet<u32>,
    pub sync_delay_ms: u64,
}

pub(crate) type Response = Result<Process, String>;

/// Sends a request about the node in this directory.
pub(crate) async fn call(node_dir: &Path, request: Request) -> io::Result<Response> {
    let mut stream = connect(node_dir).await?;
    send(&mut stream, &request).await?;
    receive(&mut stream).await
}

/// A node, and the `balsa up` that runs it.
pub(crate) struct Supervised {
    pub supervisor: Pid,
    pub node: Process,
}

/// Like [`Request::Describe`], and asks the kernel which process responds.
pub(crate) async fn describe(node_dir: &Path) -> io::Result<Supervised> {
    let mut stream = connect(node_dir).await?;
    let supervisor = stream.peer_cred()?.pid().and_then(Pid::from_raw);
    let supervisor = supervisor.ok_or_else(|| io::Error::other("its process is not visible from here"))?;
    send(&mut stream, &Request::Describe).await?;
    Ok(Supervised { supervisor, node: receive::<Response>(&mut stream).await?.map_err(io::Error::other)? })
}

async fn connect(node_dir: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(&SocketPath::new(node_dir)?.path).await?;
    check_user(&stream)?;
    Ok(stream)
}

pub(super) struct ControlSocket {
    listener: UnixListener,
    file: PathBuf,
    inode: u64,
}

impl ControlSocket {
    /// Replaces the socket of an earlier `balsa up`, whose node has exited.
    pub(super) fn bind(node_dir: &Path) -> io::Result<ControlSocket> {
        let file = node_dir.join(SOCKET);
        let _ = fs::remove_file(&file);
        let listener = UnixListener::bind(&SocketPath::new(node_dir)?.path)?;
        fs::set_permissions(&file, Permissions::from_mode(0o600))?;
        Ok(ControlSocket { listener, inode: fs::metadata(&file)?.ino(), file })
    }

    pub(super) fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<Caller>> {
        let (stream, _) = ready!(self.listener.poll_accept(context))?;
        Poll::Ready(check_user(&stream).map(|()| Caller(stream)))
    }
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        if fs::metadata(&self.file).is_ok_and(|file| file.ino() == self.inode) {
            let _ = fs::remove_file(&self.file);
        }
    }
}

pub(super) struct Caller(UnixStream);

impl Caller {
    pub(super) async fn request(&mut self) -> io::Result<Request> {
        tokio::time::timeout(REQUEST_TIMEOUT, receive(&mut self.0)).await?
    }

    pub(super) async fn respond(mut self, response: &Response) {
        let _ = send(&mut self.0, response).await; // the caller may have gone
    }
}

/// The socket's mode alone is not enough: it is set after binding, and some file systems ignore it.
fn check_user(stream: &UnixStream) -> io::Result<()> {
    match stream.peer_cred()?.uid() == geteuid().as_raw() {
        true => Ok(()),
        false => Err(io::ErrorKind::PermissionDenied.into()),
    }
}

async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?).await?;
    stream.shutdown().await
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut bytes = Vec::new();
    stream.take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes).await?;
    Ok(serde_json::from_slice(&bytes)?)
}

/// A socket's path has at most about 100 bytes. A longer one is reached through a short-lived link.
struct SocketPath {
    path: PathBuf,
    link: Option<PathBuf>,
}

impl SocketPath {
    fn new(node_dir: &Path) -> io::Result<SocketPath> {
        let path = node_dir.join(SOCKET);
        if SocketAddr::from_pathname(&path).is_ok() {
            return Ok(SocketPath { path, link: None });
        }
        // Not in TMPDIR, which may be the long path.
        let link = PathBuf::from(format!("/tmp/balsa-link-{:016x}", rand::random::<u64>()));
        symlink(std::path::absolute(node_dir)?, &link)?;
        Ok(SocketPath { path: link.join(SOCKET), link: Some(link) })
    }
}

impl Drop for SocketPath {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            let _ = fs::remove_file(link);
        }
    }
}
