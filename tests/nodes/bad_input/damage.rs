//! Damage on a node's disk: a torn end is cut, what can be rebuilt or fetched from other nodes is, and all else is refused,
//! or fails the reads that meet it, with file and position. No record that is served is wrong, and the other nodes go on.

use crate::support::{
    balsa_with, expect, inspect, journal_files, json_lines, noise, printed, said, wait_for, wait_until, Cluster,
};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn overwrite(file: &Path, position: u64, bytes: &[u8]) {
    let file = File::options().write(true).open(file).expect("the file");
    file.write_all_at(bytes, position).expect("the bytes");
}

fn flip(file: &Path, position: u64) {
    let open = File::open(file).expect("the file");
    let mut byte = [0];
    open.read_exact_at(&mut byte, position).expect("a byte");
    overwrite(file, position, &[byte[0] ^ 0x10]);
}

/// So many nodes with a log of some length; the last is stopped.
async fn with_a_stopped_node(name: &str, nodes: u32) -> Cluster {
    let mut cluster = Cluster::start(name, nodes).await;
    expect(&cluster.balsa(&["topic", "create", "t", "--partitions", "2"]), 0, &[]);
    let lines: String = (0..2_000).map(|line| format!("line {line}\n")).collect();
    expect(&cluster.balsa_fed(&["append", "t", "--batch-bytes", "1000"], lines.as_bytes()), 0, &[]);
    cluster.nodes.last_mut().expect("a node").stop();
    cluster
}

async fn the_last_node_tells_all(cluster: &Cluster) {
    let servers = cluster.nodes.last().expect("a node").client.to_string();
    wait_until("the node to serve", || async {
        let lines = printed(&balsa_with(&servers, &["read", "t"], b""));
        (lines.lines().count() == 2_000).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_end_of_the_journal_is_cut_and_nothing_is_lost() {
    let mut cluster = with_a_stopped_node("bad-torn", 3).await;
    for torn in [None, Some(noise(9, 3_000)), Some(vec![0xff; 512])] {
        expect(&inspect("journal", &cluster.nodes[2].dir.join("journal")), 0, &[]);
        let files = journal_files(&cluster.nodes[2].dir);
        let (last, end) = files.iter().rfind(|(_, end)| *end > 4_096).expect("a file with group commits");
        let content = fs::read(last).expect("the journal");
        // A sector that was written here before, and nothing behind it: what a crash in the middle of a write leaves.
        let sector = content[*end as usize - 512..*end as usize].to_vec();
        overwrite(last, *end, &torn.unwrap_or(sector));
        cluster.nodes[2].start();
        the_last_node_tells_all(&cluster).await;
        cluster.nodes[2].kill();
    }
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotten_or_incomplete_journal_that_nobody_can_replace_is_refused_with_file_position_and_groups() {
    let mut cluster = with_a_stopped_node("bad-rot", 1).await;
    let dir = cluster.nodes[0].dir.clone();
    let kept = cluster.scratch.0.join("kept");
    copy_all(&dir, &kept);
    let refuses = |cluster: &mut Cluster, what: &str, parts: &[&str]| {
        let (code, text) = cluster.nodes[0].refuses_to_start();
        assert_eq!(code, 7, "{what}: {text}");
        for part in parts {
            assert!(text.contains(part), "{what}: {part:?} is not said: {text}");
        }
    };
    let files = journal_files(&dir);
    let whole = inspect("journal", &dir.join("journal"));
    expect(&whole, 0, &[]);
    let group_commits: Vec<_> = json_lines(&whole)
        .into_iter()
        .filter(|line| line["what"] == "frame" && line["kind"] == "entry" && line["bytes"].as_u64() > Some(100))
        .filter_map(|line| Some((line["position"].as_u64()?, line["group"].as_u64()?)))
        .collect();
    let (first, _) = files.iter().find(|(_, end)| *end > 8_192).expect("a file with group commits");
    // In the payload of an entry: the frame's header still tells whose it is.
    for (position, group) in [group_commits[0], group_commits[group_commits.len() / 2]] {
        flip(first, position + 100);
        let name = first.file_name().and_then(|name| name.to_str()).expect("a name");
        refuses(&mut cluster, "a flipped byte", &[name, "damaged at position", &format!("groups affected: {group}")]);
        let report = inspect("journal", &dir.join("journal"));
        expect(&report, 7, &[name, "position"]);
        assert!(json_lines(&report).iter().any(|line| line["what"] == "damage"));
        flip(first, position + 100);
    }
    // In the headers, and everywhere at once.
    flip(first, 20);
    refuses(&mut cluster, "a damaged header", &["position 0", "header"]);
    flip(first, 20);
    files.iter().for_each(|(file, _)| flip(file, 4_200));
    refuses(&mut cluster, "each file", &["damaged at position"]);
    files.iter().for_each(|(file, _)| flip(file, 4_200));

    for (file, _) in &files {
        fs::rename(file, kept.join("aside")).expect("the file goes");
        let name = file.display().to_string();
        refuses(&mut cluster, "a missing file", &[&name, "the file is missing"]);
        expect(&inspect("journal", &dir.join("journal")), 7, &[&name, "missing"]);
        fs::rename(kept.join("aside"), file).expect("the file comes back");
    }
    for name in ["identity-1", "identity-2"] {
        fs::write(dir.join("journal").join(name), b"not this").expect("the identity");
    }
    refuses(&mut cluster, "no identity", &["identity"]);
    expect(&inspect("journal", &dir.join("journal")), 7, &["identity"]);
    fs::remove_dir_all(dir.join("journal")).expect("the journal goes");
    refuses(&mut cluster, "no journal", &["journal is missing", "restore this node's own directory"]);

    // All of it back: the node goes on as if nothing had been.
    fs::remove_dir_all(&dir).expect("the directory goes");
    copy_all(&kept, &dir);
    cluster.nodes[0].start();
    the_last_node_tells_all(&cluster).await;
    cluster.nobody_panicked();
}

fn copy_all(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg("--sparse=always").arg(from).arg(to).status();
    assert!(copied.expect("cp runs").success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotten_segment_that_nobody_else_has_fails_the_reads_and_never_gives_wrong_data() {
    let mut cluster = Cluster::start("bad-segment", 1).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    // Enough that a base moves, and that the front is read from the disk.
    let line = "0123456789".repeat(10);
    let lines: String = (0..120_000).map(|number| format!("{number:06} {line}\n")).collect();
    expect(&cluster.balsa_fed(&["append", "t"], lines.as_bytes()), 0, &[]);
    let segment = wait_for("a segment with a synced front", || {
        let groups = fs::read_dir(cluster.nodes[0].dir.join("groups")).ok()?.flatten();
        let files = groups.filter_map(|group| fs::read_dir(group.path()).ok()).flat_map(Iterator::flatten);
        let mut files = files.map(|file| file.path()).filter(|path| path.extension().is_some_and(|ext| ext == "seg"));
        files.find(|path| fs::metadata(path).is_ok_and(|file| file.len() > 8 << 20))
    });
    assert_eq!(printed(&cluster.balsa(&["read", "t"])), lines);
    flip(&segment, 1 << 20);
    let name = segment.display().to_string();
    let damaged = cluster.balsa(&["read", "t"]);
    expect(&damaged, 7, &[&name, "damaged at position"]);
    let served = printed(&damaged);
    assert!(lines.starts_with(&served), "what was served before the damage is right");
    let status = printed(&cluster.balsa(&["status"]));
    assert!(status.contains("! node 1 has lost records of t/0 between offsets 0 and "), "{status}");
    // Behind the damage all is well.
    let tail = cluster.balsa(&["read", "t", "--from", "119999"]);
    assert_eq!(printed(&tail), format!("119999 {line}\n"), "{}", said(&tail));

    assert!(cluster.nodes[0].stop().success());
    expect(&inspect("segment", &segment), 7, &[&name, "damaged at position"]);
    // A start does not read again what its index tells of; whoever reads it is refused, as before.
    cluster.nodes[0].start();
    cluster.wait_until_serving().await;
    expect(&cluster.balsa(&["read", "t"]), 7, &[&name, "damaged at position"]);
    assert!(cluster.nodes[0].stop().success());
    // Without the index it is scanned. What lies before the damage is served still.
    fs::remove_file(segment.with_extension("idx")).expect("an index of what was synced");
    cluster.nodes[0].start();
    cluster.wait_until_serving().await;
    let damaged = cluster.balsa(&["read", "t"]);
    expect(&damaged, 7, &[&name, "damaged at position"]);
    let served = printed(&damaged);
    assert!(lines.starts_with(&served) && served.len() > 512 << 10, "right up to the damage: {}", served.len());
    assert!(cluster.nodes[0].stop().success());
    flip(&segment, 1 << 20);
    expect(&inspect("segment", &segment), 0, &[]);
    let aside = cluster.scratch.0.join("aside");
    fs::rename(&segment, &aside).expect("the segment goes");
    let _ = fs::remove_file(segment.with_extension("idx")); // it may have one again
    cluster.nodes[0].start();
    let is_named = || printed(&cluster.balsa(&["status"])).contains("older segment files are missing");
    wait_for("the damaged replica to be named", || is_named().then_some(()));
    expect(&cluster.balsa(&["read", "t", "--timeout", "1s"]), 5, &[]);
    cluster.nodes[0].stop();
    fs::rename(&aside, &segment).expect("the segment comes back");
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    assert_eq!(printed(&cluster.balsa(&["read", "t"])), lines);
    cluster.nobody_panicked();
}

/// Small segments, so that a short log has sealed ones.
const SMALL_SEGMENTS: &str = "segment_bytes = 4194304";

/// Few and long: the cost of a read grows with the number of records.
const LONG_TEXT_LINES: usize = 10_000;

/// The text of the topic `t` of [`with_sealed_segments`].
fn long_text() -> String {
    let line = "0123456789".repeat(207);
    (0..LONG_TEXT_LINES).map(|number| format!("{number:06} {line}\n")).collect()
}

/// Three nodes whose only partition has sealed segments, all written, with their indexes.
async fn with_sealed_segments(name: &str) -> (Cluster, Vec<PathBuf>) {
    let cluster = Cluster::start_with(name, 3, SMALL_SEGMENTS).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    expect(&cluster.balsa_fed(&["append", "t"], long_text().as_bytes()), 0, &[]);
    let segments = wait_for("sealed segments on the third node", || {
        let sealed = sealed_segments(&cluster.nodes[2].dir);
        (sealed.len() >= 3).then_some(sealed)
    });
    (cluster, segments)
}

/// Whether a term begins in the segment. Only the segment and its index file record where.
fn has_leader_change(segment: &Path) -> bool {
    let lines = json_lines(&inspect("segment", segment));
    let before = lines.iter().find_map(|line| line["header"]["term"].as_u64()).expect("a header");
    lines.iter().any(|line| line["what"] == "frame" && line["term"] != before)
}

/// The sealed segments of a node whose only partition has some, oldest first: those that lie wholly below the
/// partition's base. What is beyond it may be dropped at a start, since the journal holds it.
fn sealed_segments(dir: &Path) -> Vec<PathBuf> {
    let groups = fs::read_dir(dir.join("groups")).expect("the groups").flatten();
    let files = groups.filter_map(|group| fs::read_dir(group.path()).ok()).flat_map(Iterator::flatten);
    let mut segments: Vec<PathBuf> = files.map(|file| file.path()).collect();
    segments.retain(|path| path.extension().is_some_and(|ext| ext == "seg"));
    segments.sort();
    let is_base = |frame: &serde_json::Value| frame["kind"] == "base" && frame["group"] != 0;
    let frames = json_lines(&inspect("journal", &dir.join("journal")));
    let base = frames.iter().filter(|frame| is_base(frame)).filter_map(|frame| frame["index"].as_u64()).max();
    let count = segments.iter().skip(1).filter(|next| Some(file_index(next)) <= base.map(|base| base + 1)).count();
    segments.truncate(count);
    segments.retain(|path| path.with_extension("idx").exists());
    segments
}

fn read_from(cluster: &Cluster, node: usize, from: &str) -> Output {
    balsa_with(&cluster.nodes[node].client.to_string(), &["read", "t", "--partition", "0", "--from", from], b"")
}

async fn every_node_tells_all(cluster: &Cluster) {
    let text = long_text();
    for node in 0..3 {
        wait_until("the node to serve", || async {
            (printed(&read_from(cluster, node, "earliest")) == text).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rot_in_sealed_segments_is_mended_from_the_other_nodes_whoever_finds_it() {
    let (mut cluster, segments) = with_sealed_segments("bad-sealed").await;
    let (text, rotten) = (long_text(), &segments[1]);
    let whole = fs::read(rotten).expect("a segment");
    // A reader finds it, under a running node, and waits: a bit, and whole blocks.
    flip(rotten, 2 << 20);
    assert!(printed(&read_from(&cluster, 2, "earliest")) == text, "all is served");
    assert!(fs::read(rotten).expect("a segment") == whole, "the file is what it was");
    overwrite(rotten, 1 << 20, &[0; 8_192]);
    assert!(printed(&read_from(&cluster, 2, "earliest")) == text, "all is served");
    expect(&inspect("segment", rotten), 0, &[]);
    expect(&inspect("segment", &rotten.with_extension("damaged")), 7, &["damaged at position"]);

    // Nobody reads it, but for the node itself: a frame, and a header.
    cluster.nodes[2].kill();
    flip(&segments[2], 3 << 20);
    flip(rotten, 40);
    cluster.nodes[2].start();
    wait_for("the damage to be found and mended", || {
        let logged = cluster.nodes[2].logged();
        let found = logged.split_once("the background scrub found a damaged segment")?.1;
        (found.matches("a damaged segment was repaired").count() == 2).then_some(())
    });
    expect(&inspect("segment", &segments[2]), 0, &[]);
    assert!(fs::read(rotten).expect("a segment") == whole, "the file is what it was");

    // The other nodes are away: what is good is served, the rest is refused, and mended when they are back.
    let name = rotten.display().to_string();
    (0..2).for_each(|node| cluster.nodes[node].kill());
    flip(rotten, 2 << 20);
    let stale = ["read", "t", "--partition", "0", "--stale"];
    let damaged = balsa_with(&cluster.nodes[2].client.to_string(), &stale, b"");
    expect(&damaged, 7, &[&name, "damaged at position", "store the same records", "--servers"]);
    let served = printed(&damaged);
    assert!(text.starts_with(&served) && served.len() > 4 << 20, "right up to the damage: {}", served.len());
    (0..2).for_each(|node| cluster.nodes[node].start());
    every_node_tells_all(&cluster).await;
    assert!(fs::read(rotten).expect("a segment") == whole, "the file is what it was");
    cluster.nobody_panicked();
}

/// A file and what it holds from now on; `None` if it goes.
type Damaged<'a> = (&'a PathBuf, Option<&'a [u8]>);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sealed_segments_that_are_missing_cut_or_swapped_are_fetched_after_the_start() {
    let (mut cluster, segments) = with_sealed_segments("bad-missing").await;
    let text = long_text();
    let contents: Vec<Vec<u8>> = segments.iter().map(|path| fs::read(path).expect("a segment")).collect();
    let chosen = (1..segments.len()).rfind(|at| !has_leader_change(&segments[*at])).expect("a segment of one term");
    let (cut, whole) = (&segments[chosen], &contents[chosen]);
    let (mut rotten, index) = (whole.clone(), cut.with_extension("idx"));
    rotten[1 << 20] ^= 1;
    let mut damages: Vec<(&str, Vec<Damaged>)> = vec![
        ("rot, and no index", vec![(cut, Some(&rotten)), (&index, None)]),
        ("missing, and no index", vec![(cut, None), (&index, None)]),
        ("the oldest is missing", vec![(&segments[0], None)]),
        ("one is missing", vec![(cut, None)]),
        ("another's content", vec![(cut, Some(&contents[chosen - 1]))]),
        ("one is missing, the next is cut", vec![(&segments[0], None), (&segments[1], Some(&contents[1][..1 << 20]))]),
    ];
    let lens = [whole.len() - 1, whole.len() / 2, 30, 0];
    damages.extend(lens.iter().map(|len| ("cut short", vec![(cut, Some(&whole[..*len]))])));
    for (what, files) in damages {
        assert!(cluster.nodes[2].stop().success(), "{what}");
        for (path, content) in files {
            match content {
                Some(content) => fs::write(path, content).expect("the damaged segment"),
                None => fs::remove_file(path).expect("the segment goes"),
            }
        }
        cluster.nodes[2].start();
        wait_until("the node to tell all", || async {
            (printed(&read_from(&cluster, 2, "earliest")) == text).then_some(())
        })
        .await;
        for (path, content) in segments.iter().zip(&contents) {
            assert!(fs::read(path).expect("a segment") == *content, "{what}: {} is what it was", path.display());
        }
    }

    every_node_tells_all(&cluster).await;
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_rebuilt_if_a_segment_with_a_leader_change_is_lost_with_its_index() {
    let mut cluster = Cluster::start_with("bad-term", 3, SMALL_SEGMENTS).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    let text = long_text();
    let (before, after) = text.as_bytes().split_at(text.len() * 2 / 5);
    expect(&cluster.balsa_fed(&["append", "t"], before), 0, &[]);
    let leader = cluster.leader_of("t", 0).await;
    cluster.nodes[leader].stop();
    cluster.nodes[leader].start();
    cluster.wait_until_up().await;
    expect(&cluster.balsa_fed(&["append", "t"], after), 0, &[]);
    let lost = wait_for("a sealed segment with a leader change", || {
        sealed_segments(&cluster.nodes[2].dir).into_iter().skip(1).find(|segment| has_leader_change(segment))
    });

    cluster.nodes[2].stop();
    fs::remove_file(&lost).expect("the segment");
    fs::remove_file(lost.with_extension("idx")).expect("its index");
    cluster.nodes[2].start();
    wait_for("the damaged replica to be removed", || (!lost.parent()?.exists()).then_some(()));
    every_node_tells_all(&cluster).await;
    cluster.wait_until_up().await;

    // Alone, the node can serve only its own copy.
    (0..2).for_each(|node| cluster.nodes[node].kill());
    let stale = ["read", "t", "--partition", "0", "--stale"];
    wait_for("the new replica to serve all records", || {
        (printed(&balsa_with(&cluster.nodes[2].client.to_string(), &stale, b"")) == text).then_some(())
    });
    cluster.nobody_panicked();
}

/// The index that a segment is named by.
fn file_index(path: &Path) -> u64 {
    path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| stem.parse().ok()).expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotten_missing_or_wrong_index_is_built_anew_and_changes_no_answer() {
    let (mut cluster, segments) = with_sealed_segments("bad-index").await;
    let text = long_text();
    let index = segments[1].with_extension("idx");
    let good = fs::read(&index).expect("the index");
    let other = fs::read(segments[2].with_extension("idx")).expect("another index");
    let at = |position: usize| {
        let mut bytes = good.clone();
        bytes[position] ^= 0x10;
        bytes
    };
    let bad = [
        Some(at(40)),
        Some(at(good.len() - 20)),
        Some(at(3)),
        Some(good[..good.len() / 2].to_vec()),
        Some(good[..50].to_vec()),
        Some(Vec::new()),
        Some(noise(11, good.len())),
        Some(other),
        None,
    ];
    for (number, bytes) in bad.into_iter().enumerate() {
        cluster.nodes[2].kill();
        match bytes {
            Some(bytes) => fs::write(&index, bytes).expect("the bad index"),
            None => fs::remove_file(&index).expect("the index goes"),
        }
        cluster.nodes[2].start();
        // By offset first: that is what the index is for.
        for offset in [2_000, 3_999, 6_000] {
            let from = wait_until("the node to serve", || async {
                let read = read_from(&cluster, 2, &offset.to_string());
                read.status.success().then_some(printed(&read))
            })
            .await;
            assert!(from == text[offset * text.len() / LONG_TEXT_LINES..], "bad index {number}, from {offset}");
        }
    }
    every_node_tells_all(&cluster).await;
    assert!(cluster.nodes[2].logged().contains("rebuilt missing or damaged files"), "it is said in the log");
    assert_eq!(fs::read(&index).expect("the index"), good, "what is built anew is what was there");
    cluster.nobody_panicked();
}
