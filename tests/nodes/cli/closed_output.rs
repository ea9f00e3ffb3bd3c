//! Commands and nodes whose standard error or standard output cannot be written.

use crate::support::{admit, free_ports, send_signal, wait_for, Scratch, Signal, BALSA};
use std::process::{Child, Command, Stdio};

/// Descriptor 3 is a pipe without a reader.
const BROKEN: &[&str] = &[
    "&3",
    "&-",
    #[cfg(target_os = "linux")]
    "/dev/full",
];

struct Process(Child);

impl Process {
    fn start(scratch: &Scratch, port: u16, line: &str) -> Process {
        let (_, writer) = std::io::pipe().unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec \"$0\" 3>&1 >/dev/null {line}"), BALSA]).current_dir(&scratch.0);
        Process(
            shell
                .env("BALSA_SERVERS", format!("127.0.0.1:{port}"))
                .stdin(Stdio::null())
                .stdout(writer)
                .spawn()
                .unwrap(),
        )
    }

    fn exit_code(mut self) -> Option<i32> {
        wait_for("the command to exit", || self.0.try_wait().unwrap()).code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn unwritable_output_neither_stops_a_server_nor_crashes_a_command() {
    let _admission = admit(1);
    let (scratch, port) = (Scratch::new("cli-closed-output"), free_ports(10));
    let run = |line: &str| Process::start(&scratch, port, line).exit_code();
    for broken in BROKEN {
        for server in [&format!("up --nodes 1 --port {port}"), "start"] {
            let process = Process::start(&scratch, port, &format!("{server} 2>{broken}"));
            wait_for("the node to serve", || (run("topic list") == Some(0)).then_some(()));
            for (line, code) in
                [("topic create t", 0), ("append t v", 0), ("append t", 0), ("read absent", 3), ("typo", 2)]
            {
                assert_eq!(run(&format!("{line} 2>{broken}")), Some(code), "{line} 2>{broken}");
            }
            // Data that is lost on a full disk is a failure.
            assert_eq!(
                run(&format!("read t >{broken} 2>{broken}")),
                Some(i32::from(*broken == "/dev/full")),
                "{broken}"
            );
            assert_eq!(run(&format!("topic delete t 2>{broken}")), Some(0), "{broken}");
            send_signal(process.0.id(), Signal::Interrupt);
            assert_eq!(process.exit_code(), Some(0), "{server} 2>{broken}");
        }
    }
}
