//! A client whose many partitions share one slow link.

use crate::addresses::advertise;
use crate::support::{balsa_with, expect, printed, Cluster};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

const BYTES_PER_SECOND: f64 = 2e6;

/// The bytes that have passed towards the node, and back. Connections take turns at the lock.
type Traffic = Arc<[Mutex<usize>; 2]>;

fn relay(listener: &TcpListener, node: SocketAddr, traffic: &Traffic) {
    for client in listener.incoming().flatten() {
        let Ok(server) = TcpStream::connect(node) else { continue };
        for (direction, ends) in [[&client, &server], [&server, &client]].into_iter().enumerate() {
            let ([mut from, mut to], traffic) = (ends.map(|end| end.try_clone().unwrap()), traffic.clone());
            thread::spawn(move || {
                let mut buffer = [0; 1 << 16];
                while let Ok(length @ 1..) = from.read(&mut buffer) {
                    let mut passed = traffic[direction].lock().unwrap();
                    let transfer_time = Duration::from_secs_f64(length as f64 / BYTES_PER_SECOND);
                    thread::sleep(transfer_time);
                    *passed += length;
                    drop(passed);
                    if to.write_all(&buffer[..length]).is_err() {
                        break;
                    }
                }
                let _ = to.shutdown(Shutdown::Both);
            });
        }
    }
}

#[tokio::test]
#[ignore = "slow; run: cargo test --test nodes narrow_link:: -- --ignored"]
async fn records_of_many_partitions_cross_a_narrow_link_once() {
    let (mut cluster, traffic) = (Cluster::laid_out("narrow-link", 1), Traffic::default());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, node, counted) =
        (listener.local_addr().unwrap().to_string(), cluster.nodes[0].client, traffic.clone());
    thread::spawn(move || relay(&listener, node, &counted));
    advertise(&cluster.nodes[0], &address);
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    expect(&cluster.balsa(&["topic", "create", "t", "--partitions", "50"]), 0, &[]);

    let lines = format!("{}\n", "x".repeat(999)).repeat(40_000);
    expect(&balsa_with(&address, &["append", "t"], lines.as_bytes()), 0, &[]);
    assert_eq!(printed(&balsa_with(&address, &["read", "t"], b"")).len(), lines.len());
    for passed in traffic.iter().map(|passed| *passed.lock().unwrap()) {
        assert!((lines.len()..lines.len() / 4 * 5).contains(&passed), "{passed} bytes");
    }
}
