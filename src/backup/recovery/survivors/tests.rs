//! Which of several survivors' replicas a recovery goes on with, what its plan says, which directories it refuses, and
//! that none of them runs again.

use super::*;
use balsa_common::ids::TimestampMs;
use balsa_group::quarantine::{DivergenceKind, DivergenceMarker, Quarantine};
use balsa_node::log_copy::copy::Layout;
use balsa_node::stub::stored::{copier, genesis, one_record, segment, write_dir, Held, Log, Logs, KEYS, TERM};
use balsa_state::catalog::RecoveryCommand;
use balsa_state::consumers::ConsumersCommand;
use balsa_storage::disk::sim::{Fault, FaultEffect, OperationKind, SimDisk};
use balsa_storage::journal::{GroupWrite, JournalIdentity, JournalOptions};
use raft::eraftpb::{Entry, HardState};
use std::sync::Arc;

const GROUP: GroupId = GroupId(1);

/// A replica with entries of these terms from index 1 on. The first `based` of them lie in its base.
fn log(terms: &[u64], based: usize) -> RecoveredGroup {
    let term = terms[..based].last().copied().unwrap_or_default();
    let base = Base { index: LogIndex(based as u64), term: Term(term), ..Base::default() };
    let entries = terms.iter().zip(1..).map(|(term, index)| Entry { term: *term, index, ..Entry::default() });
    RecoveredGroup { base, entries: entries.skip(based).collect(), ..RecoveredGroup::default() }
}

/// The best of the replicas of nodes 1 and 2. It is the same whichever directory is named first.
fn best_of(one: &RecoveredGroup, two: &RecoveredGroup) -> (u32, Term) {
    let [forward, backward] = [[(1, one), (2, two)], [(2, two), (1, one)]].map(|order| {
        let mut best = BTreeMap::new();
        order.into_iter().for_each(|(node, stored)| offer(&mut best, GROUP, NodeId(node), stored.clone()));
        (best[&GROUP].node.0, best[&GROUP].term)
    });
    assert_eq!(forward, backward);
    forward
}

#[test]
fn the_replica_counts_that_would_win_an_election() {
    assert_eq!(best_of(&log(&[1, 1, 1, 1], 0), &log(&[1, 2], 0)), (2, Term(2)), "the later term, though it is shorter");
    assert_eq!(best_of(&log(&[1, 2, 2], 0), &log(&[1, 2], 0)), (1, Term(2)), "in one term the longer");
    assert_eq!(best_of(&log(&[1, 1, 1, 1], 0), &log(&[1, 2], 2)), (2, Term(2)), "a base stands for its entries");
}

#[test]
fn the_highest_term_counts_that_any_replica_has_heard_of() {
    let behind = RecoveredGroup { hard_state: HardState { term: 9, ..HardState::default() }, ..log(&[1], 0) };
    assert_eq!(best_of(&behind, &log(&[1, 2], 0)), (2, Term(9)));
}

#[test]
fn a_condemned_replica_lends_the_entries_that_join_the_best_log() {
    let with = |own: RecoveredGroup, condemned: RecoveredGroup| {
        let mut best = Best { others: Vec::new(), node: NodeId(1), stored: own, term: Term(1) };
        best.take_entries(condemned).then_some(best.stored)
    };
    assert_eq!(with(log(&[1, 1, 1], 1), log(&[1, 1], 0)), Some(log(&[1, 1, 1], 1)), "it has nothing further");
    assert_eq!(with(log(&[1, 1, 1], 1), log(&[1, 1, 2, 2], 2)), Some(log(&[1, 1, 2, 2], 1)));
    assert_eq!(with(log(&[1, 1, 1], 2), log(&[1, 1, 2], 0)), Some(log(&[1, 1, 2], 2)));
    assert_eq!(with(log(&[1], 0), log(&[1, 1, 1], 2)), None, "entry 2 is in the condemned state alone");
    assert_eq!(with(log(&[1, 1], 0), log(&[1, 2, 2], 2)), None, "entry 2 is another one");
}

#[test]
fn the_terms_and_the_commit_of_a_condemned_replica_count() {
    for (heard_of, terms, expected) in [(9, &[1][..], (9, 0)), (2, &[1, 7], (7, 1)), (2, &[1, 2], (5, 1))] {
        let mut best = Best { others: Vec::new(), node: NodeId(1), stored: log(&[1], 0), term: Term(5) };
        let hard_state = HardState { term: heard_of, commit: 1, vote: 0 };
        assert!(best.take_entries(RecoveredGroup { hard_state, ..log(terms, 0) }));
        assert_eq!((best.term.0, best.stored.hard_state.commit), expected);
    }
}

#[tokio::test]
async fn every_directory_is_given_up_and_those_are_named_that_can_not_be() {
    let (disk, dirs) = (SimDisk::new(), ["/one", "/two", "/missing", "/four"].map(PathBuf::from));
    let there = [&dirs[0], &dirs[1], &dirs[3]];
    for dir in there {
        disk.create_dir_all(dir).await.unwrap();
    }
    let (catalog, states, logs, head) = Default::default();
    let survivors = Survivors {
        surviving_data: SurvivingData {
            catalog,
            states,
            large_states: BTreeMap::new(),
            logs,
            damage: BTreeMap::new(),
            head,
            absent: Vec::new(),
            time: TimestampMs::ZERO,
            gives_up: true,
        },
        nodes: (1..).map(NodeId).zip(dirs.clone()).collect(),
        has_majority: false,
        endings: Vec::new(),
        _locks: Vec::new(),
    };
    let successor = ClusterId([7; 16]);
    let unmarked: Vec<PathBuf> = survivors.give_up(&disk, successor).await.into_iter().map(|(dir, _)| dir).collect();
    for dir in there {
        let reason = retired::reason(&disk, dir).await;
        assert!(reason.is_some_and(|reason| reason.contains(&successor.to_string())), "{dir:?}");
    }
    assert_eq!(unmarked, [dirs[2].clone()]);
}

async fn plan(disk: &SimDisk, dirs: &[&str]) -> Result<Survivors, RecoveryError> {
    Survivors::read(disk, &Vec::from_iter(dirs.iter().map(PathBuf::from))).await
}

/// The agreed offset and the tail of both partitions of `orders`.
async fn ends(disk: &SimDisk, dirs: &[&str]) -> Vec<(u64, u64)> {
    let endings = plan(disk, dirs).await.unwrap().endings;
    endings[2..].iter().map(|ending| (ending.agreed.0, ending.tail.0)).collect()
}

async fn refusal(disk: &SimDisk, dirs: &[&str]) -> String {
    match plan(disk, dirs).await.map(drop).unwrap_err() {
        RecoveryError::Refused(text) => format!("refused: {text}"),
        RecoveryError::NotFound(text) => format!("not found: {text}"),
        other => format!("failed: {other}"),
    }
}

#[tokio::test]
async fn the_plan_names_all_that_may_be_lost_and_changes_nothing() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    let orders = Held { log: &logs.orders[0], from: 3, based: 4, commit: 5, last: 6 };
    logs.write_node(&disk, 2, &[orders, logs.consumers.in_journal()]).await;
    let contents = || {
        let files = disk.files().into_iter().filter(|file| !file.ends_with(LOCK));
        Vec::from_iter(files.map(|file| (disk.content(&file), file)))
    };
    let (before, survivors) = (contents(), plan(&disk, &["/2"]).await.unwrap());
    assert!(
        survivors.surviving_data.head.contains("surviving data of nodes: 2; declared lost: 1, 3, 4."),
        "{}",
        survivors.surviving_data.head
    );
    assert_eq!(
        Vec::from_iter(survivors.endings.iter().map(ToString::to_string)),
        [
            "committed offsets end at the last known commit, written 1970-01-01 00:00:03 UTC",
            "no key is left",
            "orders/0 ends at offset 4, written 1970-01-01 00:00:40 UTC; from offset 3 on, different records may have been acknowledged; it lacks offsets 0 to 0; consumer group \"billing\" had read to 5, and is rewound",
            "orders/1 has nothing left, and begins at offset 0 again; consumer group \"billing\" had read to 1, and is rewound",
        ]
    );
    assert!(contents() == before);
}

#[tokio::test]
async fn each_log_comes_from_the_directory_that_has_most_of_it_and_half_of_the_voters_are_no_majority() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    let short = |log| Held { log, from: 1, based: 1, commit: 2, last: 2 };
    logs.write_node(&disk, 1, &[logs.orders[0].in_segments(), short(&logs.orders[1]), short(&logs.keys)]).await;
    logs.write_node(&disk, 2, &[short(&logs.orders[0]), logs.orders[1].in_segments(), logs.keys.in_journal()]).await;
    logs.write_node(&disk, 3, &[]).await;
    assert_eq!(ends(&disk, &["/1", "/2"]).await, [(6, 6), (2, 2)]);
    let Survivors { surviving_data, has_majority, .. } = plan(&disk, &["/2", "/1"]).await.unwrap();
    let is_in = |group, dir| surviving_data.logs[&GroupId(group)].files.iter().all(|(path, _)| path.starts_with(dir));
    assert!(is_in(1, "/1") && is_in(2, "/2") && !has_majority);
    assert_eq!(surviving_data.states[&KEYS], Base { term: Term(TERM), ..logs.keys.base(3).clone() });
    assert!(plan(&disk, &["/1", "/2", "/3"]).await.unwrap().has_majority);
}

#[tokio::test]
async fn directories_that_have_committed_different_entries_are_refused_together_and_taken_alone() {
    let logs = Logs::default();
    let mut fork = Log::of_records(GROUP, 2);
    fork.add(99, one_record());
    let lagging = Log::of_records(GROUP, 3);
    for longer in [logs.orders[0].in_journal(), logs.orders[0].in_segments()] {
        for (shorter, is_fork) in [
            (fork.in_journal(), true),
            (fork.in_segments(), true),
            (Held { commit: 4, ..fork.in_journal() }, false),
            (lagging.in_journal(), false),
            (lagging.in_segments(), false),
        ] {
            let disk = SimDisk::new();
            logs.write_node(&disk, 1, &[shorter]).await;
            logs.write_node(&disk, 2, &[longer]).await;
            match is_fork {
                true => assert!(refusal(&disk, &["/2", "/1"]).await.starts_with("refused: /1 and /2 have committed")),
                false => assert_eq!(ends(&disk, &["/2", "/1"]).await[0], (6, 6)),
            }
            assert_eq!(ends(&disk, &["/1"]).await[0].1, 3);
        }
    }
}

/// Large consumer groups, with an entry at each of these seconds from entry 5 on.
fn large_consumers(seconds: &[u64]) -> Log {
    let mut log = Logs::default().consumers;
    seconds.iter().for_each(|second| log.add(*second, ConsumersCommand::RaiseLimit.encode()));
    assert!(!log.base(5).has_state());
    log
}

#[tokio::test]
async fn a_fork_of_a_large_state_is_noticed_wherever_the_bases_are() {
    let (logs, longer) = (Logs::default(), large_consumers(&[5, 6, 8, 9]));
    for (shorter, is_fork) in [(large_consumers(&[5, 7, 8]), true), (large_consumers(&[5, 6, 8]), false)] {
        for (one, other) in (4..=7).flat_map(|one| (4..=8).map(move |other| (one, other))) {
            let disk = SimDisk::new();
            logs.write_node(&disk, 1, &[Held { based: one, ..shorter.in_journal() }]).await;
            logs.write_node(&disk, 2, &[Held { based: other, ..longer.in_journal() }]).await;
            match plan(&disk, &["/1", "/2"]).await {
                Ok(_) => assert!(!is_fork, "bases {one} and {other}"),
                Err(error) => assert!(is_fork && error.to_string().contains("different entries"), "{error}"),
            }
        }
    }
}

#[tokio::test]
async fn leftover_files_of_a_large_state_count_only_with_a_snapshot() {
    let (logs, left) = (Logs::default(), large_consumers(&Vec::from_iter(5..255)));
    for has_snapshot in [true, false] {
        let (disk, dir) = (SimDisk::new(), format!("/1/groups/{}", left.group));
        logs.write_node(&disk, 1, &[]).await;
        assert!(left.write(&disk, (Layout::Replicas, dir.clone().into()), (4, left.last())).await.len() > 1);
        assert!(has_snapshot || disk.lose_file(&segment(&disk, &dir, 5)));
        let found = plan(&disk, &["/1"]).await.unwrap().surviving_data;
        assert_eq!(found.states.contains_key(&left.group), has_snapshot, "the report names the loss");
        let (end, machine) = found.state_of(&disk, found.catalog.partition(left.group).unwrap()).await.unwrap();
        assert_eq!(machine.view().consumers().unwrap().group("billing").is_some(), has_snapshot);
        assert_eq!(end.chain == left.base(left.last()).chain, has_snapshot);
    }
}

#[tokio::test]
async fn a_partition_whose_recovery_was_under_way_is_taken_from_its_old_replica() {
    let (disk, mut logs) = (SimDisk::new(), Logs::default());
    let (source, given_up, account) = (Some(GROUP), Vec::new(), "".into());
    let replace = RecoveryCommand::Replace { group: GROUP, source, node: NodeId(1), term: Term(2), given_up, account };
    logs.catalog.add(4, replace.encode());
    logs.write_node(&disk, 1, &[logs.orders[0].in_segments()]).await;
    assert_eq!(ends(&disk, &["/1"]).await, [(6, 6), (0, 0)]);
    assert_eq!(plan(&disk, &["/1"]).await.unwrap().surviving_data.logs[&GroupId(5)].group, GROUP);
}

#[tokio::test]
async fn a_condemned_replica_is_never_the_one_that_counts() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    logs.write_node(&disk, 1, &[Held { commit: 4, last: 6, ..logs.orders[0].in_journal() }]).await;
    logs.write_node(&disk, 2, &[Held { based: 5, commit: 7, ..logs.orders[0].in_journal() }]).await;
    let verdict = DivergenceMarker { kind: DivergenceKind::Condemned, index: LogIndex(5), digests: String::new() };
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    Quarantine::beside(&shared, Path::new("/2/groups")).record((GROUP, 1), Some(&verdict)).await.unwrap();
    assert_eq!(ends(&disk, &["/2", "/1"]).await[0], (5, 6));
    assert_eq!(
        plan(&disk, &["/2", "/1"]).await.unwrap().surviving_data.logs[&GROUP].files,
        [],
        "those are the condemned one's"
    );
    assert!(refusal(&disk, &["/2"]).await.starts_with("refused: /2/evidence/1.condemned marks a replica as diverged"));
}

#[tokio::test]
async fn a_log_is_taken_from_its_last_beginning_on() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    logs.orders[0].write(&disk, (Layout::Replicas, "/1/groups/1".into()), (1, 3)).await;
    logs.write_node(&disk, 1, &[Held { from: 6, ..logs.orders[0].in_segments() }]).await;
    let Survivors { surviving_data, endings, .. } = plan(&disk, &["/1"]).await.unwrap();
    assert_eq!(surviving_data.logs[&GROUP].files, [(segment(&disk, "/1/groups/1", 7), LogIndex(8))]);
    assert_eq!(endings[2].lacking, Offset(0)..Offset(4));
}

#[tokio::test]
async fn a_segment_that_a_crash_left_half_made_behind_the_base_is_passed_over_and_no_other() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    logs.write_node(&disk, 1, &[Held { based: 6, ..logs.orders[0].in_journal() }]).await;
    assert!(disk.flip(&segment(&disk, "/1/groups/1", 7), 20, 1));
    assert_eq!(ends(&disk, &["/1"]).await[0], (6, 6));
    let needed = segment(&disk, "/1/groups/1", 5);
    assert!(disk.flip(&needed, 20, 1));
    assert!(refusal(&disk, &["/1"]).await.starts_with(&format!("failed: {}: damaged", needed.display())));
}

#[tokio::test]
async fn directories_are_refused_that_are_not_of_different_nodes_of_one_cluster_or_are_damaged() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    logs.write_node(&disk, 1, &[]).await;
    write_dir(&disk, Path::new("/copy/data"), (1, genesis(4)), &[]).await;
    write_dir(&disk, Path::new("/stranger"), (2, genesis(3)), &[]).await;
    for (dirs, expected) in [
        (&["/1", "/1"][..], "refused: /1 is in use, or was specified twice; stop its node first"),
        (&["/1", "/copy/data"], "refused: /1 and /copy/data both belong to node 1; specify only the newer one"),
        (&["/1", "/stranger"], "refused: /1 and /stranger belong to different clusters"),
        (&["/1", "/copy"], "not found: /copy contains no node WAL; specify /copy/data"),
        (&["/1", "/nothing"], "not found: /nothing contains no node WAL"),
        (&["/stranger"], "not found: none of these directories contains the cluster metadata"),
    ] {
        assert_eq!(refusal(&disk, dirs).await, expected);
    }
    logs.write_node(&disk, 2, &[logs.orders[0].in_journal(), logs.keys.in_journal()]).await;
    let record_in = |file: PathBuf| Some((disk.content(&file)?.windows(99).position(|it| it == [7; 99])?, file));
    let (position, journal) = disk.files().into_iter().find_map(record_in).unwrap();
    assert!(disk.flip(&journal, position as u64, 1));
    assert!(matches!(plan(&disk, &["/1", "/2"]).await, Err(RecoveryError::Journal(_))));
}

#[tokio::test]
async fn directories_on_a_disk_that_is_read_only_need_no_lock_and_all_of_them_give_nobody_up() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    for node in 1..=4 {
        logs.write_node(&disk, node, &[]).await;
    }
    let fail = |error| {
        disk.inject(Fault {
            kind: OperationKind::Read,
            path_contains: "/2/LOCK".into(),
            skip: 0,
            effect: FaultEffect::Fail(error),
        });
    };
    fail(io::ErrorKind::PermissionDenied);
    assert_eq!(refusal(&disk, &["/1", "/2"]).await, "failed: /2 cannot be locked");
    fail(io::ErrorKind::ReadOnlyFilesystem);
    let Survivors { surviving_data, .. } = plan(&disk, &["/1", "/2", "/3", "/4"]).await.unwrap();
    let head = format!(
        "recovered from cluster {}, using the surviving data of nodes: 1, 2, 3, 4; declared lost: none. Check \
         the users and permissions, whose last changes may be undone. Any writes after these end points are lost:",
        "07".repeat(16)
    );
    assert_eq!((surviving_data.head, surviving_data.time.0, surviving_data.gives_up), (head, 1_000, true));
}

#[tokio::test]
async fn a_condemned_replica_whose_entries_do_not_join_the_best_log_stops_the_recovery() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    logs.write_node(&disk, 1, &[Held { commit: 4, last: 4, ..logs.orders[0].in_journal() }]).await;
    logs.write_node(&disk, 2, &[Held { based: 6, ..logs.orders[0].in_journal() }]).await;
    let verdict = DivergenceMarker { kind: DivergenceKind::Condemned, index: LogIndex(5), digests: String::new() };
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    Quarantine::beside(&shared, Path::new("/2/groups")).record((GROUP, 1), Some(&verdict)).await.unwrap();
    assert!(refusal(&disk, &["/1", "/2"]).await.starts_with("refused: /2/evidence/1.condemned marks a replica"));
}

#[tokio::test]
async fn segments_behind_the_base_count_for_nothing_and_the_one_of_its_last_entry_must_be_whole() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    logs.write_node(&disk, 1, &[Held { based: 5, ..logs.orders[0].in_journal() }]).await;
    logs.orders[0].write(&disk, (Layout::Replicas, "/1/groups/1".into()), (7, 8)).await;
    let files = [(3, 4), (5, 5)].map(|(first, last)| (segment(&disk, "/1/groups/1", first), LogIndex(last)));
    assert_eq!(plan(&disk, &["/1"]).await.unwrap().surviving_data.logs[&GROUP].files, files);
    assert!(disk.flip(&files[1].0, 20, 1));
    assert!(refusal(&disk, &["/1"]).await.starts_with(&format!("failed: {}: damaged", files[1].0.display())));
}

#[tokio::test]
async fn a_log_without_entries_in_files_begins_with_the_journals_base() {
    for index in [1, 6] {
        let (disk, logs) = (SimDisk::new(), Logs::default());
        logs.orders[0].write(&disk, (Layout::Replicas, "/1/groups/1".into()), (1, 3)).await;
        logs.write_node(&disk, 1, &[Held { from: index, based: index, ..logs.orders[0].in_journal() }]).await;
        let log = plan(&disk, &["/1"]).await.unwrap().surviving_data.logs.remove(&GROUP).unwrap();
        assert_eq!((log.files, log.base.as_ref()), (vec![], Some(logs.orders[0].base(index))));
    }
}

#[tokio::test]
async fn a_state_that_the_newest_journal_has_lost_stops_the_recovery() {
    let (disk, logs) = (SimDisk::new(), Logs::default());
    logs.write_node(&disk, 1, &[]).await;
    let owner = JournalIdentity { node_id: NodeId(1), incarnation: Default::default() };
    let options = JournalOptions { base_inline_bytes_max: 0, ..copier(&disk).sizes.journal };
    let mut journal = Journal::create(copier(&disk).disk, "/1/journal-2".into(), options, owner).await.unwrap();
    journal.write_group_commit(vec![GroupWrite::of_base(GROUP, logs.orders[0].base(1).clone())]).await.unwrap();
    let state = disk.files().into_iter().find(|file| file.to_string_lossy().contains("state")).unwrap();
    assert!(disk.lose_file(&state));
    assert!(matches!(plan(&disk, &["/1"]).await, Err(RecoveryError::Journal(error)) if error.is_corruption()));
}

#[tokio::test]
async fn the_plan_names_the_offsets_of_missing_pieces_and_no_compacted_ones() {
    let log = Log::compacted(12);
    for (from, missing) in [(8, None), (9, Some(Offset(3)..Offset(4)))] {
        let disk = SimDisk::new();
        let dir = Logs::default().write_node(&disk, 1, &[Held { from, ..log.in_segments() }]).await;
        let endings = Survivors::read(&disk, &[dir]).await.unwrap().endings;
        let ending = endings.into_iter().find(|ending| &*ending.topic == "orders").unwrap();
        assert_eq!(Some(ending.lacking).filter(|offsets| !offsets.is_empty()), missing);
    }
}
