//! `balsa work` with real commands, signals and failures.

use super::api::next_job;
use crate::support::{expect, printed, run, send_signal, wait_for, Cluster, Scratch, Signal, BALSA};
use rustix::process::{kill_process_group, test_kill_process, Pid};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Output, Stdio};

/// Prints its record from a child process, once the file `finish` exists.
const GATED: &str =
    r#"value=$(cat); (echo started >&2; until [ -e finish ]; do sleep 0.05; done; echo "$value") & wait"#;

/// Leaves an orphan in its own session, which keeps standard output open and writes its id to the file `daemon-OFFSET`.
const DAEMON: &str = r#"(setsid sh -c 'echo $$ > daemon-$BALSA_OFFSET; exec sleep 600' &);
    until [ -s daemon-$BALSA_OFFSET ]; do sleep 0.05; done"#;

/// `balsa work jobs --as g`, in its own process group, as at a terminal.
struct Work {
    child: Child,
    dir: Scratch,
}

impl Work {
    fn start(cluster: &Cluster, name: &str, options: &str, script: &str) -> Work {
        let mut command = Command::new(BALSA);
        command.args(["work", "jobs", "--as", "g"]).args(options.split_whitespace()).args(["--", "sh", "-c", script]);
        Work::spawn(cluster, name, command)
    }

    fn spawn(cluster: &Cluster, name: &str, mut command: Command) -> Work {
        let dir = Scratch::new(&format!("queues-worker-{name}"));
        command.env("BALSA_SERVERS", cluster.servers().join(",")).current_dir(&dir.0).process_group(0);
        command.stdout(Stdio::piped()).stderr(File::create(dir.0.join("stderr")).unwrap());
        Work { child: command.spawn().unwrap(), dir }
    }

    fn stderr(&self) -> String {
        fs::read_to_string(self.dir.0.join("stderr")).unwrap()
    }

    fn wait_to_say(&self, text: &str) {
        wait_for(text, || self.stderr().contains(text).then_some(()));
    }

    fn press_ctrl_c(&self) {
        kill_process_group(Pid::from_child(&self.child), rustix::process::Signal::INT).unwrap();
        self.wait_to_say("finishing the running jobs");
    }

    fn let_jobs_finish(&self) {
        fs::write(self.dir.0.join("finish"), "").unwrap();
    }

    /// Standard output closes only when the commands and their children have exited too.
    fn output(mut self) -> Output {
        let stdout = self.child.stdout.take().unwrap();
        let reader = std::thread::spawn(move || std::io::read_to_string(stdout).unwrap());
        wait_for("the worker and its commands to exit", || reader.is_finished().then_some(()));
        Output {
            status: self.child.wait().unwrap(),
            stdout: reader.join().unwrap().into(),
            stderr: self.stderr().into(),
        }
    }

    /// The sorted lines of a worker that succeeds.
    fn lines(self) -> Vec<String> {
        let output = self.output();
        expect(&output, 0, &[]);
        let mut lines = Vec::from_iter(printed(&output).lines().map(|line| line.trim().to_owned()));
        lines.sort();
        lines
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn cluster_with(name: &str, nodes: u32, records: &str) -> Cluster {
    let cluster = Cluster::start(&format!("queues-{name}"), nodes).await;
    run(&cluster, "topic create jobs --batch-bytes-max 16MiB", "");
    run(&cluster, "append jobs", records);
    cluster
}

#[tokio::test]
async fn records_stay_data_and_failed_ones_become_dead_letters() {
    let tricky = r#"$(echo a) `echo b`; 'c' "$HOME" * | \n"#;
    let cluster = cluster_with("letters", 1, &format!("{tricky}\nbad\nflaky\n")).await;
    let script = r#"v=$(cat); printf '%s\n' "$v $BALSA_DELIVERY"; case $v in bad) exit 65;; flaky) exit 1;; esac"#;
    let options = "--until-empty --jobs 3 --dead-letters failed --delivery-limit 2 --retry-delay 1ms";
    let lines = Work::start(&cluster, "letters", options, script).lines();
    assert_eq!(lines, [format!("{tricky} 1").as_str(), "bad 1", "flaky 1", "flaky 2"]);
    let letters = printed(&cluster.balsa(&["read", "failed"]));
    assert!(letters.contains("bad\n") && letters.contains("flaky\n") && !letters.contains("echo"), "{letters}");
}

#[tokio::test]
async fn a_large_value_arrives_in_full_and_need_not_be_read() {
    let cluster = cluster_with("large", 1, &("x".repeat(5_000_000) + "\n")).await;
    let work = Work::start(&cluster, "large", "--until-empty --retry-delay 1ms", "[ $BALSA_DELIVERY != 1 ] && wc -c");
    assert_eq!(work.lines(), ["5000000"]);
}

#[tokio::test]
async fn the_first_signal_lets_jobs_finish_and_the_second_returns_them() {
    let cluster = cluster_with("signals", 1, "a\nb\n").await;
    let work = Work::start(&cluster, "drained", "", GATED);
    work.wait_to_say("started");
    work.press_ctrl_c();
    work.let_jobs_finish();
    assert_eq!(work.lines(), ["a"]);

    let work = Work::start(&cluster, "aborted", "", GATED);
    work.wait_to_say("started");
    work.press_ctrl_c();
    send_signal(work.child.id(), Signal::Terminate);
    expect(&work.output(), 1, &["interrupted"]);
    let job = next_job(&cluster.client().worker("jobs", "g").await.unwrap()).await;
    assert_eq!(job.offset.0, 1);
    assert_eq!(job.delivery_count, 1);
}

#[tokio::test]
async fn a_killed_worker_leaves_no_command_running_and_its_record_is_delivered_again() {
    let cluster = cluster_with("killed", 1, "a\n").await;
    let work = Work::start(&cluster, "killed", "--lock-time 2s", &format!("{DAEMON}; {GATED}"));
    work.wait_to_say("started");
    send_signal(work.child.id(), Signal::Kill);
    assert_eq!(printed(&work.output()), "");
    assert!(next_job(&cluster.client().worker("jobs", "g").await.unwrap()).await.delivery_count > 1);
}

#[tokio::test]
async fn the_end_of_a_job_kills_and_reaps_its_descendants_and_no_others() {
    let cluster = cluster_with("descendants", 1, "a\nb\n").await;
    let script = format!("{DAEMON}; [ $BALSA_OFFSET = 0 ] || {{ {GATED}; }}");
    let work = Work::start(&cluster, "descendants", "--jobs 2 --until-empty", &script);
    let exists = |offset: u32| {
        let path = work.dir.0.join(format!("daemon-{offset}"));
        let id = wait_for("the daemon", || fs::read_to_string(&path).ok()?.trim().parse().ok());
        test_kill_process(Pid::from_raw(id).unwrap()).is_ok()
    };
    wait_for("the first job's daemon to be reaped", || (!exists(0)).then_some(()));
    assert!(exists(1));
    work.let_jobs_finish();
    assert_eq!(work.lines(), ["b"]);
}

/// As process 1, the worker has such children too.
#[tokio::test]
async fn the_worker_reaps_children_that_it_did_not_start() {
    let cluster = cluster_with("orphans", 1, "a\n").await;
    let job = "kill $ORPHAN; while kill -0 $ORPHAN; do sleep 0.05; done; echo reaped";
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"sleep 600 & ORPHAN=$! exec "$0" work jobs --as g --until-empty -- sh -c "$1""#, BALSA, job]);
    assert_eq!(Work::spawn(&cluster, "orphans", shell).lines(), ["reaped"]);
}

#[tokio::test]
async fn a_running_job_survives_the_death_of_its_leader_and_is_not_repeated() {
    let mut cluster = cluster_with("leader", 3, "a\nb\nc\n").await;
    let work = Work::start(&cluster, "leader", "--until-empty", GATED);
    work.wait_to_say("started");
    let leader = cluster.leader_of("jobs", 0).await;
    cluster.nodes[leader].kill();
    work.let_jobs_finish();
    assert_eq!(work.lines(), ["a", "b", "c"]);
}

#[tokio::test]
async fn a_closed_output_stops_the_worker_and_drops_no_record() {
    let cluster = cluster_with("closed", 1, "a\nb\n").await;
    let mut work = Work::start(&cluster, "closed", "--until-empty --delivery-limit 1 --retry-delay 0s", "yes");
    drop(work.child.stdout.take());
    assert_eq!(wait_for("the worker to exit", || work.child.try_wait().unwrap()).code(), Some(1));
    assert_eq!(Work::start(&cluster, "reopened", "--until-empty", "cat; echo").lines(), ["a", "b"]);
}

#[tokio::test]
async fn a_failed_record_waits_for_its_dead_letter_topic_and_the_status_says_so() {
    let cluster = cluster_with("stuck", 1, "a\n").await;
    let setting = [("errors.deadletterqueue.topic.name", Some("failed"))];
    let job = next_job(&cluster.client().worker("jobs", "g").await.unwrap()).await;
    cluster.client().configure_group("g", &setting).await.unwrap();
    job.reject().await.unwrap();
    let is_stuck = || printed(&cluster.balsa(&["status", "-o", "json"])).contains("dead letters");
    wait_for("the problem", || is_stuck().then_some(()));
    run(&cluster, "topic create failed", "");
    wait_for("the dead letter", || (!is_stuck()).then_some(()));
    expect(&cluster.balsa(&["work", "failed", "--as", "g", "--until-empty", "--", "false"]), 2, &["another group"]);
}

#[tokio::test]
async fn a_dead_letter_has_the_exit_code_and_the_standard_error_of_the_last_delivery() {
    let cluster = cluster_with("reason", 1, "3\n65\n").await;
    let options = "--dead-letters failed --delivery-limit 2 --retry-delay 1ms --until-empty";
    Work::start(&cluster, "reason", options, "echo attempt $BALSA_DELIVERY >&2; exit $(cat)").lines();
    let letters = printed(&cluster.balsa(&["read", "failed", "-o", "json"]));
    for (attempt, code) in [("attempt 2", "status: 3)"), ("attempt 1", "status: 65)")] {
        assert!(letters.lines().any(|letter| letter.contains(attempt) && letter.contains(code)), "{letters}");
    }
}

#[tokio::test]
async fn a_worker_restores_its_dead_letter_setting() {
    let cluster = cluster_with("unset", 1, "a\n").await;
    let work = Work::start(&cluster, "unset", "--dead-letters failed", "grep -q a || exit 65");
    work.wait_to_say("working on");
    cluster.client().configure_group("g", &[("errors.deadletterqueue.topic.name", None)]).await.unwrap();
    run(&cluster, "append jobs", "b\n");
    wait_for("the dead letter", || printed(&cluster.balsa(&["read", "failed"])).contains('b').then_some(()));
}

#[tokio::test]
async fn an_acknowledgement_for_an_unavailable_partition_holds_up_no_other_job() {
    let mut cluster = Cluster::start("queues-unavailable", 3).await;
    run(&cluster, "topic create jobs --partitions 3 --replication 1", "");
    run(&cluster, "append jobs --partition 0", "a\n");
    let work = Work::start(&cluster, "unavailable", "", &format!("exec >&2; {GATED}"));
    work.wait_to_say("started");
    run(&cluster, "append jobs --partition 1", "second job\n");
    let leader = cluster.leader_of("jobs", 0).await;
    cluster.nodes[leader].kill();
    work.let_jobs_finish();
    work.wait_to_say("second job");
}

#[tokio::test]
async fn a_stopped_worker_fails_if_its_failed_jobs_still_wait() {
    let cluster = cluster_with("left", 1, "a\n").await;
    let work = Work::start(&cluster, "left", "", "exit 65");
    work.wait_to_say("it waits for");
    work.press_ctrl_c();
    expect(&work.output(), 1, &["g has 1 failed job"]);
}
