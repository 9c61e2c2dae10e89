//! THE list of what is served, and the way from a frame to its handler.
//!
//! ApiVersions and `docs/reference/apis.md` read [`APIS`]. A key that is not in it is in [`NOT_SERVED`] with the reason.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::access::{
    AlterClientQuotas, AlterUserScramCredentials, CreateAcls, CreateDelegationToken, DeleteAcls,
    DescribeAcls, DescribeClientQuotas, DescribeDelegationToken, DescribeUserScramCredentials,
    ExpireDelegationToken, RenewDelegationToken,
};
use super::access::{SaslAuthenticate, SaslHandshake, begin_raw_message};
use super::access_rules::AccessRule;
use super::client_metrics::{GetTelemetrySubscriptions, PushTelemetry};
use super::cluster::{
    AddRaftVoter, AllocateProducerIds, AlterPartition, AlterReplicaLogDirs, ApiVersions,
    AssignReplicasToDirs, BrokerHeartbeat, BrokerRegistration, ControllerRegistration, DescribeCluster,
    DescribeLogDirs, DescribeQuorum, Envelope, FetchSnapshot, RaftAppendEntries, RaftSnapshot,
    RaftTransferLeader, RaftVote, RemoveRaftVoter, UnregisterBroker, UnregisterController, UpdateFeatures,
    UpdateRaftVoter,
};
use super::completion::Observation;
use super::configs::{AlterConfigs, DescribeConfigs, IncrementalAlterConfigs, ListConfigResources};
use super::data::{
    DeleteRecords, DescribeLag, DescribeProducers, Fetch, ListOffsets, LocalStart, OffsetForLeaderEpoch,
    Produce, RemoteLog, ReplicaSynced,
};
use super::groups::{
    ConsumerGroupDescribe, ConsumerGroupHeartbeat, DeleteGroups, DescribeGroups, FindCoordinator, Heartbeat,
    JoinGroup, LeaveGroup, ListGroups, OffsetCommit, OffsetDelete, OffsetFetch, StreamsGroupDescribe,
    StreamsGroupHeartbeat, StreamsGroupTopologyDescriptionUpdate, SyncGroup,
};
use super::request::{Broker, ConnectionInfo, RequestContext};
use super::share::{
    AlterShareGroupOffsets, DeleteShareGroupOffsets, DeleteShareGroupState, DescribeShareGroupOffsets,
    InitializeShareGroupState, ReadShareGroupState, ReadShareGroupStateSummary, ShareAcknowledge, ShareFetch,
    ShareGroupDescribe, ShareGroupHeartbeat, WriteShareGroupState,
};
use super::topics::{
    AlterPartitionReassignments, CreatePartitions, CreateTopics, DeleteTopics, DescribeTopicPartitions,
    ElectLeaders, ListPartitionReassignments, Metadata,
};
use super::transactions::{
    AddOffsetsToTxn, AddPartitionsToTxn, DescribeTransactions, EndTxn, InitProducerId, ListTransactions,
    TxnOffsetCommit, WriteTxnMarkers,
};
use super::{Answer, Begun, On, Served, Wait, forwarding, membership, operations};
use crate::schema::message_text::{WITHOUT_PROOF, is_routine_close};
use crate::wire::guard;
use crate::wire::header::RequestHeader;

/// One API as the dispatcher sees it.
pub struct Entry {
    /// Kafka's number of it.
    pub key: i16,
    /// The versions that are served.
    pub versions: RangeInclusive<i16>,
    /// Where it is served.
    pub on: On,
    rule: &'static AccessRule,
    begin: fn(RequestContext, Bytes) -> Answer,
}

impl Entry {
    /// True if `broker` serves the API on `connection`. As in Kafka, client metrics are offered only if something receives them.
    pub(super) fn is_served(&self, broker: &Broker, connection: &ConnectionInfo) -> bool {
        connection.listener.serves(self.on)
            && (self.on != On::InterBroker || connection.is_inter_broker(&broker.config))
            && (connection.stats.is_some() || !CLIENT_METRICS.contains(&self.key))
    }
}

const fn entry<A: Served>() -> Entry {
    Entry {
        key: A::KEY,
        versions: A::VERSIONS,
        on: A::ON,
        rule: const { AccessRule::of(A::KEY) },
        begin: A::begin,
    }
}

/// Everything that is served, in the order of the keys.
pub static APIS: &[Entry] = &[
    entry::<Produce>(),
    entry::<Fetch>(),
    entry::<ListOffsets>(),
    entry::<Metadata>(),
    entry::<OffsetCommit>(),
    entry::<OffsetFetch>(),
    entry::<FindCoordinator>(),
    entry::<JoinGroup>(),
    entry::<Heartbeat>(),
    entry::<LeaveGroup>(),
    entry::<SyncGroup>(),
    entry::<DescribeGroups>(),
    entry::<ListGroups>(),
    entry::<SaslHandshake>(),
    entry::<ApiVersions>(),
    entry::<CreateTopics>(),
    entry::<DeleteTopics>(),
    entry::<DeleteRecords>(),
    entry::<InitProducerId>(),
    entry::<OffsetForLeaderEpoch>(),
    entry::<AddPartitionsToTxn>(),
    entry::<AddOffsetsToTxn>(),
    entry::<EndTxn>(),
    entry::<WriteTxnMarkers>(),
    entry::<TxnOffsetCommit>(),
    entry::<DescribeAcls>(),
    entry::<CreateAcls>(),
    entry::<DeleteAcls>(),
    entry::<DescribeConfigs>(),
    entry::<AlterConfigs>(),
    entry::<AlterReplicaLogDirs>(),
    entry::<DescribeLogDirs>(),
    entry::<SaslAuthenticate>(),
    entry::<CreatePartitions>(),
    entry::<CreateDelegationToken>(),
    entry::<RenewDelegationToken>(),
    entry::<ExpireDelegationToken>(),
    entry::<DescribeDelegationToken>(),
    entry::<DeleteGroups>(),
    entry::<ElectLeaders>(),
    entry::<IncrementalAlterConfigs>(),
    entry::<AlterPartitionReassignments>(),
    entry::<ListPartitionReassignments>(),
    entry::<OffsetDelete>(),
    entry::<DescribeClientQuotas>(),
    entry::<AlterClientQuotas>(),
    entry::<DescribeUserScramCredentials>(),
    entry::<AlterUserScramCredentials>(),
    entry::<DescribeQuorum>(),
    entry::<AlterPartition>(),
    entry::<UpdateFeatures>(),
    entry::<Envelope>(),
    entry::<FetchSnapshot>(),
    entry::<DescribeCluster>(),
    entry::<DescribeProducers>(),
    entry::<BrokerRegistration>(),
    entry::<BrokerHeartbeat>(),
    entry::<UnregisterBroker>(),
    entry::<DescribeTransactions>(),
    entry::<ListTransactions>(),
    entry::<AllocateProducerIds>(),
    entry::<ConsumerGroupHeartbeat>(),
    entry::<ConsumerGroupDescribe>(),
    entry::<ControllerRegistration>(),
    entry::<GetTelemetrySubscriptions>(),
    entry::<PushTelemetry>(),
    entry::<AssignReplicasToDirs>(),
    entry::<ListConfigResources>(),
    entry::<DescribeTopicPartitions>(),
    entry::<ShareGroupHeartbeat>(),
    entry::<ShareGroupDescribe>(),
    entry::<ShareFetch>(),
    entry::<ShareAcknowledge>(),
    entry::<AddRaftVoter>(),
    entry::<RemoveRaftVoter>(),
    entry::<UpdateRaftVoter>(),
    entry::<InitializeShareGroupState>(),
    entry::<ReadShareGroupState>(),
    entry::<WriteShareGroupState>(),
    entry::<DeleteShareGroupState>(),
    entry::<ReadShareGroupStateSummary>(),
    entry::<StreamsGroupHeartbeat>(),
    entry::<StreamsGroupDescribe>(),
    entry::<DescribeShareGroupOffsets>(),
    entry::<AlterShareGroupOffsets>(),
    entry::<DeleteShareGroupOffsets>(),
    entry::<StreamsGroupTopologyDescriptionUpdate>(),
    entry::<UnregisterController>(),
];

/// Calls of ours between the nodes of a cluster, in the order of their keys. They are in no ApiVersions.
pub static PRIVATE: &[Entry] = &[
    entry::<RaftVote>(),
    entry::<RaftAppendEntries>(),
    entry::<RaftSnapshot>(),
    entry::<RaftTransferLeader>(),
    entry::<ReplicaSynced>(),
    entry::<DescribeLag>(),
    entry::<RemoteLog>(),
    entry::<LocalStart>(),
    entry::<operations::describe_group_activity::DescribeGroupActivity>(),
    entry::<operations::control_group::ControlGroup>(),
    entry::<operations::describe_partition_activity::DescribePartitionActivity>(),
    entry::<operations::explain_access::ExplainAccess>(),
    entry::<operations::list_deleted_topics::ListDeletedTopics>(),
    entry::<operations::restore_topic::RestoreTopic>(),
    entry::<operations::act_as_user::ActAsUser>(),
    entry::<operations::describe_node_activity::DescribeNodeActivity>(),
    entry::<operations::list_group_summaries::ListGroupSummaries>(),
    entry::<operations::consumer_start::ConsumerStart>(),
    entry::<operations::list_rejections::ListRejections>(),
    entry::<super::share::DescribeQueue>(),
    entry::<super::share::DescribeSharePartitions>(),
    entry::<operations::alter_mirror::AlterMirror>(),
    entry::<operations::describe_mirrors::DescribeMirrors>(),
    entry::<operations::check_mirror_source::CheckMirrorSource>(),
    entry::<super::groups::mirror_groups::MirrorGroups>(),
    entry::<operations::read_mirror_source::ReadMirrorSource>(),
    entry::<operations::describe_log_gaps::DescribeLogGaps>(),
    entry::<operations::schema_registry::SchemaRegistryCall>(),
    entry::<operations::schema_registry::SchemaLog>(),
    entry::<operations::balance::AlterBalance>(),
    entry::<operations::balance::DescribeBalance>(),
    entry::<operations::balance::CollectLoad>(),
    entry::<operations::restore_backup::AlterRestore>(),
    entry::<operations::restore_backup::RestoreLogs>(),
    entry::<super::cluster::report_racks::ReportRacks>(),
    entry::<super::access::AlterUserGroups>(),
    entry::<super::share::RedeliverShareRecords>(),
];

/// Every other API of Kafka, and why it is not served.
pub static NOT_SERVED: &[(&[i16], &str)] =
    &[(&[52, 53, 54], "controllers speak Raft among themselves, not KRaft's calls")];


/// The APIs of KIP-714.
pub const CLIENT_METRICS: [i16; 2] = [GetTelemetrySubscriptions::KEY, PushTelemetry::KEY];

/// What clients ask of the leader of a partition alone.
const TO_LEADERS: [i16; 5] =
    [Produce::KEY, Fetch::KEY, ListOffsets::KEY, DeleteRecords::KEY, ShareFetch::KEY];

/// The entry of an API key, if it is served.
pub fn find(key: i16) -> Option<&'static Entry> {
    APIS.binary_search_by_key(&key, |entry| entry.key).ok().map(|at| &APIS[at])
}

/// The entry of one of our own calls.
pub fn find_private(key: i16) -> Option<&'static Entry> {
    PRIVATE.iter().find(|entry| entry.key == key)
}

/// True if the request may begin while produces of its connection wait for their answers: it is a produce too.
pub fn may_overlap(frame: &[u8]) -> bool {
    frame.first_chunk() == Some(&Produce::KEY.to_be_bytes())
}

/// Begins the request in `frame`, which is whole and without its length.
pub fn begin(broker: &Arc<Broker>, connection: &Arc<ConnectionInfo>, frame: Bytes) -> Answer {
    start(broker, connection, frame).into_answer()
}

/// [`begin`] for a connection, which pipelines produces.
pub(crate) fn start(broker: &Arc<Broker>, connection: &Arc<ConnectionInfo>, frame: Bytes) -> Begun {
    if connection.session.as_ref().is_some_and(|session| session.expects_raw_message()) {
        return begin_raw_message(broker, connection, frame).into();
    }
    let request_bytes = frame.len();
    let mut body = frame;
    let header = match RequestHeader::decode(&mut body) {
        Ok(header) => header,
        Err(e) => return close(format!("cannot decode the request header: {e}")),
    };
    let (key, name) = (header.api.key, header.api.name);
    if let Some(Err(why)) = connection.session.as_ref().map(|session| session.admit(key, name)) {
        return close(why);
    }
    let cx = RequestContext::new(Arc::clone(broker), Arc::clone(connection), header);
    if let Some(stats) = &connection.stats {
        stats.note_client_id(&cx.client_id);
    }
    match Observation::begin(&cx, request_bytes) {
        None => dispatch(broker, connection, cx, name, body),
        Some(observation) => observation.follow(dispatch(broker, connection, cx, name, body)),
    }
}

fn close(why: String) -> Begun {
    Begun::Answer(Answer::Close(why))
}

/// Checks the request of the API `name` and begins its handler.
fn dispatch(
    broker: &Broker,
    connection: &ConnectionInfo,
    mut cx: RequestContext,
    name: &str,
    mut body: Bytes,
) -> Begun {
    let (key, version) = (cx.api_key, cx.version);
    let served = find(key).or_else(|| find_private(key)).filter(|entry| entry.is_served(broker, connection));
    let Some(entry) = served else {
        let why = format!("{name} is not served on {} ({})", connection.listener.name, client(&cx));
        let needs_proof =
            find_private(key).is_some_and(|it| it.on == On::InterBroker && connection.listener.serves(it.on));
        return close(if needs_proof { format!("{why} {WITHOUT_PROOF}") } else { why });
    };
    if !entry.versions.contains(&version) {
        if key == ApiVersions::KEY {
            return ApiVersions::unsupported_version(cx).into();
        }
        let (oldest, newest) = (*entry.versions.start(), *entry.versions.end());
        let remedy = if version < oldest { "Upgrade the client, or raise" } else { "Lower" };
        return close(format!(
            "unsupported version {version} of {name} (API key {key}) from {}: versions {oldest} to {newest} are supported. \
             {remedy} the Kafka version that it is configured for",
            client(&cx)
        ));
    }
    match guard::admit_request(key, version, &mut body, &super::session::request_limits(connection)) {
        Ok(cost) => cx.cost = cost,
        Err(e) => {
            return close(format!("invalid {name} request, version {version}, from {}: {e}", client(&cx)));
        }
    }
    if let Some(rejection) = entry.rule.reject(&cx) {
        return rejection.into();
    }
    if key == ApiVersions::KEY {
        membership::check_proof(&cx, &body);
    }
    if key == JoinGroup::KEY || key == SyncGroup::KEY {
        connection.is_joining_group.store(key == JoinGroup::KEY, Ordering::Relaxed);
    }
    if TO_LEADERS.contains(&key)
        && !connection.listener.is_controller
        && let Some(given_way) = broker.replicas.giving_way()
    {
        let may_outlive_client = [Fetch::KEY, ShareFetch::KEY].contains(&key);
        let wait = if may_outlive_client { Wait::Parked } else { Wait::Alone };
        let answer = Box::pin(async move {
            given_way.await;
            (entry.begin)(cx, body).late().await
        });
        return Answer::Later { answer, wait }.into();
    }
    if key == Produce::KEY {
        return Produce::start(cx, body);
    }
    match forwarding::route(&cx) {
        Some(route) => forwarding::begin(route, entry.begin, cx, body).into(),
        None => (entry.begin)(cx, body).into(),
    }
}

/// Names the client for the log. Its id is untrusted, so it is shortened and escaped.
fn client(cx: &RequestContext) -> String {
    const CHARS_MAX: usize = 100;
    format!("client id {:?}", cx.client_id.chars().take(CHARS_MAX).collect::<String>())
}

/// Logs that a connection was ended for what came through it; at most a few lines a second, since whoever sends
/// nonsense can send much of it.
pub fn log_refusal(broker: &Broker, connection: &ConnectionInfo, why: &str) {
    if !is_routine_close(why) {
        super::rejections::record_connection(&connection.security, connection.peer, "CONNECTION_CLOSED", why);
    }
    if broker.refusals.allow() {
        tracing::warn!(peer = %connection.peer, listener = %connection.listener.name, "Closing connection: {why}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_is_served_or_says_why_not() {
        for api in crate::wire::versions::APIS.iter().filter(|api| !api.versions.is_empty()) {
            let refused = NOT_SERVED.iter().filter(|(keys, _)| keys.contains(&api.key)).count();
            let places = refused + usize::from(find(api.key).is_some());
            assert_eq!(places, 1, "{} ({}) is in {places} places", api.name, api.key);
        }
    }

    #[test]
    fn apis_are_in_the_order_of_their_keys() {
        assert!(APIS.is_sorted_by_key(|entry| entry.key));
        assert!(APIS.windows(2).all(|pair| pair[0].key != pair[1].key));
    }

    #[test]
    fn our_own_calls_are_served_where_their_callers_come_and_nowhere_else() {
        let declared = crate::wire::versions::PRIVATE_APIS;
        assert!(declared.iter().map(|api| api.key).eq(PRIVATE.iter().map(|entry| entry.key)));
        for entry in PRIVATE {
            assert!(find(entry.key).is_none(), "{} is one of Kafka's", entry.key);
            let on = match entry.key {
                ..ReplicaSynced::KEY | crate::api::cluster::report_racks::ReportRacks::KEY => On::Controller,
                ReplicaSynced::KEY..=LocalStart::KEY
                | operations::act_as_user::ActAsUser::KEY
                | operations::consumer_start::ConsumerStart::KEY
                | operations::schema_registry::SchemaLog::KEY
                | operations::balance::CollectLoad::KEY
                | crate::api::share::DescribeSharePartitions::KEY
                | crate::api::groups::mirror_groups::MirrorGroups::KEY => On::InterBroker,
                operations::list_deleted_topics::ListDeletedTopics::KEY
                | operations::restore_topic::RestoreTopic::KEY
                | operations::balance::AlterBalance::KEY
                | crate::api::access::AlterUserGroups::KEY
                | operations::restore_backup::AlterRestore::KEY
                | operations::alter_mirror::AlterMirror::KEY => On::Both,
                _ => On::Broker,
            };
            assert_eq!(entry.on, on, "{}", entry.key);
        }
        assert!(APIS.iter().all(|entry| entry.on != On::InterBroker), "what is for brokers alone is private");
    }
}
