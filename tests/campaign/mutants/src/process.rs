//! Runs one process within bounds. It is judged by its processor time: a busy machine must not pass for a find.

use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::mpsc::{channel, Receiver, RecvTimeoutError};
use std::time::Duration;

/// A mutant may allocate without end.
const MEMORY_BYTES_MAX: libc::rlim_t = 4 << 30;

/// Between two looks at whether a process sleeps.
const LOOK: Duration = Duration::from_millis(100);

#[derive(Debug, PartialEq)]
pub enum Ended {
    /// With the processor time that it took.
    Passed(Duration),
    /// Also by a crash, by sleeping too long, or at the end of its processor time or memory. With what it printed.
    Failed(String),
    /// By the clock, or by somebody else. That tells nothing.
    Stopped,
}

pub fn run(mut command: Command, processor: Duration, asleep: Duration, clock: Duration) -> io::Result<Ended> {
    let (seconds, alarm) = (processor.as_secs() as libc::rlim_t + 1, clock.as_secs() as libc::c_uint + 1);
    let bound = move || {
        for (resource, most) in [(libc::RLIMIT_CPU, seconds), (libc::RLIMIT_DATA, MEMORY_BYTES_MAX)] {
            // SAFETY: the pointer is valid for the call.
            unsafe { libc::setrlimit(resource, &libc::rlimit { rlim_cur: most, rlim_max: most + 1 }) };
        }
        // SAFETY: the pointer is valid for the call, and the others take numbers.
        unsafe {
            libc::setrlimit(libc::RLIMIT_CORE, &libc::rlimit { rlim_cur: 0, rlim_max: 0 });
            libc::nice(19);
            libc::alarm(alarm);
        }
        Ok(())
    };
    // SAFETY: between fork and exec, `bound` makes system calls and nothing else.
    unsafe { command.pre_exec(bound) };
    let mut child =
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut output = child.stdout.take().expect("it is piped");
    let reader = std::thread::spawn(move || {
        let mut printed = Vec::new();
        output.read_to_end(&mut printed).map(|_| printed)
    });
    let (id, (is_running, has_ended)) = (child.id(), channel());
    std::thread::spawn(move || abort_if_asleep(id, asleep, &has_ended));
    // SAFETY: `rusage` holds only numbers.
    let (mut status, mut usage) = (0, unsafe { std::mem::zeroed::<libc::rusage>() });
    // SAFETY: the pointers are valid for the call, and nobody else waits for this child.
    if unsafe { libc::wait4(child.id() as libc::pid_t, &mut status, 0, &mut usage) } < 0 {
        return Err(io::Error::last_os_error());
    }
    drop(is_running);
    // A test that was cut short leaves its nodes running.
    // SAFETY: it takes numbers.
    unsafe { libc::killpg(child.id() as libc::pid_t, libc::SIGKILL) };
    let printed = reader.join().expect("reading does not panic")?;
    let time = |of: libc::timeval| Duration::from_secs(of.tv_sec as u64) + Duration::from_micros(of.tv_usec as u64);
    let from_outside = [libc::SIGALRM, libc::SIGHUP, libc::SIGINT, libc::SIGKILL, libc::SIGTERM];
    Ok(match status {
        0 => Ended::Passed(time(usage.ru_utime) + time(usage.ru_stime)),
        _ if libc::WIFSIGNALED(status) && from_outside.contains(&libc::WTERMSIG(status)) => Ended::Stopped,
        _ => Ended::Failed(String::from_utf8_lossy(&printed).into()),
    })
}

/// A mutant may leave a test waiting for ever. A process that only waits for a processor does not sleep.
fn abort_if_asleep(id: u32, longest: Duration, has_ended: &Receiver<()>) {
    let sleeps = |thread: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit(") ").next().is_some_and(|rest| rest.starts_with('S'))
    };
    let mut asleep = Duration::ZERO;
    while has_ended.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout) {
        let all_sleep = std::fs::read_dir(format!("/proc/{id}/task")).is_ok_and(|all| all.flatten().all(sleeps));
        asleep = if all_sleep { asleep + LOOK } else { Duration::ZERO };
        if asleep > longest {
            // SAFETY: it takes numbers.
            unsafe { libc::kill(id as libc::pid_t, libc::SIGABRT) };
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, clock_seconds: u64) -> Ended {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        run(command, Duration::ZERO, Duration::from_secs(3), Duration::from_secs(clock_seconds)).unwrap()
    }

    #[test]
    fn an_endless_loop_fails_and_a_process_that_gets_no_processor_does_not() {
        assert_eq!(shell("echo a; while :; do :; done", 600), Ended::Failed("a\n".into()));
        assert_eq!(shell("exec tail -f /dev/null", 0), Ended::Stopped);
        assert!(matches!(shell("true", 600), Ended::Passed(_)));
    }

    #[test]
    fn a_test_that_waits_for_ever_fails() {
        assert_eq!(shell("echo a; exec sleep 600", 600), Ended::Failed("a\n".into()));
    }

    #[test]
    fn what_a_test_leaves_running_ends_with_it() {
        assert_eq!(shell("echo a; tail -f /dev/null & exit 1", 600), Ended::Failed("a\n".into()));
    }
}
