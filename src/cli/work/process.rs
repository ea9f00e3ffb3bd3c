//! A job's running command: writes its standard input, and forwards its standard error.

use super::input::Input;
use crate::child::{Group, Supervised};
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::process::{ChildStderr, ExitStatus, Stdio};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// What a dead letter keeps of the reason for a failure.
const REASON_BYTES_MAX: usize = 1_024;
/// The capacity of a pipe. Reading all of it at once keeps the lines of concurrent commands intact.
const PIPE_BYTES: usize = 64 << 10;

/// Dropping it kills the command and its descendants.
pub(super) struct Process {
    command: Supervised,
    /// The end of standard error so far. It closes with the pipe.
    stderr: watch::Receiver<Vec<u8>>,
}

impl Process {
    /// `draining` is cancelled if the supervisor is interrupted.
    pub fn start(command: &[OsString], input: Input, draining: CancellationToken) -> io::Result<Process> {
        let mut supervisor = Supervised::command(command);
        for (name, value) in input.variables {
            match value {
                Some(value) => supervisor.env(name, value),
                None => supervisor.env_remove(name),
            };
        }
        supervisor.stderr(Stdio::piped());
        let (stdin, mut feed) = io::pipe()?;
        // In its own process group, a terminal's Ctrl-C does not reach it.
        let (command, mut child) = Supervised::start(supervisor, stdin.as_fd(), Group::Own, None, draining)?;
        let pipe = child.stderr.take().expect("its standard error is a pipe");
        let (end, stderr) = watch::channel(Vec::new());
        std::thread::Builder::new().spawn(move || forward(pipe, &end))?;
        // The command may read slowly or never. The write fails once it has exited.
        std::thread::Builder::new().spawn(move || feed.write_all(&input.stdin))?;
        Ok(Process { command, stderr })
    }

    /// See [`Supervised::exited`].
    pub async fn exited(&mut self) -> io::Result<Option<ExitStatus>> {
        Ok(self.command.exited().await?.map(|exit| exit.status))
    }

    pub fn terminate(&self) {
        self.command.terminate();
    }

    pub fn kill(&self) {
        self.command.kill();
    }

    /// Waits until all of standard error has been forwarded.
    pub async fn stderr_closed(&mut self) {
        while self.stderr.changed().await.is_ok() {}
    }

    pub fn end_of_stderr(&self) -> Vec<u8> {
        self.stderr.borrow().clone()
    }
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
