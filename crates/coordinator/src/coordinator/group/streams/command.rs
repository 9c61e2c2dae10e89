//! What streams groups are asked, and what they answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::endpoints::Endpoints;
use super::live::Offsets;
use super::member::Endpoint;
use super::record::Topology;
use super::state::StreamsGroup;
use super::status::Status;
use super::tasks::{Assignment, TaskId};
use super::topics::{InternalTopic, Topics};
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::state::GroupId;
use crate::types::{Ms, PartitionIndex, TopicName};

/// StreamsGroupHeartbeat (KIP-1071). What is `None` has not changed since the member said it.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    /// The group.
    pub group: GroupId,
    /// The member, which chose its id itself.
    pub member: MemberId,
    /// Its epoch: 0 to join, -1 to leave, -2 to leave for a while as a static member.
    pub epoch: i32,
    /// The static member's name.
    pub instance_id: Option<Arc<str>>,
    /// Where it runs.
    pub rack_id: Option<Arc<str>>,
    /// What the client calls itself.
    pub client_id: Arc<str>,
    /// Where it is, as `/127.0.0.1`.
    pub client_host: Arc<str>,
    /// How long it may take to give up tasks; -1 has not changed.
    pub rebalance_timeout_ms: i32,
    /// What the application does; who joins says so.
    pub topology: Option<Topology>,
    /// The tasks that it has, by role as far as it says.
    pub owned: [Option<Vec<TaskId>>; 3],
    /// The instance of the application.
    pub process_id: Option<Arc<str>>,
    /// Where other instances reach it.
    pub endpoint: Option<Endpoint>,
    /// What standby copies are spread by.
    pub tags: Option<BTreeMap<Arc<str>, Arc<str>>>,
    /// How far its tasks have come.
    pub offsets: Option<Vec<(TaskId, i64)>>,
    /// How far they have to go.
    pub end_offsets: Option<Vec<(TaskId, i64)>>,
    /// True if the whole application is to end.
    pub shutdown: bool,
    /// Which [`super::live::Live::endpoints_epoch`] it knows.
    pub endpoints_epoch: i32,
    /// True if the client understands [`Status::MissingClientTags`] and can describe its topology (version 1 and up).
    pub knows_more: bool,
}

/// The answer to StreamsGroupHeartbeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsBeat {
    /// The member's epoch now.
    pub epoch: i32,
    /// When the next heartbeat is expected.
    pub heartbeat_interval_ms: Ms,
    /// How often it is to say how far its tasks have come.
    pub task_offset_interval_ms: Ms,
    /// How many records a copy may lack to count as caught up.
    pub acceptable_recovery_lag: i64,
    /// What it is to know.
    pub status: Vec<(Status, String)>,
    /// What it is to run, if that is new to it.
    pub assignment: Option<Assignment>,
    /// See [`super::live::Live::endpoints_epoch`].
    pub endpoints_epoch: i32,
    /// Who has what, if that is new to it.
    pub endpoints: Option<Endpoints>,
    /// Topics that are to be made before anything can run.
    pub missing: Vec<InternalTopic>,
    /// True if the member is to describe its topology.
    pub is_to_describe: bool,
}

/// What is found at an instance of the application, for interactive queries.
#[derive(Clone, Debug, PartialEq)]
pub struct EndpointPartitions {
    /// The instance.
    pub endpoint: Endpoint,
    /// Partitions that it processes.
    pub active: BTreeMap<TopicName, Vec<PartitionIndex>>,
    /// Partitions whose state it keeps a copy of.
    pub standby: BTreeMap<TopicName, Vec<PartitionIndex>>,
}

/// A streams group in detail.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedStreamsGroup {
    /// The group.
    pub group: StreamsGroup,
    /// The topics of its topology, if they are as they should be.
    pub topics: Option<Topics>,
    /// How far its members' tasks have come.
    pub offsets: BTreeMap<MemberId, Offsets>,
    /// What members have said the topology looks like.
    pub description: Option<Bytes>,
}
