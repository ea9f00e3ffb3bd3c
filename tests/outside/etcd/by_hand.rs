//! `etcdctl`, as people type it.

use crate::support::{printed, said, tools, wait_for, Cluster};
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// `etcdctl` of release 3.7, and the one on the `PATH`, such as Debian's older one.
pub fn each() -> [PathBuf; 2] {
    [tools::etcd().join("etcdctl"), "etcdctl".into()]
}

struct Typed<'a> {
    program: &'a PathBuf,
    servers: String,
}

impl Typed<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(self.program);
        command.args(["--endpoints", &self.servers]).args(line.split(' '));
        command
    }

    /// What a command that succeeds prints.
    fn prints(&self, line: &str) -> String {
        let output = self.command(line).output().expect("it runs");
        assert!(output.status.success(), "{line}: {}", said(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// What a command says that fails.
    fn fails(&self, line: &str) -> String {
        let output = self.command(line).output().expect("it runs");
        assert!(!output.status.success(), "{line} succeeds");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// A command that goes on, and its lines.
    fn begins(&self, line: &str) -> (Child, impl Iterator<Item = String>) {
        let mut command = self.command(line);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it runs");
        let lines = BufReader::new(child.stdout.take().expect("its output")).lines();
        (child, lines.map_while(Result::ok))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcdctl, and Go to build a newer one; run: cargo test --test outside -- --ignored"]
async fn everything_that_people_type_does_what_it_does_with_etcd() {
    let programs = each();
    // A machine that stalls for a second changes no leader: what is typed once has to work at once.
    let cluster = Cluster::start_with("by-hand", 3, "election_ticks = 40").await;
    for program in &programs {
        let typed = Typed { program, servers: cluster.servers().join(",") };
        keys(&typed);
        watches(&typed);
        leases(&typed);
        locks(&typed);
        cluster_and_snapshot(&typed, &cluster);
        typed.prints("del a --from-key");
    }
    cluster.nobody_panicked();
}

fn keys(typed: &Typed<'_>) {
    assert_eq!(typed.prints("put app/a 1"), "OK\n");
    assert_eq!(typed.prints("put app/a 2 --prev-kv"), "OK\napp/a\n1\n");
    typed.prints("put app/b 3");
    assert_eq!(typed.prints("get app/a"), "app/a\n2\n");
    assert_eq!(typed.prints("get app/ --prefix --keys-only"), "app/a\n\napp/b\n\n");
    assert_eq!(typed.prints("get app/ --prefix --limit 1 --print-value-only"), "2\n");
    assert_eq!(typed.prints("get app/ --prefix --order DESCEND --sort-by KEY --print-value-only"), "3\n2\n");
    assert_eq!(typed.prints("get app/a app/b"), "app/a\n2\n");
    assert_eq!(typed.prints("get app/a --from-key --consistency s --print-value-only"), "2\n3\n");
    let json: serde_json::Value = serde_json::from_str(&typed.prints("get app/a -w json")).expect("JSON");
    let revision = json["kvs"][0]["mod_revision"].as_i64().expect("a revision");
    assert_eq!(typed.prints(&format!("get app/a --rev {}", revision - 1)), "app/a\n1\n");
    assert!(typed.fails("get app/a --rev 999999").contains("required revision is a future revision"));

    let mut txn = typed.command("txn").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs");
    let lines = b"value(\"app/a\") = \"2\"\n\nput app/c 4\nget app/c\n\nput app/c 5\n\n";
    txn.stdin.take().expect("its input").write_all(lines).expect("it reads");
    let output = txn.wait_with_output().expect("it ends");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "SUCCESS\n\nOK\n\napp/c\n4\n");

    assert_eq!(typed.prints("del app/b --prev-kv"), "1\napp/b\n3\n");
    assert_eq!(typed.prints("del app/ --prefix"), "2\n");
    assert_eq!(typed.prints(&format!("compaction {revision}")), format!("compacted revision {revision}\n"));
    assert!(typed.fails(&format!("get app/a --rev {}", revision - 1)).contains("has been compacted"));
}

fn watches(typed: &Typed<'_>) {
    typed.prints("put w/a 1");
    let json: serde_json::Value = serde_json::from_str(&typed.prints("get w/a -w json")).expect("JSON");
    let revision = json["header"]["revision"].as_i64().expect("a revision");
    typed.prints("put w/a 2");
    let (mut child, lines) = typed.begins(&format!("watch w/ --prefix --prev-kv --rev {revision}"));
    typed.prints("del w/a");
    let seen: Vec<String> = lines.take(12).collect();
    assert_eq!(seen, ["PUT", "w/a", "1", "PUT", "w/a", "1", "w/a", "2", "DELETE", "w/a", "2", "w/a"]);
    child.kill().and_then(|()| child.wait()).expect("it ends");
}

fn leases(typed: &Typed<'_>) {
    let granted = typed.prints("lease grant 3600");
    let id = granted.split(' ').nth(1).expect("an id").to_owned();
    assert!(granted.ends_with("granted with TTL(3600s)\n"), "{granted}");
    typed.prints(&format!("put l/a 1 --lease {id}"));
    let left = typed.prints(&format!("lease timetolive {id} --keys"));
    assert!(left.contains("granted with TTL(3600s)") && left.contains("attached keys([l/a])"), "{left}");
    assert!(typed.prints("lease list").contains(&id));
    assert!(typed.prints(&format!("lease keep-alive --once {id}")).contains("keepalived with TTL(3600)"));
    assert_eq!(typed.prints(&format!("lease revoke {id}")), format!("lease {id} revoked\n"));
    assert_eq!(typed.prints("get l/a"), "");
    assert!(typed.prints(&format!("lease timetolive {id}")).contains("already expired"));

    let began = Instant::now();
    let short = typed.prints("lease grant 6").split(' ').nth(1).expect("an id").to_owned();
    typed.prints(&format!("put l/b 1 --lease {short}"));
    wait_for("the lease to end", || typed.prints("get l/b").is_empty().then_some(()));
    assert!(began.elapsed() > Duration::from_secs(5), "it ended early");
}

fn locks(typed: &Typed<'_>) {
    let (mut first, mut held) = typed.begins("lock nightly");
    assert!(held.next().expect("its key").starts_with("nightly/"));
    let (mut second, mut waits) = typed.begins("lock nightly");
    wait_for("the second to stand in the queue", || {
        (typed.prints("get nightly/ --prefix --keys-only").split_whitespace().count() == 2).then_some(())
    });
    crate::support::send_signal(first.id(), crate::support::Signal::Interrupt);
    first.wait().expect("it ends");
    assert!(waits.next().expect("its key").starts_with("nightly/"), "it holds the lock now");
    crate::support::send_signal(second.id(), crate::support::Signal::Interrupt);
    second.wait().expect("it ends");

    let (mut leader, mut says) = typed.begins("elect chief me");
    assert!(says.next().expect("its key").starts_with("chief/"));
    assert_eq!(says.next().as_deref(), Some("me"));
    let (mut listener, mut hears) = typed.begins("elect -l chief");
    assert!(hears.next().expect("the leader's key").starts_with("chief/"));
    assert_eq!(hears.next().as_deref(), Some("me"));
    for child in [&mut listener, &mut leader] {
        crate::support::send_signal(child.id(), crate::support::Signal::Interrupt);
        child.wait().expect("it ends");
    }
}

fn cluster_and_snapshot(typed: &Typed<'_>, cluster: &Cluster) {
    assert_eq!(typed.prints("member list").lines().count(), 3);
    assert_eq!(typed.prints("endpoint status").lines().count(), 3);
    let health = typed.command("endpoint health").output().expect("it runs");
    let health = printed(&health) + &said(&health); // the older one says it there
    assert_eq!(health.matches("is healthy").count(), 3, "{health}");
    typed.prints("put s/a 1");
    let file = cluster.scratch.0.join("snapshot.db");
    let one = Typed { program: typed.program, servers: cluster.servers()[1].clone() };
    one.prints(&format!("snapshot save {}", file.display()));
    assert!(std::fs::metadata(&file).expect("it is written").len() > 4_096);
    assert_eq!(typed.prints("alarm list"), "");
    assert!(typed.prints("defrag").contains("Finished defragmenting"));
}
