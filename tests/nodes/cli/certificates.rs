//! `balsa certificate`: how long what it makes counts, and who may read it.

use crate::support::secure::Certificates;
use balsa::common::clock::Clock;
use balsa::net::tls::{certificates, end_of};
use std::os::unix::fs::PermissionsExt;

const DAY: u64 = 86_400;
const HOUR: u64 = 3_600;

fn end(folder: &Certificates, name: &str) -> u64 {
    let read = certificates(&folder.read(&format!("{name}.pem"))).expect("a certificate");
    end_of(&read[0]).expect("it has an end")
}

#[test]
fn a_certificate_counts_as_long_as_was_asked() {
    let now = || Clock::default().now().0 / 1_000;
    let before = now();
    let folder = Certificates::new("cli-valid");
    folder.make(&["client", "brief", "--valid", "10m"]);
    let after = now();
    // Each begins an hour early, for clocks that differ. That hour is not taken from a time that was asked for.
    for (name, lasts) in [("ca", 3_650 * DAY - HOUR), ("127.0.0.1", 365 * DAY - HOUR), ("brief", 600)] {
        assert!((before..=after).contains(&(end(&folder, name) - lasts)), "{name}");
    }
    folder.make(&["client", "dated", "--from", "@1700000000", "--valid", "30d"]);
    assert_eq!(end(&folder, "dated"), 1_700_000_000 + 30 * DAY);
}

#[test]
fn only_its_owner_can_read_a_key_whatever_an_earlier_run_left() {
    let folder = Certificates::new("cli-modes");
    std::fs::write(folder.file("billing.new"), "half a file").expect("it is written");
    folder.make(&["client", "billing"]);
    folder.make(&["rotate", "trust", "--force"]);
    for key in ["billing.key", "ca-next.key"] {
        let mode = std::fs::metadata(folder.file(key)).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{key}");
    }
}
