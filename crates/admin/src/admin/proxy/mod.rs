//! The Kafka requests with which the REST API serves one HTTP request.
//!
//! Unlike a producer or a consumer, a [`ProxyClient`] keeps nothing that the next HTTP request needs, so that request may reach another
//! broker. Its futures are `Send`.

mod queue;
mod read;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

pub use self::queue::{Acquired, QueueTarget, Settlement};
pub use self::read::{Position, ReadLimits};
pub use self::write::{ProducerIds, ProducerLease, ProxyRecord, Written};
use super::failover::while_leader;
pub use super::fetching::read as read_records;
use super::leaders::{forbidden_topic, missing_topic};
pub use super::share_consumer::membership::Membership;
use super::{AdminClient, AdminError, KafkaError};
use crate::types::{ErrorCode, NodeId, Offset, PartitionIndex, TopicId, TopicPartition};

/// The topics whose leaders a client remembers.
const ROUTES_MAX: usize = 32;

/// A topic and its leaders.
pub struct TopicRoute {
    pub name: Arc<str>,
    pub id: TopicId,
    /// By partition, and never empty. A partition without a leader has -1.
    pub leaders: Vec<NodeId>,
}

impl TopicRoute {
    pub fn has_partition(&self, index: PartitionIndex) -> bool {
        usize::try_from(index).is_ok_and(|it| it < self.leaders.len())
    }

    pub fn partition(&self, index: PartitionIndex) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.name), index)
    }

    /// Groups `items` by the leader of their partition. Those without one are under -1, for which every call fails with a retriable error.
    pub fn by_leader<T>(
        &self,
        items: impl IntoIterator<Item = (PartitionIndex, T)>,
    ) -> BTreeMap<NodeId, Vec<(PartitionIndex, T)>> {
        let mut groups = BTreeMap::<NodeId, Vec<_>>::new();
        for (index, item) in items {
            let leader = usize::try_from(index).ok().and_then(|it| self.leaders.get(it));
            groups.entry(leader.copied().unwrap_or(-1)).or_default().push((index, item));
        }
        groups
    }
}

/// The connections of one user. A broker serves the requests of a connection in turn, so only one HTTP request uses it at a time.
pub struct ProxyClient {
    pub admin: AdminClient,
    /// The offset of the metadata log at which the routes were looked up.
    routes: Mutex<(Offset, Vec<Arc<TopicRoute>>)>,
    throttle: Mutex<Duration>,
}

impl ProxyClient {
    pub fn new(admin: AdminClient) -> ProxyClient {
        ProxyClient { admin, routes: Mutex::default(), throttle: Mutex::default() }
    }

    /// Forgets the routes if the metadata has changed since they were looked up. That includes the ACLs that allowed the lookup.
    pub fn set_metadata_offset(&self, offset: Offset) {
        let mut routes = self.routes.lock();
        if std::mem::replace(&mut routes.0, offset) != offset {
            routes.1.clear();
        }
    }

    /// The longest throttle time that a broker has reported. It has muted its connection for that time.
    pub fn throttle(&self) -> Duration {
        *self.throttle.lock()
    }

    fn note_throttle(&self, ms: i32) {
        if ms > 0 {
            let mut throttle = self.throttle.lock();
            *throttle = Duration::from_millis(ms.unsigned_abs().into()).max(*throttle);
        }
    }

    /// Needs `Describe` on the topic. With `may_create`, a missing topic is created, and is still missing for a moment.
    pub async fn route(&self, topic: &str, may_create: bool) -> Result<Arc<TopicRoute>, AdminError> {
        let known = self.routes.lock().1.iter().find(|it| *it.name == *topic).cloned();
        match known {
            Some(route) => Ok(route),
            None => Box::pin(self.look_up(topic, may_create)).await,
        }
    }

    async fn look_up(&self, name: &str, may_create: bool) -> Result<Arc<TopicRoute>, AdminError> {
        let mut response = self.admin.request_metadata(Some(&[name.to_owned()]), may_create).await?;
        self.note_throttle(response.throttle_time_ms);
        let mut topic = response.topics.pop().ok_or(ErrorCode::LeaderNotAvailable)?;
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Err(missing_topic(name));
        }
        if topic.error_code == ErrorCode::PolicyViolation.code() {
            return Err(forbidden_topic(name));
        }
        KafkaError::check(topic.error_code, Some(&format!("Topic {name}")))?;
        if topic.partitions.is_empty() {
            return Err(ErrorCode::LeaderNotAvailable.into());
        }
        topic.partitions.sort_by_key(|it| it.partition_index);
        let leaders = topic.partitions.iter().map(|it| it.leader_id.0.max(-1)).collect();
        let route = Arc::new(TopicRoute { name: name.into(), id: TopicId(topic.topic_id), leaders });
        let routes = &mut self.routes.lock().1;
        routes.retain(|it| it.name != route.name);
        if routes.len() == ROUTES_MAX {
            routes.remove(0);
        }
        routes.push(Arc::clone(&route));
        Ok(route)
    }

    /// Awaits `call` to the leader of `partitions`, unless that is missing or is replaced meanwhile.
    async fn at_leader<T>(
        &self,
        route: &TopicRoute,
        leader: NodeId,
        partitions: impl Iterator<Item = PartitionIndex>,
        call: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        let led: Vec<TopicPartition> = partitions.map(|index| route.partition(index)).collect();
        match led.first() {
            Some(partition) if leader < 0 => Err(KafkaError::new(
                ErrorCode::LeaderNotAvailable,
                format!("Partition {partition} has no leader"),
            )
            .into()),
            _ => while_leader(&self.admin, leader, &led, call).await,
        }
    }
}
