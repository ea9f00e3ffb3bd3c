//! The process between the worker and one command. It kills all descendants of the command when that exits, when the worker
//! asks for it, or when the worker dies.
//!
//! A process group is not enough: `timeout` and `setsid` leave it. On Linux the supervisor is a subreaper, so orphans stay its
//! descendants. Each job has its own, so that one job's end kills nothing of another.
//!
//! Its standard input is a socket. The worker sends the length of the command's input, and that input. A further byte
//! then asks for SIGTERM, and the end of the stream for SIGKILL. The supervisor sends each [`Report`] as a line of JSON.

use super::descendants::descendants;
use crate::exit::Failure;
use crate::threads::Threads;
use rustix::process::{getpgid, kill_process, kill_process_group, wait, Pid, Signal, WaitOptions};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::signal::unix::{signal, SignalKind};
use tokio::time::timeout;

/// As the first argument, it makes this program a supervisor. The command follows.
pub(crate) const ARGUMENT: &str = "--supervise-job";
/// No signal announces a process that was forked during the search for descendants.
const SEARCH_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    /// The supervisor got SIGINT or SIGTERM, as from a command that signals its parent to stop the worker.
    Interrupted,
    NotStarted(String),
    /// The command's wait status. Its descendants have exited too.
    Exited(i32),
}

pub(crate) fn main(command: &[OsString]) -> ExitCode {
    match Threads(1).runtime().and_then(|runtime| runtime.block_on(supervise(command))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => Failure::failed(format!("cannot supervise a job: {error}")).report(),
    }
}

async fn supervise(command: &[OsString]) -> io::Result<()> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut exits = signal(SignalKind::child())?;
    // Where this is refused, only orphans outside the command's process group escape.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
    let worker = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    worker.set_nonblocking(true)?;
    let mut worker = UnixStream::from_std(worker)?;
    let mut input = vec![0; worker.read_u32().await? as usize];
    worker.read_exact(&mut input).await?;
    let mut tree = match Tree::start(command, input) {
        Ok(tree) => tree,
        Err(error) => {
            send(&mut worker, &Report::NotStarted(error.to_string())).await;
            return Ok(());
        }
    };
    let mut is_killed = false;
    let status = loop {
        tokio::select! {
            biased;
            _ = interrupt.recv() => send(&mut worker, &Report::Interrupted).await,
            _ = terminate.recv() => send(&mut worker, &Report::Interrupted).await,
            _ = exits.recv() => {
                if let Some(status) = reap(Some(tree.command)).status {
                    break status;
                }
            }
            order = worker.read_u8(), if !is_killed => {
                is_killed = order.is_err();
                if is_killed { tree.kill() } else { tree.terminate() }
            }
        }
    };
    drop(tree);
    while reap(None).has_children && kill_descendants() {
        let _ = timeout(SEARCH_INTERVAL, exits.recv()).await;
    }
    send(&mut worker, &Report::Exited(status)).await;
    Ok(())
}

/// The worker may be dead.
async fn send(worker: &mut UnixStream, report: &Report) {
    let line = serde_json::to_string(report).expect("a report is valid JSON") + "\n";
    let _ = worker.write_all(line.as_bytes()).await;
}

pub(super) struct Reaped {
    /// The wait status of the child that was asked for, if it has exited.
    status: Option<i32>,
    has_children: bool,
}

/// Reaps all children that have exited.
pub(super) fn reap(wanted: Option<Pid>) -> Reaped {
    let mut status = None;
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, exit))) if Some(pid) == wanted => status = Some(exit.as_raw()),
            Ok(Some(_)) => {}
            running => return Reaped { status, has_children: running.is_ok() },
        }
    }
}

/// Returns whether a child will exit because of it. Processes of other users cannot be killed.
fn kill_descendants() -> bool {
    let killed = descendants().into_iter().filter(|it| kill_process(it.pid, Signal::KILL).is_ok());
    killed.filter(|it| it.is_child).count() > 0
}

/// The command, which leads a process group, and its descendants. Dropping it kills the group.
struct Tree {
    command: Pid,
    watchdog: Option<Watchdog>,
}

impl Tree {
    fn start(command: &[OsString], input: Vec<u8>) -> io::Result<Tree> {
        let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut watchdog = Watchdog::start()?;
        let mut child = spawn_in_own_group(Command::new(program).args(arguments))?;
        if let Some(pipe) = watchdog.as_mut().and_then(|watchdog| watchdog.0.stdin.as_mut()) {
            let _ = writeln!(pipe, "{}", child.id());
        }
        let tree = Tree { command: Pid::from_child(&child), watchdog };
        let mut stdin = child.stdin.take().expect("its input is a pipe");
        // The command may read slowly or never. The write fails once it has exited.
        std::thread::Builder::new().spawn(move || stdin.write_all(&input))?;
        Ok(tree)
    }

    /// Sends SIGTERM once to each process. Those that have exited meanwhile are fine.
    fn terminate(&self) {
        let watchdog = self.watchdog.as_ref().map(|watchdog| Pid::from_child(&watchdog.0));
        let mut others = descendants();
        others.retain(|it| Some(it.pid) != watchdog && getpgid(Some(it.pid)) != Ok(self.command));
        let _ = kill_process_group(self.command, Signal::TERM);
        for other in others {
            let _ = kill_process(other.pid, Signal::TERM);
        }
    }

    fn kill(&mut self) {
        let _ = kill_process_group(self.command, Signal::KILL);
        self.watchdog = None;
        kill_descendants();
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        let _ = kill_process_group(self.command, Signal::KILL);
    }
}

/// A process that reads the id of a process group, and kills that group when its input closes. It covers the case that
/// the supervisor itself is killed.
struct Watchdog(Child);

impl Watchdog {
    /// `None` on a system without a shell.
    fn start() -> io::Result<Option<Watchdog>> {
        const SCRIPT: &str = r#"trap '' HUP INT TERM; read group || exit; read rest; kill -s KILL -- "-$group""#;
        match spawn_in_own_group(
            Command::new("/bin/sh").args(["-c", SCRIPT]).stdout(Stdio::null()).stderr(Stdio::null()),
        ) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            spawned => spawned.map(|child| Some(Watchdog(child))),
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // If it was reaped with the orphans, its id may belong to another process.
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }
}

fn spawn_in_own_group(command: &mut Command) -> io::Result<Child> {
    command.process_group(0).stdin(Stdio::piped()).spawn()
}
