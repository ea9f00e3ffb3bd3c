//! The bound from end to end: three real processes, real files and sockets.

use balsa_compare::command_line::Options;
use balsa_compare::ground::Ground;
use balsa_compare::load::{Load, Mode, Timing};
use balsa_compare::peers::{Bound, Peer};
use std::path::{Path, PathBuf};
use std::time::Duration;

const QUICK: Timing = Timing { warmup: Duration::from_millis(100), measured: Duration::from_secs(1) };

/// A directory of this test's own: the tests of this file share a process, and so the name below it.
fn ground(test: &str) -> Ground {
    let below = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test);
    std::fs::create_dir_all(&below).expect("a directory of its own");
    Ground::new(&below, false).expect("the target directory is on a disk")
}

fn bound(program: &str) -> Bound {
    let mut options = Options::by_default();
    options.programs.compare = Some(PathBuf::from(program));
    Bound::new(&options)
}

#[tokio::test]
async fn the_bound_acknowledges_every_kind_of_load_and_leaves_nothing() {
    let ground = ground("loads");
    let mut bound = bound(env!("CARGO_BIN_EXE_balsa-compare"));
    bound.start(&ground).await.expect("it starts");
    for (in_flight, batch, record_bytes) in [(1, 1, 100), (64, 1, 100), (1000, 1, 100), (32, 100, 1024)] {
        let load = Load { mode: Mode::Stream, cheap: false, in_flight, batch, record_bytes };
        let measured = bound.load(&load, QUICK).await.expect("it acknowledges");
        assert!(
            measured.records_per_s > 0.0 && measured.latency.p50_ms <= measured.latency.p99_ms,
            "{load:?}: {measured:?}"
        );
        assert!(measured.written_bytes_per_record >= 2.0 * record_bytes as f64, "a majority writes: {measured:?}");
    }
    let probe = bound.servers().probe();
    assert!(probe.read().server_cpu > Duration::ZERO, "its processes did something");
    bound.stop();
    assert_eq!(probe.read().server_cpu, Duration::ZERO, "no process is left");
    let dir = ground.cluster(bound.key()).expect("an empty directory");
    drop(ground);
    assert!(!dir.exists(), "no data is left");
}

#[tokio::test]
async fn a_dead_node_is_told_of_and_not_waited_for() {
    let ground = ground("dead");
    let mut bound = bound("/bin/false");
    let failure = bound.start(&ground).await.expect_err("it can't start");
    assert!(failure.told().contains("ended with"), "{}", failure.told());
}
