//! What the reports say of whole files, and which damage they name.

use super::{journal_damage, report, FileDamage, Kind, Line};
use crate::disk::sim::SimDisk;
use crate::disk::{Disk, Lane, OpenMode};
use crate::journal::base::Base;
use crate::journal::format::FileHeader;
use crate::journal::{GroupWrite, IdleProgress, Journal, JournalIdentity, JournalOptions};
use crate::segments::{EntryKind, Frame, Item, Segments, SegmentsOptions};
use crate::tests::now;
use balsa_batch::{chain_next, digest};
use balsa_common::ids::{GroupId, Incarnation, LogIndex, NodeId, Offset, Term, TimestampMs};
use balsa_common::results::CommandResult;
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

    /// All lines, with `DATA` for the directory, and the first damage.
    fn whole(&self, kind: Kind, path: &Path) -> (Vec<String>, Vec<Value>, Option<String>) {
        let mut lines: Vec<Line> = Vec::new();
        let first_damage = now(report(&self.disk, kind, path, &mut |line| lines.push(line))).unwrap();
        let short = |text: String| text.replace(&*self.dir.to_string_lossy(), "DATA");
        let (texts, json) = lines.into_iter().map(|line| (short(line.text), line.json)).unzip();
        (texts, json, first_damage.map(short))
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
    let foreign = "it does not continue the hash chain of the previous segment";
    assert_eq!(node.damage(Kind::Segment, &node.group()), json!([[node.segment(8), foreign]]));
    assert!(node.disk.lose_file(&node.segment(5)));
    let gap = "it starts after entry 7; the previous segment ends with entry 4";
    assert_eq!(node.damage(Kind::Segment, &node.group()), json!([[node.segment(8), gap]]));
}

#[test]
fn a_lost_newest_segment_is_damage_if_the_journal_says_that_it_was_synced() {
    let synced = "the WAL records entries through 8 as synced, but the last one here is 7";
    for recorded in [7, 8] {
        let node = Stopped::new("newest", "data", recorded);
        assert!(node.disk.lose_file(&node.segment(8)));
        let expected = if recorded == 8 { json!([[node.segment(5), synced]]) } else { json!([]) };
        assert_eq!(node.damage(Kind::Segment, &node.group()), expected);
        assert_eq!(node.damage(Kind::Segment, &node.segment(5)), json!([]), "one file tells nothing of the next");
    }
}

#[test]
fn a_torn_end_is_damage_in_a_sealed_segment_and_where_the_journal_says_that_it_was_synced() {
    let synced = "the WAL records entries through 10 as synced, but the last one here is 9";
    for recorded in [9, 10] {
        let node = Stopped::new("torn", "data", recorded);
        node.tear(&node.segment(8));
        let expected = if recorded == 10 { json!([[node.segment(8), synced]]) } else { json!([]) };
        assert_eq!(node.damage(Kind::Segment, &node.group()), expected);

        now(node.disk.remove_dir_all(&node.journal())).unwrap();
        assert_eq!(node.damage(Kind::Segment, &node.group()), json!([]));
        assert_eq!(node.lines(Kind::Segment, &node.group(), "torn", &[]), json!([[]]), "the WAL is needed to decide");
        assert!(node.disk.zero_block(&node.segment(8), 328, 112));
        assert_eq!(node.lines(Kind::Segment, &node.group(), "torn", &[]), json!([]), "zeros are no trace of a write");
        node.tear(&node.segment(2));
        let sealed = json!([node.segment(2), "a sealed segment has data after its last frame"]);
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
    assert_eq!(node.damage(Kind::Journal, &node.journal()), json!([]));
    assert!(node.disk.flip(&older, last + 20, 1));
    let synced = format!("WAL batches through position {end} were synced");
    assert_eq!(node.damage(Kind::Journal, &node.journal()), json!([[older, synced]]));
}

#[test]
fn a_segment_reads_the_same_for_people_and_for_programs() {
    let node = Stopped::new("segment-lines", "data", 10);
    let (texts, json, _) = node.whole(Kind::Segment, &node.group());
    let first =
        "DATA/groups/3/00000000000000000002.seg: group 3 after index 1 term 1 offset 0, the log's first; 440 bytes, \
     3 frames, last index 4, tail 6, nothing after them; index file: good";
    let last =
        "DATA/groups/3/00000000000000000008.seg: group 3 after index 7 term 2 offset 12; 65976 bytes, 3 frames, last \
     index 10, tail 18, zeros from 440 on; index file: none";
    let frame = "         216  index 3 term 2 time 30, 112 bytes: offsets 2..4";
    assert_eq!([&texts[1], &texts[3], &texts[11]], [frame, first, last]);

    let link =
        |before, index: u64| chain_next(before, LogIndex(index), Term(2), Offset(2 * index - 4), digest(b"data"));
    let hash = |through| (2..=through).fold(Base::default().chain, link).to_string();
    let frame = json!({
        "what": "frame", "position": 216, "bytes": 112, "index": 3, "term": 2, "kind": "commands", "timestamp": 30,
        "hash": hash(3), "commands": ["offsets 2..4"],
    });
    let second = json!({
        "what": "segment", "file": node.segment(5), "bytes": 440, "frames": 3, "last_index": 7, "tail": 12, "index_file": true,
        "header": {"group": 3, "starts_log": false, "index": 4, "term": 2, "offset": 6, "hash": hash(4)},
    });
    assert_eq!((&json[1], &json[7], &json[11]["index_file"]), (&frame, &second, &json!(false)));
}

#[test]
fn every_kind_of_entry_and_every_result_of_one_is_listed() {
    let node = Stopped::new("kinds", "data", 10);
    let base = Base { index: LogIndex(10), term: Term(2), tail: Offset(18), ..Base::default() };
    let opened = Segments::open(Arc::new(node.disk.clone()), node.group(), SegmentsOptions::of(GROUP), &base);
    let mut segments = now(opened).unwrap();
    let item = |offset| Item { result: CommandResult::Appended { offset: Offset(offset), count: 1 }, batch_at: None };
    let entries =
        [(EntryKind::Empty, vec![]), (EntryKind::ConfChange, vec![]), (EntryKind::Commands, vec![item(18), item(19)])];
    for (index, (kind, items)) in (11..).map(LogIndex).zip(entries) {
        let (term, timestamp, chain) = (base.term, TimestampMs(100), base.chain);
        segments.append(Frame { index, term, kind, timestamp, chain, items, data: "".into() });
    }
    let flush = segments.begin_flush(true).unwrap();
    segments.finish_flush(now(flush.run())).unwrap();
    let (texts, json, _) = node.whole(Kind::Segment, &node.segment(8));
    let listed =
        [3, 4, 5].map(|at| json!([texts[at].split_once(": ").unwrap().1, json[at]["kind"], json[at]["commands"]]));
    let expected = [
        json!(["a leader's first entry", "empty", []]),
        json!(["a change of members", "conf_change", []]),
        json!(["offsets 18..19; offsets 19..20", "commands", ["offsets 18..19", "offsets 19..20"]]),
    ];
    assert_eq!(listed, expected);
}

#[test]
fn all_damage_of_segments_is_listed_and_the_first_is_returned() {
    let node = Stopped::new("first", "data", 10);
    assert!(node.disk.flip(&node.segment(2), 216 + 110, 1));
    assert!(node.disk.zero_block(&node.segment(5), 328, 112) && node.disk.zero_block(&node.segment(8), 104, 336));
    let (texts, _, first) = node.whole(Kind::Segment, &node.group());
    let damage = |first: u64, what| format!("DATA/groups/3/{first:020}.seg is damaged at position {what}");
    let expected = [
        damage(2, "216: the frame data's checksum does not match"),
        damage(2, "328: entry 4 of term 2 does not follow entry 2"),
        damage(5, "328: a sealed segment has data after its last frame"),
        damage(8, "0: it starts after entry 7; the previous segment ends with entry 6"),
        damage(8, "104: the WAL records entries through 10 as synced, but the last one here is 7"),
    ];
    assert_eq!(Vec::from_iter(texts.iter().filter_map(|text| text.strip_prefix("! "))), expected);
    assert_eq!(first.as_ref(), expected.first());
}

#[test]
fn a_base_counts_against_a_segment_also_once_it_is_restated() {
    let node = Stopped::new("restated", "data", 10);
    let (mut journal, _) = now(Journal::open(Arc::new(node.disk.clone()), node.journal(), small_files())).unwrap();
    while now(journal.idle()).unwrap() != IdleProgress::Done {}
    let kinds = node.lines(Kind::Journal, &node.journal(), "frame", &["/kind", "/vote"]);
    let expected = [json!(["restated base", null]), json!(["restated hard state", 6]), json!(["restated entry", null])];
    assert_eq!(kinds.as_array().unwrap()[..3], expected);
    node.tear(&node.segment(8));
    assert_eq!(node.lines(Kind::Segment, &node.group(), "damage", &["/position"]), json!([[328]]));
}

#[test]
fn a_journal_reads_the_same_for_people_and_for_programs() {
    let node = Stopped::new("journal-lines", "data", 9);
    let file = node.journal().join("journal-000001");
    let (texts, json, _) = node.whole(Kind::Journal, &file);
    let incarnation = Incarnation([7; 16]).to_string();
    let expected = [
        &*format!("journal of node 5, incarnation {incarnation}: 2 files in use, synced at least through epoch 1 position 5632"),
        "DATA/journal/journal-000001: epoch 1, in use, 65536 bytes; 2 WAL batches through position 5632, \
         nothing after them",
        "        4096  WAL batch 1: 512 bytes, 1 frames; synced through epoch 0 position 0",
        "        4160    checkpoint complete  group 0  index 0 term 0, 0 bytes",
        "        4608  WAL batch 2: 1024 bytes, 5 frames; synced through epoch 1 position 4608",
        "        4672    base                 group 3  index 9 term 2, 72 bytes",
        "        4800    entry                group 3  index 10 term 2, 4 bytes",
        "        4860    hard state           group 3  term 4 vote 6 commit 9",
        "        4916    base                 group 4  index 99 term 2, 72 bytes",
        "        5120    hard state, copy     group 3  term 4 vote 6 commit 9",
    ];
    assert_eq!(texts, expected);
    let synced = |position| json!({"epoch": 1, "position": position});
    let expected = [
        json!({"what": "journal", "node": 5, "incarnation": incarnation, "files": 2, "synced": synced(5_632)}),
        json!({"what": "file", "file": file, "epoch": 1, "in_use": true, "bytes": 65_536, "rounds": 2, "end": 5_632, "torn": false}),
        json!({"what": "round", "position": 4_608, "sequence": 2, "bytes": 1_024, "synced": synced(4_608)}),
        json!({"what": "frame", "position": 4_800, "kind": "entry", "group": 3, "index": 10, "term": 2, "vote": null, "bytes": 4}),
    ];
    assert_eq!([0, 1, 4, 6].map(|at| json[at].clone()), expected);
}

#[test]
fn a_torn_end_of_a_journal_is_shown_and_is_no_damage_until_a_mark_lies_behind_it() {
    let node = Stopped::new("journal-torn", "data", 9);
    let (mut journal, _) = now(Journal::open(Arc::new(node.disk.clone()), node.journal(), small_files())).unwrap();
    for group in [7, 8] {
        let removal = GroupWrite { group: GroupId(group), removed: true, ..GroupWrite::default() };
        now(journal.write_group_commit(vec![removal])).unwrap();
    }
    let file = node.journal().join("journal-000003");
    let last = node.lines(Kind::Journal, &file, "round", &["/position"])[1][0].as_u64().unwrap();
    assert!(node.disk.flip(&file, last + 70, 1));
    assert_eq!(node.lines(Kind::Journal, &file, "file", &["/torn", "/end"]), json!([[true, last]]));
    assert_eq!(now(journal_damage(&node.disk, &node.journal())), Ok(Vec::new()));

    now(journal.idle_step()).unwrap();
    let (frame, end) = (last + 64, last + 512);
    assert_eq!(node.lines(Kind::Journal, &file, "journal", &["/synced/position"]), json!([[end]]));
    let what =
        format!("there is no valid frame header at position {frame}; WAL batches through position {end} were synced");
    assert_eq!(now(journal_damage(&node.disk, &node.journal())), Ok(vec![FileDamage { file, position: last, what }]));
}

#[test]
fn a_journal_file_of_an_earlier_life_is_damage_and_so_is_each_that_is_missing() {
    let node = Stopped::new("lives", "data", 9);
    let [first, second] = ["journal-000001", "journal-000002"].map(|name| node.journal().join(name));
    let (incarnation, node_id) = (Incarnation([7; 16]), NodeId(5));
    let header = FileHeader { incarnation, node_id, epoch: 1, slot: 2, bytes: 64 << 10 }.encode_block();
    now(now(node.disk.open(&second, OpenMode::Existing, Lane::Bulk)).unwrap().write_at(0, vec![header])).unwrap();
    let stale = "the file's epoch is not the one that the WAL expects";
    assert_eq!(node.damage(Kind::Journal, &node.journal()), json!([[second, stale]]));
    assert!(node.disk.lose_file(&second));
    let missing = "the file is missing";
    assert_eq!(node.damage(Kind::Journal, &node.journal()), json!([[second, missing]]));
    assert!(node.disk.lose_file(&first));
    assert_eq!(node.damage(Kind::Journal, &node.journal()), json!([[first, missing], [second, missing]]));
}

#[test]
fn a_folder_without_such_files_is_refused_with_the_one_to_name() {
    let node = Stopped::new("none", "data", 9);
    let refused = |kind, dir: &Path| now(report(&node.disk, kind, dir, &mut |_| {})).unwrap_err();
    let (group, journal) = (node.group(), node.journal());
    let no_journal = "contains no journal; specify the `journal` subdirectory of a node's data directory";
    let no_segments =
        "contains no segments; specify a directory under `groups` in a node's data directory, or a .seg file";
    assert_eq!(refused(Kind::Journal, &group), format!("{} {no_journal}", group.display()));
    assert_eq!(refused(Kind::Segment, &journal), format!("{} {no_segments}", journal.display()));
    assert!(refused(Kind::Journal, Path::new("journal-000001")).starts_with("cannot list .:"), "a bare name lies here");
}

#[test]
fn a_journal_without_an_identity_is_damage_and_its_files_prove_nothing_against_a_segment() {
    let node = Stopped::new("nameless", "data", 10);
    let [first, second] = ["identity-1", "identity-2"].map(|name| node.journal().join(name));
    assert!(node.disk.lose_file(&first) && node.disk.lose_file(&second));
    let nameless = "neither copy of the WAL's identity is intact";
    assert_eq!(node.damage(Kind::Journal, &node.journal()), json!([[first, nameless]]));
    let (texts, ..) = node.whole(Kind::Journal, &node.journal().join("journal-000002"));
    let unused =
        "DATA/journal/journal-000002: epoch 2, not in use, 2162688 bytes; 0 WAL batches through position 4096, \
         nothing after them";
    assert_eq!(texts[1..], [unused]);
    node.tear(&node.segment(8));
    assert_eq!(node.damage(Kind::Segment, &node.group()), json!([]));
}

#[test]
fn the_newest_base_of_a_group_counts_against_its_segment() {
    let node = Stopped::new("bases", "data", 8);
    let (mut journal, _) = now(Journal::open(Arc::new(node.disk.clone()), node.journal(), small_files())).unwrap();
    let moved = |index| GroupWrite::of_base(GROUP, Base { index: LogIndex(index), ..Base::default() });
    now(journal.write_group_commit(vec![moved(9), moved(10)])).unwrap();
    node.tear(&node.segment(8));
    let synced = "the WAL records entries through 10 as synced, but the last one here is 9";
    assert_eq!(node.damage(Kind::Segment, &node.group()), json!([[node.segment(8), synced]]));
}
