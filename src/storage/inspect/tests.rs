//! What the reports say of whole files, and which damage they name.

use super::{report, Kind};
use crate::batch::{chain_next, digest};
use crate::common::ids::{GroupId, Incarnation, LogIndex, NodeId, Term, TimestampMs};
use crate::common::results::CommandResult;
use crate::storage::disk::sim::SimDisk;
use crate::storage::disk::{Disk, Lane, OpenMode};
use crate::storage::journal::base::Base;
use crate::storage::journal::{GroupWrite, Journal, JournalIdentity, JournalOptions};
use crate::storage::segments::{EntryKind, Frame, Item, Segments, SegmentsOptions};
use crate::storage::tests::now;
use raft::eraftpb::{Entry, HardState};
use serde_json::{json, Value};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const GROUP: GroupId = GroupId(3);

fn small_files() -> JournalOptions {
    JournalOptions { file_bytes: 64 << 10, first_file_bytes: 64 << 10, ..JournalOptions::default() }
}

/// A node's directory. Its files lie on a simulated disk; its folders are real as well, since a report asks the system
/// whether a path is one.
struct Stopped {
    disk: SimDisk,
    dir: PathBuf,
}

impl Drop for Stopped {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

impl Stopped {
    /// Entries 2 to 10 of three segments, with two records each. The journal's base is entry `recorded`.
    fn new(name: &str, data: &'static str, recorded: u64) -> Stopped {
        let dir = std::env::temp_dir().join(format!("balsa-inspect-{name}-{}", std::process::id()));
        let node = Stopped { disk: SimDisk::new(), dir };
        [node.group(), node.journal()].iter().for_each(|dir| std::fs::create_dir_all(dir).unwrap());
        let disk = Arc::new(node.disk.clone());

        let mut base = Base { index: LogIndex(1), term: Term(1), ..Base::default() };
        let options = SegmentsOptions { segment_bytes: 1 << 14, ..SegmentsOptions::of(GROUP) };
        now(disk.create_dir_all(&node.group())).unwrap();
        let mut segments = now(Segments::open(disk.clone(), node.group(), options, &base)).unwrap();
        for index in (2..=10).map(LogIndex) {
            let (term, timestamp, offset) = (Term(2), TimestampMs(10 * index.0), base.tail);
            let chain = chain_next(base.chain, index, term, offset, digest(data.as_bytes()));
            let items = vec![Item { result: CommandResult::Appended { offset, count: 2 }, batch_at: None }];
            segments.append(Frame {
                index,
                term,
                kind: EntryKind::Commands,
                timestamp,
                chain,
                items,
                data: data.into(),
            });
            base = Base { index, term, timestamp, chain, tail: offset.plus(2), ..base };
            if [4, 7].contains(&index.0) {
                segments.roll(base.clone());
            }
        }
        let flush = segments.begin_flush(true).unwrap();
        segments.finish_flush(now(flush.run())).unwrap();

        let owner = JournalIdentity { node_id: NodeId(5), incarnation: Incarnation([7; 16]) };
        let mut journal = now(Journal::create(disk, node.journal(), small_files(), owner)).unwrap();
        let write = GroupWrite {
            entries: vec![Entry { index: recorded + 1, term: 2, data: "four".into(), ..Entry::default() }],
            hard_state: Some(HardState { term: 4, vote: 6, commit: recorded }),
            ..GroupWrite::of_base(GROUP, Base { index: LogIndex(recorded), ..base.clone() })
        };
        let of_another_group = GroupWrite::of_base(GroupId(4), Base { index: LogIndex(99), ..base });
        now(journal.write_group_commit(vec![write, of_another_group])).unwrap();
        now(journal.idle_step()).unwrap();
        node
    }

    fn group(&self) -> PathBuf {
        self.dir.join("groups/3")
    }

    fn journal(&self) -> PathBuf {
        self.dir.join("journal")
    }

    fn segment(&self, first: u64) -> PathBuf {
        self.group().join(format!("{first:020}.seg"))
    }

    /// These fields of the lines of one kind.
    fn lines(&self, kind: Kind, path: &Path, what: &str, fields: &[&str]) -> Value {
        let (mut lines, operations) = (Vec::new(), self.disk.operations());
        let first_damage = now(report(&self.disk, kind, path, &mut |line| lines.push(line.json))).unwrap();
        assert_eq!(first_damage.is_some(), lines.iter().any(|line| line["what"] == "damage"));
        assert_eq!(self.disk.operations(), operations, "a report changes nothing");
        let picked = |line: &Value| Value::from_iter(fields.iter().map(|field| line.pointer(field).unwrap().clone()));
        lines.iter().filter(|line| line["what"] == what).map(picked).collect()
    }

    fn damage(&self, kind: Kind, path: &Path) -> Value {
        self.lines(kind, path, "damage", &["/file", "/reason"])
    }

    /// Flips a bit in the last entry of a segment.
    fn tear(&self, file: &Path) {
        let frames = self.lines(Kind::Segment, file, "frame", &["/position"]);
        assert!(self.disk.flip(file, frames[2][0].as_u64().unwrap() + 20, 1));
    }
}

#[test]
fn whole_segments_are_listed_with_their_frames_and_one_file_alone_if_it_is_named() {
    let node = Stopped::new("whole", "data", 10);
    assert_eq!(node.damage(Kind::Segment, &node.group()), json!([]));
    let fields = ["/header/starts_log", "/header/index", "/header/offset", "/frames", "/last_index", "/tail"];
    let expected = json!([[true, 1, 0, 3, 4, 6], [false, 4, 6, 3, 7, 12], [false, 7, 12, 3, 10, 18]]);
    assert_eq!(node.lines(Kind::Segment, &node.group(), "segment", &fields), expected);
    let frames =
        node.lines(Kind::Segment, &node.segment(5), "frame", &["/index", "/term", "/timestamp", "/commands/0"]);
    assert_eq!(frames, json!([[5, 2, 50, "offsets 6..8"], [6, 2, 60, "offsets 8..10"], [7, 2, 70, "offsets 10..12"]]));
}

#[test]
fn a_segment_that_is_missing_or_of_another_log_is_damage_where_the_next_one_begins() {
    let node = Stopped::new("gap", "data", 10);
    assert!(node.disk.restore_file_from(&Stopped::new("gap", "else", 10).disk, &node.segment(8)));
    std::fs::create_dir_all(node.group()).unwrap(); // it went with the other one
    let foreign = "it does not go on with the hash chain of the segment before it";
    assert_eq!(node.damage(Kind::Segment, &node.group()), json!([[node.segment(8), foreign]]));
    assert!(node.disk.lose_file(&node.segment(5)));
    let gap = "it goes on behind entry 7; the segment before it ends with entry 4";
    assert_eq!(node.damage(Kind::Segment, &node.group()), json!([[node.segment(8), gap]]));
}

#[test]
fn a_torn_end_is_damage_in_a_sealed_segment_and_where_the_journal_says_that_it_was_synced() {
    let synced = "entries through 10 were synced, says the journal; the last one here is 9";
    for recorded in [9, 10] {
        let node = Stopped::new("torn", "data", recorded);
        node.tear(&node.segment(8));
        let expected = if recorded == 10 { json!([[node.segment(8), synced]]) } else { json!([]) };
        assert_eq!(node.damage(Kind::Segment, &node.group()), expected);

        now(node.disk.remove_dir_all(&node.journal())).unwrap();
        assert_eq!(node.damage(Kind::Segment, &node.group()), json!([]));
        assert_eq!(node.lines(Kind::Segment, &node.group(), "torn", &[]), json!([[]]), "nobody can tell");
        node.tear(&node.segment(2));
        let sealed = json!([node.segment(2), "a sealed segment ends with its last frame"]);
        assert_eq!(node.damage(Kind::Segment, &node.group())[0], sealed);
    }
}

#[test]
fn a_journal_is_listed_with_its_owner_and_its_frames() {
    let node = Stopped::new("journal", "data", 9);
    assert_eq!(node.damage(Kind::Journal, &node.journal()), json!([]));
    let head = node.lines(Kind::Journal, &node.journal(), "journal", &["/node", "/files", "/synced/position"]);
    let file = node.lines(Kind::Journal, &node.journal(), "file", &["/in_use", "/rounds", "/torn", "/end"]);
    assert_eq!(head, json!([[5, 2, file[0][3]]]), "all that is written is synced");
    assert_eq!(file, json!([[true, 2, false, head[0][2]], [true, 0, false, 4_096]]), "the next one is prepared");
    let frames = node.lines(Kind::Journal, &node.journal(), "frame", &["/kind", "/group", "/index", "/term", "/vote"]);
    for frame in [json!(["base", 3, 9, 2, null]), json!(["entry", 3, 10, 2, null]), json!(["hard state", 3, 9, 4, 6])] {
        assert!(frames.as_array().unwrap().contains(&frame), "{frame} in {frames}");
    }
}

#[test]
fn a_journal_file_must_be_whole_if_the_identity_names_it_and_need_not_otherwise() {
    let node = Stopped::new("files", "data", 9);
    let [named, spare] = ["journal-000001", "journal-000009"].map(|name| node.journal().join(name));
    now(node.disk.open(&spare, OpenMode::CreateNew, Lane::Bulk)).unwrap();
    assert_eq!(node.damage(Kind::Journal, &node.journal()), json!([]));
    assert_eq!(node.lines(Kind::Journal, &spare, "file", &["/file", "/in_use"]), json!([[spare, false]]));

    let rounds = node.lines(Kind::Journal, &named, "round", &["/position"]);
    let last = rounds[1][0].as_u64().unwrap();
    for (flipped, position) in [(last + 20, last), (20, 0)] {
        assert!(node.disk.flip(&named, flipped, 1));
        assert_eq!(
            node.lines(Kind::Journal, &node.journal(), "damage", &["/file", "/position"])[0],
            json!([named, position])
        );
    }
}

#[test]
fn the_end_of_a_journal_file_is_damage_once_a_later_file_says_that_it_was_synced() {
    let node = Stopped::new("older", "data", 9);
    let (mut journal, _) = now(Journal::open(Arc::new(node.disk.clone()), node.journal(), small_files())).unwrap();
    let in_use = || {
        let files = node.lines(Kind::Journal, &node.journal(), "file", &["/epoch", "/file", "/end", "/rounds"]);
        let mut files: Vec<(u64, PathBuf, u64, u64)> = serde_json::from_value(files).unwrap();
        files.retain(|(.., group_commits)| *group_commits > 0);
        files.sort();
        files
    };
    let (before, mut index) = (in_use().len(), 10);
    while in_use().len() == before {
        index += 1;
        let entries = vec![Entry { index, term: 2, data: vec![1; 9_000].into(), ..Entry::default() }];
        now(journal.write_group_commit(vec![GroupWrite { group: GROUP, entries, ..GroupWrite::default() }])).unwrap();
    }
    let (_, older, end, _) = in_use().swap_remove(before - 1);
    let rounds = node.lines(Kind::Journal, &older, "round", &["/position"]);
    let last = rounds.as_array().unwrap().last().unwrap()[0].as_u64().unwrap();
    assert!(node.disk.flip(&older, last + 20, 1));
    let synced = format!("group commits through position {end} were synced");
    assert_eq!(node.damage(Kind::Journal, &node.journal()), json!([[older, synced]]));
}
