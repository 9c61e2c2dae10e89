//! Builds a `BTreeMap` or `BTreeSet` from an iterator without compiling a sort for it.

use std::collections::{BTreeMap, BTreeSet};

/// Use this instead of `collect()` for B-trees. `collect()` sorts first, which compiles about 8 KB of machine code for each item type
/// in each crate. Inserting reuses the code that the tree needs anyway.
#[doc(hidden)]
pub trait CollectBTree: Iterator + Sized {
    /// As with `collect()`, a map keeps the last value of a repeated key.
    fn collect_btree<B: BTree<Self::Item>>(self) -> B {
        let mut tree = B::default();
        for item in self {
            tree.add(item);
        }
        tree
    }
}

impl<I: Iterator> CollectBTree for I {}

/// A B-tree with items of type `T`. `Extend` also accepts references, so it would leave the key type ambiguous.
pub trait BTree<T>: Default {
    /// Inserts an item.
    fn add(&mut self, item: T);
}

impl<K: Ord, V> BTree<(K, V)> for BTreeMap<K, V> {
    fn add(&mut self, (key, value): (K, V)) {
        self.insert(key, value);
    }
}

impl<T: Ord> BTree<T> for BTreeSet<T> {
    fn add(&mut self, item: T) {
        self.insert(item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_equals_that_of_collect() {
        let pairs = [(3, "a"), (1, "b"), (3, "c"), (2, "d")];
        assert_eq!(pairs.into_iter().collect_btree::<BTreeMap<_, _>>(), pairs.into_iter().collect());
        assert_eq!(pairs.into_iter().collect_btree::<BTreeSet<_>>(), pairs.into_iter().collect());
    }
}
