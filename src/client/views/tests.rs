//! What records make of a view, and which of its folders is used, kept or removed. Views on a cluster are in
//! `tests/nodes/views.rs`.

use super::store::Store;
use super::table::Table;
use super::*;
use crate::Chunk;
use balsa_batch::{stamp, BatchBuilder, RecordRef};
use balsa_common::ids::{Term, TimestampMs};
use std::fs;

/// A folder of its own for one test, gone afterwards.
struct ViewsDir(PathBuf);

impl ViewsDir {
    fn new(name: &str) -> ViewsDir {
        let dir = std::env::temp_dir().join(format!("balsa-views-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        ViewsDir(dir)
    }

    fn take(&self, identity: &str, definition: &str) -> Folders {
        Folders::take(&self.0, "t", identity, "../v", definition).unwrap()
    }

    /// The numbers of the view's databases, with their endings.
    fn databases(&self) -> Vec<String> {
        let names = fs::read_dir(self.0.join("t/---v")).unwrap().map(|entry| entry.unwrap().file_name());
        let mut numbers = Vec::from_iter(names.filter_map(|name| Some(name.to_str()?.split_once('-')?.1.to_owned())));
        numbers.sort();
        numbers
    }
}

impl Drop for ViewsDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Joins all values of a key; a record without a value deletes it.
struct Joined;

impl Fold for Joined {
    fn name(&self) -> &str {
        "joined"
    }

    fn definition(&self) -> String {
        "all values".into()
    }

    fn key(&self, record: &Record) -> Option<Bytes> {
        record.key.clone()
    }

    fn value(&self, before: Option<&[u8]>, record: &Record) -> Option<Bytes> {
        Some([before.unwrap_or(b"^"), record.value.as_ref()?].concat().into())
    }
}

/// Records written as `a=1`, or as `a` without a value.
fn chunk(partition: u32, first: u64, time: u64, records: &str) -> Chunk {
    let mut builder = BatchBuilder::new();
    for record in records.split(' ') {
        let (key, value) = record.split_once('=').map_or((record, None), |(key, value)| (key, Some(value.as_bytes())));
        builder.push(RecordRef { key: Some(key.as_bytes()), value, ..RecordRef::default() }).unwrap();
    }
    let (first, count) = (Offset(first), builder.len() as u64);
    let mut batch = builder.build().to_vec();
    stamp(&mut batch, first, Term(1));
    Chunk { partition, first, count, timestamp: TimestampMs(time), batch: batch.into() }
}

/// Applies and writes. Returns how many entries there are, and the changes in the same words.
fn write(table: &mut Table<impl Fold>, chunks: &[Chunk]) -> (u64, String) {
    chunks.iter().for_each(|chunk| apply(table, chunk));
    let (state, changes) = table.write(true).unwrap();
    let words = changes.iter().map(|(key, entry)| match entry {
        Some(entry) => format!("{}={}", key.escape_ascii(), entry.value.escape_ascii()),
        None => key.escape_ascii().to_string(),
    });
    (state.entries, Vec::from_iter(words).join(" "))
}

fn apply(table: &mut Table<impl Fold>, chunk: &Chunk) {
    table.apply(chunk, Bookmark::at(chunk.first.plus(chunk.count))).unwrap();
}

#[test]
fn an_older_record_of_another_partition_neither_replaces_a_value_nor_brings_a_deleted_key_back() {
    let dir = ViewsDir::new("newest");
    let mut table = Table::new(Store::open(&dir.0, None).unwrap(), Newest);
    assert_eq!(write(&mut table, &[chunk(0, 0, 20, "b=1 a=1 a=2 c=1 c d=")]), (3, "a=2 b=1 c d=".into()));
    assert_eq!(write(&mut table, &[chunk(1, 7, 19, "a=old b c=old e=1")]).0, 4);
    assert_eq!(write(&mut table, &[chunk(1, 11, 20, "b")]), (3, "b".into()));
    drop(table);

    let Store { reader, state, .. } = Store::open(&dir.0, None).expect("all entries add up");
    let spans = Vec::from_iter(state.partitions.iter().map(|(partition, span)| (*partition, span.from.0, span.next.0)));
    assert_eq!(spans, [(0, 0, 6), (1, 7, 12)]);
    assert_eq!(Vec::from_iter(reader.scan(b"").map(|entry| entry.unwrap().0)), ["a", "d", "e"]);
    let entry = Entry { value: "2".into(), partition: 0, offset: Offset(2), timestamp: TimestampMs(20) };
    assert_eq!([b"a", b"c"].map(|key| reader.get(key).unwrap()), [Some(entry), None]);
}

#[test]
fn within_a_millisecond_the_higher_partition_wins_in_whichever_order_they_are_read() {
    for order in [[0, 1], [1, 0]] {
        let dir = ViewsDir::new("tie");
        let mut table = Table::new(Store::open(&dir.0, None).unwrap(), Newest);
        let chunks = order.map(|partition| chunk(partition, 0, 5, &format!("a={partition}")));
        assert_eq!(write(&mut table, &chunks).1, "a=1");
    }
}

#[test]
fn a_fold_gets_every_record_with_the_value_before_it_and_none_behind_a_deletion() {
    let dir = ViewsDir::new("fold");
    let mut table = Table::new(Store::open(&dir.0, None).unwrap(), Joined);
    assert_eq!(write(&mut table, &[chunk(0, 0, 20, "a=1 a=2 b=1 b")]), (1, "a=^12 b".into()));
    assert_eq!(write(&mut table, &[chunk(1, 0, 10, "a=3 b=2")]), (2, "a=^123 b=^2".into()));
    let seen_in_part = Chunk { first: Offset(4), count: 1, ..chunk(0, 3, 30, "a=seen a=4 a=later") };
    assert_eq!(write(&mut table, &[seen_in_part]), (2, "a=^1234".into()));
}

#[test]
fn a_database_goes_on_unless_the_log_starts_behind_it_and_stays_until_the_next_is_complete() {
    let dir = ViewsDir::new("gap");
    let folders = dir.take("id", "d");
    let open = |starts: [u64; 2], anew| {
        let (store, reason) = folders.open(&(0..).zip(starts.map(Offset)).collect(), anew, None).unwrap();
        (store.state.partitions[&1].from.0, reason)
    };
    assert_eq!([open([0, 5], false), open([0, 5], false)], [(5, None), (5, None)]);
    let gap = "partition 1 was trimmed to offset 6; the view had only read up to 5";
    assert_eq!((open([0, 6], false), dir.databases()), ((6, Some(gap.into())), vec!["1".into(), "2".into()]));
    folders.settle(true).unwrap();
    assert_eq!(open([0, 6], true), (6, None));
    assert_eq!(dir.databases(), ["1.kept", "2", "3"]);
    folders.settle(false).unwrap();
    assert_eq!(dir.databases(), ["1.kept", "3"], "what was set aside stays");
}

#[test]
fn another_definition_or_topic_has_another_database_which_takes_the_place_of_the_first() {
    let dir = ViewsDir::new("what");
    for (identity, definition) in [("id", "d"), ("id", "other"), ("other", "d")] {
        dir.take(identity, definition).open(&[(0, Offset(0))].into(), false, None).unwrap();
    }
    assert_eq!(dir.databases(), ["1", "1", "1"]);
    dir.take("id", "other").settle(false).unwrap();
    assert_eq!(dir.databases(), ["1"]);
}

#[test]
fn a_view_has_reached_the_end_once_each_partition_has() {
    let span = Span { from: Offset(0), next: Offset(5) };
    let progress =
        Progress { state: State { partitions: [(0, span)].into(), ..State::default() }, ..Progress::default() };
    let reached =
        [(5, 0), (6, 0), (5, 1)].map(|(first, new)| progress.has_reached(&[(0, Offset(first)), (1, Offset(new))]));
    assert_eq!(reached, [true, false, false]);
}

#[tokio::test]
async fn a_reader_of_changes_gets_those_of_its_prefix_and_is_told_when_it_has_missed_some() {
    let (writer, batches) = broadcast::channel(2);
    let mut changes = Changes { batches, prefix: b"a".to_vec() };
    let deleted = |keys: &[&'static str]| Vec::from_iter(keys.iter().map(|key| (Bytes::from(*key), None)));
    let write = |keys| writer.send(Arc::new(deleted(keys))).map(drop).unwrap();
    write(&["b"]);
    write(&["a1", "b", "a2"]);
    assert_eq!(changes.next().await, Some(deleted(&["a1", "a2"])));
    (0..3).for_each(|_| write(&["a"]));
    assert_eq!(changes.next().await, None);
}

#[test]
fn a_partition_that_was_added_and_trimmed_unseen_is_a_gap() {
    let dir = ViewsDir::new("added");
    let folders = dir.take("id", "d");
    let reason =
        |starts: &[u64]| folders.open(&(0..).zip(starts.iter().copied().map(Offset)).collect(), false, None).unwrap().1;
    assert_eq!([reason(&[0]), reason(&[0, 0])], [None, None]);
    assert_eq!(reason(&[0, 3]).as_deref(), Some("partition 1 was trimmed to offset 3; the view had only read up to 0"));
}

#[test]
fn a_definition_that_comes_back_begins_beside_what_was_set_aside_of_it() {
    let dir = ViewsDir::new("back");
    for definition in ["first", "second", "first", "second"] {
        let folders = dir.take("id", definition);
        let (store, reason) = folders.open(&[(0, Offset(5))].into(), false, None).unwrap();
        assert_eq!((store.state.partitions.get(&0).map(|span| span.next), reason), (Some(Offset(5)), None));
        drop(store);
        folders.settle(true).unwrap();
    }
    assert_eq!(dir.databases(), ["1.kept", "1.kept", "2", "2.kept"]);
}

#[test]
fn a_database_without_its_state_is_not_taken_for_an_empty_view() {
    let dir = ViewsDir::new("empty");
    fs::create_dir_all(&dir.0).unwrap();
    assert_eq!(Store::open(&dir.0, None).err().as_deref(), Some("it is empty"));
}

#[test]
fn a_write_is_due_sooner_where_somebody_hears_of_it_and_not_behind_the_last() {
    let dir = ViewsDir::new("full");
    let mut table = Table::new(Store::open(&dir.0, None).unwrap(), Newest);
    let is_full = |table: &Table<Newest>| [true, false].map(|heard| table.is_full(heard));
    // The batch and its value take 0.6 MB each.
    apply(&mut table, &chunk(0, 0, 1, &format!("a={}", "x".repeat(600_000))));
    assert_eq!(is_full(&table), [true, false]);
    assert_eq!(table.write(false).unwrap().1, [], "nobody wants the changes");
    apply(&mut table, &Chunk { count: 99_999, ..chunk(0, 1, 1, "a=1") });
    assert_eq!(is_full(&table), [false, false]);
    apply(&mut table, &chunk(0, 100_000, 1, "a=2"));
    assert_eq!(is_full(&table), [true, true]);
}

#[test]
fn only_databases_are_removed_from_a_views_folder() {
    let dir = ViewsDir::new("foreign");
    let folders = dir.take("id", "d");
    for name in ["0123456789abcdef-1", "0123456789abcde-2", "0123456789abcdeg-3", "0123456789abcdef-x"] {
        fs::create_dir(dir.0.join("t/---v").join(name)).unwrap();
    }
    folders.settle(false).unwrap();
    assert_eq!(dir.databases(), ["2", "3", "x"]);
}

#[test]
fn a_view_belongs_to_one_at_a_time_and_a_folder_that_can_not_be_made_is_named() {
    let dir = ViewsDir::new("taken");
    let (_held, folder) = (dir.take("id", "d"), dir.0.join("t/---v"));
    let taken = |dir: &std::path::Path| Folders::take(dir, "t", "other", "../v", "other").err();
    assert!(matches!(taken(&dir.0), Some(ViewError::InUse(path)) if path == folder));
    assert!(
        matches!(taken(&folder.join("lock")), Some(ViewError::Files(path, _)) if path == folder.join("lock/t/---v"))
    );
}

#[test]
fn the_newest_database_is_that_with_the_highest_number_and_a_damaged_one_is_built_anew() {
    let dir = ViewsDir::new("numbers");
    let folders = dir.take("id", "d");
    let what = &blake3::hash(b"id\0d").to_hex()[..16];
    for number in ["9", "10", "2", "7.kept", "8.kept"] {
        fs::create_dir(dir.0.join(format!("t/---v/{what}-{number}"))).unwrap();
    }
    assert_eq!(folders.open(&[(0, Offset(0))].into(), false, None).unwrap().1.as_deref(), Some("it is empty"));
    folders.settle(false).unwrap();
    assert_eq!(dir.databases(), ["11", "7.kept", "8.kept"]);
}

#[test]
fn a_database_that_is_about_to_be_closed_is_waited_for() {
    let dir = ViewsDir::new("closing");
    let mut held = Store::open(&dir.0, None).unwrap();
    held.write(std::iter::empty(), State::default()).unwrap();
    std::thread::scope(|scope| {
        let opening = scope.spawn(|| Store::open(&dir.0, None).err());
        // The outcome is the same if the other thread comes later.
        std::thread::park_timeout(std::time::Duration::from_millis(50));
        drop(held);
        assert_eq!(opening.join().unwrap(), None);
    });
}

#[test]
fn records_of_one_write_build_on_each_other_and_on_what_is_stored() {
    let dir = ViewsDir::new("one-write");
    let mut table = Table::new(Store::open(&dir.0, None).unwrap(), Joined);
    assert_eq!(write(&mut table, &[chunk(0, 0, 5, "a=1")]), (1, "a=^1".into()));
    assert_eq!(write(&mut table, &[chunk(0, 1, 5, "a=2 a=3")]), (1, "a=^123".into()));
}
