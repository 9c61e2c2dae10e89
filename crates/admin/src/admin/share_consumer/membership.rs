//! Membership in a share group: the heartbeats, and the leaders of the assigned partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;

use super::session::{Key, Partitions};
use crate::admin::failover::{at_any_broker, find_coordinator, while_coordinator};
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::env::Env;
use crate::schema::api::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use crate::schema::text;
use crate::types::{ErrorCode, NodeId, TopicId, TopicPartition, uuid_to_base64};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

#[derive(Clone)]
pub(in crate::admin) struct Identity {
    pub(super) group: StrBytes,
    pub(super) id: StrBytes,
}

impl Identity {
    /// A new member of `group`.
    pub(in crate::admin) fn new(env: &Env, group: &str) -> Identity {
        Identity { group: text(group), id: text(&uuid_to_base64(env.seeds.rng().kafka_uuid())) }
    }
}

pub struct Membership {
    pub(super) client: AdminClient,
    identity: Identity,
    topics: Vec<String>,
    epoch: i32,
    coordinator: Option<NodeId>,
    assignment: Vec<Key>,
    pub heartbeat_interval: Duration,
}

/// The assigned partitions by leader.
pub(super) struct Routes {
    pub(super) by_leader: BTreeMap<NodeId, Partitions>,
    /// Set if there is no assignment yet, or if one of its partitions has no leader.
    pub(super) problem: Option<AdminError>,
}

impl Membership {
    pub(in crate::admin) fn new(client: AdminClient, identity: Identity, topics: Vec<String>) -> Membership {
        let (coordinator, assignment, heartbeat_interval) = Default::default();
        Membership {
            client,
            identity,
            topics,
            epoch: JOIN_EPOCH,
            coordinator,
            assignment,
            heartbeat_interval,
        }
    }

    /// Sends a heartbeat, and looks the leaders up.
    pub(super) async fn refresh(&mut self) -> Result<Routes, AdminError> {
        self.renew().await.map_err(|error| self.explained(error))?;
        self.routes().await
    }

    /// Sends a heartbeat, which joins the group if necessary. Returns true if the member has an assignment.
    pub async fn renew(&mut self) -> Result<bool, AdminError> {
        let mut response = self.heartbeat(self.epoch).await;
        let is_removed = |error: &AdminError| {
            use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
            matches!(error, AdminError::Kafka(it) if matches!(it.code, UnknownMemberId | FencedMemberEpoch | GroupIdNotFound))
        };
        if self.epoch != JOIN_EPOCH && response.as_ref().is_err_and(is_removed) {
            self.epoch = JOIN_EPOCH;
            response = self.heartbeat(JOIN_EPOCH).await;
        }
        let response = response?;
        self.epoch = response.member_epoch;
        self.heartbeat_interval =
            Duration::from_millis(response.heartbeat_interval_ms.max(0).unsigned_abs().into());
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assignment = topics
                .flat_map(|it| it.partitions.iter().map(|index| (TopicId(it.topic_id), *index)))
                .collect();
            self.assignment.sort_unstable();
        }
        Ok(!self.assignment.is_empty())
    }

    pub async fn leave(&mut self) -> Result<(), AdminError> {
        self.heartbeat(LEAVE_EPOCH).await.map(drop)
    }

    async fn heartbeat(&mut self, epoch: i32) -> Result<ShareGroupHeartbeatResponse, AdminError> {
        let (client, Identity { group, id }) = (&self.client, &self.identity);
        let topics = (epoch == JOIN_EPOCH).then(|| self.topics.iter().map(|it| text(it).into()).collect());
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(group.clone().into())
            .with_member_id(id.clone())
            .with_member_epoch(epoch)
            .with_subscribed_topic_names(topics);
        let node = match self.coordinator.take() {
            Some(node) => node,
            None => find_coordinator(client, group).await?,
        };
        let response =
            while_coordinator(client, node, group, client.call(Target::Broker(node), 1..=1, &request))
                .await?;
        KafkaError::check(response.error_code, response.error_message.as_deref())?;
        self.coordinator = Some(node);
        Ok(response)
    }

    fn explained(&self, error: AdminError) -> AdminError {
        let AdminError::Kafka(KafkaError { code, .. }) = error else { return error };
        let group = &self.identity.group;
        match code {
            ErrorCode::GroupIdNotFound => AdminError::Other(format!(
                "Group {group} exists, and is not a share group. Use another group id"
            )),
            ErrorCode::UnsupportedVersion => {
                let why = "The cluster does not serve share groups. It needs Kafka 4.1 or later, or ottla, with share.version=1";
                KafkaError::new(code, why).into()
            }
            _ => error,
        }
    }

    async fn routes(&self) -> Result<Routes, AdminError> {
        let (client, topics) = (&self.client, self.topics.as_slice());
        let metadata = at_any_broker(client, || client.metadata(Some(topics))).await?;
        let (mut by_leader, mut count) = (BTreeMap::<NodeId, Partitions>::new(), 0);
        for topic in &metadata.topics {
            let Some(name) = &topic.name else { continue };
            for partition in topic.partitions.iter().filter(|it| it.leader_id.0 >= 0) {
                let key = (TopicId(topic.topic_id), partition.partition_index);
                if self.assignment.binary_search(&key).is_ok() {
                    let name = TopicPartition::new(name.as_str(), key.1);
                    by_leader.entry(partition.leader_id.0).or_default().insert(key, name);
                    count += 1;
                }
            }
        }
        let group = &self.identity.group;
        let problem = if self.assignment.is_empty() {
            let why = format!(
                "Share group {group} assigns no partition to this member. Its topics or __share_group_state may be missing"
            );
            Some(KafkaError::new(ErrorCode::CoordinatorNotAvailable, why))
        } else {
            (count < self.assignment.len()).then(|| {
                KafkaError::new(ErrorCode::LeaderNotAvailable, "An assigned partition has no leader")
            })
        };
        Ok(Routes { by_leader, problem: problem.map(AdminError::from) })
    }
}
