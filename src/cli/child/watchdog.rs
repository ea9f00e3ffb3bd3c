//! A process that kills a command if this process dies without doing so.

use rustix::process::Pid;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// Reads the argument for `kill`, and uses it when its input closes. Dropping it kills nothing else.
pub(super) struct Watchdog(Child);

impl Watchdog {
    /// `None` on a system without a shell.
    pub fn start() -> io::Result<Option<Watchdog>> {
        const SCRIPT: &str = r#"trap '' HUP INT TERM; read target || exit; read rest; kill -s KILL -- "$target""#;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT]).process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        match shell.spawn() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            spawned => spawned.map(|child| Some(Watchdog(child))),
        }
    }

    pub fn watch(&mut self, command: &Child, is_group: bool) {
        if let Some(pipe) = &mut self.0.stdin {
            let _ = writeln!(pipe, "{}{}", if is_group { "-" } else { "" }, command.id());
        }
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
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
