//! Whole files, as backups and recoveries read and write them.

use super::*;

/// A copy that holds these entries behind the founding base, and has no name yet.
fn copied(disk: &SimDisk, frames: &[Frame]) -> SegmentCopy {
    now(disk.create_dir_all(Path::new(DIR))).expect("a directory");
    let copy = SegmentCopy::create(disk, Path::new(DIR), (GroupId(3), founding()), true, 100);
    let mut copy = now(copy).expect("there is room");
    let stored = Vec::from_iter(frames.iter().map(StoredFrame::of));
    now(copy.add(&stored)).expect("there is room");
    assert_eq!((copy.first(), copy.bytes()), (LogIndex(2), stored.iter().map(StoredFrame::bytes).sum()));
    copy
}

#[test]
fn a_copy_is_read_back_through_the_entry_that_is_asked_for_and_by_its_group_alone() {
    let (disk, frames) = (SimDisk::new(), chained(9));
    drop(copied(&disk, &chained(20))); // an attempt that came to nothing
    now(copied(&disk, &frames).finish_in_replica(&disk, Path::new(DIR), true)).expect("there is room");
    now(disk.sync_dir(Path::new(DIR))).expect("it syncs");
    let disk = disk.crash_with(&mut |_| Survival::Lost);
    assert_eq!(disk.files(), [segment(2).with_extension("idx"), segment(2)]);

    let other = now(SegmentSource::open(&disk, &segment(2), GroupId(4))).err();
    assert!(matches!(other, Some(SegmentsError::OtherGroup { found: GroupId(3), wanted: GroupId(4), .. })));
    let mut source = now(SegmentSource::open(&disk, &segment(2), GroupId(3))).expect("it is whole");
    assert_eq!((&source.base, source.starts_log), (&founding(), true));
    let mut next =
        |through| now(source.next(LogIndex(through))).map(|read| Vec::from_iter(read.iter().map(StoredFrame::frame)));
    assert_eq!([5, 5, 9].map(|through| next(through).expect("it is whole")), [&frames[..4], &[], &frames[4..]]);
    assert!(next(10).expect_err("it ends too early").is_corruption());
}

#[test]
fn a_copy_never_takes_the_place_of_a_file_that_has_its_name() {
    let (disk, name) = (SimDisk::new(), Path::new(DIR).join("kept"));
    now(copied(&disk, &chained(9)).finish_as(&disk, &name)).expect("there is room");
    let first = disk.content(&name);
    now(copied(&disk, &chained(3)).finish_as(&disk, &name)).expect("there is room");
    assert_eq!((disk.content(&name), disk.files()), (first, vec![name]));
}

#[test]
fn the_time_of_a_segments_first_record_is_not_that_of_an_entry_without_records() {
    let (disk, mut frames) = (SimDisk::new(), vec![one_record(2, 0), one_record(3, 0), one_record(4, 1)]);
    (frames[0].kind, frames[0].items, frames[0].data) = (EntryKind::Empty, Vec::new(), Bytes::new());
    now(copied(&disk, &frames).finish_as(&disk, &segment(2))).expect("there is room");
    let source = now(SegmentSource::open(&disk, &segment(2), GroupId(3))).expect("it is whole");
    let times = [2, 3, 4].map(|through| now(source.first_record(LogIndex(through))).expect("it is whole"));
    assert_eq!(times, [None, Some(TimestampMs(30)), Some(TimestampMs(30))]);
}

#[test]
fn frames_that_came_from_another_node_must_all_be_whole() {
    let bytes = frame::encode(&one_record(2, 0), &mut Room::default(), 0).bytes.repeat(2);
    let count = |bytes: &[u8]| StoredFrame::all_in(Bytes::copy_from_slice(bytes)).map(|frames| frames.len()).ok();
    let cut = &bytes[..bytes.len() - 1];
    assert_eq!([count(&bytes), count(cut), count(&[cut, &[0xff]].concat())], [Some(2), None, None]);
}

#[test]
fn a_copy_of_megabytes_is_whole_and_has_no_index_unless_it_is_sealed() {
    let large = |index| Frame { items: Vec::new(), data: vec![index as u8; 900_000].into(), ..one_record(index, 0) };
    let (disk, frames) = (SimDisk::new(), Vec::from_iter((2..7).map(large)));
    now(copied(&disk, &frames).finish_in_replica(&disk, Path::new(DIR), false)).expect("there is room");
    assert_eq!(disk.files(), [segment(2)]);
    let mut source = now(SegmentSource::open(&disk, &segment(2), GroupId(3))).expect("it is whole");
    assert_eq!(source.file_bytes, 109 + 5 * 900_080);
    let parts = [(); 3].map(|()| now(source.next(LogIndex(6))).expect("it is whole"));
    assert_eq!(parts.each_ref().map(Vec::len), [4, 1, 0], "a part at a time");
    assert!(parts.iter().flatten().map(StoredFrame::frame).eq(frames));
}

#[test]
fn a_copy_is_written_each_mebibyte_so_that_it_takes_no_more_memory() {
    for (len, written) in [((1 << 20) - 190, 0), ((1 << 20) - 189, 1 << 20)] {
        let disk = SimDisk::new();
        drop(copied(&disk, &[Frame { items: Vec::new(), data: vec![1; len].into(), ..one_record(2, 0) }]));
        assert_eq!(disk.bytes_used(), written);
    }
}
