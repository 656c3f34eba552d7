//! An ordered map that can skip entries by size.
//!
//! This is an AVL tree in which each node summarizes its subtree. The standard maps cannot store
//! summaries.

use std::{cmp::Ordering, ops::ControlFlow};

use crate::state::ready::summary::Summary;

#[derive(Clone, Debug)]
pub struct SizeTree<K, V>(Option<Box<Node<K, V>>>);

#[derive(Clone, Debug)]
struct Node<K, V> {
    key: K,
    value: V,
    summary: Summary,
    subtree_summary: Summary,
    height: u8,
    children: [SizeTree<K, V>; 2],
}

const LEFT: usize = 0;
const RIGHT: usize = 1;

impl<K, V> Default for SizeTree<K, V> {
    fn default() -> Self {
        Self(None)
    }
}

impl<K: Ord + Copy, V> SizeTree<K, V> {
    /// Inserts an entry. Panics if the key is present.
    pub fn insert(&mut self, key: K, summary: Summary, value: V) {
        let children = Default::default();
        self.attach(Box::new(Node { key, value, summary, subtree_summary: summary, height: 1, children }));
    }

    /// Removes an entry. Panics if the key is absent.
    pub fn remove(&mut self, key: K) {
        drop(self.detach(key));
    }

    /// Gives an entry another key and summary without allocating. Panics like [`Self::remove`] and [`Self::insert`].
    pub fn rekey(&mut self, old_key: K, key: K, summary: Summary) {
        let mut leaf = self.detach(old_key);
        leaf.key = key;
        leaf.summary = summary;
        leaf.subtree_summary = summary;
        leaf.height = 1;
        self.attach(leaf);
    }

    pub fn first(&self) -> Option<K> {
        let node = self.0.as_ref()?;
        node.children[LEFT].first().or(Some(node.key))
    }

    /// Returns the summary of all entries, or `None` if the tree is empty.
    pub fn summary(&self) -> Option<Summary> {
        self.0.as_ref().map(|node| node.subtree_summary)
    }

    /// Visits the entries whose summaries `accepts`, in key order. `accepts` must hold for any summary that includes
    /// an accepted entry.
    pub fn visit(
        &self,
        accepts: &dyn Fn(&Summary) -> bool,
        each: &mut impl FnMut(K, &V) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let Some(node) = self.0.as_ref().filter(|node| accepts(&node.subtree_summary)) else {
            return ControlFlow::Continue(());
        };
        node.children[LEFT].visit(accepts, each)?;
        if accepts(&node.summary) {
            each(node.key, &node.value)?;
        }
        node.children[RIGHT].visit(accepts, each)
    }

    /// Like [`Self::visit`], but begins with the subtrees that have the oldest jobs. A caller that looks for the oldest
    /// suitable job can therefore reject most other subtrees.
    pub fn visit_oldest_first(&self, accepts: &dyn Fn(&Summary) -> bool, each: &impl Fn(K, &V)) {
        let Some(node) = self.0.as_ref().filter(|node| accepts(&node.subtree_summary)) else { return };

        // `None` stands for the node's own entry.
        let mut parts = [Some(&node.children[LEFT]), None, Some(&node.children[RIGHT])];
        parts.sort_by_key(|part| part.map_or(Some(node.summary), Self::summary).map(|summary| summary.oldest));
        for part in parts {
            match part {
                Some(child) => child.visit_oldest_first(accepts, each),
                None if accepts(&node.summary) => each(node.key, &node.value),
                None => {}
            }
        }
    }

    fn attach(&mut self, leaf: Box<Node<K, V>>) {
        let Some(node) = &mut self.0 else {
            self.0 = Some(leaf);
            return;
        };

        assert!(leaf.key != node.key, "each key is inserted once");
        let side = if leaf.key < node.key { LEFT } else { RIGHT };
        node.children[side].attach(leaf);
        self.rebalance();
    }

    /// Takes the node with this key out of the tree, and returns it without children.
    fn detach(&mut self, key: K) -> Box<Node<K, V>> {
        let node = self.0.as_mut().expect("a removed key is in the tree");
        let detached = match key.cmp(&node.key) {
            Ordering::Less => node.children[LEFT].detach(key),
            Ordering::Greater => node.children[RIGHT].detach(key),
            Ordering::Equal => {
                // The next entry in key order can take this node's place without disturbing either subtree.
                let replacement = match node.children[RIGHT].pop_first() {
                    Some(mut successor) => {
                        std::mem::swap(&mut successor.children, &mut node.children);
                        Some(successor)
                    }
                    None => node.children[LEFT].0.take(),
                };
                std::mem::replace(&mut self.0, replacement).expect("the node is the root")
            }
        };
        self.rebalance();
        detached
    }

    fn pop_first(&mut self) -> Option<Box<Node<K, V>>> {
        let node = self.0.as_mut()?;
        if let Some(first) = node.children[LEFT].pop_first() {
            self.rebalance();
            return Some(first);
        }
        let rest = std::mem::take(&mut node.children[RIGHT]);
        std::mem::replace(self, rest).0
    }

    fn height(&self) -> u8 {
        self.0.as_ref().map_or(0, |node| node.height)
    }

    /// Restores the balance and the summary of the root after one of its subtrees has changed.
    fn rebalance(&mut self) {
        let Some(node) = &mut self.0 else { return };
        let [left, right] = node.children.each_ref().map(Self::height);
        if left.abs_diff(right) < 2 {
            return node.update();
        }

        let heavy = if left > right { LEFT } else { RIGHT };
        let light = 1 - heavy;

        // A rotation leaves the inner grandchild at the same depth, so excess height must first move to the outside.
        let child = node.children[heavy].0.as_ref().expect("the heavy side has a node");
        if child.children[light].height() > child.children[heavy].height() {
            node.children[heavy].lift(light);
        }
        self.lift(heavy);
    }

    /// Rotates the child on this side into the root.
    fn lift(&mut self, side: usize) {
        let mut root = self.0.take().expect("a rotated tree has a root");
        let mut child = root.children[side].0.take().expect("a lifted child exists");

        // The old root becomes a subtree of the child, so its summary must be updated first.
        root.children[side] = std::mem::take(&mut child.children[1 - side]);
        root.update();
        child.children[1 - side] = Self(Some(root));
        child.update();
        self.0 = Some(child);
    }
}

impl<K: Ord + Copy, V> Node<K, V> {
    fn update(&mut self) {
        self.height = 1 + self.children[LEFT].height().max(self.children[RIGHT].height());
        let below = self.children.iter().filter_map(SizeTree::summary);
        self.subtree_summary = below.fold(self.summary, |summary, child| summary.union(&child));
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        collections::{BTreeMap, btree_map::Entry},
    };

    use proptest::prelude::*;
    use raftq_types::job::{JobShape, Needs};

    use super::*;

    fn sizes(ram_mb: u64) -> Summary {
        let shape = JobShape { needs: Needs { ram_mb, ..Needs::default() }, ..JobShape::default() };
        Summary::of_class(&shape, Default::default())
    }

    /// Returns the keys whose size is at most `ram_mb`, and the number of size comparisons.
    fn fitting(tree: &SizeTree<u64, ()>, ram_mb: u64) -> (Vec<u64>, usize) {
        let mut keys = Vec::new();
        let comparisons = Cell::new(0);
        let accepts = |sizes: &Summary| {
            comparisons.set(comparisons.get() + 1);
            sizes.min.ram_mb <= ram_mb
        };
        let _ = tree.visit(&accepts, &mut |key, ()| {
            keys.push(key);
            ControlFlow::Continue(())
        });
        (keys, comparisons.get())
    }

    proptest! {
        #[test]
        fn visit_after_random_changes_matches_a_filtered_map(
            changes in prop::collection::vec((0..60_u64, 0..60_u64, 0..10_u64), 0..200),
        ) {
            let mut tree = SizeTree::default();
            let mut map = BTreeMap::new();
            for (key, new_key, ram_mb) in changes {
                if map.remove(&key).is_none() {
                    map.insert(key, ram_mb);
                    tree.insert(key, sizes(ram_mb), ());
                } else if let Entry::Vacant(place) = map.entry(new_key) {
                    place.insert(ram_mb);
                    tree.rekey(key, new_key, sizes(ram_mb));
                } else {
                    tree.remove(key);
                }
                let expected: Vec<u64> = map.iter().filter(|(_, size)| **size <= ram_mb).map(|(key, _)| *key).collect();
                prop_assert_eq!(fitting(&tree, ram_mb).0, expected);
                prop_assert_eq!(tree.first(), map.keys().next().copied());
            }
        }
    }

    #[test]
    fn visit_behind_many_large_entries_compares_few_sizes() {
        let mut tree = SizeTree::default();
        (0..10_000).for_each(|key| tree.insert(key, sizes(100 + key), ()));
        tree.insert(10_000, sizes(1), ());
        let (keys, comparisons) = fitting(&tree, 50);
        assert_eq!(keys, [10_000]);
        assert!(comparisons < 60, "{comparisons}");
    }
}
