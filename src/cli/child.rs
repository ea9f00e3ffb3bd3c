//! Runs the user's command as a child process, and terminates it on request.

use bytes::Bytes;
use std::io::{self, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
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

/// A command in its own process group, where a terminal's Ctrl-C does not reach it. The group is killed when this value is
/// dropped, or this process dies.
pub(super) struct Supervised {
    pub running: Running,
    _watchdog: Option<Watchdog>,
}

impl Supervised {
    pub fn start(command: &mut Command, input: Bytes) -> io::Result<Supervised> {
        let mut watchdog = Watchdog::start()?;
        let mut child = spawn_in_own_group(command)?;
        if let Some(pipe) = watchdog.as_mut().and_then(|watchdog| watchdog.0.stdin.as_mut()) {
            let _ = writeln!(pipe, "{}", child.id());
        }
        let mut stdin = child.stdin.take().expect("its input is a pipe");
        let running = Running {
            child,
            #[cfg(unix)]
            is_group: true,
        };
        let supervised = Supervised { running, _watchdog: watchdog };
        // The command may read slowly or never. The write fails once it has exited.
        std::thread::Builder::new().spawn(move || stdin.write_all(&input))?;
        Ok(supervised)
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        self.running.end();
    }
}

/// A process that reads the id of a process group, and kills that group when its input closes. Unlike Linux's parent-death
/// signal, this includes the command's children.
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
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn spawn_in_own_group(command: &mut Command) -> io::Result<Child> {
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(command, 0);
    command.stdin(Stdio::piped()).spawn()
}

/// Its exit code; as a shell says it where a signal has ended it.
pub(super) fn code_of(status: ExitStatus) -> Option<u8> {
    #[cfg(unix)]
    let by_signal = std::os::unix::process::ExitStatusExt::signal(&status).map(|signal| 128 + signal);
    #[cfg(not(unix))]
    let by_signal = None;
    status.code().or(by_signal).and_then(|code| u8::try_from(code).ok())
}
