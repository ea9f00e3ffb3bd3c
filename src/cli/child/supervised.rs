//! The parent's side of a running command: starts its `supervisor`, gives it orders, and reads its reports.

use super::supervisor::{self, Group, Order, Report, Start};
use rustix::net::{sendmsg, SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use std::ffi::OsStr;
use std::io::{self, IoSlice, Write};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio_util::sync::CancellationToken;

/// Dropping it kills the command and its descendants. [`super::reap_children`] must run meanwhile.
pub(crate) struct Supervised {
    orders: UnixStream,
    reports: Lines<BufReader<tokio::net::UnixStream>>,
    /// Cancelled if the supervisor gets SIGINT or SIGTERM.
    interrupted: CancellationToken,
}

pub(crate) struct Exit {
    pub status: ExitStatus,
    /// The command exited by itself, and some of its descendants had to be killed.
    pub left_processes: bool,
}

impl Supervised {
    /// The supervisor for [`Supervised::start`]. The command inherits its environment and its output.
    pub fn command(command: &[impl AsRef<OsStr>]) -> Command {
        let mut supervisor = Command::new(own_program());
        supervisor.arg0("balsa").arg(supervisor::ARGUMENT).args(command);
        supervisor
    }

    /// `deadline` is as for [`Supervised::kill_at`]. Also returns the supervisor's process.
    pub fn start(
        mut supervisor: Command,
        input: BorrowedFd<'_>,
        group: Group,
        deadline: Option<Duration>,
        interrupted: CancellationToken,
    ) -> io::Result<(Supervised, Child)> {
        let (orders, theirs) = UnixStream::pair()?;
        send_start(&orders, &Start { group, deadline }, input)?;
        orders.set_nonblocking(true)?;
        let reports = BufReader::new(tokio::net::UnixStream::from_std(orders.try_clone()?)?).lines();
        let supervised = Supervised { orders, reports, interrupted };
        if group == Group::Own {
            supervisor.process_group(0);
        }
        Ok((supervised, supervisor.stdin(OwnedFd::from(theirs)).spawn()?))
    }

    /// Waits until the command and its descendants have exited. `None` if the supervisor died. It may be cancelled.
    ///
    /// # Errors
    /// If the command cannot be started.
    pub async fn exited(&mut self) -> io::Result<Option<Exit>> {
        while let Ok(Some(line)) = self.reports.next_line().await {
            match serde_json::from_str(&line)? {
                Report::Interrupted => self.interrupted.cancel(),
                Report::NotStarted(error) => return Err(io::Error::other(error)),
                Report::Exited { status, left_processes } => {
                    return Ok(Some(Exit { status: ExitStatus::from_raw(status), left_processes }));
                }
            }
        }
        Ok(None)
    }

    /// Sends SIGTERM to the command and its descendants.
    pub fn terminate(&self) {
        self.send(&Order::Terminate);
    }

    pub fn kill(&self) {
        let _ = self.orders.shutdown(Shutdown::Write);
    }

    /// Sets or moves the time of SIGKILL, as `Moment::up`. The supervisor keeps it even if this process is suspended.
    pub fn kill_at(&self, deadline: Duration) {
        self.send(&Order::KillAt(deadline));
    }

    /// It fails only if the supervisor has exited or is suspended. A lost deadline leaves an earlier one in force.
    fn send(&self, order: &Order) {
        let line = serde_json::to_string(order).expect("an order is valid JSON") + "\n";
        let _ = (&self.orders).write_all(line.as_bytes());
    }
}

fn send_start(socket: &UnixStream, start: &Start, input: BorrowedFd<'_>) -> io::Result<()> {
    let files = [input];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut attached = SendAncillaryBuffer::new(&mut space);
    assert!(attached.push(SendAncillaryMessage::ScmRights(&files)), "there is space for one file");
    sendmsg(socket, &[IoSlice::new(&start.encode())], &mut attached, SendFlags::empty())?;
    Ok(())
}

/// The first path works even after an upgrade has replaced the file.
fn own_program() -> PathBuf {
    let running = Some(PathBuf::from("/proc/self/exe")).filter(|path| path.exists());
    running
        .or_else(|| std::env::current_exe().ok())
        .or_else(|| Some(std::env::args_os().next()?.into()))
        .unwrap_or_default()
}
