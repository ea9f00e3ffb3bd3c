//! One suite for every disk, and what only the simulated one can show.

use super::real::RealDisk;
use super::sim::{Fault, FaultEffect, OperationKind, SimDisk, Survival};
use super::threads::{LastWrite, Pace, Threads, PIECE_BYTES_MAX, SLOW_PIECE_BYTES, SPREAD_MAX};
use super::{memory, read_file, replace_file, Disk, DiskFile, Lane, OpenMode};
use crate::tests::{fail, now};
use bytes::Bytes;
use futures::future::join_all;
use futures::FutureExt;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// What every disk must do, below a directory of its own.
async fn conform(disk: Arc<dyn Disk>, root: &Path) -> io::Result<()> {
    let dir = root.join("a").join("b");
    disk.create_dir_all(&dir).await?;
    disk.create_dir_all(&dir).await?;
    // Many at once share what they sync, and each hears what became of it.
    let many: Vec<PathBuf> = (0..100).map(|number| root.join(format!("many/{number}"))).collect();
    for made in join_all(many.iter().map(|dir| disk.create_dir_all(dir))).await {
        made?;
    }
    assert_eq!(disk.list(&root.join("many")).await?.len(), many.len());
    for synced in join_all((0..100).map(|_| disk.sync_dir(&root.join("absent")))).await {
        assert_eq!(kind(synced), Some(ErrorKind::NotFound));
    }
    disk.remove_dir_all(&root.join("many")).await?;
    files_are_created_opened_and_listed(&*disk, &dir).await?;
    parts_are_written_one_after_another(&*disk, &dir).await?;
    lengths_and_zeros(&*disk, &dir).await?;
    blocks_and_bytes_are_one_file(&*disk, &dir).await?;
    long_writes_replace_what_was_read(&*disk, &dir).await?;
    names_move_and_go(&*disk, &dir).await?;
    a_link_is_a_second_name(&*disk, &dir).await?;
    locks_exclude(&*disk, &dir).await?;
    assert!(disk.free_bytes(&dir).await? > 0);
    disk.remove_dir_all(root).await?;
    disk.remove_dir_all(root).await?;
    assert_eq!(kind(disk.list(&dir).await), Some(ErrorKind::NotFound));
    Ok(())
}

fn kind<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

async fn files_are_created_opened_and_listed(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let (one, two) = (dir.join("1"), dir.join("2"));
    assert_eq!(kind(disk.open(&one, OpenMode::Existing, Lane::Bulk).await), Some(ErrorKind::NotFound));
    assert_eq!(kind(disk.open(&one, OpenMode::ReadOnly, Lane::Bulk).await), Some(ErrorKind::NotFound));
    disk.open(&two, OpenMode::CreateNew, Lane::Bulk).await?;
    disk.open(&one, OpenMode::CreateNew, Lane::Journal).await?;
    assert_eq!(kind(disk.open(&one, OpenMode::CreateNew, Lane::Bulk).await), Some(ErrorKind::AlreadyExists));
    assert_eq!(kind(disk.open(&dir.join("x/y"), OpenMode::CreateNew, Lane::Bulk).await), Some(ErrorKind::NotFound));
    disk.sync_dir(dir).await?;
    assert_eq!(disk.list(dir).await?, [one.clone(), two]);
    let read_only = disk.open(&one, OpenMode::ReadOnly, Lane::Bulk).await?;
    for len in [2, 1 << 20] {
        assert!(read_only.write_at(0, vec![Bytes::from(vec![1; len])]).await.is_err());
    }
    Ok(())
}

async fn parts_are_written_one_after_another(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let file = disk.open(&dir.join("parts"), OpenMode::CreateNew, Lane::Journal).await?;
    let parts = ["", "one ", "", "two ", "three", ""].map(|part| Bytes::from_static(part.as_bytes()));
    file.write_and_sync(3, parts.to_vec()).await?;
    assert_eq!(&file.read_at(0, 100).await?[..], b"\0\0\0one two three");
    assert_eq!(&file.read_at(7, 3).await?[..], b"two");
    assert_eq!(file.read_at(1_000, 10).await?.len(), 0);
    assert_eq!(file.len().await?, 16);
    // More parts than the kernel takes at once.
    let many: Vec<Bytes> = (0..3_000u32).map(|part| Bytes::copy_from_slice(&part.to_le_bytes())).collect();
    file.write_at(0, many.clone()).await?;
    file.sync().await?;
    assert_eq!(file.read_at(0, 1 << 20).await?, many.concat());
    file.write_at(5, Vec::new()).await?;
    Ok(())
}

/// What is written past the page cache, and what goes through it, is one file: in blocks, across them, and longer than
/// the memory that is kept for it.
async fn blocks_and_bytes_are_one_file(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join("blocks");
    let filled = disk.open(&path, OpenMode::CreateNew, Lane::Fill).await?;
    filled.fill_zero(0, 300 << 10).await?;
    filled.sync().await?;
    let file = disk.open(&path, OpenMode::Existing, Lane::Journal).await?;
    let mut expected = vec![0; 300 << 10];
    let mut byte = 0u8;
    for (position, lens) in
        [(512, &[500, 12][..]), (4_096, &[4_096]), (100, &[3]), (1_024, &[100, 400, 12, 1_024]), (0, &[7])]
    {
        byte += 1;
        let parts: Vec<Bytes> = lens.iter().map(|len| Bytes::from(vec![byte; *len])).collect();
        let len = lens.iter().sum::<usize>();
        file.write_and_sync(position as u64, parts).await?;
        expected[position..position + len].fill(byte);
        assert_eq!(file.read_at(0, 300 << 10).await?, expected, "after a write of {len} bytes at {position}");
    }
    let long: Bytes = (0..9u32 << 20).map(|at| (at / 251) as u8).collect();
    let parts = (0..long.len()).step_by(100_003).map(|at| long.slice(at..long.len().min(at + 100_003)));
    file.write_at(512, parts.collect()).await?;
    assert_eq!(file.read_at(512, 9 << 20).await?, long);
    assert_eq!(read_file(disk, &path, 16 << 20).await?.len(), (9 << 20) + 512);
    Ok(())
}

/// Long writes go past the page cache but for their edges, and reads go through it: whatever was read before, the
/// newest bytes are read.
async fn long_writes_replace_what_was_read(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join("long");
    let file = disk.open(&path, OpenMode::CreateNew, Lane::Bulk).await?;
    file.allocate(0, 6 << 20).await?;
    file.set_len(6 << 20).await?;
    let mut expected = vec![0; 6 << 20];
    for (byte, position, len) in [
        (1, 700, 100_000),
        (2, 100_700, 300_000),
        (3, 4_096, 65_536),
        (4, 400_700, 5 << 20),
        (5, 90_000, 80_000),
        (6, 8_191, 65_538),
    ] {
        let parts = [len / 3, 0, len - len / 3].map(|len| Bytes::from(vec![byte; len]));
        file.write_at(position as u64, parts.to_vec()).await?;
        expected[position..position + len].fill(byte);
        assert_eq!(read_file(disk, &path, 6 << 20).await?, expected, "after a write of {len} bytes at {position}");
    }
    Ok(())
}

async fn lengths_and_zeros(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let file = disk.open(&dir.join("zeros"), OpenMode::CreateNew, Lane::Bulk).await?;
    file.write_at(0, vec![Bytes::from(vec![7; 600_000])]).await?;
    file.fill_zero(1, 599_998).await?;
    let content = file.read_at(0, 600_000).await?;
    assert_eq!((content[0], content[599_999]), (7, 7));
    assert!(content[1..599_999].iter().all(|byte| *byte == 0));
    file.set_len(10).await?;
    file.set_len(20).await?;
    assert_eq!(&file.read_at(0, 100).await?[..], [&[7][..], &[0; 19]].concat());
    file.fill_zero(20, 10).await?;
    assert_eq!(file.len().await?, 30);
    file.allocate(30, 70_000).await?;
    file.set_len(70_030).await?;
    file.write_at(40, vec![Bytes::from_static(b"within")]).await?;
    assert!(!file.is_clear_from(0).await? && !file.is_clear_from(45).await?, "what was written was overlooked");
    assert_eq!(&file.read_at(10, 1 << 20).await?[..], [&[0; 30][..], b"within", &vec![0; 69_984]].concat());
    file.write_at(60_000, vec![Bytes::from_static(b"far")]).await?;
    assert!(!file.is_clear_from(46).await?, "what was written in a later block was overlooked");
    file.allocate(38, 4).await?;
    assert_eq!(&file.read_at(36, 12).await?[..], b"\0\0\0\0within\0\0", "existing data is kept");

    let pieces = vec![(41, Bytes::from_static(b"I")), (128 << 10, Bytes::from(vec![9; 128 << 10]))];
    let overwrite = || super::Overwrite { pieces: pieces.clone(), allocate_to: 1 << 20 };
    assert!(disk.overwrite(&dir.join("zeros"), overwrite()).await?);
    assert_eq!(&file.read_at(40, 6).await?[..], b"wIthin");
    assert_eq!(file.read_at(128 << 10, 128 << 10).await?, pieces[1].1);
    assert!(!disk.overwrite(&dir.join("absent"), overwrite()).await?, "it creates no file");
    Ok(())
}

async fn names_move_and_go(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let (old, new) = (dir.join("old"), dir.join("new"));
    replace_file(disk, &old, Bytes::from_static(b"first")).await?;
    replace_file(disk, &old, Bytes::from_static(b"second")).await?;
    assert_eq!(&read_file(disk, &old, 6).await?[..], b"second");
    assert_eq!(kind(read_file(disk, &old, 5).await), Some(ErrorKind::InvalidData));
    replace_file(disk, &new, Bytes::from_static(b"in the way")).await?;
    let open = disk.open(&old, OpenMode::ReadOnly, Lane::Bulk).await?;
    disk.rename(&old, &new).await?;
    assert_eq!(&read_file(disk, &new, 100).await?[..], b"second");
    assert_eq!(kind(disk.rename(&old, &new).await), Some(ErrorKind::NotFound));
    disk.remove(&new).await?;
    assert_eq!(kind(disk.remove(&new).await), Some(ErrorKind::NotFound));
    assert_eq!(&open.read_at(0, 100).await?[..], b"second", "an open file outlives its name");
    Ok(())
}

async fn a_link_is_a_second_name(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let (first, second) = (dir.join("first"), dir.join("second"));
    disk.open(&first.with_extension("new"), OpenMode::CreateNew, Lane::Bulk).await?; // as a crash leaves it
    replace_file(disk, &first, Bytes::from_static(b"shared")).await?;
    disk.link(&first, &second).await?;
    assert_eq!(kind(disk.link(&first, &second).await), Some(ErrorKind::AlreadyExists));
    disk.remove(&first).await?;
    assert_eq!(&read_file(disk, &second, 100).await?[..], b"shared");
    Ok(())
}

async fn locks_exclude(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join("lock");
    replace_file(disk, &path, Bytes::from_static(b"holder")).await?;
    let guard = disk.lock(&path).await?;
    assert_eq!(kind(disk.lock(&path).await), Some(ErrorKind::WouldBlock));
    drop(guard);
    disk.lock(&path).await?;
    assert_eq!(&read_file(disk, &path, 100).await?[..], b"holder");
    disk.lock(&dir.join("not made yet")).await?;
    Ok(())
}

#[tokio::test]
async fn the_real_disk_conforms() {
    let root = std::env::temp_dir().join(format!("balsa-disk-{}", std::process::id()));
    let disk = Arc::new(RealDisk::new().expect("threads"));
    conform(disk, &root).await.expect("conforms");
}

#[test]
fn written_zeros_count_as_clear_unless_data_follows_them() {
    use std::os::unix::fs::FileExt;
    let path = std::env::temp_dir().join(format!("balsa-zeros-{}", std::process::id()));
    let file = std::fs::File::create_new(&path).expect("created");
    std::fs::remove_file(path).expect("removed");
    let is_clear = |position| super::real::reads_as_zeros_from(&file, position).expect("read");
    file.write_all_at(&[0, 7, 0, 0], 0).expect("written");
    assert_eq!([0, 1, 2, 4, 5].map(is_clear), [false, false, true, true, true]);
    for position in [1 << 20, 64 << 20] {
        file.set_len(4).expect("truncated");
        file.write_all_at(&[7], position).expect("written");
        assert!(!is_clear(2), "the byte at {position} was overlooked");
    }
}

/// Linux refuses to sync a pipe. So the refusal shows that it was asked, and that its answer is passed on.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn every_sync_of_the_real_disk_reaches_the_system() {
    use rustix::fs::{mknodat, FileType, Mode, CWD};
    let dir = std::env::temp_dir().join(format!("balsa-pipe-{}", std::process::id()));
    let (disk, pipe) = (RealDisk::new().expect("threads"), dir.join("pipe"));
    disk.remove_dir_all(&dir).await.expect("removed");
    disk.create_dir_all(&dir).await.expect("created");
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("a pipe");
    for lane in [Lane::Journal, Lane::Fill, Lane::Bulk] {
        let file = disk.open(&pipe, OpenMode::Existing, lane).await.expect("opened");
        file.write_at(0, Vec::new()).await.expect("there is nothing to write");
        let synced = [file.sync().await, file.write_and_sync(0, Vec::new()).await, disk.sync_dir(&pipe).await];
        assert_eq!(synced.map(kind), [Some(ErrorKind::InvalidInput); 3], "{lane:?}");
    }
    assert_eq!(kind(disk.create_dir_all(&pipe).await), Some(ErrorKind::AlreadyExists), "it is no directory");
    disk.remove_dir_all(&dir).await.expect("removed");
}

#[test]
fn a_file_that_is_replaced_is_the_old_or_the_new_one_after_any_crash_and_the_new_one_in_the_end() {
    let (disk, path, file) = sim_file();
    now(file.write_and_sync(0, vec![Bytes::from_static(b"old")])).expect("written");
    disk.record_forks();
    now(replace_file(&disk, &path, Bytes::from_static(b"the new one"))).expect("replaced");
    for (fork, seed) in disk.take_forks().iter().flat_map(|fork| (0..20).map(move |seed| (fork, seed))) {
        let found = content(&fork.fork().crash(seed), &path);
        assert!(found == b"old" || found == b"the new one", "{found:?}");
    }
    assert_eq!(content(&disk.crash_with(&mut |_| Survival::Lost), &path), b"the new one");
}

#[test]
fn a_file_is_not_replaced_if_what_an_earlier_attempt_left_cannot_go() {
    let (disk, path, _) = sim_file();
    fail(&disk, OperationKind::Remove, "new", 0);
    assert_eq!(kind(now(replace_file(&disk, &path, Bytes::from_static(b"new")))), Some(ErrorKind::Other));
    assert_eq!(content(&disk, &path), b"");
}

/// Each wait here takes an hour unless it is woken.
#[test]
fn a_write_that_lets_others_go_first_is_woken_by_a_job_and_by_the_end_of_the_threads() {
    for is_closed in [false, true] {
        let threads = Threads::start("paced", 0).expect("no thread");
        let queue = threads.queue();
        let waiting = std::thread::spawn(move || queue.is_quiet_until(Instant::now() + Duration::from_secs(3_600)));
        assert!(threads.queue().is_quiet_until(Instant::now() + Duration::from_millis(10)));
        match is_closed {
            true => drop(threads),
            false => drop(threads.run(|| Ok(()))),
        }
        assert!(!waiting.join().expect("a thread"));
    }
}

#[tokio::test]
async fn a_thread_ends_with_its_last_handle() {
    thread_local!(static HELD: Cell<Option<oneshot::Sender<()>>> = const { Cell::new(None) });
    let (threads, (alive, ended)) = (Threads::start("ending", 1).expect("a thread"), oneshot::channel());
    threads.run(move || Ok(HELD.replace(Some(alive)))).await.expect("it runs");
    assert!(threads.queue().is_quiet_until(Instant::now() + Duration::from_millis(10)));
    drop(threads);
    assert!(ended.await.is_err());
}

#[test]
fn the_first_write_of_a_new_file_has_time() {
    let (threads, began) = (Threads::start("paced", 1).expect("a thread"), Instant::now());
    LastWrite::long_ago().pace_of_next(&threads.queue()).piece(1 << 20, 10 << 20);
    assert!(began.elapsed() >= SPREAD_MAX / 11);
}

#[test]
fn a_write_behind_a_quiet_hour_is_late_after_the_longest_spread() {
    let threads = Threads::start("paced", 1).expect("a thread");
    let queue = threads.queue();
    let pace = Pace::over(&queue, Duration::from_secs(3_600));
    assert!(queue.is_quiet_until(Instant::now() + SPREAD_MAX));
    assert_eq!(pace.piece(0, 1 << 20), PIECE_BYTES_MAX);
}

#[test]
fn a_write_that_has_time_goes_in_small_pieces_until_it_is_late_or_another_waits() {
    let threads = Threads::start("paced", 1).expect("a thread");
    let queue = threads.queue();
    let all = 1 << 20;
    assert_eq!(Pace::none().piece(0, all), PIECE_BYTES_MAX);
    assert_eq!(Pace::over(&queue, Duration::ZERO).piece(0, all), PIECE_BYTES_MAX, "late");

    let began = Instant::now();
    let pace = Pace::over(&queue, SPREAD_MAX * 2);
    let piece = pace.piece(all / 2, all);
    let waited = began.elapsed();
    match piece {
        SLOW_PIECE_BYTES => assert!(waited >= SPREAD_MAX / 2, "it came after {waited:?}"),
        _ => assert!(waited > SPREAD_MAX / 2, "nobody waited and it was not late, but had {piece} bytes"),
    }

    let (hold, held) = std::sync::mpsc::channel::<()>();
    let _busy = threads.run(move || held.recv().map_err(io::Error::other));
    let _waiting = threads.run(|| Ok(()));
    assert_eq!(Pace::over(&queue, SPREAD_MAX).piece(all / 2, all), PIECE_BYTES_MAX, "another job waits");
    hold.send(()).expect("the thread still holds");
}

#[test]
fn each_thread_has_aligned_memory_of_its_own_and_gives_it_on() {
    let place = || memory::with(|memory| Ok((memory.as_ptr() as usize, memory.len()))).expect("memory");
    let (ours, len) = place();
    assert_eq!((ours % PIECE_BYTES_MAX, len), (0, PIECE_BYTES_MAX));
    assert_eq!(place().0, ours);
    let others: BTreeSet<usize> = (0..100).map(|_| std::thread::spawn(place).join().expect("a thread").0).collect();
    assert!(!others.contains(&ours));
    assert!(others.len() < 50, "threads that ended kept theirs: {}", others.len());
}

#[test]
fn the_simulated_disk_conforms() {
    now(conform(Arc::new(SimDisk::new()), Path::new("/sim"))).expect("conforms");
}

fn sim_file() -> (SimDisk, PathBuf, Arc<dyn DiskFile>) {
    let (disk, dir) = (SimDisk::new(), Path::new("/d"));
    now(disk.create_dir_all(dir)).expect("created");
    let path = dir.join("file");
    let file = now(disk.open(&path, OpenMode::CreateNew, Lane::Bulk)).expect("created");
    now(disk.sync_dir(dir)).expect("synced");
    (disk, path, file)
}

fn content(disk: &SimDisk, path: &Path) -> Vec<u8> {
    now(read_file(disk, path, 1 << 20)).expect("read").to_vec()
}

#[test]
fn a_crash_takes_what_was_not_synced_and_a_restart_does_not() {
    let (disk, path, file) = sim_file();
    now(file.write_and_sync(0, vec![Bytes::from_static(b"synced")])).expect("written");
    now(file.write_at(6, vec![Bytes::from_static(b" and not")])).expect("written");
    assert_eq!(content(&disk.fork().restart(), &path), b"synced and not");
    assert_eq!(content(&disk.fork().restart().crash_with(&mut |_| Survival::Lost), &path), b"synced");
    assert_eq!(content(&disk.fork().crash_with(&mut |_| Survival::Kept), &path), b"synced and not");
    assert_eq!(content(&disk.crash_with(&mut |_| Survival::Prefix(4)), &path), b"synced and");
}

#[test]
fn a_write_tears_at_the_edges_of_sectors() {
    let (disk, path, file) = sim_file();
    now(file.write_and_sync(0, vec![Bytes::from(vec![1; 2_048])])).expect("written");
    now(file.write_at(100, vec![Bytes::from(vec![2; 1_900])])).expect("written");
    let torn = content(&disk.crash_with(&mut |_| Survival::Sectors(0b0101)), &path);
    let runs: Vec<(u8, usize)> = torn.chunk_by(|a, b| a == b).map(|run| (run[0], run.len())).collect();
    assert_eq!(runs, [(1, 100), (2, 412), (1, 512), (2, 512), (1, 512)]);
}

#[test]
fn an_unsynced_name_may_be_lost_and_a_renamed_file_without_sync_may_be_empty() {
    let (disk, path, file) = sim_file();
    now(file.write_at(0, vec![Bytes::from_static(b"never synced")])).expect("written");
    let moved = Path::new("/d/moved");
    now(disk.rename(&path, moved)).expect("renamed");
    let lost = disk.fork().crash_with(&mut |_| Survival::Lost);
    assert_eq!(now(lost.list(Path::new("/d"))).expect("listed"), [path]);
    now(disk.sync_dir(Path::new("/d"))).expect("synced");
    let lost = disk.crash_with(&mut |_| Survival::Lost);
    assert_eq!(content(&lost, moved), b"");
}

/// Otherwise a start could read a flipped bit in an unsynced write, a power failure could heal it, and the next start
/// would read more than the one before.
#[test]
fn rot_in_what_is_not_synced_is_not_healed_by_a_crash() {
    let (disk, path, file) = sim_file();
    now(file.write_and_sync(0, vec![Bytes::from_static(b"synced")])).expect("written");
    now(file.write_at(6, vec![Bytes::from_static(b" and not")])).expect("written");
    assert!(disk.flip(&path, 7, 0x20) && disk.zero_block(&path, 4, 3) && !disk.zero_block(&path, 10, 5));
    assert_eq!(content(&disk.fork().restart(), &path), b"sync\0\0\0And not");
    assert_eq!(content(&disk.fork().crash_with(&mut |_| Survival::Lost), &path), b"sync\0\0");
    assert_eq!(content(&disk.crash_with(&mut |_| Survival::Kept), &path), b"sync\0\0\0And not");
}

#[test]
fn a_crashed_disk_is_frozen_and_its_files_with_it() {
    let (disk, path, file) = sim_file();
    let next = disk.crash(1);
    assert!(now(file.write_at(0, vec![Bytes::from_static(b"late")])).is_err());
    assert!(now(disk.remove(&path)).is_err());
    assert_eq!(content(&next, &path), b"");
}

#[test]
fn what_a_failed_sync_should_have_covered_stays_in_doubt() {
    let (disk, path, file) = sim_file();
    fail(&disk, OperationKind::Sync, "file", 0);
    assert!(now(file.write_and_sync(0, vec![Bytes::from_static(b"in doubt")])).is_err());
    now(file.sync()).expect("reported as synced, as Linux does");
    assert_eq!(content(&disk.crash_with(&mut |_| Survival::Lost), &path), b"");
}

#[test]
fn what_is_written_and_synced_over_a_doubtful_write_is_certain() {
    let (disk, path, file) = sim_file();
    fail(&disk, OperationKind::Sync, "file", 0);
    assert!(now(file.write_and_sync(0, vec![Bytes::from_static(b"in doubt")])).is_err());
    now(file.write_and_sync(3, vec![Bytes::from_static(b"sure")])).expect("synced");
    assert_eq!(content(&disk.fork().crash_with(&mut |_| Survival::Lost), &path), b"\0\0\0sure");
    assert_eq!(content(&disk.crash_with(&mut |_| Survival::Kept), &path), b"in suret");
}

#[test]
fn a_directory_made_anew_outlives_the_removal_of_its_predecessor() {
    let disk = SimDisk::new();
    let dir = Path::new("/made/anew");
    now(disk.create_dir_all(dir)).expect("created");
    now(disk.remove_dir_all(dir)).expect("removed");
    now(disk.create_dir_all(dir)).expect("created again");
    assert!(now(disk.crash_with(&mut |_| Survival::Lost).list(dir)).expect("it is there").is_empty());
}

#[test]
fn what_lies_in_a_directory_without_a_durable_name_is_lost_with_it() {
    let disk = SimDisk::new();
    let (dir, file) = (Path::new("/new"), Path::new("/new/file"));
    disk.freeze_after(1);
    assert!(now(disk.create_dir_all(dir)).is_err(), "the crash comes before the name is synced");
    let disk = disk.restart();
    now(disk.open(file, OpenMode::CreateNew, Lane::Bulk)).expect("created");
    now(disk.sync_dir(dir)).expect("synced");
    assert!(disk.fork().crash_with(&mut |_| Survival::Lost).files().is_empty());
    now(disk.sync_dir(Path::new("/"))).expect("synced");
    assert_eq!(disk.crash_with(&mut |_| Survival::Lost).files(), [file]);
}

#[test]
fn a_directory_that_a_crash_left_gets_a_durable_name_when_it_is_created_again() {
    let (disk, dir) = (SimDisk::new(), Path::new("/new"));
    disk.freeze_after(1);
    assert!(now(disk.create_dir_all(dir)).is_err(), "the crash comes before the name is synced");
    let disk = disk.restart();
    now(disk.create_dir_all(dir)).expect("it is there");
    assert!(now(disk.crash_with(&mut |_| Survival::Lost).list(dir)).is_ok());
}

#[test]
fn faults_strike_the_nth_operation_once_and_a_capacity_refuses() {
    let (disk, path, file) = sim_file();
    fail(&disk, OperationKind::Write, "", 1);
    now(file.write_at(0, vec![Bytes::from_static(b"1234")])).expect("passes");
    assert!(now(file.write_at(4, vec![Bytes::from_static(b"5678")])).is_err());
    assert_eq!(content(&disk, &path), b"123456", "a failed write leaves its first half");
    disk.set_capacity(Some(8));
    assert_eq!(kind(now(file.write_at(6, vec![Bytes::from_static(b"789")]))), Some(ErrorKind::StorageFull));
    now(file.write_at(6, vec![Bytes::from_static(b"78")])).expect("fits");
    assert_eq!(now(disk.free_bytes(&path)).expect("known"), 0);
}

#[tokio::test]
async fn delays_delay_and_hangs_hang() {
    let (disk, _, file) = sim_file();
    let delay = Duration::from_millis(2);
    disk.set_delay(OperationKind::Sync, delay);
    let started = tokio::time::Instant::now();
    file.sync().await.expect("synced");
    assert!(started.elapsed() >= delay);
    disk.set_delay(OperationKind::Sync, Duration::ZERO);
    disk.inject(Fault { kind: OperationKind::Sync, path_contains: String::new(), skip: 0, effect: FaultEffect::Hang });
    assert!(file.sync().now_or_never().is_none());
    assert!(file.sync().now_or_never().is_some(), "a fault strikes once");
}

#[test]
fn the_disk_freezes_after_so_many_operations() {
    let (disk, path, file) = sim_file();
    disk.freeze_after(1);
    now(file.write_at(0, vec![Bytes::from_static(b"1")])).expect("the last one");
    assert!(now(file.write_at(1, vec![Bytes::from_static(b"2")])).is_err());
    assert_eq!(content(&disk.restart(), &path), b"1");
}

#[tokio::test]
async fn a_job_that_hangs_ages_while_others_pass_it() {
    let (threads, (release, released)) = (Threads::start("test", 2).unwrap(), std::sync::mpsc::channel::<()>());
    let hung = threads.run(move || Ok(released.recv()));
    while threads.longest_running().is_zero() {
        std::thread::yield_now();
    }
    let began = Instant::now();
    threads.run(|| Ok(())).await.unwrap();
    assert!(began.elapsed() <= threads.longest_running());
    drop(release);
    hung.await.unwrap().unwrap_err();
    while !threads.longest_running().is_zero() {
        assert!(began.elapsed() < Duration::from_secs(60), "a finished job still counts");
        std::thread::yield_now();
    }
}
