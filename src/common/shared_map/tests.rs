//! Compares the map with a `BTreeMap`.

use super::*;
use rand::{rngs::StdRng, Rng, SeedableRng};
use std::collections::BTreeMap;

/// Checks a node, and returns how high it is.
fn check_node(node: &Node<u32, u32>, from: Option<u32>) -> usize {
    match node {
        Node::Leaf(entries) => {
            assert!(!entries.is_empty() && entries.len() <= NODE_MAX);
            assert!(from.is_none_or(|from| from == entries[0].0));
            1
        }
        Node::Inner(children) => {
            assert!(!children.is_empty() && children.len() <= NODE_MAX);
            let heights: Vec<usize> = children
                .iter()
                .enumerate()
                .map(|(at, child)| {
                    assert_eq!(child.len, len(&child.node));
                    assert!(at > 0 || from.is_none_or(|from| from == child.from));
                    check_node(&child.node, Some(child.from))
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
    assert!(height <= 6, "{height} levels for {} entries", map.len());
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

/// At least three levels, with full nodes and, where the keys descend, half-full ones.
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
    (144..156).for_each(|key| assert_eq!(map.remove(&key), model.remove(&key)));
    assert_eq!(map.insert(146, 7), model.insert(146, 7));
    for key in (175..288).chain(0..125) {
        assert_eq!(map.remove(&key), model.remove(&key));
    }
    check(&map, &model);
    assert_eq!(map.get(&146), Some(&7));
}

#[test]
fn a_map_is_built_from_any_number_of_sorted_entries() {
    for len in [0, 1, NODE_MAX, NODE_MAX + 1, NODE_MAX * NODE_MAX, NODE_MAX * NODE_MAX + 1] {
        let (mut builder, model) = (MapBuilder::default(), BTreeMap::from_iter((0..len as u32).map(|key| (key, 7))));
        model.iter().for_each(|(key, value)| builder.push(*key, *value));
        check(&builder.finish(), &model);
    }
}

#[test]
fn a_replaced_or_removed_key_is_released() {
    let keys = Vec::from_iter((0..1_300).map(Arc::new));
    let mut map = SharedMap::from_iter(keys.iter().map(|key| (key.clone(), ())));
    for key in &keys {
        match **key % 5 {
            0 => _ = map.remove(key),
            _ => _ = map.insert(Arc::new(**key), ()),
        }
        assert_eq!(Arc::strong_count(key), 1, "{key}");
    }
}

#[test]
fn dropping_a_large_map_leaves_most_of_it_to_the_background() {
    let (value, mut builder) = (Arc::new(()), MapBuilder::default());
    (0..3 * FREED_NODES_MAX * NODE_MAX).for_each(|key| builder.push(key, value.clone()));
    let mut map = builder.finish();
    map.free_aside = std::mem::forget;
    drop(map);
    assert!(Arc::strong_count(&value) > 2 * FREED_NODES_MAX * NODE_MAX);
}
