//! Writes a database of bbolt, the format in which etcd keeps its data, from sorted entries.
//!
//! ```text
//! page 0, 1   meta: where all begins            page header   id u64 | kind u16 | entries u16 | further pages u32
//! page 2      pages that are free: none         leaf          flags u32 | distance of its key u32 | two lengths u32
//! page 3...   buckets, each a tree of pages     branch        distance of its key u32 | its length u32 | page u64
//! ```
//!
//! A bucket is a sorted tree. The root bucket maps each bucket's name to its root page.

use bytes::{BufMut, BytesMut};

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

type Entry = (Vec<u8>, Vec<u8>);

/// The database that holds these buckets, by name; their entries are sorted.
pub(super) fn database(buckets: Vec<(&str, Vec<Entry>)>) -> BytesMut {
    let mut writer = Writer { pages: BytesMut::new() };
    let mut roots: Vec<Entry> = Vec::new();
    for (name, entries) in buckets {
        let root = writer.tree(&entries, 0);
        roots.push((name.into(), [root.to_le_bytes(), [0; 8]].concat()));
    }
    roots.sort();
    let root = writer.tree(&roots, FLAG_BUCKET);
    let mut file = BytesMut::with_capacity(FIRST_PAGE as usize * PAGE + writer.pages.len());
    for transaction in 0..2 {
        put_meta(&mut file, transaction, root, writer.next());
    }
    put_header(&mut file, FREE_PAGE, KIND_FREE, 0, 0);
    file.resize(FIRST_PAGE as usize * PAGE, 0);
    file.unsplit(writer.pages);
    file
}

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

struct Writer {
    /// From `FIRST_PAGE` on.
    pages: BytesMut,
}

impl Writer {
    fn next(&self) -> u64 {
        FIRST_PAGE + (self.pages.len() / PAGE) as u64
    }

    /// Writes a tree from its leaves up; returns its root.
    fn tree(&mut self, entries: &[Entry], flags: u32) -> u64 {
        let size = |(key, value): &Entry| ELEMENT + key.len() + value.len();
        let mut level: Vec<(Vec<u8>, u64)> = Vec::new();
        for part in parts(entries, size) {
            let first = part.first().map(|(key, _)| key.clone()).unwrap_or_default();
            level.push((first, self.leaf(part, flags)));
        }
        while level.len() > 1 {
            let size = |(key, _): &(Vec<u8>, u64)| ELEMENT + key.len();
            let branches: Vec<_> = parts(&level, size).map(<[_]>::to_vec).collect();
            level = branches.iter().map(|part| (part[0].0.clone(), self.branch(part))).collect();
        }
        level[0].1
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
        page
    }
}

/// Cuts a list into parts that fit into a page, but for single ones that are larger. An empty list is one part.
fn parts<T>(list: &[T], size: impl Fn(&T) -> usize) -> impl Iterator<Item = &[T]> {
    let mut rest = Some(list);
    std::iter::from_fn(move || {
        let list = rest.take()?;
        let mut bytes = PAGE_HEADER;
        let fits = |entry: &&T| {
            bytes += size(entry);
            bytes <= PAGE
        };
        let count = list.iter().take_while(fits).count().max(1).min(list.len());
        let (part, others) = list.split_at(count);
        rest = (!others.is_empty()).then_some(others);
        Some(part)
    })
}
