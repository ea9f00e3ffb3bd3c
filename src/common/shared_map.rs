//! A persistent ordered map: clones share unchanged nodes.
//!
//! The driver publishes a view of a state machine, and of the hosted groups, on every turn, while thousands of entries
//! change one by one. A plain map would be copied in full for each view. This map is a B-tree of reference-counted
//! nodes, so a clone increments one count. The first change after a clone copies the path from the root to the entry,
//! and later changes copy only nodes that are still shared. Inner nodes store their subtree's size, so counting needs
//! no traversal.

mod builder;
mod difference;

pub use builder::MapBuilder;

use super::background;
use std::borrow::Borrow;
use std::sync::Arc;

/// Most entries of a leaf, and most children of an inner node. Copying a node touches the count of each key and value
/// in it, so larger ones make changes slower; smaller ones make the tree higher.
const NODE_MAX: usize = 12;
/// Dropping a map frees this many nodes. A background thread frees the rest, which can take seconds.
const FREED_NODES_MAX: usize = 1_024;

/// An ordered map with cheap clones. Keys and values should be cheap to clone themselves: numbers and `Arc`s.
#[derive(Clone, Debug)]
pub struct SharedMap<K, V> {
    /// Invariant: no node is empty, and the root has several children if it is an inner one.
    root: Option<Arc<Node<K, V>>>,
    len: usize,
    /// Set when the map grows. `Drop` cannot require `Send` unless every type that contains a map does.
    free_aside: fn(Vec<Node<K, V>>),
}

#[derive(Clone, Debug)]
enum Node<K, V> {
    /// Ascending by key.
    Leaf(Vec<(K, V)>),
    Inner(Vec<Child<K, V>>),
}

#[derive(Clone, Debug)]
struct Child<K, V> {
    /// Invariant: a clone of the lowest key below. A key that was replaced or removed would keep its memory.
    from: K,
    len: usize,
    node: Arc<Node<K, V>>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap { root: None, len: 0, free_aside: drop }
    }
}

impl<K, V> Drop for SharedMap<K, V> {
    fn drop(&mut self) {
        let Some(root) = self.root.take().filter(|_| self.len > FREED_NODES_MAX) else { return };
        let mut unshared = Vec::from_iter(Arc::into_inner(root));
        for _ in 0..FREED_NODES_MAX {
            match unshared.pop() {
                Some(Node::Inner(children)) => {
                    unshared.extend(children.into_iter().filter_map(|child| Arc::into_inner(child.node)));
                }
                Some(Node::Leaf(_)) => {}
                None => return,
            }
        }
        (self.free_aside)(unshared);
    }
}

impl<K: Clone, V> Child<K, V> {
    fn new(node: Node<K, V>) -> Child<K, V> {
        Child { from: first_key(&node).clone(), len: len(&node), node: Arc::new(node) }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone, V: Clone + Eq> Eq for SharedMap<K, V> {}

/// What an insertion came to: the value that was there, and the right half of a node that had to be divided.
type Inserted<K, V> = (Option<V>, Option<Child<K, V>>);

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// How many entries there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value under `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    /// The stored key that equals `key`, and its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.find(key, |_| {})
    }

    /// Looks up an entry that is about to change, and loads the reference counts along its path into the processor's cache.
    /// `count_of` reads that of a key.
    ///
    /// Copying the path increments them all. The cache misses of atomic increments add up, while those of reads overlap.
    pub fn get_for_change<Q: Ord + ?Sized>(&self, key: &Q, count_of: impl Fn(&K) -> usize) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.find(key, |node| {
            std::hint::black_box::<usize>(match node {
                Node::Inner(children) => {
                    children.iter().map(|it| count_of(&it.from) + Arc::strong_count(&it.node)).sum()
                }
                Node::Leaf(entries) => entries.iter().map(|(key, _)| count_of(key)).sum(),
            });
        })
    }

    fn find<Q: Ord + ?Sized>(&self, key: &Q, visit: impl Fn(&Node<K, V>)) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let mut node = self.root.as_deref()?;
        loop {
            visit(node);
            match node {
                Node::Inner(children) => node = &children[child_of(children, key)].node,
                Node::Leaf(entries) => {
                    let (key, value) = &entries[place_in(entries, key).ok()?];
                    return Some((key, value));
                }
            }
        }
    }

    /// The value under `key`, to be changed in place.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.get(key)?; // nothing is copied for a key that is not there
        let mut node = Arc::make_mut(self.root.as_mut()?);
        loop {
            match node {
                Node::Inner(children) => {
                    let at = child_of(children, key);
                    node = Arc::make_mut(&mut children[at].node);
                }
                Node::Leaf(entries) => {
                    let at = place_in(entries, key).ok()?;
                    return Some(&mut entries[at].1);
                }
            }
        }
    }

    /// Puts a value under a key and returns the one that was there. An equal key is replaced too.
    pub fn insert(&mut self, key: K, value: V) -> Option<V>
    where
        K: Send + Sync + 'static,
        V: Send + Sync + 'static,
    {
        let Some(root) = &mut self.root else {
            self.root = Some(Arc::new(Node::Leaf(vec![(key, value)])));
            self.len = 1;
            return None;
        };
        let (replaced, upper) = insert(root, key, value, true);
        self.len += usize::from(replaced.is_none());
        if let Some(upper) = upper {
            let lower = Child { from: first_key(root).clone(), len: self.len - upper.len, node: root.clone() };
            self.root = Some(Arc::new(Node::Inner(vec![lower, upper])));
            self.free_aside = background::free;
        }
        replaced
    }

    /// Takes an entry out. Neighbouring nodes that fit into one half-full node are joined.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.get(key)?; // nothing is copied for a key that is not there
        let removed = remove(self.root.as_mut()?, key);
        self.len -= usize::from(removed.is_some());
        self.lower_root();
        removed
    }

    /// The entry with the lowest key.
    #[must_use]
    pub fn first(&self) -> Option<(&K, &V)> {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Inner(children) => node = &children.first()?.node,
                Node::Leaf(entries) => return entries.first().map(|(key, value)| (key, value)),
            }
        }
    }

    /// The entry with the highest key.
    #[must_use]
    pub fn last(&self) -> Option<(&K, &V)> {
        last(self.root.as_deref()?)
    }

    /// All entries in the order of their keys.
    pub fn iter(&self) -> Iter<'_, K, V> {
        let mut iter = Iter { above: Vec::new(), entries: Default::default(), left: self.len };
        if let Some(root) = &self.root {
            iter.descend(root);
        }
        iter
    }

    /// All values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// The entries with keys greater than `key`, in order.
    pub fn after<'a>(&'a self, key: &'a K) -> impl Iterator<Item = (&'a K, &'a V)> {
        self.from(key).skip_while(move |(k, _)| *k == key)
    }

    /// The entries with keys greater than or equal to `key`, in order.
    pub fn from<Q: Ord + ?Sized>(&self, key: &Q) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let mut iter = Iter { above: Vec::new(), entries: Default::default(), left: self.len };
        let mut next = self.root.as_deref();
        while let Some(node) = next {
            next = match node {
                Node::Inner(children) => {
                    let at = child_of(children, key);
                    iter.left -= children[..at].iter().map(|child| child.len).sum::<usize>();
                    iter.above.push(children[at + 1..].iter());
                    Some(&children[at].node)
                }
                Node::Leaf(entries) => {
                    let at = place_in(entries, key).unwrap_or_else(|at| at);
                    iter.left -= at;
                    iter.entries = entries[at..].iter();
                    None
                }
            };
        }
        iter
    }

    /// The number of keys less than `key`.
    pub(crate) fn count_before<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.len - self.from(key).left
    }

    /// Removes all entries with keys less than `key`.
    pub fn remove_before<Q: Ord + ?Sized>(&mut self, key: &Q)
    where
        K: Borrow<Q>,
    {
        let goes = self.count_before(key);
        // The removed entries are then freed with this clone, in the background.
        let _removed = (goes > FREED_NODES_MAX).then(|| self.clone());
        if goes == self.len {
            *self = SharedMap::default();
        } else if let Some(root) = self.root.as_mut().filter(|_| goes > 0) {
            remove_before(root, key);
            self.len -= goes;
            self.lower_root();
        }
    }

    /// Lets go of a root that has nothing below it, or one child alone.
    fn lower_root(&mut self) {
        if self.len == 0 {
            self.root = None;
        }
        while let Some(Node::Inner(children)) = self.root.as_deref() {
            let [child] = &children[..] else { return };
            self.root = Some(child.node.clone());
        }
    }
}

/// The child that contains `key`, or would contain it.
fn child_of<K: Borrow<Q>, V, Q: Ord + ?Sized>(children: &[Child<K, V>], key: &Q) -> usize {
    children[1..].partition_point(|child| child.from.borrow() <= key)
}

fn place_in<K: Borrow<Q>, V, Q: Ord + ?Sized>(entries: &[(K, V)], key: &Q) -> Result<usize, usize> {
    entries.binary_search_by(|(k, _)| k.borrow().cmp(key))
}

fn first_key<K, V>(node: &Node<K, V>) -> &K {
    match node {
        Node::Inner(children) => &children[0].from,
        Node::Leaf(entries) => &entries[0].0,
    }
}

fn last<K, V>(mut node: &Node<K, V>) -> Option<(&K, &V)> {
    loop {
        match node {
            Node::Inner(children) => node = &children.last()?.node,
            Node::Leaf(entries) => return entries.last().map(|(key, value)| (key, value)),
        }
    }
}

/// Divides a full node for one more part at `at`. Keys that only ever grow, as groups and revisions do, leave full nodes
/// behind: what comes last of all gets a node of its own.
fn divide<T>(parts: &mut Vec<T>, at: usize, part: T, is_last: bool) -> Vec<T> {
    if is_last && at == parts.len() {
        return vec![part];
    }
    let mut upper = parts.split_off(parts.len() / 2);
    match at.checked_sub(parts.len()) {
        Some(at) if at > 0 => upper.insert(at, part),
        _ => parts.insert(at, part),
    }
    upper
}

/// `is_last` means that this is the rightmost node.
fn insert<K: Ord + Clone, V: Clone>(node: &mut Arc<Node<K, V>>, key: K, value: V, is_last: bool) -> Inserted<K, V> {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => {
            let at = match place_in(entries, &key) {
                Ok(at) => return (Some(std::mem::replace(&mut entries[at], (key, value)).1), None),
                Err(at) => at,
            };
            if entries.len() < NODE_MAX {
                if entries.len() == entries.capacity() {
                    entries.reserve_exact(entries.len().min(NODE_MAX - entries.len()));
                }
                entries.insert(at, (key, value));
                return (None, None);
            }
            (None, Some(Child::new(Node::Leaf(divide(entries, at, (key, value), is_last)))))
        }
        Node::Inner(children) => {
            let at = child_of(children, &key);
            let is_last = is_last && at + 1 == children.len();
            let child = &mut children[at];
            if key <= child.from {
                child.from = key.clone();
            }
            let (replaced, upper) = insert(&mut child.node, key, value, is_last);
            child.len += usize::from(replaced.is_none());
            let Some(upper) = upper else { return (replaced, None) };
            child.len -= upper.len;
            if children.len() < NODE_MAX {
                children.insert(at + 1, upper);
                return (replaced, None);
            }
            (replaced, Some(Child::new(Node::Inner(divide(children, at + 1, upper, is_last)))))
        }
    }
}

/// Takes out an entry that is there. The node may be empty afterwards.
fn remove<K: Ord + Clone + Borrow<Q>, V: Clone, Q: Ord + ?Sized>(node: &mut Arc<Node<K, V>>, key: &Q) -> Option<V> {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => place_in(entries, key).ok().map(|at| entries.remove(at).1),
        Node::Inner(children) => {
            let at = child_of(children, key);
            let removed = remove(&mut children[at].node, key);
            children[at].len -= usize::from(removed.is_some());
            if children[at].len == 0 {
                children.remove(at);
                return removed;
            }
            if children[at].from.borrow() == key {
                children[at].from = first_key(&children[at].node).clone();
            }
            if children.get(at + 1).is_some_and(|next| fit_together(&children[at].node, &next.node)) {
                let next = children.remove(at + 1);
                children[at].len += next.len;
                join(&mut children[at].node, next);
            }
            removed
        }
    }
}

fn fit_together<K, V>(node: &Node<K, V>, next: &Node<K, V>) -> bool {
    match (node, next) {
        (Node::Leaf(entries), Node::Leaf(more)) => entries.len() + more.len() <= NODE_MAX / 2,
        (Node::Inner(children), Node::Inner(more)) => children.len() + more.len() <= NODE_MAX / 2,
        _ => false,
    }
}

fn join<K: Clone, V: Clone>(node: &mut Arc<Node<K, V>>, next: Child<K, V>) {
    match (Arc::make_mut(node), &*next.node) {
        (Node::Leaf(entries), Node::Leaf(more)) => entries.extend_from_slice(more),
        (Node::Inner(children), Node::Inner(more)) => children.extend_from_slice(more),
        _ => unreachable!("all leaves are at the same depth"),
    }
}

/// Removes the entries below `key`. At least one entry must remain.
fn remove_before<K: Ord + Clone + Borrow<Q>, V: Clone, Q: Ord + ?Sized>(node: &mut Arc<Node<K, V>>, key: &Q) {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => drop(entries.drain(..place_in(entries, key).unwrap_or_else(|at| at))),
        Node::Inner(children) => {
            children.drain(..child_of(children, key));
            let first = &mut children[0];
            if last(&first.node).is_some_and(|(last, _)| last.borrow() < key) {
                children.remove(0);
                return;
            }
            remove_before(&mut first.node, key);
            (first.from, first.len) = (first_key(&first.node).clone(), len(&first.node));
        }
    }
}

fn len<K, V>(node: &Node<K, V>) -> usize {
    match node {
        Node::Leaf(entries) => entries.len(),
        Node::Inner(children) => children.iter().map(|child| child.len).sum(),
    }
}

/// Goes through entries in the order of their keys.
#[derive(Clone, Debug)]
pub struct Iter<'a, K, V> {
    /// The children that come later, from the root down.
    above: Vec<std::slice::Iter<'a, Child<K, V>>>,
    entries: std::slice::Iter<'a, (K, V)>,
    left: usize,
}

impl<'a, K, V> Iter<'a, K, V> {
    /// Continues at the first entry of a node.
    fn descend(&mut self, mut node: &'a Node<K, V>) {
        loop {
            match node {
                Node::Inner(children) => {
                    let mut children = children.iter();
                    let Some(first) = children.next() else { return };
                    self.above.push(children);
                    node = &first.node;
                }
                Node::Leaf(entries) => return self.entries = entries.iter(),
            }
        }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<(&'a K, &'a V)> {
        loop {
            if let Some((key, value)) = self.entries.next() {
                self.left -= 1;
                return Some((key, value));
            }
            match self.above.last_mut()?.next() {
                Some(child) => self.descend(&child.node),
                None => drop(self.above.pop()),
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

impl<K: Ord + Clone + Send + Sync + 'static, V: Clone + Send + Sync + 'static> FromIterator<(K, V)>
    for SharedMap<K, V>
{
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = SharedMap::default();
        entries.into_iter().for_each(|(key, value)| drop(map.insert(key, value)));
        map
    }
}

#[cfg(test)]
mod tests;
