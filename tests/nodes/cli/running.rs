//! Commands that run in the background.

use crate::support::{send_signal, wait_for, Scratch, Signal, BALSA};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

/// A command that runs while the test goes on; its words go to files.
pub struct Running {
    pub child: Child,
    out: PathBuf,
    err: PathBuf,
}

impl Running {
    pub fn start(scratch: &Scratch, name: &str, servers: &str, arguments: &[&str]) -> Running {
        let (out, err) = (scratch.0.join(format!("{name}.out")), scratch.0.join(format!("{name}.err")));
        let child = Command::new(BALSA)
            .args(arguments)
            .env("BALSA_SERVERS", servers)
            .stdin(Stdio::piped())
            .stdout(File::create(&out).expect("a file"))
            .stderr(File::create(&err).expect("a file"))
            .spawn()
            .expect("the command runs");
        Running { child, out, err }
    }

    pub fn printed(&self) -> String {
        fs::read_to_string(&self.out).expect("its output")
    }

    pub fn said(&self) -> String {
        fs::read_to_string(&self.err).expect("its words")
    }

    pub fn wait(&mut self) -> ExitStatus {
        wait_for("the command's end", || self.child.try_wait().expect("its state"))
    }

    /// Ctrl-C, and the exit code it ends with.
    pub fn interrupt(&mut self) -> Option<i32> {
        send_signal(self.child.id(), Signal::Interrupt);
        self.wait().code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|ended| ended.is_none()) {
            // Its children, if it has any, end when they miss it.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// `balsa up` in the folder `data`, once its nodes serve.
pub fn up(scratch: &Scratch, name: &str, arguments: &[&str]) -> Running {
    let dir = scratch.0.join("data").display().to_string();
    let running = Running::start(scratch, name, "", &[&["up", "--dir", &dir], arguments].concat());
    wait_for("the cluster to be up", || running.printed().contains("Ctrl-C stops the nodes").then_some(()));
    running
}
