//! The same requests, ordinary and mistaken ones, get the same answers from Balsa and from Apache Kafka itself.

use super::clients::work_of;
use crate::support::{free_address, in_repository, tools, wait_up_to, Cluster, Scratch, TIMEOUT};
use balsa::server::service::consumers::subscribers::TopicPattern;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

pub struct Original {
    program: PathBuf,
    work: PathBuf,
}

impl Original {
    pub fn installed() -> Original {
        let original = Original { program: in_repository("tests/kafka/original/run"), work: work_of("original") };
        let _lock = tools::lock(&original.work);
        assert!(original.command(&["install"]).status().expect("it runs").success());
        original
    }

    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(&self.work).args(words).stdin(Stdio::null());
        command
    }

    /// The outcome of each request.
    fn ask(&self, server: &str) -> Vec<String> {
        ["Requests", "Transactions"].into_iter().flat_map(|program| self.run(program, server)).collect()
    }

    fn run(&self, program: &str, server: &str) -> Vec<String> {
        let asked = self.command(&["ask", server, program]).output().expect("it runs");
        assert!(asked.status.success(), "{asked:?}");
        String::from_utf8(asked.stdout).expect("text").lines().map(str::to_owned).collect()
    }
}

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Maven; run: cargo test --test outside -- --ignored"]
async fn requests_have_the_outcome_that_they_have_with_kafka() {
    let original = Original::installed();
    let scratch = Scratch::new("kafka-original");
    let (address, controller) = (free_address(), free_address().port().to_string());
    let dir = scratch.0.join("kafka");
    let dir = dir.to_str().expect("text");
    let serving =
        original.command(&["serve", dir, &address.port().to_string(), &controller, "transaction.version=1"]).spawn();
    let mut serving = Running(serving.expect("it starts"));
    let cluster = Cluster::start("kafka-beside", 1).await;
    // Two JVMs start in turn, which is slow beside other tests.
    wait_up_to(5 * TIMEOUT, "Kafka to listen", || {
        assert_eq!(serving.0.try_wait().expect("its status"), None, "Kafka has exited");
        TcpStream::connect(address).ok()
    });

    let theirs = original.ask(&address.to_string());
    let ours = original.ask(&cluster.servers()[0]);
    assert!(theirs.len() > 70, "{theirs:?}");
    assert!(theirs.iter().any(|line| line.starts_with("all settings: [cleanup.policy, ")), "{theirs:?}");
    assert!(theirs.iter().any(|line| line == "commit: NONE"), "{theirs:?}");
    for (theirs, ours) in theirs.iter().zip(&ours) {
        assert_eq!(theirs, ours);
    }
    assert_eq!(theirs.len(), ours.len());

    let mut random = Command::new("python3");
    random.arg("-B").arg(in_repository("tests/kafka/differences/run"));
    random.arg(original.work.join("target/dependency/kafka-clients-4.4.0.jar"));
    assert!(random.args([&address.to_string(), &cluster.servers()[0]]).status().expect("it runs").success());
}

#[test]
#[ignore = "needs Maven; run: cargo test --test outside -- --ignored"]
fn topic_patterns_mean_what_they_mean_to_kafka() {
    let names = ["a", "A", "b", "k", "K", "S", "1", "-", "_", "aa", "ab", "a.", "a-b", "b_1", "Ab", "aab"];
    let (mut wrong, mut matching) = (Vec::new(), 0);
    for line in Original::installed().run("Patterns", &names.join(",")) {
        let (theirs, pattern) = line.split_once(' ').expect("a verdict");
        let verdicts = |pattern: TopicPattern| names.map(|name| if pattern.matches(name) { "1" } else { "0" }).concat();
        let ours = TopicPattern::new(pattern).map_or("invalid".into(), verdicts);
        matching += usize::from(theirs.contains('1'));
        wrong.extend((ours != theirs).then(|| format!("{pattern}: {ours}, not {theirs}")));
    }
    assert!(wrong.is_empty(), "{} differ: {:#?}", wrong.len(), &wrong[..wrong.len().min(40)]);
    assert!(matching > 10_000, "only {matching} patterns match a name");
}
