//! Counts a share group's dead letters.
//!
//! Kafka's share state forgets a record once it is settled, so the count is that of the records in the dead-letter topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;

use crate::api::Broker;
use crate::api::data::ask_leader_for_lag;
use crate::schema::messages::describe_lag::{DescribeLagRequest, LagQuery};
use crate::types::{CollectBTree, NodeId, TopicId};

/// The dead-letter topic of a share group.
pub struct DeadLetterTopic {
    pub group: Arc<str>,
    pub name: Arc<str>,
    /// The last known count.
    pub count: Option<DeadLetterCount>,
}

#[derive(Clone, Copy, Default)]
pub struct DeadLetterCount {
    pub retained: i64,
    /// Includes the records that have been deleted.
    pub written: i64,
}

impl DeadLetterTopic {
    /// Returns `None` if the group has none.
    pub fn of(broker: &Broker, group: &Arc<str>) -> Option<DeadLetterTopic> {
        let name = broker.share.settings_of()(group).dead_letter_topic?;
        Some(DeadLetterTopic { group: Arc::clone(group), name, count: None })
    }
}

/// Asks all leaders at once. A topic keeps its count unless all of its partitions are reported.
pub async fn count_dead_letters(broker: &Broker, topics: &mut [DeadLetterTopic]) {
    let image = broker.image();
    let names: BTreeSet<Arc<str>> = topics.iter().map(|it| Arc::clone(&it.name)).collect_btree();
    let mut requests = BTreeMap::<NodeId, DescribeLagRequest>::new();
    for topic in names.iter().filter_map(|name| image.topics().get(name)) {
        for (partition, state) in topic.iter().filter(|(_, it)| it.leader >= 0) {
            let query = LagQuery { topic_id: topic.id.0, partition, offsets: Vec::new() };
            requests.entry(state.leader).or_default().partitions.push(query);
        }
    }
    let results =
        join_all(requests.iter().map(|(leader, request)| ask_leader_for_lag(broker, *leader, request))).await;
    let mut reported = BTreeMap::<TopicId, (usize, DeadLetterCount)>::new();
    for (request, results) in requests.values().zip(results) {
        let known =
            request.partitions.iter().zip(results).filter(|(_, it)| it.high_watermark.min(it.log_start) >= 0);
        for (query, it) in known {
            let (partitions, count) = reported.entry(TopicId(query.topic_id)).or_default();
            *partitions += 1;
            count.retained = count.retained.saturating_add((it.high_watermark - it.log_start).max(0));
            count.written = count.written.saturating_add(it.high_watermark);
        }
    }
    for it in topics {
        let Some(topic) = image.topics().get(&it.name) else {
            // The first dead letter may create it.
            it.count = Some(DeadLetterCount::default());
            continue;
        };
        let complete =
            reported.get(&topic.id).filter(|(partitions, _)| *partitions == topic.partitions.len());
        it.count = complete.map(|(_, count)| *count).or(it.count);
    }
}
