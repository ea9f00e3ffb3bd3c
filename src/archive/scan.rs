//! Finds a partition's log in the bucket without its list. Each object ends with a directory, whose hashes link it to the next.

use super::bucket::twice;
use super::keys::{Note, StoredObject};
use super::{is_damage, Bucket, Folder};
use balsa_common::ids::{ClusterId, LogIndex, Offset};
use balsa_group::rebuild::Rebuilding;
use balsa_state::partition::{Block, Extent, Mark, Row, BLOCK_LEN};
use balsa_state::Machine;
use balsa_storage::segments::{Frame, SegmentHeader, SegmentsError, StoredFrame};
use bytes::Bytes;
use futures::future::try_join_all;

/// Longer than the directory of a full object, so that one request is enough.
const TAIL_BYTES: u64 = 64 * BLOCK_LEN as u64;
pub(super) const READS_AT_ONCE: usize = 16;
/// A hash covers all earlier entries, so the newest overlaps are enough.
const OVERLAPS_MAX: usize = 16;

type Read<T> = Result<T, SegmentsError>;

/// What a partition's folders contain.
#[derive(Clone, Default)]
pub struct Inventory {
    pub objects: Vec<StoredObject>,
    /// Those of the first cluster.
    pub notes: Vec<Note>,
}

impl Inventory {
    /// The objects with entries, newest first. A recovery gives a partition a higher term, and a higher Raft group or a new
    /// cluster. Within one of these, a deposed leader's upload has committed entries too.
    pub(super) fn newest_first(&self) -> Vec<StoredObject> {
        let mut objects = Vec::from_iter(self.objects.iter().filter(|it| !it.is_page).copied());
        let mut last_terms = std::collections::BTreeMap::new();
        for StoredObject { upload, .. } in &objects {
            let term = last_terms.entry((upload.cluster.0, upload.group)).or_insert(upload.term);
            *term = upload.term.max(*term);
        }
        objects.sort_by_key(|StoredObject { upload, last, .. }| {
            std::cmp::Reverse((last_terms[&(upload.cluster.0, upload.group)], *last, upload.term, upload.nonce))
        });
        objects
    }
}

/// Each object whose last entry is in another object of the same Raft group too, with that one. Newest first.
pub fn overlaps(objects: &[StoredObject]) -> Vec<[StoredObject; 2]> {
    let log = |it: &StoredObject| (it.upload.group, it.upload.cluster.0);
    let (mut objects, mut pairs) = (Vec::from_iter(objects.iter().filter(|it| !it.is_page).copied()), Vec::new());
    objects.sort_by_key(|it| std::cmp::Reverse((log(it), it.last)));
    for objects in objects.chunk_by(|one, next| log(one) == log(next)) {
        let mut earliest = objects[0];
        for &object in &objects[1..] {
            pairs.extend((earliest.first <= object.last).then_some([object, earliest]));
            earliest = std::cmp::min_by_key(object, earliest, |it| it.first);
        }
    }
    pairs
}

fn is_same_place(one: &Mark, other: &Mark) -> bool {
    (one.index, one.chain) == (other.index, other.chain)
}

/// Follows the hash chain back from `end` through rows that are newest first. It crosses the gaps that lost objects leave.
fn link(mut rows: &[Row], mut end: Mark) -> Vec<Row> {
    let mut chain = Vec::new();
    loop {
        let adjacent = rows.iter().position(|row| is_same_place(&row.to, &end));
        let is_earlier = |row: &Row| row.to.index < end.index && row.to.offset <= end.offset && row.to.term <= end.term;
        let Some(at) = adjacent.or_else(|| rows.iter().position(is_earlier)) else { break };
        // Only its successor knows how an object's size was counted.
        let is_continued = adjacent.is_some() && rows[at].to.objects == end.objects;
        chain.push(if is_continued { Row { to: end, ..rows[at] } } else { rows[at] });
        (end, rows) = (rows[at].from, &rows[at + 1..]);
    }
    chain.reverse();
    chain
}

/// All of these fail as the other requests of a [`Bucket`] do.
#[allow(clippy::missing_errors_doc)]
impl Bucket {
    pub async fn inventory(&self, folder: Folder, clusters: &[ClusterId]) -> Read<Inventory> {
        let mut inventory = Inventory::default();
        for &cluster in clusters {
            let prefix = folder.prefix(cluster);
            let add = |key: String, bytes| {
                inventory.objects.extend(folder.parse(cluster, &key, bytes));
                inventory.notes.extend(Note::parse(&prefix, &key).filter(|_| cluster == clusters[0]));
            };
            self.list_all(&prefix, add).await?;
        }
        Ok(inventory)
    }

    /// An object's row, from its own contents. `None` if it is damaged or gone.
    pub async fn row_of(&self, folder: Folder, object: StoredObject) -> Read<Option<Row>> {
        let (key, StoredObject { upload, bytes, .. }) = (folder.key_of(&object), object);
        let start = if object.is_page { 0 } else { bytes.saturating_sub(TAIL_BYTES) };
        let Some(tail) = self.get(&key, start..bytes).await?.filter(|it| it.len() as u64 == bytes - start) else {
            return Ok(None);
        };
        let row = match object.is_page {
            true => Row::all_in(&tail).map(|rows| Row::page(&rows, upload).0),
            false => directory_in(&tail, start).and_then(|(directory, blocks)| {
                let (from, to, newest) =
                    (blocks.first()?.to, blocks.last()?.to, blocks.iter().map(|it| it.newest).max()?);
                Some(Row { upload, height: 0, from, to, newest, directory })
            }),
        };
        Ok(row.filter(|row| row.from.index < row.to.index && folder.key(row) == key))
    }

    pub(super) async fn rows_of(&self, folder: Folder, objects: &[StoredObject]) -> Read<Vec<Row>> {
        let mut rows = Vec::new();
        for some in objects.chunks(READS_AT_ONCE) {
            let reads = Vec::from_iter(some.iter().map(|object| twice(|| self.row_of(folder, *object))));
            rows.extend(try_join_all(reads).await?.into_iter().flatten());
        }
        Ok(rows)
    }

    /// The objects of the newest history, oldest first.
    pub async fn history(&self, folder: Folder, inventory: &Inventory) -> Read<Vec<Row>> {
        let rows = self.rows_of(folder, &inventory.newest_first()).await?;
        Ok(rows.first().map(|newest| link(&rows, newest.to)).unwrap_or_default())
    }

    /// The last of them.
    pub async fn newest(&self, folder: Folder, inventory: &Inventory) -> Read<Option<Row>> {
        for object in inventory.newest_first() {
            if let Some(row) = self.row_of(folder, object).await? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Whether two objects disagree about an entry. A failed upload overlaps another too, but agrees with it.
    pub async fn has_two_histories(&self, folder: Folder, objects: &[StoredObject]) -> Read<bool> {
        for pair in overlaps(objects).into_iter().take(OVERLAPS_MAX) {
            match self.disagree(folder, pair).await {
                Ok(false) => {}
                Err(error) if is_damage(&error) => {}
                verdict => return verdict,
            }
        }
        Ok(false)
    }

    /// Fails if the difference is due to damage. Only the list has a checksum of an object's directory, and a failed upload is in
    /// no list.
    async fn disagree(&self, folder: Folder, pair: [StoredObject; 2]) -> Read<bool> {
        let [one, other] = self.rows_of(folder, &pair).await?[..] else { return Ok(false) };
        let Mark { index, chain, .. } = one.to;
        let differs = if index == other.to.index {
            chain != other.to.chain
        } else {
            let frames =
                self.frames_from(&folder.key(&other), &self.blocks_of(folder, &other).await?, index, 1).await?;
            frames.iter().any(|it| it.index() == index && it.frame().chain != chain)
        };
        if differs {
            for row in [one, other] {
                let key = folder.key(&row);
                twice(|| self.verify(&key, &row)).await?;
            }
        }
        Ok(differs)
    }

    /// Removes the damaged objects after the last intact one from an inventory, and describes them. With `checks_all`, it reads
    /// every object, and also removes those in cold storage.
    pub async fn leave_out_damaged(
        &self,
        folder: Folder,
        inventory: &mut Inventory,
        checks_all: bool,
    ) -> Read<Option<String>> {
        let (mut at_end, mut has_intact) = (Vec::new(), false);
        for object in inventory.newest_first() {
            let key = folder.key_of(&object);
            let check = || async {
                let Some(row) = self.row_of(folder, object).await? else { return Ok(false) };
                self.verify(&key, &row).await.map(|()| true)
            };
            let is_intact = match twice(check).await {
                Err(error) if error.is_corruption() || checks_all && is_damage(&error) => false,
                checked => checked?,
            };
            has_intact |= is_intact;
            if !is_intact {
                inventory.objects.retain(|other| *other != object);
                at_end.extend((!has_intact).then_some(key));
            } else if !checks_all {
                break;
            }
        }
        Ok(at_end.last().map(|key| format!("later records are in {key}, which is damaged")))
    }

    /// An offset before which a cluster has trimmed the log, if the objects are still there.
    pub async fn noted_trim(&self, folder: Folder, inventory: &Inventory) -> Read<Option<Offset>> {
        let noted = inventory
            .notes
            .iter()
            .filter_map(|it| if let Note::Trimmed(through, _) = it { Some(*through) } else { None })
            .max();
        let Some(last) = inventory.objects.iter().find(|it| Some(it.last) == noted) else { return Ok(None) };
        let log = |it: &StoredObject| (it.upload.cluster, it.upload.group);
        let trimmed = inventory.objects.iter().filter(|it| log(it) == log(last) && it.last <= last.last);
        Ok(self.last_intact(folder, trimmed.copied().collect(), |_| true).await?.map(|row| row.to.offset))
    }

    /// The last of these objects that is wanted and verified. No trim may depend on a row that damage could have changed.
    pub async fn last_intact(
        &self,
        folder: Folder,
        mut objects: Vec<StoredObject>,
        is_wanted: impl Fn(&Row) -> bool,
    ) -> Read<Option<Row>> {
        objects.sort_by_key(|object| std::cmp::Reverse(object.last));
        // Verifying a page would not check its rows.
        for object in objects.into_iter().filter(|it| !it.is_page) {
            let Some(row) = self.row_of(folder, object).await?.filter(&is_wanted) else { continue };
            let key = folder.key(&row);
            match twice(|| self.verify(&key, &row)).await {
                Err(error) if error.is_corruption() => {}
                verified => return verified.map(|()| Some(row)),
            }
        }
        Ok(None)
    }

    /// The contents of a lost page; `None` unless all that it lists is still there.
    pub async fn rebuild_page(&self, folder: Folder, inventory: &Inventory, page: &Row) -> Read<Option<Bytes>> {
        let is_within = |it: &&StoredObject| it.first > page.from.index && it.last <= page.to.index;
        let objects = inventory.objects.iter().filter(is_within).filter(|it| it.is_page == (page.height > 1));
        let mut rows = self.rows_of(folder, &Vec::from_iter(objects.copied())).await?;
        rows.retain(|row| row.height + 1 == page.height);
        rows.sort_by_key(|row| std::cmp::Reverse((row.to.index, row.upload.term, row.upload.nonce)));
        let rows = link(&rows, page.to);
        let built = (!rows.is_empty()).then(|| Row::page(&rows, page.upload));
        Ok(built.filter(|(built, _)| built == page).map(|(_, contents)| contents))
    }

    /// The header and the blocks of an object.
    pub async fn blocks_of(&self, folder: Folder, row: &Row) -> Read<Vec<Block>> {
        let key = folder.key(row);
        let blocks = Block::all_in(&self.fetch(&key, row.directory).await?).filter(|blocks| blocks.len() > 1);
        blocks.ok_or_else(|| self.damaged(&key, row.directory, "it cannot be decoded"))
    }

    /// The frames of the first `count` of these blocks that are not before an entry.
    pub async fn frames_from(
        &self,
        key: &str,
        blocks: &[Block],
        index: LogIndex,
        count: usize,
    ) -> Read<Vec<StoredFrame>> {
        let wanted =
            Vec::from_iter(blocks[1..].iter().filter(|it| it.to.index >= index).take(count).map(|it| it.extent));
        let (reads, mut frames) = (Vec::from_iter(wanted.iter().map(|extent| self.fetch(key, *extent))), Vec::new());
        for (bytes, extent) in try_join_all(reads).await?.into_iter().zip(wanted) {
            frames.extend(StoredFrame::all_in(bytes).map_err(|what| self.damaged(key, extent, what))?);
        }
        Ok(frames)
    }

    /// The partition's state at the end of an object.
    pub async fn state_after(&self, folder: Folder, row: &Row) -> Read<Rebuilding<Machine>> {
        self.state_while(folder, row, |_| true).await
    }

    /// The same before the first entry that is not wanted.
    pub(super) async fn state_while(
        &self,
        folder: Folder,
        row: &Row,
        is_wanted: impl Fn(&Frame) -> bool,
    ) -> Read<Rebuilding<Machine>> {
        let (key, blocks) = (folder.key(row), self.blocks_of(folder, row).await?);
        let broken = || self.damaged(&key, blocks[0].extent, "its entries do not follow from its state");
        let header = SegmentHeader::decode(&self.fetch(&key, blocks[0].extent).await?).ok_or_else(broken)?;
        let mut log = Rebuilding::begin(&header.base).map_err(|_| broken())?;
        let frames = self.frames_from(&key, &blocks, LogIndex::ZERO, usize::MAX).await?;
        for frame in frames.iter().map(StoredFrame::frame).take_while(is_wanted) {
            log.follow(&frame).map_err(|_| broken())?;
        }
        Ok(log)
    }
}

/// The directory begins where its last block ends. `tail` is the object from position `start` on.
fn directory_in(tail: &Bytes, start: u64) -> Option<(Extent, Vec<Block>)> {
    let position = Block::all_in(&tail.slice(tail.len().checked_sub(BLOCK_LEN)?..))?.pop()?.extent.end();
    let bytes = tail.slice_ref(tail.get(position.checked_sub(start)? as usize..)?);
    Some((Extent::of(position, &bytes), Block::all_in(&bytes)?))
}

#[cfg(test)]
mod tests {
    use super::super::{keys, ObjectBuilder};
    use super::*;
    use balsa_common::ids::{Digest, GroupId, Term, TimestampMs, TopicId};
    use balsa_state::partition::Upload;
    use balsa_storage::disk::BoxFuture;
    use balsa_storage::journal::base::Base;
    use balsa_storage::segments::EntryKind;
    use balsa_storage::store::{Listing, Store, StoreError};
    use rand::{rngs::StdRng, Rng, SeedableRng};
    use std::collections::BTreeMap;
    use std::future::ready;
    use std::ops::Range;
    use std::sync::Arc;

    const FOLDER: Folder = Folder { topic: TopicId([1; 16]), partition: 0 };

    struct ReadOnly(BTreeMap<String, Vec<u8>>);

    impl Store for ReadOnly {
        fn get(&self, key: &str, range: Range<u64>) -> BoxFuture<Result<Bytes, StoreError>> {
            let object = &self.0[key];
            let part = object.get(range.start as usize..object.len().min(range.end as usize));
            Box::pin(ready(part.map(Bytes::copy_from_slice).ok_or(StoreError::Missing)))
        }

        fn list(&self, _: &str, _: Option<String>) -> BoxFuture<Result<Listing, StoreError>> {
            let objects = self.0.iter().map(|(key, object)| (key.clone(), object.len() as u64)).collect();
            Box::pin(ready(Ok(Listing { objects, token: None })))
        }

        fn put(&self, _: &str, _: Vec<Bytes>) -> BoxFuture<Result<(), StoreError>> {
            unreachable!()
        }

        fn delete(&self, _: &str) -> BoxFuture<Result<(), StoreError>> {
            unreachable!()
        }
    }

    /// The key and the contents of an object with empty entries of one term.
    fn object(nonce: u64, term: Term, entries: u64) -> (String, Vec<u8>) {
        let (group, mut chain) = (GroupId(1), Base::default().chain);
        let mut object = ObjectBuilder::new(group, Base::default(), None);
        for index in (1..=entries).map(LogIndex) {
            chain = balsa_batch::chain_next(chain, index, term, Offset::ZERO, balsa_batch::digest(&[]));
            let (kind, timestamp, items, data) = (EntryKind::Empty, TimestampMs(1), Vec::new(), Bytes::new());
            object.push(StoredFrame::of(&Frame { index, term, kind, timestamp, chain, items, data }));
        }
        let (row, parts) = object.finish(Upload { group, term, nonce, ..Upload::default() });
        (FOLDER.key(&row), parts.concat())
    }

    fn bucket_with<const N: usize>(objects: [(String, Vec<u8>); N]) -> Bucket {
        let marker = (keys::marker(Upload::default().cluster), vec![b'\n'; 1_000]);
        Bucket::new("test", Arc::new(ReadOnly(objects.into_iter().chain([marker]).collect())))
    }

    async fn is_forked(objects: [(String, Vec<u8>); 2]) -> bool {
        let bucket = bucket_with(objects);
        let inventory = bucket.inventory(FOLDER, &[Upload::default().cluster]).await.unwrap();
        bucket.has_two_histories(FOLDER, &inventory.objects).await.unwrap()
    }

    #[tokio::test]
    async fn other_entries_are_a_second_history_but_a_damaged_upload_is_none() {
        for entries in 1..=3 {
            let listed = object(2, Term(1), 2);
            assert!(is_forked([listed.clone(), object(1, Term(2), entries)]).await);
            let (key, failed) = object(1, Term(1), entries);
            for position in 0..failed.len() {
                let mut damaged = failed.clone();
                damaged[position] ^= 1;
                assert!(!is_forked([listed.clone(), (key.clone(), damaged)]).await, "{entries} entries, at {position}");
            }
        }
    }

    #[tokio::test]
    async fn a_damaged_object_does_not_move_a_noted_trim() {
        let cluster = Upload::default().cluster;
        let note = Note::Trimmed(LogIndex(2), TimestampMs(1)).key(&FOLDER.prefix(cluster));
        let [earlier, (key, noted)] = [1, 2].map(|entries| object(entries, Term(1), entries));
        for position in 0..noted.len() {
            let mut damaged = noted.clone();
            damaged[position] ^= 1;
            let objects = [earlier.clone(), (key.clone(), damaged), (note.clone(), Vec::new())];
            let bucket = bucket_with(objects);
            let inventory = bucket.inventory(FOLDER, &[cluster]).await.unwrap();
            assert_eq!(bucket.noted_trim(FOLDER, &inventory).await.unwrap(), Some(Offset::ZERO), "at {position}");
        }
    }

    fn row(from: (u64, u8), to: (u64, u8)) -> Row {
        let mark = |(index, history)| Mark { index: LogIndex(index), chain: Digest([history; 32]), ..Mark::default() };
        Row { from: mark(from), to: mark(to), ..Row::default() }
    }

    #[test]
    fn the_chain_skips_failed_uploads_and_other_histories_and_crosses_a_gap() {
        let [first, middle, last] = [row((0, 0), (2, 0)), row((4, 0), (6, 0)), row((6, 0), (9, 0))];
        let rows = [last, row((6, 0), (8, 0)), row((4, 0), (6, 1)), middle, row((4, 0), (5, 0)), first];
        assert_eq!(link(&rows, last.to), [first, middle, last]);
    }

    #[test]
    fn a_directory_is_found_in_any_tail_that_contains_it() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let data = Vec::from_iter((0..rng.gen_range(1..400)).map(|_| rng.gen::<u8>()));
            let blocks =
                vec![Block { to: Mark::default(), newest: Default::default(), extent: Extent::of(0, &data) }; 2];
            let object = Bytes::from([&data[..], &Block::directory(&blocks)].concat());
            let start = rng.gen_range(0..object.len());
            let found = directory_in(&object.slice(start..), start as u64).map(|(_, blocks)| blocks);
            assert_eq!(found, (start <= data.len()).then_some(blocks));
            assert_eq!(directory_in(&data.into(), 0), None);
        }
    }
}
