//! The work between two restarts of an upgrade.

use super::use_keys_and_groups;
use crate::support::{expect, printed, wait_for, Cluster, BALSA};
use balsa::batch::RecordRef;
use balsa::client::{LogTransaction, Outgoing};
use serde_json::{json, Value};
use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

/// Longer than any restart, so that only the test ends a transaction.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(600);

/// One round of work between two restarts. It checks what earlier steps stored, and adds to it.
pub struct Step<'a> {
    pub cluster: &'a Cluster,
    /// The command line: today's or the release's.
    program: &'a str,
    pub number: usize,
}

/// What the steps have written to the topic `transfers`.
#[derive(Default)]
pub struct Transfers {
    /// The values that readers must see in each partition.
    committed: String,
    open: Option<LogTransaction>,
}

impl<'a> Step<'a> {
    pub fn new(cluster: &'a Cluster, released: &'a str, number: usize) -> Step<'a> {
        Step { cluster, program: [released, BALSA][number % 2], number }
    }

    pub async fn use_records_keys_and_schemas(&self, transfers: &mut Transfers) {
        if self.number == 0 {
            self.create_topics();
        }
        use_keys_and_groups(self.cluster, self.number);
        self.use_transactions(transfers).await;
        self.use_compaction();
        self.use_queue();
        self.use_schemas();
        self.use_quotas();
    }

    /// What a command prints that must succeed. Blanks part the words of `line`.
    pub fn run(&self, line: &str) -> String {
        self.run_fed(line, "")
    }

    fn run_fed(&self, line: &str, input: &str) -> String {
        let file = self.cluster.scratch.0.join("input");
        fs::write(&file, input).expect("written");
        let input = File::open(file).expect("it was written");
        let servers = self.cluster.servers().join(",");
        let output =
            Command::new(self.program).args(line.split(' ')).env("BALSA_SERVERS", servers).stdin(input).output();
        let output = output.expect("the command runs");
        expect(&output, 0, &[]);
        printed(&output)
    }

    fn wait_to_print(&self, line: &str, wanted: &str) {
        let what = format!("`{line}` to print {wanted:?} in step {}", self.number);
        wait_for(&what, || (self.run(line) == wanted).then_some(()));
    }

    fn create_topics(&self) {
        for topic in ["transfers --partitions 2", "users --compact", "jobs", "orders"] {
            self.run(&format!("topic create {topic}"));
        }
    }

    /// Commits or aborts the transaction that was open during the restart, and opens the next.
    async fn use_transactions(&self, transfers: &mut Transfers) {
        match transfers.open.take() {
            Some(open) if self.number.is_multiple_of(3) => open.abort().await.expect("it aborts"),
            Some(open) => {
                open.commit().await.expect("it commits");
                transfers.committed += &format!("open in {}\n", self.number - 1);
            }
            None => {}
        }
        transfers.committed += &format!("{}\n", self.number);
        for partition in 0..2 {
            self.run_fed(&format!("append transfers --atomic -p {partition}"), &self.number.to_string());
            self.wait_to_print(&format!("read transfers -p {partition}"), &transfers.committed);
        }

        let mut open = self.cluster.client().transaction_with_timeout(TRANSACTION_TIMEOUT).await.expect("it begins");
        let value = format!("open in {}", self.number);
        for partition in [Some(0), Some(1)] {
            let record = RecordRef { value: Some(value.as_bytes()), ..RecordRef::default() };
            open.append("transfers", Outgoing { partition, record }).await.expect("the record is buffered");
        }
        open.flush().await.expect("the records are appended");
        assert_eq!(self.run("read transfers -p 0"), transfers.committed, "an open transaction is invisible");
        transfers.open = Some(open);
    }

    /// Overwrites one of three keys, so that the newest three values remain.
    fn use_compaction(&self) {
        self.run(&format!("append users --key user-{} {}", self.number % 3, self.number));
        self.run("topic compact users");
        let newest: String = (self.number.saturating_sub(2)..=self.number).map(|value| format!("{value}\n")).collect();
        self.wait_to_print("read users", &newest);
    }

    fn use_queue(&self) {
        self.run(&format!("append jobs job-{}", self.number));
        let done = self.run("work jobs --as workers --until-empty --lock-time 60s -- cat");
        assert_eq!(done, format!("job-{}", self.number), "accepted jobs are not delivered again");
    }

    /// Registers a version with one more field, appends a record with it, and decodes the records of all versions.
    fn use_schemas(&self) {
        let names = |version| (0..=version).map(|field| format!("field{field}"));
        let fields =
            Value::from_iter(names(self.number).map(|name| json!({"name": name, "type": "int", "default": 0})));
        let file = self.cluster.scratch.0.join("order.avsc");
        fs::write(&file, json!({"type": "record", "name": "Order", "fields": fields}).to_string()).expect("written");
        self.run(&format!("schema register orders-value {}", file.display()));

        let order = |version| Value::from_iter(names(version).map(|name| (name, version)));
        self.run(&format!("append orders --schema orders-value {}", order(self.number)));
        let decoded = self.run("read orders --decode");
        let decoded: Vec<Value> = decoded.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        assert_eq!(decoded, Vec::from_iter((0..=self.number).map(order)));
    }

    fn use_quotas(&self) {
        if self.number > 0 {
            let quota: Value = serde_json::from_str(&self.run("quota list -o json")).expect("one quota");
            assert_eq!(quota["produce_bytes_per_second"], self.number << 20, "the previous step's quota applies");
        }
        self.run(&format!("quota set --client-id importer --produce {}MiB", self.number + 1));
    }
}
