//! The order of a list. A URL has it as `sort=end-offset`, or as `sort=-end-offset` for the descending order.

use std::cmp::Reverse;

/// What a cell is sorted by.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SortKey {
    Number(i64),
    Text(Vec<u8>),
}

impl SortKey {
    /// Ignores case, and puts `orders-9` before `orders-10`.
    pub(super) fn text(text: &str) -> SortKey {
        let mut key = Vec::new();
        for run in text.to_lowercase().as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
            if run[0].is_ascii_digit() {
                key.extend([b'0', u8::try_from(run.len()).unwrap_or(u8::MAX)]);
            }
            key.extend_from_slice(run);
        }
        SortKey::Text(key)
    }
}

pub(super) struct Sort {
    column: String,
    pub(super) is_descending: bool,
}

impl Sort {
    pub(super) fn parse(text: &str) -> Option<Sort> {
        let column = text.strip_prefix('-').unwrap_or(text);
        (!column.is_empty()).then(|| Sort { column: column.to_owned(), is_descending: text.starts_with('-') })
    }

    /// The inverse of [`Sort::parse`].
    pub(super) fn encode(heading: &str, is_descending: bool) -> String {
        let column = heading.trim_end_matches(" (UTC)").to_lowercase().replace(' ', "-");
        if is_descending { format!("-{column}") } else { column }
    }

    pub(super) fn is_by(&self, heading: &str) -> bool {
        self.column == Sort::encode(heading, false)
    }

    /// Items without a key come last in both directions. Equal items keep their order, so that pages do not overlap.
    pub(super) fn apply<T>(&self, items: &mut [T], key: &dyn Fn(&T) -> Option<SortKey>) {
        items.sort_by_cached_key(|item| match key(item) {
            None => (true, None, None),
            Some(key) if self.is_descending => (false, None, Some(Reverse(key))),
            Some(key) => (false, Some(key), None),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_are_ordered_by_value_and_unknown_values_come_last() {
        for (order, expected) in [("name", ["a-9", "a-10", "B", ""]), ("-name", ["B", "a-10", "a-9", ""])] {
            let mut names = ["a-10", "", "B", "a-9"];
            let key = |name: &&str| (!name.is_empty()).then(|| SortKey::text(name));
            Sort::parse(order).unwrap().apply(&mut names, &key);
            assert_eq!(names, expected);
        }
    }
}
