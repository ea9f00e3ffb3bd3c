//! Programs that run as clients, and what they print. Each is killed when its future or handle is dropped.
//!
//! Every function returns `Io` if the program cannot be run, and `Failed` if it fails or prints something unexpected.

use crate::failure::Failure;
use serde_json::Value;
use std::ffi::OsStr;
use std::io;
use std::process::{Output, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// A command whose arguments are the words of `line`.
pub fn command(program: impl AsRef<OsStr>, line: &str) -> Command {
    let mut command = Command::new(program);
    command.args(line.split_whitespace());
    command
}

/// Runs a command without input, and returns what it prints.
pub async fn output(command: &mut Command) -> Result<String, Failure> {
    printed(&name_of(command), command.stdin(Stdio::null()).kill_on_drop(true).output().await)
}

/// The standard output of a program that succeeded.
pub fn printed(name: &str, output: io::Result<Output>) -> Result<String, Failure> {
    let output = output.map_err(Failure::io(format!("run {name}")))?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(said);
    }
    Err(Failure::of(name, (said + &String::from_utf8_lossy(&output.stderr)).trim()))
}

/// The first JSON value in a text, or null if that is empty.
pub fn json(text: &str) -> Result<Value, Failure> {
    let first = serde_json::Deserializer::from_str(text).into_iter().next();
    first.unwrap_or(Ok(Value::Null)).map_err(|error| Failure::of(text.trim(), error))
}

pub fn number(value: &Value) -> Result<f64, Failure> {
    value.as_f64().ok_or_else(|| Failure::Failed(format!("expected a number, but got {value}")))
}

fn name_of(command: &Command) -> String {
    command.as_std().get_program().to_string_lossy().into_owned()
}

/// A running program with pipes for its input and output. Its errors go to the terminal.
pub struct Piped {
    name: String,
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Piped {
    pub fn start(command: &mut Command) -> Result<Piped, Failure> {
        let name = name_of(command);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn();
        let mut child = child.map_err(Failure::io(format!("run {name}")))?;
        let input = child.stdin.take().expect("it is a pipe");
        let output = BufReader::new(child.stdout.take().expect("it is a pipe"));
        Ok(Piped { name, child, input, output })
    }

    pub async fn write(&mut self, text: &str) -> Result<(), Failure> {
        self.input.write_all(text.as_bytes()).await.map_err(Failure::io(format!("write to {}", self.name)))
    }

    pub async fn read_line(&mut self) -> Result<String, Failure> {
        let mut line = String::new();
        match self.output.read_line(&mut line).await.map_err(Failure::io(format!("read from {}", self.name)))? {
            0 => Err(Failure::of(&self.name, "it exited early")),
            _ => Ok(line),
        }
    }

    /// Closes the input, waits for the exit, and returns the rest of the output.
    pub async fn finish(mut self) -> Result<String, Failure> {
        drop(self.input);
        let mut rest = String::new();
        self.output.read_to_string(&mut rest).await.map_err(Failure::io(format!("read from {}", self.name)))?;
        let status = self.child.wait().await.map_err(Failure::io(format!("wait for {}", self.name)))?;
        status.success().then_some(rest).ok_or_else(|| Failure::of(&self.name, status))
    }
}
