//! Returns the memory of hash tables and queues, which keep their peak capacity when entries are removed.

use std::collections::VecDeque;
use std::hash::Hash;

use super::FastMap;

/// Smaller allocations are kept, so that a collection that fills and drains all the time does not allocate each time.
const KEPT_BYTES_MAX: usize = 4096;

/// A collection that can return unused capacity.
#[doc(hidden)]
pub trait ShrinkIfSparse {
    /// Shrinks the collection if less than a quarter of it is used. Calling this after every removal costs amortised constant time.
    fn shrink_if_sparse(&mut self);
}

fn is_sparse<Entry>(len: usize, capacity: usize) -> bool {
    len < capacity / 4 && capacity * size_of::<Entry>() > KEPT_BYTES_MAX
}

impl<K: Eq + Hash, V> ShrinkIfSparse for FastMap<K, V> {
    fn shrink_if_sparse(&mut self) {
        if is_sparse::<(K, V)>(self.len(), self.capacity()) {
            self.shrink_to(self.len() * 2);
        }
    }
}

impl<T> ShrinkIfSparse for VecDeque<T> {
    fn shrink_if_sparse(&mut self) {
        if is_sparse::<T>(self.len(), self.capacity()) {
            self.shrink_to(self.len() * 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_follows_the_entries_down_in_few_steps() {
        // The first count fills the table, so that most removals leave a tombstone.
        for count in [114_688_u64, 60_000] {
            let mut map: FastMap<u64, u64> = (0..count).map(|key| (key, key)).collect();
            let mut queue: VecDeque<u64> = (0..count).collect();
            let mut steps = 0;
            for key in 0..count {
                assert_eq!((map.remove(&key), queue.pop_front()), (Some(key), Some(key)));
                let before = queue.capacity();
                map.shrink_if_sparse();
                queue.shrink_if_sparse();
                steps += usize::from(queue.capacity() != before);
            }
            assert!(steps < 12, "{steps}");
            // This removes the tombstones.
            map.insert(0, 0);
            map.clear();
            assert!(
                map.capacity() <= 1024 && queue.capacity() <= 512,
                "{} {}",
                map.capacity(),
                queue.capacity()
            );
        }
    }
}
