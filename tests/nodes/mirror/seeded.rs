//! A seed chooses what applications, operators and faults do to a standby, and when its source is destroyed.

use super::*;
use balsa::client::{GroupPosition, LogTransaction};
use balsa::ids::Offset;
use rand::{rngs::StdRng, Rng, SeedableRng};

const WORKERS: [(&str, bool); 2] = [("processor", false), ("queue", true)];

/// Workers read `t`, and write one result for each record to `t-out`.
struct Story {
    pair: Pair,
    mirror: Option<Running>,
    /// Holds back the results.
    open: Option<LogTransaction>,
    processed: u64,
    schema: u32,
    grant: Option<String>,
}

impl Story {
    async fn commit(&self, group: &str, is_share: bool) {
        let position = GroupPosition { topic: "t".into(), partition: 0, offset: Offset(self.processed) };
        self.pair.source.client().set_positions_of_type(group, Some(is_share), &[position]).await.unwrap();
    }

    async fn process(&mut self) {
        support::run(&self.pair.source, "append t-out --raw", &format!("\0\0\0\0{}\0\n", self.schema as u8 as char));
        self.processed += 1;
        for (group, is_share) in WORKERS {
            self.commit(group, is_share).await;
        }
    }

    async fn hold_results(&mut self) {
        let (mut transaction, mut batch) =
            (self.pair.source.client().transaction().await.unwrap(), BatchBuilder::new());
        batch.push(RecordRef::default()).unwrap();
        transaction.append_batch("t-out", 0, batch.build()).await.unwrap();
        self.open = Some(transaction);
    }

    async fn release_results(&mut self) {
        if let Some(transaction) = self.open.take() {
            let _ = transaction.abort().await;
        }
    }

    /// Even while offsets are held back, a new group gets one.
    async fn await_round(&mut self, step: u32) {
        self.mirror.get_or_insert_with(|| self.pair.spawn_as("run --acls"));
        let group = format!("new{step}");
        self.commit(&group, false).await;
        support::wait_until("a new group", || committed(&self.pair.target, &group, "t")).await;
    }

    /// Replaces the subject and the ACL.
    fn reconfigure(&mut self, step: u32) {
        let source = &self.pair.source;
        if let Some(grant) = self.grant.replace(format!("user{step} read subject s")) {
            for line in [&format!("revoke {grant}"), "schema delete s all", "schema delete s all --permanent"] {
                done(source, line);
            }
        }
        done(source, &format!("grant user{step} read subject s"));
        register(source, "s", ["int", "bytes", "float"][step as usize % 3]);
        self.schema = register(source, &format!("results{step}"), ["long", "double", "string"][step as usize % 3]);
    }

    /// If the report says that nothing is missing, both sides are the same.
    async fn compare(&mut self) {
        self.release_results().await;
        self.pair.mirror("run --once --acls", 0, &[]);
        let Pair { source, target } = &self.pair;
        for line in ["read t-out", "schema get s"] {
            assert_eq!(done(target, line), done(source, line));
        }
        let rights = async |cluster: &Cluster| cluster.client().describe_access().await.unwrap().rights;
        assert_eq!(rights(target).await, rights(source).await);
        for (group, _) in WORKERS {
            let is_copied = async || committed(target, group, "t").await.filter(|offset| *offset == self.processed);
            support::wait_until(group, is_copied).await;
        }
    }

    async fn drill(&mut self) {
        self.release_results().await;
        done(&self.pair.target, "consumers reset processor t --to earliest");
        self.process().await;
        self.pair.mirror("promote --move --acls", 4, &["--accept offsets:processor"]);
        self.mirror = None;
        expect(&run(&self.pair.target, "mirror status --check"), 8, &[]);
        expect(&run(&self.pair.target, "status --check"), 8, &["processor"]);
        assert_eq!(scrape(self.pair.target.nodes[0].client)["balsa_mirror_missing_items"], 1.0);
        done(&self.pair.target, "consumers delete processor");
        self.compare().await;
        done(&self.pair.target, "mirror status --check");
    }
}

async fn play(seed: u64) {
    let (mut rng, pair) = (StdRng::seed_from_u64(seed), Pair::start("seeded", 1).await);
    for line in ["topic create t", "topic create t-out"] {
        done(&pair.source, line);
    }
    append(&pair.source, 0..100);
    let mut story = Story { pair, mirror: None, open: None, processed: 0, schema: 0, grant: None };
    story.reconfigure(0);
    story.process().await;
    story.compare().await;
    for step in 1..rng.gen_range(10..40) {
        let action = rng.gen_range(0..24);
        eprintln!("seed {seed}, step {step}: {action}");
        match action {
            0 => story.compare().await,
            1 => story.drill().await,
            2 => story.release_results().await,
            3..7 if story.open.is_none() => story.hold_results().await,
            7..9 => story.mirror = None,
            9..11 => story.reconfigure(step),
            11 => {
                story.pair.target.nodes[0].kill();
                story.pair.target.nodes[0].start();
                story.pair.target.wait_until_up().await;
            }
            12..14 => drop(done(&story.pair.source, &format!("topic trim t -p 0 --before {}", story.processed))),
            14..19 => story.await_round(step).await,
            _ => story.process().await,
        }
    }
    story.pair.source.nodes[0].kill();
    story.pair.mirror("promote --force", 0, &[]);
    let target = &story.pair.target;
    let (results, start) = (done(target, "read t-out"), story.pair.status()["start"].as_u64().unwrap());
    results.lines().for_each(|result| drop(schema(target, result.as_bytes()[4].into())));
    for (group, _) in WORKERS {
        let (offset, results) = (committed(target, group, "t").await.unwrap(), results.lines().count() as u64);
        assert!(
            (start..=results).contains(&offset),
            "seed {seed}: {group} resumes at {offset}, with {results} results"
        );
    }
    let queues = target.client().consumer_group("queue").await.unwrap().unwrap().queues;
    assert_eq!(queues[0].skipped, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; run: cargo test --test nodes mirror::seeded -- --ignored"]
async fn missed_offsets_do_not_release_a_trim_that_waits_for_results() {
    let pair = Pair::start("held-trim", 1).await;
    for line in ["topic create t", "topic create t-out"] {
        done(&pair.source, line);
    }
    append(&pair.source, 0..10);
    pair.catch_up();
    let mut story = Story { pair, mirror: None, open: None, processed: 14, schema: 0, grant: None };
    story.hold_results().await;
    append(&story.pair.source, 10..20);
    story.process().await;
    done(&story.pair.source, "topic trim t -p 0 --before 15");
    story.mirror = Some(story.pair.spawn());
    wait_for("the rest", || (story.pair.status()["end"] == 20).then_some(()));
    assert_eq!(records(&story.pair.target, "t").len(), 15);
    story.release_results().await;
    wait_for("the trim", || (story.pair.status()["start"] == 15).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; run: cargo test --test nodes mirror::seeded -- --ignored"]
async fn no_work_is_skipped_and_the_report_is_true_whenever_the_source_is_destroyed() {
    for seed in 0..std::env::var("BALSA_SEEDS").map_or(8, |count| count.parse().unwrap()) {
        play(seed).await;
    }
}
