//! The page of a node that reaches no other.

use super::browser::Browser;
use crate::support::{run, Cluster, Signal};

const AGES: &str =
    "[...document.querySelectorAll('main .card h2')].map((it) => getComputedStyle(it, '::after').content)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_node_without_a_majority_marks_every_figure_as_old_and_calls_nothing_up_to_date() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-minority", 3).await;
    for line in ["topic create t", "append t x", "read t --as g"] {
        run(&cluster, line, "");
    }
    browser.go(&format!("http://{}/", cluster.nodes[0].client));
    browser.shows(&["All is well", "up to date"]);

    cluster.nodes[1..].iter().for_each(|node| node.signal(Signal::Stop));
    let text = browser.shows(&["may be the one that is cut off", &format!("at {}", cluster.nodes[1].client)]);
    for claim in ["up to date", "start it", "start the nodes", "down since", "recover"] {
        assert!(!text.contains(claim), "{claim:?} in {text}");
    }
    assert_eq!(browser.value(&format!("{AGES}.every((age) => age.includes(' old'))")), true);
    assert!(text.contains("Consumer lag\nunknown"), "{text}");

    cluster.nodes[1..].iter().for_each(|node| node.signal(Signal::Continue));
    browser.shows(&["All is well", "up to date"]);
    assert_eq!(browser.value(&format!("{AGES}.some((age) => age.includes(' old'))")), false);
    browser.had_no_fault();
}
