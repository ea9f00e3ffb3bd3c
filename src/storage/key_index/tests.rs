//! Tests of the index's tables and files.

use super::*;
use crate::disk::sim::SimDisk;
use crate::disk::{Disk, Lane, OpenMode};
use rand::{rngs::StdRng, Rng, SeedableRng};
use std::sync::Arc;

fn dir_on(disk: &SimDisk) -> IndexDir {
    IndexDir { disk: Arc::new(disk.clone()), path: "/indexes/1".into(), owner: 7 }
}

/// A few keys are frequent, so that their entries span blocks.
fn table_of(offsets: Range<u64>, rng: &mut StdRng) -> Table {
    let mut table = Table::default();
    table.coverage.offsets = Offset(offsets.start)..Offset(offsets.end);
    for offset in offsets {
        let keys = if rng.gen() { 2 } else { 500 };
        table.add(&[(hash_of(&rng.gen_range(0..keys as u32).to_le_bytes()), Offset(offset))]);
    }
    table
}

async fn all_found(run: &Run, hash: u64, mut within: Range<Offset>, order: Order) -> Vec<Offset> {
    let mut all = Vec::new();
    loop {
        let found = run.find(hash, &within, order).await.unwrap();
        let Some(last) = found.last() else { return all };
        match order {
            Order::NewestFirst => within.end = *last,
            Order::OldestFirst => within.start = last.next(),
        }
        all.extend(found);
    }
}

async fn runs_in(dir: &IndexDir, bounds: &[u64], rng: &mut StdRng) -> (Vec<Arc<Run>>, Vec<Table>) {
    assert!(dir.open(Offset::ZERO).await.unwrap().is_empty());
    let (mut runs, mut tables) = (Vec::new(), Vec::new());
    for pair in bounds.windows(2) {
        let table = table_of(pair[0]..pair[1], rng);
        runs.push(Arc::new(dir.write(&table).await.unwrap()));
        tables.push(table);
    }
    (runs, tables)
}

fn ends(runs: &[Arc<Run>]) -> Vec<u64> {
    runs.iter().map(|run| run.coverage.offsets.end.0).collect()
}

#[tokio::test]
async fn tables_and_merged_runs_find_what_a_scan_finds() {
    for seed in 0..5 {
        let (mut rng, dir) = (StdRng::seed_from_u64(seed), dir_on(&SimDisk::new()));
        let (runs, tables) = runs_in(&dir, &[0, 255, 255 + seed, 2_000, 40_000], &mut rng).await;
        dir.merge(&runs, |offset| offset.0 % 5 != 0).await.unwrap();
        let merged = dir.open(Offset::ZERO).await.unwrap();
        assert_eq!(ends(&merged), [40_000], "a merged run replaces its parts");
        for key in [0_u32, 1, 2, 499, 500] {
            let hash = hash_of(&key.to_le_bytes());
            let within = Offset(rng.gen_range(0..3_000))..Offset(rng.gen_range(3_000..41_000));
            let scan = |table: &Table| {
                let entries = table.entries().iter().filter(|entry| entry.0 == hash && within.contains(&entry.1));
                Vec::from_iter(entries.map(|entry| entry.1))
            };
            let mut expected = Vec::from_iter(tables.iter().flat_map(scan).filter(|offset| offset.0 % 5 != 0));
            let mut in_table = scan(&tables[3]);
            for order in [Order::OldestFirst, Order::NewestFirst] {
                assert_eq!(
                    all_found(&merged[0], hash, within.clone(), order).await,
                    expected,
                    "seed {seed}, key {key}"
                );
                assert_eq!(tables[3].find(hash, &within, order), in_table[..in_table.len().min(FOUND_MAX)]);
                expected.reverse();
                in_table.reverse();
            }
        }
    }
}

#[tokio::test]
async fn runs_count_only_without_a_gap_from_the_start_of_the_log_and_only_for_their_owner() {
    for (missing, start, owner, expected) in
        [(Some(1), 0, 7, vec![10]), (Some(0), 9, 7, vec![]), (Some(0), 10, 7, vec![20, 30]), (None, 0, 8, vec![])]
    {
        let dir = dir_on(&SimDisk::new());
        let (runs, _) = runs_in(&dir, &[0, 10, 20, 30], &mut StdRng::seed_from_u64(1)).await;
        if let Some(at) = missing {
            dir.remove(&runs[at]).await.unwrap();
        }
        let dir = IndexDir { owner, ..dir };
        assert_eq!(ends(&dir.open(Offset(start)).await.unwrap()), expected);
        assert_eq!(dir.disk.list(&dir.path).await.unwrap().len(), expected.len(), "the others are deleted");
    }
}

#[tokio::test]
async fn every_flipped_byte_is_noticed() {
    let disk = SimDisk::new();
    let (runs, tables) = runs_in(&dir_on(&disk), &[0, 30], &mut StdRng::seed_from_u64(1)).await;
    let (hash, offset) = tables[0].entries()[0];
    let len = disk.open(&runs[0].path, OpenMode::ReadOnly, Lane::Bulk).await.unwrap().len().await.unwrap();
    for position in 0..len {
        let damaged = disk.fork();
        let file = damaged.open(&runs[0].path, OpenMode::Existing, Lane::Bulk).await.unwrap();
        let byte = file.read_at(position, 1).await.unwrap()[0];
        file.write_at(position, vec![vec![byte ^ 0x40].into()]).await.unwrap();
        if let [run] = &dir_on(&damaged).open(Offset::ZERO).await.unwrap()[..] {
            assert!(run.find(hash, &(offset..offset.next()), Order::NewestFirst).await.is_err(), "position {position}");
        }
    }
}

#[test]
fn a_filter_passes_all_its_hashes_and_few_others() {
    let hash = |number: u64| hash_of(&number.to_le_bytes());
    for (bits, others_max) in [(12, 800), (32, 15)] {
        let mut filter = Filter::new(10_000, bits);
        (0..10_000).for_each(|number| filter.add(hash(number)));
        assert!((0..10_000).all(|number| filter.may_contain(hash(number))));
        let passed = (10_000..110_000).filter(|number| filter.may_contain(hash(*number))).count();
        assert!(passed <= others_max, "{passed} of 100,000 pass with {bits} bits");
    }
}
