//! `balsa machine check` on a log that a machine has trimmed. `transcripts/machine.txt` has the rest.

use crate::support::{expect, json_lines, wait_until, Cluster};
use balsa::machine::{At, Machine, MachineOptions, StateMachine};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: &At, more: u64) {
        self.0 += more;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn programs_begin_at_the_shared_snapshot_and_a_difference_behind_the_first_block_is_found() {
    let cluster = Cluster::start("cli-machine", 1).await;
    let (servers, dir) = (cluster.servers(), cluster.scratch.0.clone());
    // A trim needs two copies with folders. Their runtime ends with the thread, so they write nothing afterwards.
    let trimming = move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let client = balsa::client::Client::connect(servers, Default::default()).unwrap();
            let options =
                MachineOptions::default().trim_log(Duration::ZERO).checkpoint_every(Duration::from_millis(40));
            let open = |folder| Machine::<Sum>::open(&client, "sum", options.clone().folder(dir.join(folder)));
            let (machine, _other) = (open("a").await.unwrap(), open("b").await.unwrap());
            let is_trimmed = || async {
                machine.call(1).await.ok()?;
                client.tail("sum", 0, false).await.ok().filter(|ends| ends.start.0 > 0)
            };
            wait_until("a trim", is_trimmed).await;
        });
    };
    std::thread::spawn(trimming).join().unwrap();
    let lines: String = (0..1_200).map(|number| format!("{number}\n")).collect();
    expect(&cluster.balsa_fed(&["append", "sum", "--batch-bytes", "400"], lines.as_bytes()), 0, &[]);
    let tail = cluster.client().tail("sum", 0, false).await.unwrap().tail.0;

    let program = concat!("bash ", env!("CARGO_MANIFEST_DIR"), "/tests/nodes/cli/transcripts/replay.sh");
    let check = |new: &str, code| {
        let output = cluster.balsa(&["machine", "check", "sum", "--old", program, "--new", new, "-o", "json"]);
        expect(&output, code, &[]);
        json_lines(&output).remove(0)
    };
    let equal = check(program, 0);
    let from = equal["from"].as_u64().filter(|from| *from > 0).expect("an offset behind the snapshot");
    assert_eq!(json!([equal["to"], equal["commands"]]), json!([tail, 1_000 + tail - from]));
    let different = check(&format!("{program} 2100"), 4);
    assert_eq!(json!([different["to"], different["commands"]]), json!([from + 1_100, 2_100]));
}
