//! A persistent ordered map: clones share unchanged nodes.
//!
//! The driver publishes a view of a state machine, and of the hosted groups, on every turn, while thousands of entries
//! change one by one. A plain map would be copied in full for each view. This map is a B-tree of reference-counted
//! nodes, so a clone increments one count. The first change after a clone copies the path from the root to the entry,
//! and later changes copy only nodes that are still shared. Inner nodes store their subtree's size, so counting needs
//! no traversal.

use std::borrow::Borrow;
use std::sync::Arc;

/// Most entries of a leaf, and most children of an inner node. Copying a node touches the count of each key and value
/// in it, so larger ones make changes slower; smaller ones make the tree higher.
const NODE_MAX: usize = 24;

/// An ordered map with cheap clones. Keys and values should be cheap to clone themselves: numbers and `Arc`s.
#[derive(Clone, Debug)]
pub struct SharedMap<K, V> {
    /// Invariant: no node is empty, and the root has several children if it is an inner one.
    root: Option<Arc<Node<K, V>>>,
    len: usize,
}

#[derive(Clone, Debug)]
enum Node<K, V> {
    /// Ascending by key.
    Leaf(Vec<(K, V)>),
    Inner(Vec<Child<K, V>>),
}

#[derive(Clone, Debug)]
struct Child<K, V> {
    /// No key below this child is lower, and all keys of the child before it are. The first child's is not looked at.
    from: K,
    len: usize,
    node: Arc<Node<K, V>>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap { root: None, len: 0 }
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
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Inner(children) => node = &children[child_of(children, key)].node,
                Node::Leaf(entries) => return Some(&entries[place_in(entries, key).ok()?].1),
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

    /// Puts a value under a key and returns the one that was there.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let Some(root) = &mut self.root else {
            self.root = Some(Arc::new(Node::Leaf(vec![(key, value)])));
            self.len = 1;
            return None;
        };
        let (replaced, upper) = insert(root, key, value, true);
        self.len += usize::from(replaced.is_none());
        if let Some(upper) = upper {
            let lower = Child { from: upper.from.clone(), len: self.len - upper.len, node: root.clone() };
            self.root = Some(Arc::new(Node::Inner(vec![lower, upper])));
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
    pub fn count_before<Q: Ord + ?Sized>(&self, key: &Q) -> usize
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
                Ok(at) => return (Some(std::mem::replace(&mut entries[at].1, value)), None),
                Err(at) => at,
            };
            if entries.len() < NODE_MAX {
                entries.insert(at, (key, value));
                return (None, None);
            }
            let upper = divide(entries, at, (key, value), is_last);
            let (from, len) = (upper[0].0.clone(), upper.len());
            (None, Some(Child { from, len, node: Arc::new(Node::Leaf(upper)) }))
        }
        Node::Inner(children) => {
            let at = child_of(children, &key);
            let is_last = is_last && at + 1 == children.len();
            let child = &mut children[at];
            let (replaced, upper) = insert(&mut child.node, key, value, is_last);
            child.len += usize::from(replaced.is_none());
            let Some(upper) = upper else { return (replaced, None) };
            child.len -= upper.len;
            if children.len() < NODE_MAX {
                children.insert(at + 1, upper);
                return (replaced, None);
            }
            let upper = divide(children, at + 1, upper, is_last);
            let (from, len) = (upper[0].from.clone(), upper.iter().map(|child| child.len).sum());
            (replaced, Some(Child { from, len, node: Arc::new(Node::Inner(upper)) }))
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
            } else if children.get(at + 1).is_some_and(|next| fit_together(&children[at].node, &next.node)) {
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
        (Node::Inner(children), Node::Inner(more)) => {
            let first = children.len();
            children.extend_from_slice(more);
            children[first].from = next.from; // its own was not looked at
        }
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
            first.len = len(&first.node);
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

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = SharedMap::default();
        entries.into_iter().for_each(|(key, value)| drop(map.insert(key, value)));
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, Rng, SeedableRng};
    use std::collections::BTreeMap;

    /// Checks a node, and returns how high it is.
    fn check_node(node: &Node<u32, u32>, from: Option<u32>) -> usize {
        match node {
            Node::Leaf(entries) => {
                assert!(!entries.is_empty() && entries.len() <= NODE_MAX);
                assert!(from.is_none_or(|from| from <= entries[0].0));
                1
            }
            Node::Inner(children) => {
                assert!(!children.is_empty() && children.len() <= NODE_MAX);
                let heights: Vec<usize> = children
                    .iter()
                    .enumerate()
                    .map(|(at, child)| {
                        assert_eq!(child.len, len(&child.node));
                        check_node(&child.node, if at == 0 { from } else { Some(child.from) })
                    })
                    .collect();
                assert!(heights.iter().all(|height| *height == heights[0]), "all leaves are at the same depth");
                heights[0] + 1
            }
        }
    }

    fn check(map: &SharedMap<u32, u32>, model: &BTreeMap<u32, u32>) {
        assert_eq!(map.len(), model.len());
        assert!(map.iter().eq(model.iter()));
        assert_eq!(map.iter().len(), model.len());
        assert_eq!(map.first(), model.first_key_value());
        assert_eq!(map.last(), model.last_key_value());
        assert_eq!(map.root.is_none(), model.is_empty());
        let height = map.root.as_ref().map_or(0, |root| check_node(root, None));
        assert!(height <= 5, "{height} levels for {} entries", map.len());
    }

    #[test]
    fn it_holds_what_an_ordered_map_holds() {
        for seed in 0..60 {
            let mut rng = StdRng::seed_from_u64(seed);
            let (mut map, mut model) = (SharedMap::default(), BTreeMap::new());
            let range = [60, 900, 9_000][seed as usize % 3];
            for step in 0..6_000u32 {
                let key = rng.gen_range(0..range);
                if rng.gen_bool(if step < 3_000 { 0.8 } else { 0.2 }) {
                    assert_eq!(map.insert(key, step), model.insert(key, step));
                } else {
                    assert_eq!(map.remove(&key), model.remove(&key));
                }
                assert_eq!(map.get(&key), model.get(&key));
                if step % 97 == 0 {
                    check(&map, &model);
                    assert!(map.after(&key).eq(model.range(key + 1..)), "after {key}");
                    assert!(map.from(&key).eq(model.range(key..)), "from {key}");
                    assert_eq!(map.from(&key).len(), model.range(key..).count());
                    assert_eq!(map.count_before(&key), model.range(..key).count());
                    assert_eq!(map.get_mut(&key).copied(), model.get_mut(&key).copied());
                }
                if step % 1_500 == 1_499 {
                    map.remove_before(&key);
                    model = model.split_off(&key);
                    check(&map, &model);
                }
            }
            check(&map, &model);
        }
    }

    #[test]
    fn a_clone_never_changes() {
        let mut map: SharedMap<u32, u32> = (0..1_000).map(|key| (key, key)).collect();
        let clone = map.clone();
        for key in 0..1_000 {
            match key % 3 {
                0 => drop(map.remove(&key)),
                1 => drop(map.insert(key, 7)),
                _ => *map.get_mut(&key).expect("it is there") = 8,
            }
        }
        assert!(clone.iter().map(|(key, value)| (*key, *value)).eq((0..1_000).map(|key| (key, key))));
    }

    fn leaves(node: &Arc<Node<u32, u32>>) -> Vec<*const Node<u32, u32>> {
        match &**node {
            Node::Leaf(_) => vec![Arc::as_ptr(node)],
            Node::Inner(children) => children.iter().flat_map(|child| leaves(&child.node)).collect(),
        }
    }

    #[test]
    fn ascending_keys_fill_their_nodes_and_a_change_copies_one_leaf() {
        let mut map: SharedMap<u32, u32> = (0..100 * NODE_MAX as u32).map(|key| (key, key)).collect();
        let before = leaves(map.root.as_ref().unwrap());
        assert_eq!(before.len(), 100);
        let clone = map.clone();
        map.insert(500, 0);
        let after = leaves(map.root.as_ref().unwrap());
        assert_eq!(before.iter().zip(&after).filter(|(a, b)| a != b).count(), 1);
        assert_eq!(clone.get(&500), Some(&500));
    }

    #[test]
    fn maps_are_equal_if_all_keys_and_values_are_however_they_were_built() {
        let of = |keys: &mut dyn Iterator<Item = u32>| keys.map(|key| (key, 7)).collect::<SharedMap<u32, u32>>();
        let (map, mut changed) = (of(&mut (0..100)), of(&mut (0..100).rev()));
        assert!(map == changed && map != of(&mut (1..101)) && map != of(&mut (0..99)));
        changed.insert(99, 8);
        assert!(map != changed && changed.values().last() == Some(&8));
    }

    /// Three levels, with full nodes and, where the keys descend, half-full ones.
    fn large(descends: bool) -> (SharedMap<u32, u32>, BTreeMap<u32, u32>) {
        let entries = (0..1_300).map(|key| (if descends { 1_299 - key } else { key }, 7));
        (entries.clone().collect(), entries.collect())
    }

    #[test]
    fn a_map_that_thins_out_finds_all_keys_until_it_is_empty() {
        for descends in [false, true] {
            let (mut map, mut model) = large(descends);
            for kept in [2, 4, 16, 64, 256] {
                for key in Vec::from_iter(model.keys().rev().copied().filter(|key| key % kept != 0)) {
                    assert_eq!(map.remove(&key), model.remove(&key));
                }
                check(&map, &model);
                assert!(model.keys().all(|key| map.get(key).is_some()));
            }
            model.keys().for_each(|key| _ = map.remove(key));
            check(&map, &BTreeMap::new());
        }
    }

    #[test]
    fn what_lies_before_any_key_can_be_taken_out() {
        let (mut map, mut model) = large(false);
        for key in [0, 47, 575] {
            assert_eq!(map.remove(&key), model.remove(&key));
        }
        for key in [0, 23, 24, 47, 574, 575, 576, 1_152, 1_296, 1_299, 1_300] {
            let (mut map, model) = (map.clone(), model.clone().split_off(&key));
            map.remove_before(&key);
            check(&map, &model);
            assert_eq!(matches!(map.root.as_deref(), Some(Node::Inner(_))), key < 1_296);
            let mut rest = map.iter();
            rest.next();
            assert_eq!(rest.len(), model.len().saturating_sub(1));
        }
    }

    #[test]
    fn an_inner_node_that_lost_its_first_child_takes_lower_keys_and_finds_them_once_it_is_joined() {
        let (mut map, mut model) = large(false);
        (576..600).for_each(|key| assert_eq!(map.remove(&key), model.remove(&key)));
        assert_eq!(map.insert(580, 7), model.insert(580, 7));
        for key in (700..1_152).chain(0..500) {
            assert_eq!(map.remove(&key), model.remove(&key));
        }
        check(&map, &model);
        assert_eq!(map.get(&580), Some(&7));
    }
}
