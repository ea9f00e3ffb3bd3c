//! Nodes keep serving around cut links, and commands leave a node that is cut off.

use crate::support::{admit, json_lines, printed, wait_for, Scratch, BALSA};
use crate::temporary::Up;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

fn cut_links(up: &Up, server: &str) -> Option<usize> {
    let status = json_lines(&up.balsa(&format!("status -o json --servers {server}"))).pop()?;
    let kinds = Vec::from_iter(status["problem_details"].as_array()?.iter().map(|problem| &problem["kind"]));
    kinds.iter().all(|kind| *kind == "link_cut").then_some(kinds.len())
}

#[test]
#[ignore = "waits for links to count as cut; run: cargo test --test nodes -- --ignored cut_links::"]
fn with_two_cut_links_among_four_nodes_each_serves_everything_and_none_counts_as_dead() {
    for options in ["--nodes 4", "--nodes 4 --secure"] {
        let (_admission, scratch) = (admit(4), Scratch::new("cut-links"));
        let up = Up::temporary(&scratch, options);
        up.run("topic create single --partitions 4 --replication 1");
        let input = scratch.0.join("input");
        std::fs::write(&input, "record\n").unwrap();
        up.run("fault cut 1 2 --no-wait");
        up.run("fault cut 3 4 --no-wait");
        for server in up.addresses() {
            wait_for("two relayed links", || (cut_links(&up, server)? == 2).then_some(()));
        }
        for (round, server) in up.addresses().into_iter().enumerate() {
            let succeeds =
                |line: String| up.balsa(&format!("{line} --servers {server}")).status.success().then_some(());
            wait_for("a put", || succeeds(format!("kv put k{round} v")));
            wait_for("a transaction", || {
                succeeds(format!("append single --atomic -p {round} --file {}", input.display()))
            });
            wait_for("a new topic", || succeeds(format!("topic create t{round} --if-not-exists")));
        }
        up.run("fault restore --timeout 1m");
        for server in up.addresses() {
            wait_for("direct links", || (cut_links(&up, server)? == 0).then_some(()));
        }
    }
}

#[test]
#[ignore = "waits for links to count as cut; run: cargo test --test nodes -- --ignored cut_links::"]
fn a_cut_link_gets_another_relay_whichever_one_is_lost() {
    let (_admission, scratch) = (admit(4), Scratch::new("lost-relay"));
    let up = Up::temporary(&scratch, "--nodes 4");
    up.run("topic create single --replication 1");
    up.run("partition move single --partition 0 --to 2");
    up.run("fault cut 1 2");
    let append = format!("append single x --timeout 2s --servers {}", up.addresses()[0]);
    for (fault, relay) in [("kill", 3), ("freeze", 4)] {
        up.run(&format!("fault {fault} {relay} --no-wait"));
        wait_for("node 1 to miss the relay, and reach node 2", || {
            let status = json_lines(&up.balsa(&format!("status -o json --servers {}", up.addresses()[0]))).pop()?;
            (status["nodes"][relay - 1]["state"] == "down" && status["nodes"][1]["state"] == "up").then_some(())
        });
        wait_for("an append", || up.balsa(&append).status.success().then_some(()));
        up.run(&format!("fault restore {relay}"));
    }
}

#[test]
fn following_the_leaders_continues_on_another_node_when_the_first_is_isolated() {
    let (_admission, scratch) = (admit(3), Scratch::new("follow-isolated"));
    let up = Up::temporary(&scratch, "");
    up.run("topic create t");
    let line = |node| format!("t/0\t{node}\t");
    wait_for("node 1 to lead", || {
        up.balsa("partition transfer-leader t --partition 0 --to 1");
        printed(&up.balsa("leaders t")).starts_with(&line(1)).then_some(())
    });
    let mut follow = Command::new(BALSA);
    follow.args(["leaders", "t", "--follow", "--servers", &up.addresses().join(",")]);
    let mut follow = follow.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let (sender, lines) = std::sync::mpsc::channel();
    let output = BufReader::new(follow.stdout.take().unwrap());
    std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    wait_for("the first leader", || lines.try_recv().ok().filter(|it| it.starts_with(&line(1))));
    up.run("fault isolate 1 --no-wait");
    wait_for("the next leader", || lines.try_recv().ok().filter(|it| !it.starts_with(&line(1))));
    follow.kill().unwrap();
    follow.wait().unwrap();
}
