//! The process between the worker and one command. It kills all descendants of the command when that exits, when the worker
//! asks for it, or when the worker dies.
//!
//! Each job has its own, so that one job's end kills nothing of another.
//!
//! Its standard input is a socket. The worker sends the length of the command's input, and that input. A further byte
//! then asks for SIGTERM, and the end of the stream for SIGKILL. The supervisor sends each [`Report`] as a line of JSON.

use crate::child::Tree;
use crate::exit::Failure;
use crate::threads::Threads;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, Stdio};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::signal::unix::{signal, SignalKind};

/// As the first argument, it makes this program a supervisor. The command follows.
pub(crate) const ARGUMENT: &str = "--supervise-job";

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
    let worker = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    worker.set_nonblocking(true)?;
    let mut worker = UnixStream::from_std(worker)?;
    let mut input = vec![0; worker.read_u32().await? as usize];
    worker.read_exact(&mut input).await?;
    let mut tree = match start(command, input) {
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
                if let Some(status) = tree.reap() {
                    break status;
                }
            }
            order = worker.read_u8(), if !is_killed => {
                is_killed = order.is_err();
                if is_killed { tree.kill() } else { tree.terminate() }
            }
        }
    };
    tree.kill_all().await;
    send(&mut worker, &Report::Exited(status.into_raw())).await;
    Ok(())
}

/// The worker may be dead.
async fn send(worker: &mut UnixStream, report: &Report) {
    let line = serde_json::to_string(report).expect("a report is valid JSON") + "\n";
    let _ = worker.write_all(line.as_bytes()).await;
}

fn start(command: &[OsString], input: Vec<u8>) -> io::Result<Tree> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let (tree, stdin) = Tree::start(Command::new(program).args(arguments).stdin(Stdio::piped()), true)?;
    let mut stdin = stdin.expect("its input is a pipe");
    // The command may read slowly or never. The write fails once it has exited.
    std::thread::Builder::new().spawn(move || stdin.write_all(&input))?;
    Ok(tree)
}
