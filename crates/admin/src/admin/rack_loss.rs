//! Warns of moves after which a partition spans fewer racks.

use std::collections::BTreeSet;
use std::fmt::Display;

use crate::telemetry::text::counted;
use crate::types::{CollectBTree, NodeId};

/// The warning about `moves`, each of which is a partition with its replicas before and after. A lower replication factor does not count
/// while every replica has a rack to itself.
pub fn warning<'a, Name: Display>(
    moves: impl Iterator<Item = (Name, &'a [NodeId], &'a [NodeId])>,
    rack_of: impl Fn(NodeId) -> Option<&'a str>,
) -> Option<String> {
    let racks = |replicas: &[NodeId]| -> BTreeSet<&str> {
        replicas.iter().filter_map(|id| rack_of(*id)).collect_btree()
    };
    let (mut first, mut count, mut lost) = (None, 0, BTreeSet::new());
    for (name, from, to) in moves {
        let (before, after) = (racks(from), racks(to));
        if after.len() < before.len().min(to.len()) {
            first.get_or_insert(name);
            count += 1;
            lost.extend(before.difference(&after).copied());
        }
    }
    Some(format!(
        "The moves leave {}, such as {}, in fewer racks: no replica stays in rack {}. To prevent that, add, start or uncordon a \
         broker with free disk space there first.",
        counted(count, "partition"),
        first?,
        Vec::from_iter(lost).join(" or ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_move_into_fewer_racks_than_possible_is_a_loss() {
        let warns = |from: &'static [NodeId], to: &'static [NodeId]| {
            warning([("t-0", from, to)].into_iter(), |id| ["a", "a", "b", "b", "c"].get(id as usize).copied())
        };
        let text = warns(&[0, 2], &[0, 1]).unwrap_or_default();
        assert!(text.contains("1 partition, such as t-0") && text.contains("in rack b."), "{text}");
        assert!(warns(&[0, 1, 2, 3], &[0, 1]).is_some());
        for (from, to) in
            [(&[0, 2][..], &[0, 3][..]), (&[0, 2], &[0, 4]), (&[0, 2, 4], &[0, 2]), (&[0, 9], &[0, 1])]
        {
            assert_eq!(warns(from, to), None, "{from:?} to {to:?}");
        }
    }
}
