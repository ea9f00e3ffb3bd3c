//! Writes a database of bbolt, the format in which etcd keeps its data, from sorted entries.
//!
//! ```text
//! page 0, 1   meta: where all begins            page header   id u64 | kind u16 | entries u16 | further pages u32
//! page 2      pages that are free: none         leaf          flags u32 | distance of its key u32 | two lengths u32
//! page 3...   buckets, each a tree of pages     branch        distance of its key u32 | its length u32 | page u64
//! ```
//!
//! A bucket is a sorted tree. The root bucket maps each bucket's name to its root page. Pages are written as they fill,
//! children before their parents, so the writer keeps only one page for each level.

use bytes::{BufMut, Bytes, BytesMut};

const PAGE: usize = 4_096;
const PAGE_HEADER: usize = 16;
const ELEMENT: usize = 16;
const KIND_BRANCH: u16 = 1;
const KIND_LEAF: u16 = 2;
const KIND_META: u16 = 4;
const KIND_FREE: u16 = 16;
const FREE_PAGE: u64 = 2;
const FIRST_PAGE: u64 = 3;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// The value points to a nested bucket.
const FLAG_BUCKET: u32 = 1;

/// A leaf has so many entries even if they exceed a page. Otherwise values of about a page would double the file.
const LEAF_ENTRIES_MIN: usize = 4;
/// So many of etcd's keys, which have at most 18 bytes, fit into a branch page with space to spare.
const BRANCH_ENTRIES: usize = 100;

type Entry = (Vec<u8>, Vec<u8>);

fn put_header(into: &mut BytesMut, page: u64, kind: u16, entries: usize, further_pages: usize) {
    into.put_u64_le(page);
    into.put_u16_le(kind);
    into.put_u16_le(entries as u16);
    into.put_u32_le(further_pages as u32);
}

fn put_meta(file: &mut BytesMut, transaction: u64, root: u64, pages: u64) {
    let page = file.len() / PAGE;
    put_header(file, page as u64, KIND_META, 0, 0);
    let start = file.len();
    for number in [MAGIC, VERSION, PAGE as u32, 0] {
        file.put_u32_le(number);
    }
    for number in [root, 0, FREE_PAGE, pages, transaction] {
        file.put_u64_le(number);
    }
    // FNV-1a.
    let sum = file[start..]
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    file.put_u64_le(sum);
    file.resize((page + 1) * PAGE, 0);
}

/// Writes the pages from `FIRST_PAGE` on.
#[derive(Default)]
pub(super) struct Writer {
    /// Written, and not yet taken.
    pub pages: BytesMut,
    written_pages: u64,
    /// The entries of the next leaf, and their size in it.
    entries: Vec<Entry>,
    entries_bytes: usize,
    /// For each level of the open bucket, from the leaves up: the pages without a parent, with their first keys.
    levels: Vec<Vec<(Vec<u8>, u64)>>,
    buckets: Vec<Entry>,
}

impl Writer {
    /// Adds an entry to the open bucket. Keys must ascend.
    pub fn push(&mut self, key: Vec<u8>, value: Vec<u8>) {
        let bytes = ELEMENT + key.len() + value.len();
        if self.entries.len() >= LEAF_ENTRIES_MIN && PAGE_HEADER + self.entries_bytes + bytes > PAGE {
            self.close_leaf();
        }
        self.entries_bytes += bytes;
        self.entries.push((key, value));
    }

    /// Names the open bucket, and opens the next.
    pub fn close_bucket(&mut self, name: &str) {
        self.close_leaf();
        let mut level = 0;
        while self.levels[level].len() > 1 {
            self.close_branch(level, self.levels[level].len());
            level += 1;
        }
        let (_, root) = self.levels[level][0];
        self.levels.clear();
        self.buckets.push((name.into(), [root.to_le_bytes(), [0; 8]].concat()));
    }

    /// Writes the last page. Returns the pages before `FIRST_PAGE`, and the size of the whole file.
    pub fn finish(&mut self) -> (Bytes, u64) {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        let (root, mut head) = (self.leaf(&buckets, FLAG_BUCKET), BytesMut::new());
        for transaction in 0..2 {
            put_meta(&mut head, transaction, root, self.next());
        }
        put_header(&mut head, FREE_PAGE, KIND_FREE, 0, 0);
        head.resize(FIRST_PAGE as usize * PAGE, 0);
        (head.freeze(), self.next() * PAGE as u64)
    }

    fn next(&self) -> u64 {
        FIRST_PAGE + self.written_pages
    }

    fn close_leaf(&mut self) {
        let entries = std::mem::take(&mut self.entries);
        self.entries_bytes = 0;
        let page = self.leaf(&entries, 0);
        self.add_child(0, entries.into_iter().next().unwrap_or_default().0, page);
    }

    fn close_branch(&mut self, level: usize, children: usize) {
        let mut children: Vec<_> = self.levels[level].drain(..children).collect();
        let page = self.branch(&children);
        self.add_child(level + 1, children.swap_remove(0).0, page);
    }

    fn add_child(&mut self, level: usize, first_key: Vec<u8>, page: u64) {
        if level == self.levels.len() {
            self.levels.push(Vec::new());
        }
        self.levels[level].push((first_key, page));
        // Two stay for the last branch: bbolt expects every child to have a sibling.
        if self.levels[level].len() == BRANCH_ENTRIES + 2 {
            self.close_branch(level, BRANCH_ENTRIES);
        }
    }

    fn leaf(&mut self, entries: &[Entry], flags: u32) -> u64 {
        let sizes = entries.iter().map(|(key, value)| (key.len(), value.len()));
        let (mut heads, mut distance) = (BytesMut::new(), entries.len() * ELEMENT);
        for (key, value) in sizes {
            for number in [flags, distance as u32, key as u32, value as u32] {
                heads.put_u32_le(number);
            }
            distance = distance - ELEMENT + key + value;
        }
        let bodies = entries.iter().flat_map(|(key, value)| [&key[..], &value[..]]);
        self.page(KIND_LEAF, entries.len(), &heads, bodies)
    }

    fn branch(&mut self, children: &[(Vec<u8>, u64)]) -> u64 {
        let (mut heads, mut distance) = (BytesMut::new(), children.len() * ELEMENT);
        for (key, page) in children {
            heads.put_u32_le(distance as u32);
            heads.put_u32_le(key.len() as u32);
            heads.put_u64_le(*page);
            distance = distance - ELEMENT + key.len();
        }
        self.page(KIND_BRANCH, children.len(), &heads, children.iter().map(|(key, _)| &key[..]))
    }

    fn page<'a>(
        &mut self,
        kind: u16,
        entries: usize,
        heads: &[u8],
        bodies: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> u64 {
        let page = self.next();
        let bytes = PAGE_HEADER + heads.len() + bodies.clone().map(<[u8]>::len).sum::<usize>();
        let pages = bytes.div_ceil(PAGE);
        let start = self.pages.len();
        put_header(&mut self.pages, page, kind, entries, pages - 1);
        self.pages.put_slice(heads);
        bodies.for_each(|body| self.pages.put_slice(body));
        self.pages.resize(start + pages * PAGE, 0);
        self.written_pages += pages as u64;
        page
    }
}
