//! Runs the user's command as a child process, and terminates it on request.

use std::io;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

/// The longest pause between checks for its exit.
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(super) struct Running {
    child: Child,
    #[cfg(unix)]
    is_group: bool,
}

impl Running {
    /// Starts it. What it starts in turn ends with it, but not at a terminal: there it has to stay with us, since only so
    /// can it read, and Ctrl-C reaches it.
    pub fn start(command: &mut Command) -> io::Result<Running> {
        #[cfg(unix)]
        {
            use std::os::unix::process::CommandExt;
            let is_group = !io::IsTerminal::is_terminal(&io::stdin());
            if is_group {
                command.process_group(0);
            }
            Ok(Running { child: command.spawn()?, is_group })
        }
        #[cfg(not(unix))]
        Ok(Running { child: command.spawn()? })
    }

    pub async fn ended(&mut self) -> io::Result<ExitStatus> {
        let mut pause = Duration::from_millis(1);
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status);
            }
            tokio::time::sleep(pause).await;
            pause = LOOK_EVERY.min(pause * 2);
        }
    }

    /// Asks it to end.
    #[cfg(unix)]
    pub fn ask_to_end(&mut self) {
        self.signal(rustix::process::Signal::TERM);
    }

    /// Makes it end.
    #[cfg(unix)]
    pub fn end(&mut self) {
        self.signal(rustix::process::Signal::KILL);
    }

    #[cfg(unix)]
    fn signal(&self, signal: rustix::process::Signal) {
        use rustix::process::{kill_process, kill_process_group, Pid};
        let Some(pid) = Pid::from_raw(self.child.id() as i32) else { return };
        let _ = match self.is_group {
            true => kill_process_group(pid, signal),
            false => kill_process(pid, signal),
        }; // who has ended meanwhile is fine
    }

    /// There is no way to ask.
    #[cfg(not(unix))]
    pub fn ask_to_end(&mut self) {
        self.end();
    }

    /// Makes it end.
    #[cfg(not(unix))]
    pub fn end(&mut self) {
        let _ = self.child.kill(); // one that has ended meanwhile is fine
    }
}

/// Its exit code; as a shell says it where a signal has ended it.
pub(super) fn code_of(status: ExitStatus) -> Option<u8> {
    #[cfg(unix)]
    let by_signal = std::os::unix::process::ExitStatusExt::signal(&status).map(|signal| 128 + signal);
    #[cfg(not(unix))]
    let by_signal = None;
    status.code().or(by_signal).and_then(|code| u8::try_from(code).ok())
}
