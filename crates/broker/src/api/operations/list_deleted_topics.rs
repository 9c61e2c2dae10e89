//! ListDeletedTopics: the deleted topics that can be restored, from this node's image.

use std::cmp::Reverse;

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::list_deleted_topics::{
    ListDeletedTopicsRequest, ListDeletedTopicsResponse, ListedDeletedTopic,
};
use crate::security::acl::{Operation, Resource};

/// Key 10024.
pub(crate) struct ListDeletedTopics;

impl Api for ListDeletedTopics {
    type Request = ListDeletedTopicsRequest;
    type Response = ListDeletedTopicsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    fn reads_metadata(_: &Self::Request) -> bool {
        true
    }

    async fn handle(cx: &RequestContext, request: ListDeletedTopicsRequest) -> ListDeletedTopicsResponse {
        let image = cx.broker.image();
        let wanted = image.deleted_topics().filter(|it| request.name.is_empty() || *it.name == *request.name);
        let mut topics: Vec<_> =
            wanted.filter(|it| cx.is_allowed(Operation::Describe, Resource::Topic(&it.name))).collect();
        topics.sort_by(|a, b| (&a.name, Reverse(a.offset)).cmp(&(&b.name, Reverse(b.offset))));
        let topics = topics.into_iter().map(|topic| ListedDeletedTopic {
            name: topic.name.to_string(),
            topic_id: topic.id.0,
            partition_count: topic.partition_count,
            replication_factor: topic.replication_factor,
            deleted_at_ms: topic.deleted_at,
            expires_at_ms: topic.expires_at,
        });
        ListDeletedTopicsResponse { error_code: 0, topics: topics.collect() }
    }
}
