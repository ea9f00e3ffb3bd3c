//! The small parts that stand on the system: the clock, the threads aside, and what the process uses.

use super::clock::{Clock, Moment};
use super::random::Random;

#[test]
fn a_skew_moves_all_clones_of_one_clock_and_never_before_1970() {
    const DAY_MS: i64 = 86_400_000;
    let (clock, before) = (Clock::default(), Moment::now());
    let days_ahead = |skew_ms| {
        clock.clone().set_skew_ms(skew_ms);
        ((clock.now().0 as f64 - before.wall.0 as f64) / DAY_MS as f64).round() as i64
    };
    assert_eq!([2 * DAY_MS, -DAY_MS, 0].map(days_ahead), [2, -1, 0]);
    clock.set_skew_ms(i64::MIN);
    assert_eq!(clock.now().0, 0);
}

#[cfg(target_os = "linux")]
#[test]
fn a_moment_has_the_time_since_the_machines_start() {
    let since_start = || {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        std::time::Duration::try_from(now).unwrap()
    };
    let (before, moment) = (since_start(), Moment::now());
    assert!((before..=since_start()).contains(&moment.up));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn work_aside_runs_on_other_threads_which_go_last_and_have_timers() {
    let niceness = || rustix::process::getpriority_process(None).unwrap();
    let (ours, (tell, told)) = (niceness(), tokio::sync::oneshot::channel());
    super::background::spawn(async move {
        tokio::time::timeout(std::time::Duration::ZERO, std::future::pending::<()>()).await.unwrap_err();
        tell.send((std::thread::current().name().map(String::from), niceness())).unwrap();
    });
    let (thread, theirs) = told.await.unwrap();
    assert_eq!(thread.as_deref(), Some("balsa-aside"));
    assert!(theirs >= (ours + 10).min(19), "{theirs} beside {ours}");
}

#[cfg(target_os = "linux")]
#[test]
fn usage_is_what_the_system_says_in_microseconds_and_bytes() {
    let number = |file: &str, name: &str| -> u64 {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
        value.map_or(0, |value| value.parse().unwrap())
    };
    let look = || {
        let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        (std::time::Duration::try_from(cpu).unwrap().as_micros() as u64, number("/proc/self/io", "write_bytes:"))
    };
    std::io::Write::write_all(&mut std::fs::File::create("/dev/null").unwrap(), b"this reaches no disk").unwrap();
    let untouched = std::hint::black_box(Vec::<u8>::with_capacity(1 << 30));
    let (before, usage, after) = (look(), super::usage::Usage::of_this_process().unwrap(), look());
    assert!((before.0..=after.0).contains(&usage.cpu_us), "{before:?} {usage:?} {after:?}");
    assert!((before.1..=after.1).contains(&usage.written_bytes), "{before:?} {usage:?} {after:?}");
    let most_bytes = number("/proc/self/status", "VmHWM:") << 10;
    assert!(usage.resident_bytes < most_bytes + untouched.capacity() as u64 / 2, "{usage:?}");
}

/// Those of its authors' code.
#[test]
fn a_seed_gives_the_numbers_of_splitmix() {
    let mut random = Random::new(1_234_567);
    let expected = [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423];
    assert_eq!([(); 3].map(|()| random.draw()), expected);
}

#[test]
fn ids_are_printed_as_logs_and_messages_show_them_and_read_only_at_their_length() {
    use super::ids::{ClusterId, Digest, NodeId, ReplicaId};
    let replica = ReplicaId::new(NodeId(u32::MAX), 2);
    assert_eq!((replica.0, replica.to_string()), (0x2_ffff_ffff, "4294967295.2".to_owned()));
    assert_eq!(
        (ReplicaId::founding(NodeId(3)).0, replica.node().0, replica.generation()),
        (0x1_0000_0003, u32::MAX, 2)
    );
    let bytes = Vec::from_iter(0..33);
    let hex = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
    let cluster = [15, 16, 17].map(|len| ClusterId::from_slice(&bytes[..len]).map(|id| id.to_string()));
    let digest = [31, 32, 33].map(|len| Digest::from_slice(&bytes[..len]).map(|id| id.to_string()));
    assert_eq!([cluster, digest], [&hex[..32], hex].map(|text| [None, Some(text.to_owned()), None]));
}

#[test]
fn a_gauge_rises_falls_and_is_set() {
    let gauge = super::metrics::Gauge::default();
    gauge.set(9);
    gauge.set(5);
    gauge.rise();
    gauge.rise();
    gauge.fall();
    assert_eq!(gauge.get(), 6);
}
