//! A node that is cut off blames nobody, and commands that have left it report no outage.

use crate::cli::running::Running;
use crate::support::{admit, said, wait_for, Scratch};
use crate::temporary::Up;
use serde_json::Value;

fn problems(up: &Up, server: &str) -> Vec<Value> {
    up.json(&format!("status --servers {server}"))["problem_details"].as_array().unwrap().clone()
}

#[test]
fn an_isolated_node_doubts_itself_and_a_watch_that_goes_on_elsewhere_is_silent() {
    let (_admission, scratch) = (admit(3), Scratch::new("minority"));
    let up = Up::temporary(&scratch, "");
    let servers = up.addresses();
    up.run("topic create t");
    up.run("kv put k before");
    let arguments = ["kv", "watch", "k", "--revision", "1", "--timeout", "1s"];
    let watch = Running::start(&scratch, "watch", &servers.join(","), &arguments);
    wait_for("the first value", || watch.printed().contains("before").then_some(()));
    up.run("fault isolate 1");

    let own = problems(&up, servers[0]);
    assert_eq!(own[0]["kind"], "node_in_minority");
    assert!(own.iter().all(|problem| problem["advice"] == own[0]["advice"]), "{own:?}");
    assert!(problems(&up, servers[1]).iter().all(|problem| problem["kind"] != "node_in_minority"));
    wait_for("a failed put to name a node that serves", || {
        let said = said(&up.balsa(&format!("kv put other v --timeout 2s --servers {}", servers[0])));
        said.contains(&format!("--servers {}", servers[1])).then_some(())
    });

    // The watch looks for an outage after each quiet second.
    wait_for("several quiet seconds", || (problems(&up, servers[0])[0]["age_ms"].as_u64()? > 4_000).then_some(()));
    up.run(&format!("kv put k after --servers {}", servers[1]));
    wait_for("the second value", || watch.printed().contains("after").then_some(()));
    assert_eq!(watch.said(), "");
}
