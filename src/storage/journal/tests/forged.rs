//! Bytes that are put together by hand: their checksums hold, and they do not fit what lies around them.

use super::damage::damage_in;
use super::*;
use crate::disk::replace_file;
use crate::journal::files::{FileEntry, IdentityFile, Marks};
use crate::journal::format::{Boundary, FileHeader, FrameDraft, FrameKind, GroupCommitBuilder, GroupCommitPlace, Salt};
use crate::journal::frames::{base_draft, entry_draft, hard_state_draft};
use crate::journal::groups::StoredBase;
use crate::journal::inspect::FileStatus;
use crate::journal::scan::{scan_file, Defect, FileScan};
use std::borrow::Cow;
use std::path::Path;

/// The first sectors of a file that hold group commits.
const A: u64 = 4_096;
const B: u64 = 4_608;
const C: u64 = 5_120;
const D: u64 = 5_632;

/// What a group commit says: its number, and epoch and position of its boundary.
type Says = (u64, u64, u64);
/// Stands for a sector of zeros.
const HOLE: Says = (0, 0, 0);

fn salt(epoch: u64) -> Salt {
    Salt::new(owner().incarnation, epoch)
}

fn encoded(salt: Salt, epoch: u64, position: u64, says: Says, frames: &[FrameDraft<'_>]) -> Vec<u8> {
    if says == HOLE {
        return vec![0; 512];
    }
    let (sequence, boundary) = (says.0, Boundary { epoch: says.1, position: says.2 });
    let place = GroupCommitPlace { salt, epoch, position, sequence, boundary };
    let mut builder = GroupCommitBuilder::new(place, Default::default());
    frames.iter().for_each(|frame| builder.push(frame));
    builder.finish().0.concat()
}

/// A group commit for the file of epoch 3, with a frame for each of these lengths.
fn forged(epoch: u64, position: u64, says: Says, lens: &[usize]) -> Vec<u8> {
    let bare = || FrameDraft::bare(FrameKind::Entry, GroupId(6));
    let frames = lens.iter().map(|len| FrameDraft { payload: Cow::Owned(vec![1; *len].into()), ..bare() });
    encoded(salt(3), epoch, position, says, &Vec::from_iter(frames))
}

/// Scans the file of epoch 3, which has these bytes behind group commit 7.
fn scanned(rest: &[u8]) -> FileScan {
    scan_file(salt(3), 3, &[&[0; A as usize][..], &forged(3, A, (7, 2, D), &[]), rest].concat().into())
}

#[test]
fn a_scan_ends_at_a_group_commit_that_is_not_the_next_one_or_not_what_its_header_says() {
    let next = |lens: &[usize]| forged(3, B, (8, 3, B), lens);
    let spliced = |header: Vec<u8>, body: Vec<u8>| [&header[..64], &body[64..]].concat();
    let ninth = forged(3, B, (9, 3, C), &[0]);
    let cases = [
        (forged(4, B, (9, 3, B), &[]), 0, "the WAL batch is left over from another use of the file", None),
        (ninth.clone(), 0, "the WAL batch is out of sequence", Some(9)),
        (forged(3, B, (8, 3, A), &[]), 0, "the WAL batch's synced position is not the end of its predecessor", Some(8)),
        (next(&[393])[..1_023].to_vec(), 0, "the WAL batch is longer than the file", Some(8)),
        (spliced(next(&[0]), ninth), 64, "the frame is part of another WAL batch", Some(8)),
        (spliced(next(&[0, 0]), next(&[56])), 64, "the WAL batch's frame count does not match its header", Some(8)),
        ([&next(&[0])[..511], &[1]].concat(), 120, "the WAL batch is not padded with zeros", Some(8)),
        (spliced(vec![0; 64], next(&[0])), 0, "there is no valid WAL batch header", Some(8)),
        ([&[0; 200][..], &[8], &[0; 200]].concat(), 0, "there is no valid WAL batch header", None),
        (vec![0; 64], 0, "there is no valid WAL batch header", None),
    ];
    for (bytes, at, reason, torn) in cases {
        let scan = scanned(&bytes);
        let defect = Some(Defect { position: B + at, reason, group: None });
        assert_eq!((scan.end, scan.defect, scan.torn, scan.proof), (B, defect, torn, None));
    }
    let longer = Defect { position: B + 64, reason: "the frame is longer than its WAL batch", group: Some(GroupId(6)) };
    assert_eq!(scanned(&spliced(next(&[9]), next(&[10]))).defect, Some(longer));
    let full = scanned(&[next(&[392]), vec![0; 63]].concat());
    assert_eq!((full.group_commits.len(), full.end, full.defect), (2, C, None));
}

#[test]
fn only_a_later_header_of_this_life_with_a_boundary_behind_a_bad_spot_proves_rot() {
    for (epoch, says, proves) in [
        (3, (9, 3, C), true),
        (3, (8, 3, C), false),
        (4, (9, 3, C), false),
        (3, (9, 2, C), false),
        (3, (9, 3, B), false),
    ] {
        let scan = scanned(&[&[0; 512][..], &forged(epoch, C, says, &[])[..64]].concat());
        assert_eq!(scan.proof, proves.then_some(Boundary { epoch: 3, position: C }), "{epoch} {says:?}");
    }
    for (first, second) in [(C, D), (D, C)] {
        let two = [vec![0; 512], forged(3, C, (9, 3, first), &[]), forged(3, D, (10, 3, second), &[])];
        assert_eq!(scanned(&two.concat()).proof, Some(Boundary { epoch: 3, position: D }), "the highest");
    }
}

fn file(slot: u64) -> PathBuf {
    PathBuf::from(format!("/j/journal-{slot:06}"))
}

fn header(epoch: u64) -> FileHeader {
    FileHeader { incarnation: owner().incarnation, node_id: NodeId(1), epoch, slot: epoch, bytes: 8_192 }
}

/// A journal of these files, from epoch 1 on. `frames` are those of each group commit in the file of an epoch.
fn journal_of<'a>(files: &[&[Says]], frames: impl Fn(u64) -> Vec<FrameDraft<'a>>) -> SimDisk {
    let (disk, dir) = (SimDisk::new(), Path::new("/j"));
    let mut identity = IdentityFile { owner: owner(), ..IdentityFile::default() };
    now(disk.create_dir_all(dir)).expect("created");
    for (epoch, group_commits) in (1..).zip(files) {
        let mut bytes = header(epoch).encode_block().to_vec();
        for says in *group_commits {
            bytes.extend(encoded(salt(epoch), epoch, bytes.len() as u64, *says, &frames(epoch)));
        }
        bytes.resize(8_192, 0);
        now(replace_file(&disk, &file(epoch), bytes.into())).expect("written");
        identity.files.push(FileEntry { slot: epoch, epoch, bytes: 8_192 });
    }
    now(Marks::create(&disk, dir, owner(), Boundary::default())).expect("written");
    now(identity.write(&disk, dir)).expect("written");
    disk
}

fn complete() -> FrameDraft<'static> {
    FrameDraft::bare(FrameKind::CheckpointComplete, GroupId(0))
}

const FIRST: Says = (1, 0, 0);
const SECOND: Says = (2, 1, B);

#[test]
fn what_lies_behind_the_place_that_the_next_file_continues_is_void_and_so_is_a_file_that_it_passes_over() {
    let cases: [(&[&[Says]], u64); 5] = [
        (&[&[FIRST, SECOND], &[(3, 1, C)]], 3),
        (&[&[FIRST, SECOND], &[SECOND]], 2),
        (&[&[FIRST, HOLE, (3, 1, C)], &[SECOND]], 2),
        (&[&[FIRST], &[], &[SECOND], &[]], 2),
        (&[&[FIRST], &[HOLE, (3, 2, B)], &[SECOND]], 2),
    ];
    for (files, group_commits) in cases {
        let (_, recovered) = open(&journal_of(files, |_| vec![complete()]));
        assert_eq!((recovered.group_commits, recovered.cut), (group_commits, None), "{files:?}");
    }
}

#[test]
fn files_that_do_not_continue_one_another_are_damage() {
    let cases: [(&[&[Says]], u64, u64, &str); 8] = [
        (&[&[FIRST, SECOND], &[(4, 1, C)]], 1, C, "WAL batch 4 of a later file does not follow at position 5120"),
        (&[&[FIRST, SECOND], &[(3, 1, 5_000)]], 1, C, "WAL batch 3 of a later file does not follow at position 5000"),
        (&[&[FIRST], &[(3, 1, C)]], 1, B, "a later file records it as synced through position 5120"),
        (&[&[FIRST], &[], &[(3, 2, B)]], 2, A, "a later file records it as synced through position 4608"),
        (
            &[&[FIRST, HOLE, (3, 1, C)], &[(4, 1, D)]],
            1,
            B,
            "a later WAL batch records it as synced through position 5120",
        ),
        (
            &[&[FIRST], &[SECOND], &[SECOND]],
            2,
            B,
            "it contains WAL batches, but a later file continues epoch 1 instead",
        ),
        (&[&[], &[FIRST]], 1, A, "its checkpoint is missing"),
        (&[&[]], 1, A, "its checkpoint is missing"),
    ];
    for (files, slot, position, reason) in cases {
        let damage = damage_in(&journal_of(files, |_| vec![complete()]));
        let reason = format!("there is no valid WAL batch header; {reason}");
        assert_eq!((damage.file, damage.position, damage.reason), (file(slot), position, reason));
    }
    let empty = damage_in(&journal_of(&[], |_| Vec::new()));
    assert_eq!(empty.to_string(), "/j is damaged at position 0: the WAL's identity lists no file");
}

#[test]
fn a_later_checkpoint_does_not_make_up_for_that_of_the_first_file() {
    let disk = journal_of(&[&[FIRST, SECOND], &[SECOND]], |epoch| Vec::from_iter((epoch == 2).then(complete)));
    let reason = "the checkpoint that replay must start from is incomplete";
    assert_eq!(damage_in(&disk).to_string(), format!("/j/journal-000001 is damaged at position 4608: {reason}"));
}

fn base_frame(kind: FrameKind, generation: u32, index: u64) -> FrameDraft<'static> {
    base_draft(kind, (GroupId(6), generation), &StoredBase { base: base(index), file: None }, 0)
}

#[test]
fn a_base_brings_a_removed_group_back_only_under_a_later_generation() {
    for (generation, returns) in [(1, false), (2, false), (3, true)] {
        let removal = FrameDraft { extra: 2, ..FrameDraft::bare(FrameKind::Removed, GroupId(6)) };
        let frames = vec![removal, base_frame(FrameKind::Base, generation, 1), complete()];
        let (_, recovered) = open(&journal_of(&[&[FIRST]], |_| frames.clone()));
        assert_eq!((recovered.groups.len() == 1, recovered.removed.is_empty()), (returns, returns), "{generation}");
    }
}

#[test]
fn only_the_checkpoint_of_the_first_file_is_replayed() {
    let entries = [entry(2, "first"), entry(3, "second")];
    let hard_state = |epoch| HardState { term: 4 + epoch, vote: 9, commit: epoch };
    let restated = |epoch| {
        vec![
            base_frame(FrameKind::RestatedBase, 3, epoch),
            hard_state_draft(FrameKind::RestatedHardState, GroupId(6), &hard_state(epoch)),
            entry_draft(FrameKind::RestatedEntry, GroupId(6), &entries[epoch as usize - 1]),
            complete(),
        ]
    };
    let group = open(&journal_of(&[&[FIRST], &[SECOND]], restated)).1.groups.remove(&GroupId(6)).expect("it is known");
    assert_eq!((group.generation, group.base, group.hard_state), (3, base(1), hard_state(1)));
    assert_eq!(group.entries, entries[..1]);
}

#[test]
fn a_file_whose_header_is_not_the_one_that_the_identity_names_is_damage() {
    let block = |header: FileHeader| header.encode_block().to_vec();
    let changed = |at: usize| {
        let mut block = block(header(1));
        block[at] ^= 2;
        block
    };
    let (ours, other) = (owner().incarnation, Incarnation([8; 16]));
    let foreign = format!("the file belongs to directory id {other}, not {ours}");
    for (mut bytes, reason) in [
        (block(FileHeader { incarnation: other, ..header(1) }), &*foreign),
        (
            block(FileHeader { epoch: 5, ..header(1) }),
            "the file is stale: its epoch is 5; the WAL's identity file expects 1",
        ),
        (
            block(FileHeader { slot: 5, ..header(1) }),
            "the file is stale: its epoch is 1; the WAL's identity file expects 1",
        ),
        (
            block(FileHeader { bytes: 4_096, ..header(1) }),
            "the file is stale: its epoch is 1; the WAL's identity file expects 1",
        ),
        (changed(7), "the file does not start with a WAL header"),
        (changed(63), "the file header fails its checksum"),
        (resealed(changed(8), 64), "the file header has an unsupported version"),
        (changed(4_095), "the block after the file header is not empty"),
    ] {
        let disk = journal_of(&[&[FIRST]], |_| vec![complete()]);
        bytes.resize(8_192, 0);
        now(replace_file(&disk, &file(1), bytes.into())).expect("written");
        assert_eq!(damage_in(&disk).to_string(), format!("/j/journal-000001 is damaged at position 0: {reason}"));
    }
}

/// A file header or an identity, with the checksum that fits its first `len` bytes.
fn resealed(mut bytes: Vec<u8>, len: usize) -> Vec<u8> {
    bytes[12..16].fill(0);
    let sum = crc32c::crc32c(&bytes[..len]);
    bytes[12..16].copy_from_slice(&sum.to_le_bytes());
    bytes
}

#[test]
fn an_identity_needs_its_magic_its_version_and_as_many_files_as_it_says_within_their_bound() {
    let of =
        |count| IdentityFile { files: vec![FileEntry { slot: 1, epoch: 2, bytes: 3 }; count], ..Default::default() };
    for count in [0, 4_096, 4_097] {
        assert_eq!(IdentityFile::decode(&of(count).encode()), (count <= 4_096).then(|| of(count)), "{count}");
    }
    for at in [0, 8, 36] {
        let mut bytes = of(1).encode().to_vec();
        bytes[at] ^= 2;
        assert_eq!(IdentityFile::decode(&resealed(bytes, 88)), None, "{at}");
    }
}

#[test]
fn a_mark_needs_its_magic_and_a_file_that_is_gone_is_named() {
    let (disk, marks) = (journal_of(&[&[FIRST]], |_| vec![complete()]), Path::new("/j/marks"));
    assert!(disk.flip(marks, 0, 1) && disk.flip(marks, 4_096, 1));
    assert_eq!(damage_in(&disk).reason, "neither copy of the sync marker is intact");
    for gone in [marks, &file(1)] {
        let disk = journal_of(&[&[FIRST]], |_| vec![complete()]);
        assert!(disk.lose_file(gone));
        let expected = format!("{} is damaged at position 0: the file is missing", gone.display());
        assert_eq!(damage_in(&disk).to_string(), expected);
    }
}

#[test]
fn files_are_inspected_in_the_order_of_their_epochs_and_against_the_highest_proof() {
    let disk = journal_of(&[&[FIRST, HOLE, (3, 1, C)], &[], &[]], |_| vec![complete()]);
    let recycled = FileHeader { slot: 2, ..header(4) }.encode_block();
    now(replace_file(&disk, &file(2), recycled)).expect("written");
    let mut found = now(inspect(&disk, Path::new("/j"))).expect("inspected");
    assert_eq!(found.files, [1, 3, 2].map(file));
    let named = [1, 2, 3].map(|slot| now(found.read_file(&disk, &file(slot))).expect("read").named);
    assert_eq!(named, [true, false, true]);

    let synced = Boundary { epoch: 1, position: D };
    found.marked = Some(synced);
    let reason = "there is no valid WAL batch header at position 4608".into();
    assert_eq!(now(found.read_file(&disk, &file(1))).expect("read").status, FileStatus::Damaged { reason, synced });
}

#[test]
fn a_file_without_a_valid_header_is_inspected_first_and_is_not_in_use() {
    let disk = journal_of(&[&[FIRST], &[]], |_| vec![complete()]);
    now(replace_file(&disk, &file(2), vec![0; 4_095].into())).expect("written");
    let found = now(inspect(&disk, Path::new("/j"))).expect("inspected");
    let read = now(found.read_file(&disk, &found.files[0])).expect("read");
    assert_eq!((read.path, read.named, read.end, read.status), (file(2), false, 0, FileStatus::Unreadable));
    assert_eq!(read.header, Err("the file is shorter than its header"));
}

#[test]
fn a_restated_entry_keeps_the_live_ones_above_it() {
    let entries = [entry(2, "restated"), entry(3, "live")];
    let frames = vec![
        base_frame(FrameKind::RestatedBase, 1, 1),
        entry_draft(FrameKind::Entry, GroupId(6), &entries[1]),
        entry_draft(FrameKind::RestatedEntry, GroupId(6), &entries[0]),
        complete(),
    ];
    assert_eq!(open(&journal_of(&[&[FIRST]], |_| frames.clone())).1.groups[&GroupId(6)].entries, entries);
}

/// In the new file they would pass for a part of its own checkpoint.
#[test]
fn restating_frames_of_an_unproven_group_commit_are_not_written_again() {
    let disk = journal_of(&[&[FIRST, SECOND]], |_| vec![base_frame(FrameKind::Base, 1, 1), complete()]);
    drop(open(&disk));
    let found = now(inspect(&disk, Path::new("/j"))).expect("inspected");
    let repeated = now(found.read_file(&disk, &file(2))).expect("read").group_commits.remove(0);
    assert_eq!(Vec::from_iter(repeated.frames.iter().map(|frame| frame.header.kind)), [FrameKind::Base]);
}

#[test]
fn a_start_drops_a_file_that_was_passed_over_and_reports_the_newest_torn_end() {
    let disk = journal_of(&[&[FIRST], &[], &[SECOND, (3, 3, B), (9, 3, C)], &[(4, 3, C)]], |_| vec![complete()]);
    assert!(disk.flip(&file(4), A + 70, 1));
    let (journal, recovered) = open(&disk);
    assert_eq!(Vec::from_iter(journal.identity.files.iter().map(|file| file.epoch)), [1, 3, 5]);
    assert_eq!(recovered.cut.map(|cut| (cut.file, cut.sequence)), Some((file(4), 4)));
}
