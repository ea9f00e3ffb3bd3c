//! Builds a map from sorted entries in linear time.

use super::{Child, Node, SharedMap, NODE_MAX};
use crate::background;

/// Collects entries into full leaves.
pub struct MapBuilder<K, V> {
    leaves: Vec<Child<K, V>>,
    entries: Vec<(K, V)>,
}

impl<K, V> Default for MapBuilder<K, V> {
    fn default() -> Self {
        MapBuilder { leaves: Vec::new(), entries: Vec::with_capacity(NODE_MAX) }
    }
}

impl<K: Clone + Send + Sync + 'static, V: Send + Sync + 'static> MapBuilder<K, V> {
    /// Appends an entry. The caller ensures that its key is greater than all earlier ones.
    pub fn push(&mut self, key: K, value: V) {
        if self.entries.len() == NODE_MAX {
            let full = std::mem::replace(&mut self.entries, Vec::with_capacity(NODE_MAX));
            self.leaves.push(Child::new(Node::Leaf(full)));
        }
        self.entries.push((key, value));
    }

    /// Adds the inner nodes.
    #[must_use]
    pub fn finish(self) -> SharedMap<K, V> {
        if self.entries.is_empty() {
            return SharedMap::default();
        }
        let mut level = self.leaves;
        level.push(Child::new(Node::Leaf(self.entries)));
        while level.len() > 1 {
            let (parents, mut children) = (level.len().div_ceil(NODE_MAX), level.into_iter());
            level = (0..parents).map(|_| Child::new(Node::Inner(children.by_ref().take(NODE_MAX).collect()))).collect();
        }
        let root = level.remove(0);
        SharedMap { root: Some(root.node), len: root.len, free_aside: background::free }
    }
}
