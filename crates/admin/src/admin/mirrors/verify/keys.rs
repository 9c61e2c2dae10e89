//! Decides whether compaction explains the records that only one of two logs has (pure).
//!
//! The two cleaners run apart. One of them may have removed a record if its log has a later one with the same key, or if the key is
//! deleted in both logs. Otherwise the key's latest value differs.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use crate::types::{FastMap, Offset};

/// 128 bits, so that no two keys of a log share one.
type KeyHash = [u64; 2];

fn hash(key: &[u8]) -> KeyHash {
    [0_u8, 1].map(|salt| {
        let mut hasher = DefaultHasher::new();
        (salt, key).hash(&mut hasher);
        hasher.finish()
    })
}

/// A committed record with a key.
#[derive(Clone, Copy)]
pub(super) struct KeyedRecord<'a> {
    pub(super) offset: Offset,
    pub(super) key: &'a [u8],
    pub(super) is_tombstone: bool,
}

struct Unmatched {
    offset: Offset,
    /// The offset of the key's latest record in the lacking log, or -1.
    other_offset: Offset,
    /// Records with the same number have no common record between them.
    run: u32,
    /// It is a tombstone, or the holding log has one after it.
    is_deleted: bool,
    has_other_value: bool,
    is_still_held: bool,
}

/// The latest record of each key that the holding log has, and the lacking log does not.
#[derive(Default)]
pub(super) struct UnmatchedKeys {
    by_key: FastMap<KeyHash, Unmatched>,
    /// The lacking log has removed a value because of a tombstone, which is therefore due to expire.
    pub(super) has_cleaned_deletion: bool,
}

impl UnmatchedKeys {
    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn first_offset(&self) -> Option<Offset> {
        self.by_key.values().map(|it| it.offset).min()
    }

    pub(super) fn add(&mut self, record: KeyedRecord<'_>, run: u32) {
        let unmatched = Unmatched {
            offset: record.offset,
            other_offset: -1,
            run,
            is_deleted: record.is_tombstone,
            has_other_value: false,
            is_still_held: false,
        };
        self.by_key.insert(hash(record.key), unmatched);
    }

    /// Retention has deleted the records below `offset`.
    pub(super) fn forget_below(&mut self, offset: Offset) {
        self.by_key.retain(|_, it| it.offset >= offset);
    }

    /// Takes the records of the lacking log, in any order.
    pub(super) fn note_lacking(&mut self, record: KeyedRecord<'_>) {
        let key = hash(record.key);
        let Some(it) = self.by_key.get_mut(&key) else { return };
        if record.offset > it.offset {
            self.has_cleaned_deletion |= record.is_tombstone && !it.is_deleted;
            self.by_key.remove(&key);
        } else if record.offset > it.other_offset {
            (it.other_offset, it.has_other_value) = (record.offset, !record.is_tombstone);
        }
    }

    /// Removes the keys that both logs have deleted. The whole lacking log must have been noted.
    pub(super) fn remove_deleted(&mut self) {
        self.by_key.retain(|_, it| it.has_other_value || !it.is_deleted);
    }

    /// Takes the records of the holding log from [`UnmatchedKeys::first_offset`] on.
    pub(super) fn note_holding(&mut self, record: KeyedRecord<'_>) {
        if let Some(it) = self.by_key.get_mut(&hash(record.key)) {
            it.is_still_held |= record.offset == it.offset;
            it.is_deleted |= record.offset > it.offset && record.is_tombstone;
        }
    }

    /// Empties the set, and returns the ordered ranges of the records that compaction does not explain.
    pub(super) fn take_differences(&mut self) -> Vec<Range<Offset>> {
        self.remove_deleted();
        let left = std::mem::take(&mut self.by_key).into_values().filter(|it| it.is_still_held);
        let mut left: Vec<_> = left.map(|it| (it.offset, it.run)).collect();
        left.sort_unstable();
        left.chunk_by(|a, b| a.1 == b.1).map(|run| run[0].0..run[run.len() - 1].0 + 1).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is the record at its offset: a value of that key, a tombstone in upper case, or `.` for none.
    fn differences(holding: &str, lacking: &str) -> Vec<Range<Offset>> {
        fn each(log: &str, take: &mut dyn FnMut(KeyedRecord<'_>)) {
            for (offset, it) in (0..).zip(log.bytes()).filter(|it| it.1 != b'.') {
                take(KeyedRecord {
                    offset,
                    key: &[it.to_ascii_lowercase()],
                    is_tombstone: it.is_ascii_uppercase(),
                });
            }
        }
        let (mut keys, mut run) = (UnmatchedKeys::default(), 0);
        each(holding, &mut |it| match lacking.as_bytes().get(it.offset as usize) {
            Some(b'.') => keys.add(it, run),
            _ => run += 1,
        });
        each(lacking, &mut |it| keys.note_lacking(it));
        each(holding, &mut |it| keys.note_holding(it));
        keys.take_differences()
    }

    #[test]
    fn only_a_different_latest_value_is_a_difference() {
        for (holding, lacking) in
            [("aba", ".ba"), ("ab", ".ba"), ("aAb", "..b"), ("ab", ".bA"), ("abA", ".b"), ("aAA", "aA.")]
        {
            assert_eq!(differences(holding, lacking), [], "{holding} {lacking}");
        }
        for (holding, lacking, offset) in
            [("ab", ".b", 0), ("aba", "ab.", 2), ("abA", "ab.", 2), ("aAa", "...", 2)]
        {
            assert_eq!(differences(holding, lacking), vec![offset..offset + 1; 1], "{holding} {lacking}");
        }
        assert_eq!(differences("abcde", "..c.."), [0..2, 3..5]);
    }
}
