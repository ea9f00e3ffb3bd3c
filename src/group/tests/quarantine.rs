//! Milestones, verdicts on disk, and the segments that a condemned replica leaves.

use super::lone::*;
use crate::digests::{is_milestone, Round, Rounds, StateDigest};
use crate::quarantine::{diverged_in, DivergenceKind, DivergenceMarker, Quarantine};
use balsa_common::ids::{Digest, GroupId, LogIndex, TimestampMs};
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk, Survival};
use balsa_storage::disk::{replace_file, Disk};
use balsa_storage::journal::RecoveredGroup;
use futures::FutureExt;
use raft::eraftpb::Entry;
use std::future::Future;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("the simulated disk answers at once")
}

fn evidence(disk: &SimDisk) -> Quarantine {
    Quarantine::beside(&(Arc::new(disk.clone()) as Arc<dyn Disk>), Path::new("/data/groups"))
}

fn record(disk: &SimDisk, group: u64, generation: u32, kind: DivergenceKind) -> std::io::Result<()> {
    let verdict = DivergenceMarker { kind, index: LogIndex(9), digests: String::new() };
    now(evidence(disk).record((GroupId(group), generation), Some(&verdict)))
}

/// A replica leaves a directory with a segment in it. Returns where that lies afterwards, if it is evidence.
fn leave(disk: &SimDisk, name: &str) -> Option<PathBuf> {
    let dir = Path::new("/data/groups").join(name);
    now(disk.create_dir_all(&dir)).unwrap();
    now(replace_file(disk, &dir.join("2.seg"), "records".into())).unwrap();
    now(evidence(disk).take(&dir)).unwrap()
}

fn segments(disk: &SimDisk) -> Vec<String> {
    disk.files().iter().map(|path| path.display().to_string()).filter(|path| path.ends_with(".seg")).collect()
}

#[test]
fn of_each_group_the_segments_of_the_last_replica_with_a_verdict_are_kept() {
    let disk = SimDisk::new();
    assert_eq!(leave(&disk, "6"), None);
    for (group, generation, name) in [(7, 1, "7"), (8, 1, "8"), (7, 2, "7.2")] {
        record(&disk, group, generation, DivergenceKind::Condemned).unwrap();
        assert_eq!(leave(&disk, name), Some(Path::new("/data/evidence").join(name)));
    }
    assert!(now(disk.list(Path::new("/data/groups/7.2"))).is_err());
    now(evidence(&disk).take(Path::new("/data/groups/7.2"))).unwrap();
    let kept = ["/data/evidence/7.2/2.seg", "/data/evidence/8/2.seg", "/data/groups/6/2.seg"];
    assert_eq!(segments(&disk), kept, "also when a crash has it done twice");
    assert!(segments(&disk.crash_with(&mut |_| Survival::Lost)).contains(&kept[0].to_owned()));
}

#[test]
fn a_verdict_replaces_the_one_before_or_fails() {
    let disk = SimDisk::new();
    [7, 8].into_iter().for_each(|group| record(&disk, group, 1, DivergenceKind::Disputed).unwrap());
    let effect = FaultEffect::Fail(ErrorKind::PermissionDenied);
    disk.inject(Fault { kind: OperationKind::Remove, path_contains: ".disputed".into(), skip: 0, effect });
    assert!(record(&disk, 7, 1, DivergenceKind::Condemned).is_err());
    assert_eq!(Vec::from_iter(now(diverged_in(&disk, Path::new("/data"))).into_keys()), [(GroupId(7), 1)]);
}

#[test]
fn only_a_state_that_voters_share_and_that_the_group_has_made_is_compared() {
    let has_milestone = |recovered| Lone::open(options(), recovered).unwrap().replica.milestone_now().is_some();
    let founding = RecoveredGroup { base: base(1, voters(&[1, 2])), ..RecoveredGroup::default() };
    assert_eq!(
        [recovered(voters(&[1, 2])), recovered(voters(&[1])), founding].map(has_milestone),
        [true, false, false]
    );
}

#[test]
fn a_replica_keeps_the_first_milestone_that_it_passes() {
    let mut lone = Lone::follower();
    let stamped = |(index, time)| Entry { index, ..command(time, "trim 0") };
    lone.step(append([(6, 1), (7, 20_000), (8, 40_000)].map(stamped).into(), 8));
    assert_eq!(lone.replica.milestone.map(|milestone| milestone.index), Some(LogIndex(7)));
}

#[test]
fn a_round_is_in_doubt_once_a_voter_differs_and_says_who_has_what() {
    let mut round = Round::new(id(1), LogIndex(9), Digest([1; 32]), &[1, 2, 3].map(id));
    assert!(!round.is_in_doubt());
    round.hear(id(2), Digest([2; 32]));
    assert!(round.is_in_doubt());
    assert_eq!(round.describe(id(1)), "010101010101 on node 1, 020202020202 on node 2");
}

#[test]
fn the_last_four_rounds_are_remembered() {
    let mut rounds = Rounds::default();
    (1..=6).for_each(|index| rounds.add(Round::new(id(1), LogIndex(index), Digest::default(), &[])));
    assert_eq!([2, 3].map(|index| rounds.at(LogIndex(index)).is_some()), [false, true]);
}

#[test]
fn a_verdict_and_a_digest_come_back_with_each_of_their_fields() {
    let (disk, digests) = (SimDisk::new(), "0a on node 1, 0b on node 2".to_owned());
    let verdict = DivergenceMarker { kind: DivergenceKind::Condemned, index: LogIndex(812), digests };
    now(evidence(&disk).record((GroupId(7), 2), Some(&verdict))).unwrap();
    let text = disk.content(Path::new("/data/evidence/7.2.condemned"));
    assert_eq!(text, Some("entry 812: 0a on node 1, 0b on node 2\n".into()));
    assert_eq!(now(evidence(&disk).verdicts()), [((GroupId(7), 2), verdict)].into());

    for asks in [false, true] {
        let told = StateDigest { from: id(1), to: id(2), index: LogIndex(3), digest: Digest([4; 32]), asks };
        let sent = told.to_wire();
        assert_eq!((sent.from, sent.to, sent.index, sent.asks), (id(1).0, id(2).0, 3, asks));
        assert_eq!(StateDigest::from_wire(&sent), Some(told));
    }
}

/// Programs that choose other entries have nothing to compare.
#[test]
fn all_programs_choose_the_same_milestones() {
    let is_one = |index, ms: u64| is_milestone(GroupId(1), LogIndex(index), TimestampMs(ms - 1), TimestampMs(ms));
    assert_eq!(Vec::from_iter((1..25_000).filter(|ms| is_one(3, *ms))), [2_081, 12_081, 22_081]);
    assert_eq!([131_072, 262_143, 262_144, 524_288].map(|index| is_one(index, 5)), [false, false, true, true]);
}

#[test]
fn a_round_knows_who_votes_in_it() {
    let round = Round::new(id(1), LogIndex(9), Digest([1; 32]), &[id(1), id(2)]);
    assert_eq!([1, 2, 3].map(|node| round.votes(id(node))), [true, true, false]);
}
