//! The processes of one cluster: started so that they can't outlive us, and their end.
//!
//! Each server is one process. Invariant: when a `Servers` is dropped none of its processes is left.

use crate::failure::Failure;
use crate::usage::Probe;
use rustix::process::{set_parent_process_death_signal, Signal};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard};

/// Lines of a server's log that a failure shows.
const LOG_LINES: usize = 8;

/// The servers of one cluster, in the order of its nodes.
#[derive(Debug, Default)]
pub struct Servers {
    running: Vec<Server>,
}

#[derive(Debug)]
struct Server {
    name: String,
    command: Command,
    /// `None` after `kill`. The lock lets `check` take a shared reference.
    child: Mutex<Option<Child>>,
    log: PathBuf,
}

impl Server {
    fn child(&self) -> MutexGuard<'_, Option<Child>> {
        self.child.lock().expect("nothing panics while it holds the lock")
    }
}

impl Servers {
    /// Starts a server that writes all it says to `log`.
    ///
    /// It gets no Ctrl-C from the terminal (we stop it ourselves), and dies with the thread that started it, so call
    /// this from the thread that lives longest.
    ///
    /// # Errors
    /// `Io`.
    pub fn start(&mut self, name: &str, log: PathBuf, mut command: Command) -> Result<(), Failure> {
        let out = File::create(&log).map_err(Failure::io(format!("create {}", log.display())))?;
        let err = out.try_clone().map_err(Failure::io("share a log"))?;
        command.stdin(Stdio::null()).stdout(out).stderr(err).process_group(0);
        // SAFETY: prctl is safe to call between fork and exec.
        unsafe {
            command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?));
        }
        self.running.push(Server { name: name.to_string(), command, child: Mutex::default(), log });
        self.restart(self.running.len() - 1, &[])
    }

    /// Kills a server if it runs, and starts it again with more arguments.
    ///
    /// # Errors
    /// `Io`.
    pub fn restart(&mut self, at: usize, arguments: &[&str]) -> Result<(), Failure> {
        self.kill(at);
        let server = &mut self.running[at];
        let program = server.command.get_program().to_string_lossy().into_owned();
        let child = server.command.args(arguments).spawn().map_err(Failure::io(format!("start {program}")))?;
        *server.child() = Some(child);
        Ok(())
    }

    /// Fails if a server has ended by itself, with the last it said.
    ///
    /// # Errors
    /// `Failed`.
    pub fn check(&self) -> Result<(), Failure> {
        for server in &self.running {
            if let Some(Ok(Some(status))) = server.child().as_mut().map(Child::try_wait) {
                let (name, said) = (&server.name, last_lines(&server.log));
                return Err(Failure::Failed(format!("{name} ended with {status}; it said last:\n{said}")));
            }
        }
        Ok(())
    }

    /// Adds the servers' last words to a failure.
    pub fn blame(&self, failure: Failure) -> Failure {
        let Failure::Failed(text) = failure else { return failure };
        let said: Vec<String> =
            self.running.iter().map(|server| format!("{}:\n{}", server.name, last_lines(&server.log))).collect();
        Failure::Failed(format!("{text}\n{}", said.join("\n")))
    }

    /// The process ids of the servers that run now.
    pub fn pids(&self) -> Vec<u32> {
        self.running.iter().filter_map(|server| server.child().as_ref().map(Child::id)).collect()
    }

    /// A probe of the servers that run now.
    pub fn probe(&self) -> Probe {
        Probe::new(self.pids())
    }

    /// Kills one server, as `kill -9` does, and waits until it is gone.
    pub fn kill(&mut self, at: usize) {
        if let Some(mut child) = self.running[at].child().take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Kills all: their data is removed anyway.
    pub fn stop(&mut self) {
        for at in 0..self.running.len() {
            self.kill(at);
        }
        self.running.clear();
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.stop();
    }
}

fn last_lines(log: &PathBuf) -> String {
    let text = fs::read(log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    if lines.is_empty() {
        return "    (nothing)".to_string();
    }
    let last: Vec<String> = lines.iter().rev().take(LOG_LINES).rev().map(|line| format!("    {line}")).collect();
    last.join("\n")
}
