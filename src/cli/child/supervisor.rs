//! The process between `work`, `lock` or `elect` and one command. It kills all descendants of the command when that exits, when
//! its deadline passes, when the parent asks for it, or when the parent dies.
//!
//! Each command has its own, so that one job's end kills nothing of another.
//!
//! Its standard input is a socket. The parent sends a [`Start`], with the command's standard input attached. Then
//! each [`Order`] and each [`Report`] is a line of JSON, and the end of the parent's stream asks for SIGKILL.

use super::Tree;
use balsa_common::clock::Moment;
use balsa_terminal::exit::Failure;
use balsa_terminal::threads::Threads;
use rustix::io::{fcntl_setfd, FdFlags};
use rustix::net::{recvmsg, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::OwnedWriteHalf;
use tokio::net::UnixStream;
use tokio::signal::unix::{signal, SignalKind};

/// As the first argument, it makes this program a supervisor. The command follows.
pub(crate) const ARGUMENT: &str = "--supervise";
/// Timers do not advance while the machine is suspended, so the deadline is also checked this often.
const CLOCK_INTERVAL: Duration = Duration::from_millis(100);

/// The command's process group.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Group {
    Own,
    /// Only there can it read from the parent's terminal, and receive its Ctrl-C.
    OfParent,
}

/// It has a fixed size, so that receiving it takes nothing of the orders.
pub(super) struct Start {
    pub group: Group,
    /// As in [`Order::KillAt`].
    pub deadline: Option<Duration>,
}

impl Start {
    pub fn encode(&self) -> [u8; 9] {
        let mut bytes = [self.group as u8; 9];
        bytes[1..].copy_from_slice(&self.deadline.map_or(u64::MAX, |time| time.as_millis() as u64).to_le_bytes());
        bytes
    }

    fn decode([group, deadline_ms @ ..]: [u8; 9]) -> Start {
        let group = if group == Group::Own as u8 { Group::Own } else { Group::OfParent };
        let deadline_ms = u64::from_le_bytes(deadline_ms);
        Start { group, deadline: (deadline_ms != u64::MAX).then(|| Duration::from_millis(deadline_ms)) }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// Sends SIGTERM. From then on, the descendants may outlast the command, to finish their own cleanup.
    Terminate,
    /// Sets the deadline, as [`Moment::up`].
    KillAt(Duration),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    /// The supervisor got SIGINT or SIGTERM, as from a command that signals its parent.
    Interrupted,
    NotStarted(String),
    /// The command's wait status. Its descendants have exited too.
    Exited {
        status: i32,
        left_processes: bool,
    },
}

pub(crate) fn main(command: &[OsString]) -> ExitCode {
    match Threads(1).runtime().and_then(|runtime| runtime.block_on(supervise(command))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => Failure::failed(format!("cannot supervise a command: {error}")).report(),
    }
}

async fn supervise(command: &[OsString]) -> io::Result<()> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut exits = signal(SignalKind::child())?;
    let parent = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let (settings, input) = receive_start(&parent)?;
    parent.set_nonblocking(true)?;
    let (orders, mut parent) = UnixStream::from_std(parent)?.into_split();
    let mut orders = BufReader::new(orders).lines();
    let mut tree = match start(command, &settings, input) {
        Ok(tree) => tree,
        Err(error) => {
            send(&mut parent, &Report::NotStarted(error.to_string())).await;
            return Ok(());
        }
    };
    let mut is_terminated = false;
    let mut deadline = settings.deadline;
    let left_processes = loop {
        tokio::select! {
            biased;
            line = orders.next_line() => match line.ok().flatten().and_then(|line| serde_json::from_str(&line).ok()) {
                Some(Order::Terminate) => {
                    is_terminated = true;
                    tree.terminate();
                }
                Some(Order::KillAt(time)) => deadline = Some(time),
                None => break false,
            },
            () = passed(deadline) => break false,
            _ = interrupt.recv() => send(&mut parent, &Report::Interrupted).await,
            _ = terminate.recv() => send(&mut parent, &Report::Interrupted).await,
            _ = tree.all_exited(), if is_terminated => break false,
            _ = exits.recv(), if !is_terminated => {
                if tree.reap().is_some() {
                    break tree.left_processes();
                }
            }
        }
    };
    tree.kill_all().await;
    let status = tree.exited().await.into_raw();
    send(&mut parent, &Report::Exited { status, left_processes }).await;
    Ok(())
}

/// The parent has sent it before it started this process.
fn receive_start(parent: &impl AsFd) -> io::Result<(Start, OwnedFd)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut attached = RecvAncillaryBuffer::new(&mut space);
    let mut bytes = [0; 9];
    recvmsg(parent, &mut [IoSliceMut::new(&mut bytes)], &mut attached, RecvFlags::empty())?;
    let input = attached.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    let input = input.ok_or_else(|| io::Error::other("its standard input was not received"))?;
    fcntl_setfd(&input, FdFlags::CLOEXEC)?;
    Ok((Start::decode(bytes), input))
}

fn start(command: &[OsString], settings: &Start, input: OwnedFd) -> io::Result<Tree> {
    if settings.deadline.is_some_and(|deadline| deadline <= Moment::now().up) {
        return Err(io::Error::other("its deadline has passed"));
    }
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let tree = Tree::start(Command::new(program).args(arguments).stdin(input), settings.group == Group::Own)?;
    // The command has inherited the parent's group. A signal to that group must not stop or kill this process too.
    let _ = rustix::process::setpgid(None, None);
    Ok(tree)
}

async fn passed(deadline: Option<Duration>) {
    let Some(deadline) = deadline else { return std::future::pending().await };
    while let Some(left) = deadline.checked_sub(Moment::now().up) {
        tokio::time::sleep(left.min(CLOCK_INTERVAL)).await;
    }
}

/// The parent may be dead.
async fn send(parent: &mut OwnedWriteHalf, report: &Report) {
    let line = serde_json::to_string(report).expect("a report is valid JSON") + "\n";
    let _ = parent.write_all(line.as_bytes()).await;
}
