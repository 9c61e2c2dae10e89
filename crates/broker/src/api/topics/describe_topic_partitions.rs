//! DescribeTopicPartitions: topics a page at a time (KIP-966).

use std::collections::BTreeSet;

use kafka_protocol::messages::{BrokerId, TopicName as WireTopicName};

use super::wire_name;
use crate::api::internal_topics::is_internal;
use crate::api::{Api, On, RequestContext};
use crate::controller::decide::topics::invalid_name;
use crate::metadata::{MetadataImage, NO_LEADER, Partition, Topic};
use crate::schema::api::describe_topic_partitions_request::Cursor as Begin;
use crate::schema::api::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use crate::schema::api::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{CollectBTree, ErrorCode, NodeId, PartitionIndex, TopicId};

/// Key 75.
pub struct DescribeTopicPartitions;

impl Api for DescribeTopicPartitions {
    type Request = DescribeTopicPartitionsRequest;
    type Response = DescribeTopicPartitionsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    fn reads_metadata(_: &Self::Request) -> bool {
        true
    }

    async fn handle(
        cx: &RequestContext,
        request: DescribeTopicPartitionsRequest,
    ) -> DescribeTopicPartitionsResponse {
        let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
        let limit = limit.min(cx.broker.config.max_request_partition_size_limit).max(1);
        cx.until_up_to_date().await;
        let image = cx.broker.image();
        let lists_all = request.topics.is_empty();
        let may_describe = |name: &str| {
            let topic = Resource::Topic(name);
            if lists_all {
                cx.is_allowed(Operation::Describe, topic)
            } else {
                cx.authorize(Operation::Describe, topic)
            }
        };
        let operations = |name: &str| cx.authorized_operations(Resource::Topic(name));
        let listener = &cx.connection.listener.name;
        let may_name_leader = |topic, index, leader| cx.broker.may_name_leader(topic, index, leader);
        let unknown_topic = cx.unknown_topic_error(ErrorCode::UnknownTopicOrPartition);
        View {
            image: &image,
            listener,
            may_describe: &may_describe,
            operations: &operations,
            may_name_leader: &may_name_leader,
            unknown_topic,
        }
        .answer(request, limit)
    }
}

/// The cluster as a client of one listener sees it.
struct View<'a> {
    image: &'a MetadataImage,
    listener: &'a str,
    may_describe: &'a dyn Fn(&str) -> bool,
    /// The authorized operations on a topic.
    operations: &'a dyn Fn(&str) -> i32,
    may_name_leader: &'a dyn Fn(TopicId, PartitionIndex, NodeId) -> bool,
    /// The error for a topic that the image lacks.
    unknown_topic: ErrorCode,
}

impl View<'_> {
    fn answer(
        &self,
        request: DescribeTopicPartitionsRequest,
        limit: usize,
    ) -> DescribeTopicPartitionsResponse {
        let Begin { topic_name: from, partition_index: first, .. } = match &request.cursor {
            Some(cursor) => cursor.clone(),
            None => Begin::default(),
        };
        let all = request.topics.is_empty();
        let named: BTreeSet<&WireTopicName> =
            request.topics.iter().map(|topic| &topic.name).filter(|name| **name >= from).collect_btree();
        let cursor_is_named = all || request.cursor.is_none() || named.contains(&from);
        let Some(first) = usize::try_from(first).ok().filter(|_| cursor_is_named) else {
            return refuse(&request);
        };
        let mut page = Page { left: limit, response: DescribeTopicPartitionsResponse::default() };
        let begin = |name: &str| if *name == **from { first } else { 0 };
        if all {
            // Topics are filtered before paging, so that the cursor never names a hidden one.
            for topic in self.image.topics().iter_from(&from).filter(|topic| (self.may_describe)(&topic.name))
            {
                if page.is_full(&topic.name) || !self.add(&mut page, topic, begin(&topic.name)) {
                    break;
                }
            }
        } else {
            let (named, denied): (Vec<_>, Vec<_>) =
                named.into_iter().partition(|name| (self.may_describe)(name));
            for name in named {
                if page.is_full(name) {
                    break;
                }
                match self.image.topics().get(name) {
                    Some(topic) => {
                        if !self.add(&mut page, topic, begin(name)) {
                            break;
                        }
                    }
                    None => {
                        page.response.topics.push(unknown(name, self.unknown_topic, (self.operations)(name)))
                    }
                }
            }
            page.response.topics.extend(denied.into_iter().map(|name| {
                DescribeTopicPartitionsResponseTopic::default()
                    .with_error_code(ErrorCode::TopicAuthorizationFailed.code())
                    .with_name(Some(name.clone()))
            }));
        }
        page.response
    }

    /// Adds what fits of a topic; false if something did not fit.
    fn add(&self, page: &mut Page, topic: &Topic, first: usize) -> bool {
        let fitting = topic.iter().skip(first).take(page.left);
        let partitions: Vec<_> =
            fitting.map(|(index, partition)| self.partition(topic.id, index, partition)).collect();
        let next = first.saturating_add(partitions.len());
        page.left -= partitions.len();
        page.response.topics.push(
            DescribeTopicPartitionsResponseTopic::default()
                .with_name(Some(wire_name(&topic.name)))
                .with_topic_id(topic.id.0)
                .with_is_internal(is_internal(&topic.name))
                .with_partitions(partitions)
                .with_topic_authorized_operations((self.operations)(&topic.name)),
        );
        let fits = next >= topic.partitions.len();
        if !fits {
            page.end_at(&topic.name, next as PartitionIndex);
        }
        fits
    }

    fn partition(
        &self,
        topic: TopicId,
        index: PartitionIndex,
        partition: &Partition,
    ) -> DescribeTopicPartitionsResponsePartition {
        let ids = |nodes: &[NodeId]| nodes.iter().map(|&id| BrokerId(id)).collect::<Vec<_>>();
        let is_offline = |id: &NodeId| !self.can_be_reached(*id) || self.image.is_dir_offline(partition, *id);
        let offline: Vec<NodeId> = partition.replicas.iter().copied().filter(is_offline).collect();
        let has_leader =
            self.can_be_reached(partition.leader) && (self.may_name_leader)(topic, index, partition.leader);
        let leader = if has_leader { partition.leader } else { NO_LEADER };
        DescribeTopicPartitionsResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id(BrokerId(leader))
            .with_leader_epoch(partition.leader_epoch)
            .with_replica_nodes(ids(&partition.replicas))
            .with_isr_nodes(ids(&partition.isr))
            .with_eligible_leader_replicas(Some(ids(&partition.elr)))
            .with_last_known_elr(Some(ids(&partition.last_known_elr)))
            .with_offline_replicas(ids(&offline))
    }

    fn can_be_reached(&self, broker: NodeId) -> bool {
        let found = self.image.brokers().get(broker);
        found.is_some_and(|broker| !broker.fenced && broker.endpoint(self.listener).is_some())
    }
}

/// An answer that is being filled.
struct Page {
    left: usize,
    response: DescribeTopicPartitionsResponse,
}

impl Page {
    /// True if nothing more fits; then the next page begins with the topic of this name.
    fn is_full(&mut self, next: &str) -> bool {
        if self.left == 0 {
            self.end_at(next, 0);
        }
        self.left == 0
    }

    fn end_at(&mut self, topic: &str, partition: PartitionIndex) {
        let cursor = Cursor::default().with_topic_name(wire_name(topic)).with_partition_index(partition);
        self.response.next_cursor = Some(cursor);
    }
}

fn unknown(name: &WireTopicName, error: ErrorCode, operations: i32) -> DescribeTopicPartitionsResponseTopic {
    let error = match invalid_name(name) {
        None => error,
        Some(_why) => ErrorCode::InvalidTopicException,
    };
    DescribeTopicPartitionsResponseTopic::default()
        .with_error_code(error.code())
        .with_name(Some(name.clone()))
        .with_is_internal(is_internal(name))
        .with_topic_authorized_operations(operations)
}

/// A cursor that points nowhere makes the whole request wrong, which each topic is told.
fn refuse(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let topics = request.topics.iter().map(|topic| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_error_code(ErrorCode::InvalidRequest.code())
            .with_name(Some(topic.name.clone()))
    });
    DescribeTopicPartitionsResponse::default().with_topics(topics.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::test_image::image;
    use crate::schema::api::describe_topic_partitions_request::TopicRequest;

    fn view<'a>(image: &'a MetadataImage, listener: &'a str) -> View<'a> {
        View {
            image,
            listener,
            may_describe: &|_| true,
            operations: &|_| 0,
            may_name_leader: &|_, _, _| true,
            unknown_topic: ErrorCode::UnknownTopicOrPartition,
        }
    }

    fn ask(topics: &[&str], cursor: Option<(&str, i32)>, limit: usize) -> (String, Option<(String, i32)>) {
        let image = image(&[("a", 3), ("b", 1), ("c", 2)], &[]);
        let view = view(&image, "PLAINTEXT");
        let topics = topics.iter().map(|name| TopicRequest::default().with_name(wire_name(name)));
        let cursor = cursor.map(|(name, index)| {
            Begin::default().with_topic_name(wire_name(name)).with_partition_index(index)
        });
        let request =
            DescribeTopicPartitionsRequest::default().with_topics(topics.collect()).with_cursor(cursor);
        let response = view.answer(request, limit);
        let shown = response.topics.iter().map(|topic| {
            let name = topic.name.as_ref().map_or("", |name| name);
            let indexes: Vec<String> =
                topic.partitions.iter().map(|p| p.partition_index.to_string()).collect();
            match topic.error_code {
                0 => format!("{name}:{}", indexes.join(",")),
                error => format!("{name}!{error}"),
            }
        });
        let shown: Vec<String> = shown.collect();
        let next = response.next_cursor.map(|next| (next.topic_name.to_string(), next.partition_index));
        (shown.join(" "), next)
    }

    #[test]
    fn pages_follow_each_other() {
        let next = |name: &str, index| Some((name.to_owned(), index));
        assert_eq!(ask(&[], None, 10), ("a:0,1,2 b:0 c:0,1".to_owned(), None));
        assert_eq!(ask(&[], None, 2), ("a:0,1".to_owned(), next("a", 2)));
        assert_eq!(ask(&[], Some(("a", 2)), 2), ("a:2 b:0".to_owned(), next("c", 0)));
        assert_eq!(ask(&[], Some(("c", 0)), 2), ("c:0,1".to_owned(), None));
        assert_eq!(ask(&["c", "a", "a"], None, 4), ("a:0,1,2 c:0".to_owned(), next("c", 1)));
        assert_eq!(ask(&["c", "a"], Some(("c", 1)), 4), ("c:1".to_owned(), None));
        // A topic that is gone meanwhile, and a partition beyond the end.
        assert_eq!(ask(&[], Some(("bb", 3)), 4), ("c:0,1".to_owned(), None));
        assert_eq!(ask(&[], Some(("b", i32::MAX)), 4), ("b: c:0,1".to_owned(), None));
    }

    #[test]
    fn what_is_not_there_is_said() {
        assert_eq!(ask(&["no", "a b", "b"], None, 4).0, "a b!17 b:0 no!3");
        assert_eq!(ask(&["b"], Some(("a", 0)), 4).0, "b!42");
        assert_eq!(ask(&["b"], Some(("b", -1)), 4).0, "b!42");
    }

    #[test]
    fn a_leader_without_the_listener_cannot_be_reached() {
        let image = image(&[("a", 1)], &[]);
        let view = view(&image, "OTHER");
        let response = view.answer(DescribeTopicPartitionsRequest::default(), 9);
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.leader_id.0, partition.offline_replicas.len()), (NO_LEADER, 1));
        assert_eq!(partition.isr_nodes, [BrokerId(1)]);
    }
}
