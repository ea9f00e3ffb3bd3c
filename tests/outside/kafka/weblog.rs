//! A million lines of a web server's log, counted by a consumer that is killed again and again: it misses nothing, and
//! what it counts twice is what lay between counting and committing.

use super::clients::{Client, Running};
use crate::support::{expect, wait_for};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs::read_to_string;

const TOPIC: &str = "access";
const LINES: u64 = 1_000_000;
const KILLS: u64 = 6;

fn log() -> String {
    (0..LINES).fold(String::new(), |mut log, number| {
        let status = [200, 200, 200, 304, 404, 500][number as usize % 6];
        let (host, second) = (number % 251, number % 60);
        writeln!(
            log,
            "10.0.0.{host} - - [21/Dec/2026:19:35:{second:02} +0000] \"GET /page/{number} HTTP/1.1\" {status} 512"
        )
        .expect("a string takes all");
        log
    })
}

/// What one life of the consumer has printed, by partition.
#[derive(Default)]
struct Life {
    /// First and last offset of each stretch.
    counted: BTreeMap<u64, Vec<(u64, u64)>>,
    /// The last position.
    committed: BTreeMap<u64, u64>,
}

impl Life {
    fn of(running: &Running) -> Life {
        let mut life = Life::default();
        let printed = read_to_string(&running.output).expect("its output");
        // The last line may be cut short.
        for line in printed.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let words: Vec<&str> = line.split(' ').collect();
            let numbers: Vec<u64> = words[1..].iter().map(|word| word.parse().expect("a number")).collect();
            match (words[0], &numbers[..]) {
                ("counted", &[partition, first, last]) => {
                    life.counted.entry(partition).or_default().push((first, last));
                }
                ("committed", &[partition, next]) => drop(life.committed.insert(partition, next)),
                _ => panic!("{line}"),
            }
        }
        life
    }

    fn lines(&self) -> u64 {
        self.counted.values().flatten().map(|(first, last)| last - first + 1).sum()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Python; run: cargo test --test outside -- --ignored"]
async fn a_million_lines_are_counted_though_the_consumer_is_killed_again_and_again() {
    let mut client = Client::at("weblog", "weblog/run").await;
    assert!(client.run(&["install"]).child.wait().expect("it ends").success(), "the client can't be installed");
    expect(&client.cluster.balsa(&["topic", "create", TOPIC, "--partitions", "4"]), 0, &[]);
    expect(&client.cluster.balsa_fed(&["append", TOPIC], log().as_bytes()), 0, &[]);

    // By partition: all below was counted, and all below the other was surely committed.
    let (mut counted, mut committed) = (BTreeMap::<u64, u64>::new(), BTreeMap::<u64, u64>::new());
    for life in 0..=KILLS {
        let mut running = client.run(&["count", TOPIC, "statistics"]);
        wait_for("lines to be counted", || {
            let so_far = Life::of(&running);
            let positions: BTreeMap<u64, u64> = committed.clone().into_iter().chain(so_far.committed.clone()).collect();
            let is_enough = life < KILLS && so_far.lines() > LINES / (2 * KILLS);
            (is_enough || positions.values().sum::<u64>() == LINES).then_some(())
        });
        running.child.kill().expect("it runs");
        running.child.wait().expect("it ends");
        let Life { counted: stretches, committed: positions } = Life::of(&running);
        for (partition, stretches) in stretches {
            for (first, last) in stretches {
                let through = counted.entry(partition).or_default();
                assert!(first <= *through, "partition {partition}: {through} to {first} were passed over");
                let kept = committed.get(&partition).copied().unwrap_or_default();
                assert!(first >= kept, "partition {partition}: {first} was counted again, {kept} was committed");
                *through = last + 1;
            }
        }
        committed.extend(positions);
    }
    assert_eq!(counted.values().sum::<u64>(), LINES);
    client.cluster.nobody_panicked();
}
