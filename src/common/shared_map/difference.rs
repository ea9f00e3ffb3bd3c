//! Finds the entries in which two versions of a map differ, without visiting the nodes that they share.

use super::{Node, SharedMap};
use std::collections::{BTreeMap, BTreeSet};

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// The keys that only one of the maps has, or whose values are not the same.
    ///
    /// If one map was cloned from the other, the time depends on the number of changes since.
    pub fn differing_keys(&self, other: &SharedMap<K, V>, is_same: impl Fn(&V, &V) -> bool) -> BTreeSet<K> {
        let mut sides = [self, other].map(|map| Vec::from_iter(map.root.as_deref()));
        let mut heights = sides.each_ref().map(|nodes| nodes.first().map_or(0, |root| height(root)));
        loop {
            let [ours, theirs] =
                sides.each_ref().map(|nodes| BTreeSet::from_iter(nodes.iter().map(|node| std::ptr::from_ref(*node))));
            sides[0].retain(|node| !theirs.contains(&std::ptr::from_ref(*node)));
            sides[1].retain(|node| !ours.contains(&std::ptr::from_ref(*node)));
            let highest = heights[0].max(heights[1]);
            if highest == 0 {
                break;
            }
            for (nodes, height) in sides.iter_mut().zip(&mut heights).filter(|(_, height)| **height == highest) {
                *nodes = nodes.iter().flat_map(|node| children(node)).collect();
                *height -= 1;
            }
        }
        let [ours, mut theirs] = sides.map(|leaves| BTreeMap::from_iter(leaves.into_iter().flat_map(entries)));
        let changed = ours.into_iter().filter(|(key, own)| theirs.remove(key).is_none_or(|other| !is_same(own, other)));
        let mut keys = BTreeSet::from_iter(changed.map(|(key, _)| key.clone()));
        keys.extend(theirs.into_keys().cloned());
        keys
    }
}

/// Zero for a leaf. All leaves are equally deep.
fn height<K, V>(node: &Node<K, V>) -> usize {
    children(node).next().map_or(0, |child| 1 + height(child))
}

fn children<K, V>(node: &Node<K, V>) -> impl Iterator<Item = &Node<K, V>> {
    let children = if let Node::Inner(children) = node { &children[..] } else { &[] };
    children.iter().map(|child| &*child.node)
}

fn entries<K, V>(node: &Node<K, V>) -> impl Iterator<Item = (&K, &V)> {
    let entries = if let Node::Leaf(entries) = node { &entries[..] } else { &[] };
    entries.iter().map(|(key, value)| (key, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, Rng, SeedableRng};
    use std::cell::Cell;

    #[test]
    fn exactly_the_changed_keys_differ_whatever_was_split_or_joined() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut map, keys) = (SharedMap::<u32, u32>::default(), random.gen_range(1..2_000));
            for _ in 0..6 {
                let (before, share_of_removals) = (map.clone(), random.gen_range(0.0..1.0));
                for _ in 0..random.gen_range(0..2 * keys) >> random.gen_range(0..10) {
                    match (random.gen_range(0..keys), random.gen_bool(share_of_removals)) {
                        (key, true) => drop(map.remove(&key)),
                        (key, false) => drop(map.insert(key, random.gen_range(0..3))),
                    }
                }
                let expected = BTreeSet::from_iter((0..keys).filter(|key| map.get(key) != before.get(key)));
                assert_eq!(map.differing_keys(&before, u32::eq), expected, "seed {seed}");
                assert_eq!(before.differing_keys(&map, u32::eq), expected, "seed {seed}");
            }
        }
    }

    #[test]
    fn one_change_among_many_entries_compares_one_leaf() {
        let (mut map, compared) = (SharedMap::default(), Cell::new(0));
        (0..10_000).for_each(|key| _ = map.insert(key, 0));
        let before = map.clone();
        map.insert(5_000, 1);
        let is_same = |one: &u32, other: &u32| {
            compared.set(compared.get() + 1);
            one == other
        };
        assert_eq!(map.differing_keys(&before, is_same), [5_000].into());
        assert!(compared.get() <= super::super::NODE_MAX);
    }
}
