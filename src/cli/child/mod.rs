//! Runs the user's command under a `supervisor`, which terminates it together with its descendants.
//!
//! A process group is not enough: `timeout` and `setsid` leave it, and a command that reads from a terminal cannot have
//! its own. On Linux the supervisor therefore becomes a subreaper, so that orphans stay its descendants.

mod descendants;
pub(crate) mod leased;
mod supervised;
pub(crate) mod supervisor;
mod watchdog;

pub(crate) use supervised::{Exit, Supervised};
pub(crate) use supervisor::Group;

use descendants::{descendants, Descendant};
use rustix::process::{
    getpgid, kill_process, kill_process_group, test_kill_process_group, wait, Pid, Signal, WaitOptions,
};
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tokio::signal::unix::{signal, SignalKind};
use watchdog::Watchdog;

/// The longest pause between checks for an exit.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(20);

/// A command and its descendants. This process must have no other children. Dropping it kills a command that still runs.
struct Tree {
    command: Pid,
    is_group: bool,
    status: Option<ExitStatus>,
    watchdog: Option<Watchdog>,
}

impl Tree {
    /// With `is_group`, the command leads its own process group.
    pub fn start(command: &mut Command, is_group: bool) -> io::Result<Tree> {
        adopt_orphans();
        let mut watchdog = Watchdog::start()?;
        if is_group {
            command.process_group(0);
        }
        let child = command.spawn()?;
        if let Some(watchdog) = &mut watchdog {
            watchdog.watch(&child, is_group);
        }
        Ok(Tree { command: Pid::from_child(&child), is_group, status: None, watchdog })
    }

    /// Reaps all children that have exited, and returns the command's status if it has.
    pub fn reap(&mut self) -> Option<ExitStatus> {
        self.has_children();
        self.status
    }

    fn has_children(&mut self) -> bool {
        reap(|pid, status| {
            if pid == self.command {
                self.status.get_or_insert(status);
            }
        })
    }

    pub async fn exited(&mut self) -> ExitStatus {
        poll(|| self.reap()).await
    }

    /// Waits for the command's descendants too.
    pub async fn all_exited(&mut self) -> ExitStatus {
        poll(|| self.reap().filter(|_| !self.has_processes())).await
    }

    /// Whether processes of a command that has exited still run. Without the watchdog, that needs no search.
    pub fn left_processes(&mut self) -> bool {
        if self.is_group && test_kill_process_group(self.command).is_ok() {
            return true;
        }
        self.watchdog = None;
        self.has_children()
    }

    fn has_processes(&self) -> bool {
        (self.is_group && test_kill_process_group(self.command).is_ok()) || !self.descendants().is_empty()
    }

    /// Sends SIGTERM once to each process. One that is stopped, as by reading from a terminal, needs SIGCONT to act on it.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
        self.signal(Signal::CONT);
    }

    /// Returns once no descendant is left, except those of other users, which cannot be killed.
    pub async fn kill_all(&mut self) {
        if self.is_group {
            let _ = kill_process_group(self.command, Signal::KILL);
        }
        self.watchdog = None;
        // Repeated, because a process can fork during the search for descendants.
        poll(|| (!(self.has_children() && self.signal(Signal::KILL))).then_some(())).await;
    }

    /// Returns whether it reached a child of this process. Processes that have exited meanwhile are fine.
    fn signal(&self, signal: Signal) -> bool {
        let (covered, others): (Vec<_>, Vec<_>) = self.descendants().into_iter().partition(|it| match self.is_group {
            true => getpgid(Some(it.pid)) == Ok(self.command),
            false => it.pid == self.command,
        });
        let is_sent = match self.is_group {
            true => kill_process_group(self.command, signal).is_ok(),
            false => self.status.is_none() && kill_process(self.command, signal).is_ok(),
        };
        let reached = others.iter().filter(|it| kill_process(it.pid, signal).is_ok());
        reached.chain(covered.iter().filter(|_| is_sent)).filter(|it| it.is_child).count() > 0
    }

    fn descendants(&self) -> Vec<Descendant> {
        let watchdog = self.watchdog.as_ref().map(Watchdog::pid);
        descendants().into_iter().filter(|it| Some(it.pid) != watchdog).collect()
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.signal(Signal::KILL);
        }
    }
}

/// Makes orphans the children of this process. Where that is refused, those outside the command's process group escape.
pub(crate) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

/// Kills all descendants of this process, except those of other users.
async fn kill_descendants() {
    let is_done = || {
        reap(|_, _| ());
        let reached = descendants().into_iter().filter(|it| kill_process(it.pid, Signal::KILL).is_ok());
        (reached.filter(|it| it.is_child).count() == 0).then_some(())
    };
    poll(is_done).await;
}

/// Reaps the supervisors, and the orphans that this process inherits, as process 1 of a container does. Never returns.
pub(crate) async fn reap_children() {
    if let Ok(mut exits) = signal(SignalKind::child()) {
        loop {
            reap(|_, _| ());
            exits.recv().await;
        }
    }
    std::future::pending().await
}

async fn poll<T>(mut check: impl FnMut() -> Option<T>) -> T {
    let mut pause = Duration::from_millis(1);
    loop {
        if let Some(result) = check() {
            return result;
        }
        tokio::time::sleep(pause).await;
        pause = POLL_INTERVAL_MAX.min(pause * 2);
    }
}

/// Reaps all children that have exited, and returns whether others are left.
fn reap(mut exited: impl FnMut(Pid, ExitStatus)) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, exit))) => exited(pid, ExitStatus::from_raw(exit.as_raw())),
            running => return running.is_ok(),
        }
    }
}

/// Its exit code; as a shell says it where a signal has ended it.
pub(super) fn code_of(status: ExitStatus) -> Option<u8> {
    let by_signal = status.signal().map(|signal| 128 + signal);
    status.code().or(by_signal).and_then(|code| u8::try_from(code).ok())
}
