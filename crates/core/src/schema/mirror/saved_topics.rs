//! The names of the topics in which a failback saves the records that it truncates.

use crate::types::LeaderEpoch;

const TOPIC_NAME_MAX: usize = 249;
/// A hyphen and eight digits.
const CHECKSUM_BYTES: usize = 9;

/// The kinds of saved records, each of which has its own topic.
pub const SAVED_KINDS: [&str; 3] = ["diverged", "uncommitted", "unmatched"];

pub fn saved_topic_name(topic: &str, kind: &str, epoch: LeaderEpoch) -> String {
    let mut suffix = format!(".{kind}-{epoch}");
    if topic.len() + suffix.len() > TOPIC_NAME_MAX {
        suffix = format!("-{:08x}{suffix}", crc32c::crc32c(topic.as_bytes()));
    }
    topic.chars().take(TOPIC_NAME_MAX - suffix.len()).chain(suffix.chars()).collect()
}

/// Splits a [`saved_topic_name`] into the kind, the epoch, and the original name. Of a long name, it returns only a prefix.
pub fn saved_topic_parts(name: &str) -> Option<(&str, &str, LeaderEpoch)> {
    let (stem, suffix) = name.rsplit_once('.')?;
    let (kind, epoch) = suffix.split_once('-').filter(|(kind, _)| SAVED_KINDS.contains(kind))?;
    let checksum = if name.len() == TOPIC_NAME_MAX { CHECKSUM_BYTES } else { 0 };
    Some((stem.get(..stem.len().checked_sub(checksum)?)?, kind, epoch.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_name_lead_to_its_topic() {
        for length in [1, 234, 235, 236, 249] {
            let topic = "x".repeat(length);
            let name = saved_topic_name(&topic, "diverged", 1100);
            let (prefix, kind, epoch) = saved_topic_parts(&name).unwrap();
            assert!(topic.starts_with(prefix) && prefix.len() >= length.min(226), "{length}");
            assert_eq!((kind, epoch), ("diverged", 1100));
        }
        assert_eq!(saved_topic_parts("orders.copied-1"), None);
    }
}
