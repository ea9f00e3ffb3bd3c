//! Random logs as Kafka stores them, fetched in random parts.

use super::*;
use balsa_batch::{BatchBuilder, OpenBatch, Record, RecordRef};
use balsa_common::ids::{ProducerId, Term};
use balsa_kafka::codec::Batches;
use balsa_kafka::messages::AbortedTransaction;
use bytes::BytesMut;
use rand::{rngs::StdRng, Rng, SeedableRng};

fn stamped(batch: Bytes, offset: u64) -> Bytes {
    let mut batch = BytesMut::from(batch);
    batch::stamp(&mut batch, Offset(offset), Term(3));
    batch.freeze()
}

pub(crate) fn plain(offsets: Range<u64>, time: u64) -> Bytes {
    let mut builder = BatchBuilder::new();
    for offset in offsets.clone() {
        let (value, timestamp) = (offset.to_be_bytes(), TimestampMs(time + offset % 3));
        builder.push(RecordRef { key: None, value: Some(&value), headers: &[], timestamp }).unwrap();
    }
    stamped(builder.build(), offsets.start)
}

/// Kafka's cleaner keeps a batch's last offset, and may set the attribute of a delete horizon.
fn cleaned(batch: &Bytes, rng: &mut StdRng) -> Bytes {
    let (open, offsets) = (OpenBatch::of(batch).unwrap(), batch::offsets_of(batch).unwrap());
    let kept = Vec::from_iter(open.records().unwrap().into_iter().filter(|_| rng.gen()));
    let Some(thinned) = open.with_only(&kept).pop() else { return batch::empty_batch(offsets) };
    let (mut bytes, last_offset_delta) = (BytesMut::new(), (offsets.end.0 - 1 - kept[0].offset.0) as i32);
    BatchHeader { attributes: 0x40, last_offset_delta, ..BatchHeader::decode(&thinned).unwrap() }.encode(&mut bytes);
    bytes.extend_from_slice(&thinned[batch::HEADER_LEN..]);
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.freeze()
}

pub(crate) fn response(records: Vec<u8>) -> FetchedPartition {
    FetchedPartition { last_stable_offset: i64::MAX, records: Batches(vec![records.into()]), ..Default::default() }
}

#[test]
fn exactly_the_committed_records_are_copied_wherever_fetches_begin_and_end() {
    for seed in 0..200 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (mut log, mut committed, mut aborts, mut end) = (Vec::new(), Vec::new(), Vec::new(), 0);
        // Each producer's open transaction: its first offset, and whether it commits.
        let mut open = [None; 2];
        for step in 0..42 {
            let (number, first) = (if step < 40 { rng.gen_range(0..4) } else { step - 40 }, end + rng.gen_range(0..2));
            let (mut stored, producer) =
                (plain(first..first + rng.gen_range(1..6), 100), (ProducerId(number as u64), 0));
            match open.get(number).copied() {
                Some(Some((first_offset, commits))) if step >= 40 || rng.gen() => {
                    (stored, open[number]) = (stamped(batch::marker(producer, commits, TimestampMs(1)), first), None);
                    aborts.extend(
                        (!commits).then_some((first, AbortedTransaction { producer_id: number as i64, first_offset })),
                    );
                }
                Some(_) if step < 40 => {
                    let (_, commits) = *open[number].get_or_insert((first as i64, rng.gen()));
                    committed.extend(batch::records(&stored).filter(|_| commits));
                    stored = batch::in_transaction(&stored, producer, 0);
                }
                _ if number == 2 => {
                    committed.extend(batch::records(&stored).map(|it| Record { timestamp: TimestampMs(7), ..it }));
                    stored = batch::log_timed(&stored, TimestampMs(7));
                }
                _ => {
                    stored = cleaned(&stored, rng);
                    committed.extend(batch::records(&stored));
                }
            }
            end = batch::offsets_of(&stored).unwrap().end.0;
            log.push((end, stored));
        }
        let (mut next, mut copied) = (rng.gen_range(0..20), Vec::new());
        committed.retain(|record| record.offset.0 >= next);
        while next < end {
            let bytes = log.iter().filter(|(end, _)| *end > next).flat_map(|(_, stored)| stored.clone());
            let overlapping = aborts.iter().filter(|(marker, _)| *marker >= next).map(|(_, abort)| abort.clone());
            let mut fetched = response(bytes.take(rng.gen_range(0..900)).collect());
            fetched.aborted_transactions = Some(overlapping.collect());
            for one in convert(&fetched, next).unwrap().batches {
                assert!(std::mem::replace(&mut next, one.end) < one.end, "seed {seed}");
                if !one.batch.is_empty() {
                    assert_eq!(batch::peek(&one.batch).unwrap().producer_id, -1);
                    copied.extend(batch::records(&batch::admit_mirrored(one.batch).unwrap()));
                }
            }
        }
        assert_eq!(copied, committed, "seed {seed}");
    }
}

#[test]
fn the_copy_stops_at_a_damaged_batch_instead_of_giving_it_a_new_checksum() {
    let mut bytes =
        [plain(0..2, 1), batch::in_transaction(&plain(2..4, 1), (ProducerId(1), 0), 0), plain(4..6, 1)].concat();
    bytes[plain(0..2, 1).len() + 70] ^= 1;
    assert_eq!(convert(&response(bytes.clone()), 0).unwrap().batches.last().unwrap().end, 2);
    assert!(convert(&response(bytes), 2).is_err());
}

#[test]
fn another_batch_at_the_end_of_the_copy_is_noticed() {
    let state = CopyState { end: 6, last_timestamp: 102, ..CopyState::default() };
    for (offsets, time, compacts, expected) in [
        (3..6, 100, false, LastBatch::Same),
        (3..7, 100, true, LastBatch::Other),
        (3..6, 101, true, LastBatch::Other),
        (3..6, 99, false, LastBatch::Other),
        (3..6, 99, true, LastBatch::Compacted),
        (6..9, 500, true, LastBatch::Compacted),
    ] {
        let converted = convert(&response(plain(offsets.clone(), time).into()), 6).unwrap();
        assert_eq!(converted.last_batch(&state, compacts), Some(expected), "{offsets:?} at {time}");
    }
}

fn times(records: &[Bytes]) -> Vec<Option<u64>> {
    let converted = convert(&response(records.concat()), 0).unwrap();
    converted.batches.iter().map(|it| batch::append_time(&it.batch).map(|time| time.0)).collect()
}

#[test]
fn a_batch_has_the_append_time_that_balsa_notes_or_else_its_highest_timestamp() {
    let [one, two, three] = [(0, 900), (3, 300), (6, 1_200)].map(|(first, time)| plain(first..first + 1, time));
    let [early, late] = [1_800_000_000_000, 1_800_000_000_007];
    let note = |time| batch::note(TimestampMs(time), &[]);
    let noted = [note(early), one.clone(), two.clone(), note(late), three.clone()];
    assert_eq!(times(&noted), [early, early, late].map(Some));
    assert_eq!(times(&[one, two, three]), [900, 300, 1_200].map(Some));
    assert_eq!(times(&[plain(0..1, 0)]), [None], "it has no timestamp");
}

#[test]
fn the_append_time_stays_when_records_are_removed_from_a_batch() {
    let time = Some(TimestampMs(1_800_000_000_000));
    let open = OpenBatch::of(&batch::with_append_time(&plain(0..3, 1), time)).unwrap();
    assert_eq!(batch::append_time(&open.with_only(&open.records().unwrap()[1..])[0]), time);
}
