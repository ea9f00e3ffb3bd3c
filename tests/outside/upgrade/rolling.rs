//! The upgrade from the previous release and back, with that release's features in use at every step.

use super::step::{Step, Transfers};
use super::{start_previous_release, upgrade_and_go_back};
use crate::s3::server::Server;
use crate::support::{http, run, wait_for, Cluster};
use balsa::common::level::Level;
use serde_json::Value;

impl Step<'_> {
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).expect("one object")
    }

    fn expect_one_record_per_step(&self, topic: &str) {
        let numbers = String::from_iter((0..=self.number).map(|number| format!("{number}\n")));
        assert_eq!(self.run(&format!("read {topic}")), numbers, "{topic}");
    }

    /// Reads all records once they are only in the bucket.
    fn use_archive(&self) {
        wait_for("an eviction", || {
            let described = self.json("topic describe history");
            (described["archive"]["partitions"][0]["local_start"] == self.number + 1).then_some(())
        });
        self.expect_one_record_per_step("history");
    }

    fn use_mirror(&self, source: &Cluster) {
        run(source, &format!("append standby {}", self.number), "");
        self.run(&format!("mirror run --once --from {} --topics standby", source.nodes[0].client));
        self.expect_one_record_per_step("standby");
    }

    /// Repeats the request of the previous step, and sends a new one, through each node.
    fn use_idempotency_keys(&self) {
        for body in [self.number.saturating_sub(1), self.number].map(|number| number.to_string()) {
            let headers = format!("idempotency-key: {body}\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
            for node in &self.cluster.nodes {
                let post = || http::whole_answer(node.client, "POST", "/topics/hooks/records", &headers, &body);
                wait_for("the append", || post().filter(|(status, ..)| *status == 200));
            }
        }
        self.expect_one_record_per_step("hooks");
    }

    fn use_copy_limit(&self) {
        if self.number > 0 {
            let limit = &self.json("partition throttle")["bytes_per_second"];
            assert_eq!(*limit, (100 + self.number) << 20, "the previous step's limit applies");
        }
        self.run(&format!("partition throttle {}MiB", 101 + self.number));
    }

    fn use_default_retention(&self) {
        if self.number > 0 {
            self.run("topic create plain");
            let retention_ms = &self.json("topic describe plain")["config"]["retention.ms"];
            assert_eq!(*retention_ms, (self.number * 3_600_000).to_string(), "the previous step's default applies");
            self.run("topic delete plain");
        }
        self.run(&format!("topic defaults --retention {}h", self.number + 1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs rclone, and the history to build 0.6.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_cluster_of_the_previous_release_is_upgraded_node_by_node_and_taken_back_while_it_serves() {
    let store = Server::new(&[]);
    let mut cluster = Cluster::laid_out("upgrade", 3);
    cluster.nodes.iter_mut().for_each(|node| node.wrapped_in = store.environment().to_vec());
    let released = start_previous_release(&mut cluster, Level::FLOOR).await;
    let source = Cluster::start("upgrade-source", 1).await;
    run(&source, "topic create standby", "");
    let mut transfers = Transfers::default();
    upgrade_and_go_back(&mut cluster, &released, async |cluster, number| {
        let step = Step::new(cluster, &released, number);
        if number == 0 {
            step.run("archive enable s3://bucket/balsa");
            step.run("topic create history --local-retention 1ms -c segment.ms=500");
            step.run("topic create hooks");
        }
        step.run(&format!("append history {number}"));
        step.use_records_keys_and_schemas(&mut transfers).await;
        step.use_mirror(&source);
        step.use_idempotency_keys();
        step.use_default_retention();
        step.use_copy_limit();
        step.use_archive();
    })
    .await;
}
