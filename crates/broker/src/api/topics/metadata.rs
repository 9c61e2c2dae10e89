//! Metadata: brokers, topics, and who leads what.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::messages::{BrokerId, TopicName as WireTopicName};
use tokio::time::timeout_at;

use super::wire_name;
use crate::api::auto_create::auto_create_for_client;
use crate::api::internal_topics::is_internal;
use crate::api::{Api, On, RequestContext};
use crate::controller::decide::topics::invalid_name;
use crate::metadata::MetadataImage;
use crate::metadata::brokers::Broker;
use crate::metadata::topics::{NO_LEADER, Partition, Topic};
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use crate::schema::api::{MetadataRequest, MetadataResponse};
use crate::schema::mirror::omitted_cluster;
use crate::schema::text;
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, NodeId, PartitionIndex, TopicId};

/// Before this version an empty list of topics means all of them; from it on, none.
const NULL_MEANS_ALL_FROM: i16 = 1;
/// Before this version there is no code for a leader without the client's listener.
const LISTENER_NOT_FOUND_FROM: i16 = 6;
/// How long after a broker has died an answer waits at most for the next leaders. As a rule they are there sooner.
const ELECTION_MAX: Duration = Duration::from_millis(500);

/// Key 3.
pub struct Metadata;

impl Api for Metadata {
    type Request = MetadataRequest;
    type Response = MetadataResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=13;
    const ON: On = On::Broker;
    // Called again, it finds the topics that it has made.
    const DESCRIBES: bool = true;

    fn reads_metadata(_: &Self::Request) -> bool {
        true
    }

    fn sends_away(cx: &RequestContext) -> bool {
        cx.may_be_old_again()
    }

    async fn handle(cx: &RequestContext, request: MetadataRequest) -> MetadataResponse {
        let with_operations = request.include_topic_authorized_operations;
        let wanted = request.topics.filter(|topics| cx.version >= NULL_MEANS_ALL_FROM || !topics.is_empty());
        let wanted = wanted.map(each_once);
        cx.until_up_to_date().await;
        until_the_dead_are_replaced(cx, wanted.as_deref()).await;
        let mut response = MetadataResponse::default();
        let image = match wanted {
            None => {
                let image = cx.broker.image();
                let all = image
                    .topics()
                    .iter()
                    .filter(|topic| cx.is_allowed(Operation::Describe, Resource::Topic(&topic.name)));
                response.topics = all.map(|topic| describe(cx, &image, topic, with_operations)).collect();
                image
            }
            Some(named) => {
                // As on Kafka, a topic that this request has made is still missing in its answer: who looks whether a
                // deleted topic is gone must not be told that it is there again. Clients ask anew after their backoff,
                // and find it.
                let before = cx.broker.image();
                let auto_creates =
                    request.allow_auto_topic_creation && cx.broker.config.auto_create_topics_enable;
                let (named, denied) = authorize_names(cx, &before, named, auto_creates);
                let mut rejected = BTreeSet::new();
                if auto_creates {
                    let names = named.iter().filter_map(|wanted| wanted.name.as_ref().map(|name| &***name));
                    // A topic that was deleted since `before` has not been authorized for creation.
                    let missing = names.filter(|name| before.topics().get(name).is_none());
                    rejected = auto_create_for_client(cx, missing).await;
                }
                // To make one may have taken until there was another controller. Who leads the others is told as it is now.
                let image = cx.broker.image();
                // A group leader does not ask again: kafka-go would assign no partitions, find the topic when it starts to watch it a
                // moment later, and never see a change that triggers a rebalance.
                let is_assigning = cx.connection.is_joining_group.load(Ordering::Relaxed);
                let each = named.into_iter().map(|wanted| {
                    let seen = if is_assigning || wanted.find(&before).is_some() { &image } else { &before };
                    let is_rejected = wanted.name.as_ref().is_some_and(|name| rejected.contains(name.as_str()))
                        && wanted.find(seen).is_none();
                    let topic = wanted.answer(cx, seen, with_operations);
                    if is_rejected { topic.with_error_code(policy_error(cx).code()) } else { topic }
                });
                response.topics = each.chain(denied).collect();
                image
            }
        };
        if let Some(cluster_id) = omitted_cluster(&request.unknown_tagged_fields) {
            let copy = |topic: &MetadataResponseTopic| image.mirror_copy(TopicId(topic.topic_id));
            response.topics.retain(|topic| copy(topic).is_none_or(|it| it.source_cluster_id != cluster_id));
        }
        response.brokers = brokers(cx, &image);
        response.cluster_id = Some(text(&cx.broker.cluster_id));
        // Clients send what they have for the controller to the broker named here, which passes it on.
        response.controller_id = BrokerId(cx.broker.some_broker(&image));
        if request.include_cluster_authorized_operations {
            let may_describe = cx.authorize(Operation::Describe, Resource::Cluster);
            response.cluster_authorized_operations =
                if may_describe { cx.authorized_operations(Resource::Cluster) } else { 0 };
        }
        response
    }
}

/// The error of a topic whose automatic creation the topic policy has rejected. With UNKNOWN_TOPIC_OR_PARTITION, a producer would wait
/// for the topic without learning why it is missing. librdkafka ignores POLICY_VIOLATION here, and would hold the records until they expire.
fn policy_error(cx: &RequestContext) -> ErrorCode {
    if cx.connection.is_librdkafka() { ErrorCode::InvalidTopicException } else { ErrorCode::PolicyViolation }
}

/// Splits off the responses for names that the client may not describe, or that are missing and that it may not create. Ids are
/// authorized when they are resolved.
fn authorize_names(
    cx: &RequestContext,
    image: &MetadataImage,
    mut topics: Vec<Wanted>,
    auto_creates: bool,
) -> (Vec<Wanted>, Vec<MetadataResponseTopic>) {
    let mut denied = Vec::new();
    topics.retain(|wanted| {
        let Some(name) = &wanted.name else { return true };
        let may_create = || {
            cx.is_allowed(Operation::Create, Resource::Cluster)
                || cx.authorize(Operation::Create, Resource::Topic(name))
        };
        let may_describe = cx.authorize(Operation::Describe, Resource::Topic(name));
        if may_describe && (!auto_creates || image.topics().get(name).is_some() || may_create()) {
            return true;
        }
        let topic = MetadataResponseTopic::default()
            .with_error_code(ErrorCode::TopicAuthorizationFailed.code())
            .with_name(Some(name.clone()))
            .with_is_internal(may_describe && is_internal(name));
        denied.push(topic);
        false
    });
    (topics, denied)
}

/// Where a broker has died a moment ago that leads something of what is asked for, waits until this broker knows who leads next. Clients
/// ask as soon as their connection ends, which is before the controller has fenced the dead one. Told of that one again, librdkafka
/// asks the next time a second later.
async fn until_the_dead_are_replaced(cx: &RequestContext, wanted: Option<&[Wanted]>) {
    for (broker, since) in cx.broker.brokers.cut_off(ELECTION_MAX) {
        let replaced = async {
            let mut image = cx.broker.image();
            while leads(&image, wanted, broker) && cx.broker.brokers.is_gone(broker).await {
                image = cx.broker.quorum.publisher().wait_for(image.offset() + 1).await;
            }
        };
        // Replaced or not, the client is told what is known then.
        let _in_time = timeout_at(since + ELECTION_MAX, replaced).await;
    }
}

/// True if `broker` leads a partition of the topics asked for; of any where all are.
fn leads(image: &MetadataImage, wanted: Option<&[Wanted]>, broker: NodeId) -> bool {
    let is_led = |topic: &Arc<Topic>| topic.iter().any(|(_, partition)| partition.leader == broker);
    match wanted {
        None => image.topics().iter().any(is_led),
        Some(wanted) => wanted.iter().filter_map(|topic| topic.find(image)).any(is_led),
    }
}

/// A topic as the client names it: by id or by name.
struct Wanted {
    id: TopicId,
    name: Option<WireTopicName>,
}

/// The topics asked for, each once as in Kafka: a few bytes must not have a large topic described again and again.
fn each_once(topics: Vec<MetadataRequestTopic>) -> Vec<Wanted> {
    let mut seen = BTreeSet::new();
    let wanted = topics.into_iter().map(|topic| {
        // A name beside an id is not looked at, or a topic that was deleted would be made anew for who knew it.
        Wanted { id: TopicId(topic.topic_id), name: topic.name.filter(|_| topic.topic_id.is_nil()) }
    });
    wanted.filter(|topic| seen.insert((topic.id, topic.name.clone()))).collect()
}

impl Wanted {
    fn find<'a>(&self, image: &'a MetadataImage) -> Option<&'a Arc<Topic>> {
        match &self.name {
            Some(name) => image.topics().get(name),
            None => image.topics().get_by_id(self.id),
        }
    }

    fn answer(
        self,
        cx: &RequestContext,
        image: &MetadataImage,
        with_operations: bool,
    ) -> MetadataResponseTopic {
        match self.find(image) {
            Some(topic)
                if self.name.is_some() || cx.authorize(Operation::Describe, Resource::Topic(&topic.name)) =>
            {
                describe(cx, image, topic, with_operations)
            }
            // The response has the id and not the name.
            Some(_) => self.missing(cx.version).with_error_code(ErrorCode::TopicAuthorizationFailed.code()),
            None => {
                let name = self.name.as_ref().filter(|_| with_operations);
                let operations = name.map(|name| cx.authorized_operations(Resource::Topic(name)));
                let mut missing = self.missing(cx.version);
                if missing.error_code != ErrorCode::InvalidTopicException.code() {
                    missing.error_code =
                        cx.unknown_topic_error(ErrorCode::from_answer(missing.error_code)).code();
                }
                missing.with_topic_authorized_operations(operations.unwrap_or(i32::MIN))
            }
        }
    }

    /// What is said of a topic that is not there.
    fn missing(self, version: i16) -> MetadataResponseTopic {
        let unknown = match &self.name {
            Some(name) => match invalid_name(name) {
                None => ErrorCode::UnknownTopicOrPartition,
                Some(_why) => ErrorCode::InvalidTopicException,
            },
            None => ErrorCode::UnknownTopicId,
        };
        MetadataResponseTopic::default()
            .with_error_code(unknown.code())
            .with_is_internal(self.name.as_ref().is_some_and(|name| is_internal(name)))
            .with_name(self.name.or_else(|| (version < 12).then(WireTopicName::default)))
            .with_topic_id(self.id.0)
    }
}

fn describe(
    cx: &RequestContext,
    image: &MetadataImage,
    topic: &Topic,
    with_operations: bool,
) -> MetadataResponseTopic {
    let answer = MetadataResponseTopic::default()
        .with_name(Some(wire_name(&topic.name)))
        .with_topic_id(topic.id.0)
        .with_is_internal(is_internal(&topic.name));
    if let Err(full) = cx.check_room() {
        return answer.with_error_code(full.code());
    }
    let partitions =
        topic.iter().map(|(index, partition)| describe_partition(cx, image, topic, index, partition));
    let mut answer = answer.with_partitions(partitions.collect());
    if with_operations {
        answer.topic_authorized_operations = cx.authorized_operations(Resource::Topic(&topic.name));
    }
    cx.said(answer)
}

fn describe_partition(
    cx: &RequestContext,
    image: &MetadataImage,
    topic: &Topic,
    index: PartitionIndex,
    partition: &Partition,
) -> MetadataResponsePartition {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|&id| BrokerId(id)).collect::<Vec<_>>();
    let listener = &*cx.connection.listener.name;
    let is_offline = |id: &NodeId| is_offline(image, listener, partition, *id);
    let offline: Vec<NodeId> = partition.replicas.iter().copied().filter(is_offline).collect();
    let leader = match cx.broker.may_name_leader(topic.id, index, partition.leader) {
        true => leader_for(image, listener, partition, cx.version),
        false => Err(ErrorCode::LeaderNotAvailable),
    };
    MetadataResponsePartition::default()
        .with_error_code(leader.err().unwrap_or(ErrorCode::None).code())
        .with_partition_index(index)
        .with_leader_id(BrokerId(leader.unwrap_or(NO_LEADER)))
        .with_leader_epoch(partition.leader_epoch)
        .with_replica_nodes(ids(&partition.replicas))
        .with_isr_nodes(ids(&partition.isr))
        .with_offline_replicas(ids(&offline))
}

/// Whom the clients of a listener are sent to, or why to nobody. Who shuts down leads on where nobody else can.
fn leader_for(
    image: &MetadataImage,
    listener: &str,
    partition: &Partition,
    version: i16,
) -> Result<NodeId, ErrorCode> {
    let leader = image.brokers().get(partition.leader).filter(|leader| !leader.fenced);
    match leader.ok_or(ErrorCode::LeaderNotAvailable)?.endpoint(listener) {
        Some(_) => Ok(partition.leader),
        None if version < LISTENER_NOT_FOUND_FROM => Err(ErrorCode::LeaderNotAvailable),
        None => Err(ErrorCode::ListenerNotFound),
    }
}

fn is_offline(image: &MetadataImage, listener: &str, partition: &Partition, replica: NodeId) -> bool {
    let broker = image.brokers().get(replica);
    let is_reachable = broker.is_some_and(|broker| !broker.fenced && broker.endpoint(listener).is_some());
    !is_reachable || image.is_dir_offline(partition, replica)
}

/// The brokers that can be reached through the listener that the client came in by, and those that could a moment ago: see
/// [`JustFenced`](super::JustFenced).
///
/// If all are fenced, this broker lists itself. librdkafka forgets every broker that a response omits, and with none left it may never
/// return to its bootstrap servers.
fn brokers(cx: &RequestContext, image: &MetadataImage) -> Vec<MetadataResponseBroker> {
    let just_fenced = cx.broker.just_fenced.named();
    let named = image.brokers().iter().filter(|broker| !broker.fenced || just_fenced.contains(&broker.id));
    let entry = |broker: &Arc<Broker>| {
        let endpoint = broker.endpoint(&cx.connection.listener.name)?;
        let entry = MetadataResponseBroker::default()
            .with_node_id(BrokerId(broker.id))
            .with_host(text(&endpoint.host))
            .with_port(i32::from(endpoint.port))
            .with_rack(broker.rack.as_deref().map(text));
        Some(entry)
    };
    let mut listed: Vec<_> = named.filter_map(entry).collect();
    if listed.is_empty() {
        listed.extend(image.brokers().get(cx.broker.config.node_id).and_then(entry));
    }
    listed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::test_image::image;
    use crate::metadata::MetadataDelta;
    use crate::schema::metadata::BrokerRegistrationChangeRecord;

    #[test]
    fn clients_are_sent_to_whoever_leads_and_can_be_reached() {
        let mut image = image(&[("a", 1)], &[]);
        let seen = |image: &MetadataImage, listener, version| {
            let partition = image.topics().partition("a", 0).unwrap();
            (leader_for(image, listener, partition, version), is_offline(image, listener, partition, 1))
        };
        let leaves = BrokerRegistrationChangeRecord { in_controlled_shutdown: 1, ..change() };
        image.apply(&leaves.into(), &mut MetadataDelta::default()).unwrap();
        assert_eq!(seen(&image, "PLAINTEXT", 13), (Ok(1), false), "it shuts down and leads on");
        assert_eq!(seen(&image, "OTHER", 6), (Err(ErrorCode::ListenerNotFound), true));
        assert_eq!(seen(&image, "OTHER", 5), (Err(ErrorCode::LeaderNotAvailable), true));
        let is_gone = BrokerRegistrationChangeRecord { fenced: 1, ..change() };
        image.apply(&is_gone.into(), &mut MetadataDelta::default()).unwrap();
        assert_eq!(seen(&image, "PLAINTEXT", 13), (Err(ErrorCode::LeaderNotAvailable), true));
    }

    #[test]
    fn a_topic_that_is_named_often_is_described_once() {
        let topic = |name: Option<&'static str>, id| {
            let name = name.map(wire_name);
            MetadataRequestTopic::default().with_name(name).with_topic_id(uuid::Uuid::from_u128(id))
        };
        let asked = [(Some("b"), 0), (Some("a"), 0), (Some("b"), 0), (Some("a"), 7), (None, 7), (None, 8)];
        let wanted = each_once(asked.map(|(name, id)| topic(name, id)).into());
        let wanted = wanted.iter().map(|w| (w.name.as_ref().map(|name| &***name), w.id.0.as_u128()));
        let expected = [(Some("b"), 0), (Some("a"), 0), (None, 7), (None, 8)];
        assert_eq!(wanted.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn topics_of_coordinators_are_internal_before_they_are_there() {
        for (name, expected) in [("__consumer_offsets", true), ("a", false)] {
            let answer = Wanted { id: TopicId::NIL, name: Some(wire_name(name)) }.missing(13);
            let unknown = ErrorCode::UnknownTopicOrPartition.code();
            assert_eq!((answer.error_code, answer.is_internal), (unknown, expected), "{name}");
        }
    }

    fn change() -> BrokerRegistrationChangeRecord {
        BrokerRegistrationChangeRecord { broker_id: 1, ..BrokerRegistrationChangeRecord::default() }
    }
}
