//! The clients and the instant server from end to end, on real sockets.

use balsa_compare::command_line::Options;
use balsa_compare::ground::Ground;
use balsa_compare::load::Timing;
use balsa_compare::peers::{Calls, Instant, Peer};
use balsa_compare::rows::{Row, ROWS};
use std::path::{Path, PathBuf};
use std::time::Duration;

const QUICK: Timing = Timing { warmup: Duration::ZERO, measured: Duration::from_secs(1) };

async fn start(test: &str, calls: Calls) -> (Ground, Instant) {
    let below = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test);
    std::fs::create_dir_all(&below).expect("a directory of its own");
    let ground = Ground::new(&below, false).expect("the target directory is on a disk");
    let mut options = Options { partitions: 7, ..Options::by_default() };
    options.programs.compare = Some(PathBuf::from(env!("CARGO_BIN_EXE_balsa-compare")));
    let mut server = Instant::new(&options, calls);
    server.start(&ground).await.expect("it starts");
    (ground, server)
}

async fn measure(server: &mut Instant, row: &Row) {
    let measured = server.load(&row.load, QUICK).await;
    let measured = measured.unwrap_or_else(|failure| panic!("{}: {}", row.key, failure.told()));
    assert!(measured.client_cpu_us_per_record > 0.0, "{}: {measured:?}", row.key);
}

async fn measure_all_rows(test: &str, calls: Calls) {
    let (_ground, mut server) = start(test, calls).await;
    let peer = server.key();
    for row in ROWS.iter().filter(|row| row.is_for(peer)) {
        measure(&mut server, row).await;
    }
}

#[tokio::test]
async fn instant_serves_every_row_that_is_for_it() {
    measure_all_rows("instant", Calls::Balsa).await;
}

#[tokio::test]
async fn instant_etcd_serves_every_row_that_is_for_it() {
    measure_all_rows("instant-etcd", Calls::Etcd).await;
}

/// Watchers that stay would get the puts of every later measurement.
#[tokio::test]
async fn watchers_disconnect_after_their_measurement() {
    let (_ground, mut server) = start("watchers", Calls::Balsa).await;
    for row in ROWS.iter().filter(|row| row.key.ends_with("watch-1000")) {
        measure(&mut server, row).await;
    }
    let deadline = std::time::Instant::now() + Duration::from_secs(10);
    // Each open connection has a task in this test's runtime.
    while tokio::runtime::Handle::current().metrics().num_alive_tasks() > 0 {
        assert!(std::time::Instant::now() < deadline, "a connection is still open");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
