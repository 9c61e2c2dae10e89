//! Subscriptions by expression: which topics match. As in Kafka, internal topics match like others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::access::TopicAccess;
use crate::coordinator::pattern::Pattern;
use crate::metadata::MetadataImage;
use crate::types::{CollectBTree, Ms, Offset, TopicName};

/// The shortest time between two resolutions of a group's expressions, in milliseconds.
pub(super) const MIN_INTERVAL_MS: Ms = 10_000;
/// After so long a resolution that nothing has come of is begun again, in milliseconds.
pub(super) const RETRY_MS: Ms = 60_000;

/// Which topics the expressions of a group match.
#[derive(Clone, Debug)]
pub struct Resolution {
    /// The topics by expression.
    pub topics: BTreeMap<Arc<str>, BTreeSet<TopicName>>,
    /// The metadata offset at which that was so.
    pub version: Offset,
}

/// Finds out what matches. Takes time in proportion to all names with all expressions, which other groups must not wait
/// for.
pub(super) fn resolve(regexes: Vec<(Arc<str>, Option<TopicAccess>)>, image: &MetadataImage) -> Resolution {
    let one = |(regex, subscriber): (Arc<str>, Option<TopicAccess>)| {
        let mut topics = matching(&regex, image);
        topics.retain(|topic| subscriber.as_ref().is_none_or(|subscriber| subscriber.may_describe(topic)));
        (regex, topics)
    };
    Resolution { topics: regexes.into_iter().map(one).collect_btree(), version: image.offset() }
}

/// The topics that match; none if it is no expression.
fn matching(regex: &str, image: &MetadataImage) -> BTreeSet<TopicName> {
    let Ok(pattern) = Pattern::new(regex) else { return BTreeSet::new() };
    let all = image.topics().iter();
    all.filter(|topic| pattern.matches(&topic.name)).map(|topic| topic.name.clone()).collect_btree()
}
