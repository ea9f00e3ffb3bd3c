//! How long users wait when a node hangs or is absent. The other tests check the same behaviour without a clock.

use super::ALONE;
use crate::bench::failover;
use crate::outages::{calls_while_each_node_is_frozen, cluster_for_all_protocols};
use crate::shell::offered;
use crate::support::{balsa_with, expect, free_address, free_ports, json_lines, Scratch};
use std::time::{Duration, Instant};

/// The longest that a frozen node holds a request, with some tolerance.
const HELD_MAX: Duration = Duration::from_millis(2_000 + 500);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is a benchmark that needs the machine to itself; run: cargo campaign --only fairness"]
async fn a_frozen_node_holds_no_request_for_more_than_two_seconds() {
    let _alone = ALONE.lock().await;
    let cluster = cluster_for_all_protocols().await;
    // Any call may be delayed for another reason, but not one in every round.
    let mut held = Vec::new();
    for _ in 0..3 {
        held = calls_while_each_node_is_frozen(&cluster).await;
        held.retain(|(_, took)| *took > HELD_MAX);
        if held.is_empty() {
            break;
        }
    }
    assert!(held.is_empty(), "held for too long: {held:?}");
}

/// A leader that hangs keeps its connections, and keep-alives notice that after eight seconds.
#[test]
#[ignore = "is a benchmark that needs the machine to itself; run: cargo campaign --only fairness"]
fn clients_leave_a_frozen_leader_before_their_keep_alives_expire() {
    let _alone = ALONE.blocking_lock();
    let scratch = Scratch::new("fairness-failover");
    let measured = json_lines(&failover(&scratch, free_ports(30), &["--freeze"])).remove(0);
    assert!(measured["median_ms"].as_f64().is_some_and(|gap_ms| gap_ms < 7_000.0), "{measured}");
}

#[test]
#[ignore = "is a benchmark that needs the machine to itself; run: cargo campaign --only fairness"]
fn commands_and_completions_give_up_in_seconds_where_nobody_listens() {
    let _alone = ALONE.blocking_lock();
    let (scratch, nobody) = (Scratch::new("fairness-nobody"), free_address().to_string());
    let began = Instant::now();
    assert_eq!(offered(&scratch, &nobody, "balsa read acc"), [""; 0]);
    assert!(began.elapsed() < Duration::from_secs(3), "the completion took {:?}", began.elapsed());

    let began = Instant::now();
    expect(&balsa_with(&nobody, &["topic", "list"], b""), 5, &["cannot reach"]);
    assert!(began.elapsed() < Duration::from_secs(10), "the command took {:?}", began.elapsed());
}
