//! The worker's side of a running command: starts its `supervisor`, and forwards its standard error.

use super::input::Input;
use super::supervisor::{self, Report};
use crate::child;
use bytes::Bytes;
use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{ChildStderr, Command, ExitStatus, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::UnixStream;
use tokio::signal::unix::{signal, SignalKind};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// What a dead letter keeps of the reason for a failure.
const REASON_BYTES_MAX: usize = 1_024;
/// The capacity of a pipe. Reading all of it at once keeps the lines of concurrent commands intact.
const PIPE_BYTES: usize = 64 << 10;

/// Dropping it kills the command and its descendants.
pub(super) struct Process {
    /// `None` once SIGKILL was requested.
    orders: Option<OwnedWriteHalf>,
    unsent: VecDeque<Bytes>,
    reports: Lines<BufReader<OwnedReadHalf>>,
    /// The end of standard error so far. It closes with the pipe.
    stderr: watch::Receiver<Vec<u8>>,
    /// Cancelled if the supervisor is interrupted.
    draining: CancellationToken,
}

impl Process {
    pub fn start(command: &[OsString], input: Input, draining: CancellationToken) -> io::Result<Process> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let (reports, orders) = UnixStream::from_std(ours)?.into_split();
        let mut supervisor = Command::new(own_program());
        supervisor.arg0("balsa").arg(supervisor::ARGUMENT).args(command);
        for (name, value) in input.variables {
            match value {
                Some(value) => supervisor.env(name, value),
                None => supervisor.env_remove(name),
            };
        }
        // In its own process group, a terminal's Ctrl-C does not reach it. `reap_children` waits for it.
        supervisor.process_group(0).stdin(OwnedFd::from(theirs)).stderr(Stdio::piped());
        let pipe = supervisor.spawn()?.stderr.take().expect("its standard error is a pipe");
        let (end, stderr) = watch::channel(Vec::new());
        std::thread::Builder::new().spawn(move || forward(pipe, &end))?;
        let unsent = [Bytes::copy_from_slice(&(input.stdin.len() as u32).to_be_bytes()), input.stdin].into();
        Ok(Process { orders: Some(orders), unsent, reports: BufReader::new(reports).lines(), stderr, draining })
    }

    /// Waits until the command and its descendants have exited. `None` if the supervisor died. It may be cancelled.
    ///
    /// # Errors
    /// If the command cannot be started.
    pub async fn exited(&mut self) -> io::Result<Option<ExitStatus>> {
        while let (Some(orders), Some(unsent)) = (&mut self.orders, self.unsent.front_mut()) {
            // If the supervisor has exited, its reports say why.
            let _ = orders.write_all_buf(unsent).await;
            self.unsent.pop_front();
        }
        while let Ok(Some(line)) = self.reports.next_line().await {
            match serde_json::from_str(&line)? {
                Report::Interrupted => self.draining.cancel(),
                Report::NotStarted(error) => return Err(io::Error::other(error)),
                Report::Exited(status) => return Ok(Some(ExitStatus::from_raw(status))),
            }
        }
        Ok(None)
    }

    /// The next call of [`Process::exited`] sends SIGTERM to the command and its descendants.
    pub fn terminate(&mut self) {
        self.unsent.push_back(Bytes::from_static(&[0]));
    }

    pub fn kill(&mut self) {
        self.orders = None;
    }

    /// Waits until all of standard error has been forwarded.
    pub async fn stderr_closed(&mut self) {
        while self.stderr.changed().await.is_ok() {}
    }

    pub fn end_of_stderr(&self) -> Vec<u8> {
        self.stderr.borrow().clone()
    }
}

/// The first path works even after an upgrade has replaced the file.
fn own_program() -> PathBuf {
    let running = Some(PathBuf::from("/proc/self/exe")).filter(|path| path.exists());
    running
        .or_else(|| std::env::current_exe().ok())
        .or_else(|| Some(std::env::args_os().next()?.into()))
        .unwrap_or_default()
}

/// If the worker's standard error is closed, it closes the pipe, so that the command notices.
fn forward(mut pipe: ChildStderr, end: &watch::Sender<Vec<u8>>) {
    let mut buffer = vec![0; PIPE_BYTES];
    loop {
        let bytes = match pipe.read(&mut buffer) {
            Ok(len @ 1..) => &buffer[..len],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            _ => return,
        };
        end.send_modify(|end| {
            end.extend_from_slice(bytes);
            end.drain(..end.len().saturating_sub(REASON_BYTES_MAX));
        });
        if io::stderr().write_all(bytes).is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe) {
            return;
        }
    }
}

/// Reaps the supervisors, and the orphans that the worker inherits as process 1 of a container. Never returns.
pub(super) async fn reap_children() {
    if let Ok(mut exits) = signal(SignalKind::child()) {
        loop {
            child::reap(|_, _| ());
            exits.recv().await;
        }
    }
    std::future::pending().await
}

/// The end of standard error, then one line that says how the command ended.
pub(super) fn reason(stderr: &[u8], ending: &str) -> String {
    let ending = ending.replace('\n', " ");
    let ending = &ending[..ending.floor_char_boundary(REASON_BYTES_MAX)];
    let stderr = String::from_utf8_lossy(stderr);
    let stderr = stderr.trim_end();
    let excess = (stderr.len() + 1 + ending.len()).saturating_sub(REASON_BYTES_MAX);
    match &stderr[stderr.ceil_char_boundary(excess)..] {
        "" => ending.to_owned(),
        stderr => format!("{stderr}\n{ending}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_fits_its_limit_and_ends_with_one_line_on_the_exit() {
        assert_eq!(reason(b"", "failed"), "failed");
        assert_eq!(reason(b"a\nb\n", "no\nlock"), "a\nb\nno lock");
        for filler in ["x".as_bytes(), "€".as_bytes(), b"\xff"] {
            let reason = reason(&[&filler.repeat(2_000), &b"last\n"[..]].concat(), "failed");
            assert!((REASON_BYTES_MAX - 2..=REASON_BYTES_MAX).contains(&reason.len()), "{}", reason.len());
            assert!(reason.ends_with("last\nfailed"));
        }
        assert_eq!(reason(b"a", &"€".repeat(2_000)), "€".repeat(341));
    }
}
