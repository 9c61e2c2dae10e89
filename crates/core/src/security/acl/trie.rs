//! A persistent radix tree. A lookup costs the length of the key, however many keys there are, and a clone shares all nodes.
//!
//! Clients choose the keys and so the depth. No operation recurses, because that could overflow the stack.

use std::sync::Arc;

use smallvec::SmallVec;

/// A value of a [`Trie`]. The default value is empty and stands for an absent key.
pub(super) trait Value: Clone + Default {
    fn is_empty(&self) -> bool;
}

#[derive(Clone, Default)]
pub(super) struct Trie<V: Value> {
    root: Option<Arc<Node<V>>>,
}

/// A node has a value that is not empty, or at least two children.
#[derive(Clone)]
struct Node<V: Value> {
    /// The part of the key between the parent and this node.
    label: SmallVec<u8, 32>,
    /// Sorted by the first byte of their labels.
    children: Vec<(u8, Arc<Node<V>>)>,
    value: V,
}

impl<V: Value> Trie<V> {
    pub(super) fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// The values at the prefixes of `key`, shortest first, each with true if it is at `key` itself. Some may be empty.
    pub(super) fn along<'a>(&'a self, mut key: &[u8]) -> impl Iterator<Item = (&'a V, bool)> {
        let mut next = self.root.as_deref();
        std::iter::from_fn(move || {
            let node = next.take()?;
            key = key.strip_prefix(&node.label[..])?;
            next = key.first().and_then(|byte| node.position(*byte).ok()).map(|at| &*node.children[at].1);
            Some((&node.value, key.is_empty()))
        })
    }

    /// Changes the value at `key`. Only the nodes on the path to it are copied.
    pub(super) fn update(&mut self, mut key: &[u8], change: impl FnOnce(&mut V)) {
        let mut parents = Vec::new();
        let mut next = self.root.take();
        let mut node = loop {
            let mut node = next.map_or_else(|| Node::new(key), Arc::unwrap_or_clone);
            let shared = node.label.iter().zip(key).take_while(|(a, b)| a == b).count();
            if shared < node.label.len() {
                let mut child = std::mem::replace(&mut node, Node::new(&key[..shared]));
                child.label.drain(..shared);
                node.attach(Arc::new(child));
            }
            key = &key[shared..];
            let Some(byte) = key.first() else { break node };
            next = node.position(*byte).ok().map(|at| node.children.remove(at).1);
            parents.push(node);
        };
        change(&mut node.value);
        let mut subtree = node.compact();
        while let Some(mut parent) = parents.pop() {
            if let Some(child) = subtree {
                parent.attach(child);
            }
            subtree = parent.compact();
        }
        self.root = subtree;
    }
}

impl<V: Value> Node<V> {
    fn new(label: &[u8]) -> Node<V> {
        Node { label: SmallVec::from(label), children: Vec::new(), value: V::default() }
    }

    fn position(&self, byte: u8) -> Result<usize, usize> {
        self.children.binary_search_by_key(&byte, |(first, _)| *first)
    }

    fn attach(&mut self, child: Arc<Node<V>>) {
        let first = child.label[0];
        let at = self.children.partition_point(|(other, _)| *other < first);
        self.children.insert(at, (first, child));
    }

    /// Removes a node without a value, or merges it with its only child.
    fn compact(mut self) -> Option<Arc<Node<V>>> {
        if !self.value.is_empty() || self.children.len() > 1 {
            return Some(Arc::new(self));
        }
        let (_, mut child) = self.children.pop()?;
        Arc::make_mut(&mut child).label.insert_from_slice_copy(0, &self.label);
        Some(child)
    }
}

impl<V: Value> Drop for Node<V> {
    fn drop(&mut self) {
        let mut pending = std::mem::take(&mut self.children);
        while let Some((_, child)) = pending.pop() {
            if let Some(mut child) = Arc::into_inner(child) {
                pending.append(&mut child.children);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Value for u32 {
        fn is_empty(&self) -> bool {
            *self == 0
        }
    }

    fn values(trie: &Trie<u32>, key: &str) -> Vec<(u32, bool)> {
        let along = trie.along(key.as_bytes()).map(|(value, is_exact)| (*value, is_exact));
        along.filter(|(value, _)| *value != 0).collect()
    }

    #[test]
    fn a_clone_keeps_its_values_and_removal_frees_every_node() {
        let keys = ["orders", "order", "", "ordinal", "orders-eu"];
        let mut trie = Trie::default();
        for (number, key) in (1..).zip(keys) {
            trie.update(key.as_bytes(), |value| *value = number);
        }
        let before = trie.clone();
        for key in keys.into_iter().chain(["absent"]) {
            trie.update(key.as_bytes(), |value| *value = 0);
        }
        assert!(trie.is_empty());
        assert_eq!(values(&before, "orders"), [(3, false), (2, false), (1, true)]);
        assert_eq!(values(&before, "ordin"), [(3, false)]);
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        let key = "x".repeat(30_000);
        let mut trie = Trie::default();
        let mut chain: Option<Arc<Node<u32>>> = None;
        for _ in 0..key.len() {
            let mut node = Node::new(b"x");
            node.value = 1;
            node.children.extend(chain.map(|child| (b'x', child)));
            chain = Some(Arc::new(node));
        }
        trie.root = chain;
        trie.update(key.as_bytes(), |value| *value = 2);
        assert_eq!(values(&trie, &key).last(), Some(&(2, true)));
    }
}
