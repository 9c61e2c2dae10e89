//! Collects what the brokers have recently rejected or throttled, and says what to do about it.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::groups::GroupMember;
use super::text::{duration, last_argument};
use super::{AdminClient, Target};
use crate::schema::messages::list_rejections::{
    ListRejectionsRequest, ListedRejection, SCHEMA_REGISTRY_UNAVAILABLE, SCHEMA_UNCHECKED, SCHEMA_VIOLATION,
};
use crate::security::acl::Resource;
use crate::security::rejections::{resource_of, target_text};
use crate::telemetry::text::counted;
use crate::types::NodeId;

/// A broker responds from memory. One that hangs must not hold up a diagnosis.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(crate) struct RecentRejections {
    /// The newest first.
    pub(crate) entries: Vec<Rejection>,
    /// The brokers that did not respond, lack the RPC, or have evicted entries.
    pub(crate) unchecked: Vec<NodeId>,
}

/// The requests of one kind that one broker has rejected or throttled. Its texts are foreign.
#[derive(Clone, Debug)]
pub(crate) struct Rejection {
    pub(super) broker: NodeId,
    pub(super) listed: ListedRejection,
}

/// Asks all online brokers about the resources that the user may describe.
pub(crate) async fn recent(admin: &AdminClient) -> RecentRejections {
    // If the refresh fails, the brokers that are already known are asked.
    let _refreshed = timeout(RESPONSE_TIMEOUT, admin.broker_ids()).await;
    let brokers: Vec<NodeId> = admin.brokers.lock().keys().copied().collect();
    of_brokers(admin, &brokers, None).await
}

pub(super) async fn of_brokers(
    admin: &AdminClient,
    brokers: &[NodeId],
    topic: Option<&str>,
) -> RecentRejections {
    let request = ListRejectionsRequest { topic: topic.unwrap_or_default().to_owned() };
    let mut calls = Vec::new();
    for &broker in brokers {
        calls.push(timeout(RESPONSE_TIMEOUT, admin.call_private(Target::Broker(broker), &request)));
    }
    let responses = join_all(calls).await;
    let mut found = RecentRejections::default();
    for (&broker, response) in brokers.iter().zip(responses) {
        let Ok(Ok(response)) = response else {
            found.unchecked.push(broker);
            continue;
        };
        found.unchecked.extend((response.is_partial || response.error_code != 0).then_some(broker));
        found.entries.extend(response.rejections.into_iter().map(|listed| Rejection { broker, listed }));
    }
    found.entries.sort_by_key(|it| it.listed.age_ms);
    found
}

impl Rejection {
    pub(super) fn resource(&self) -> Resource<'_> {
        resource_of(&self.listed)
    }

    pub(super) fn is_throttle(&self) -> bool {
        self.listed.throttle_ms > 0
    }

    /// A fetch names no group, so it is matched with a member by its client id, host and topic.
    pub(super) fn is_from(&self, member: &GroupMember) -> bool {
        let host = member.host.trim_start_matches('/').parse::<IpAddr>();
        let is_consuming = match self.resource() {
            // A topic that the member may not describe is missing from its assignment, and with some clients from its subscription.
            Resource::Topic(topic) => {
                self.listed.reason == "AUTHORIZATION_FAILED"
                    || member.assignment.iter().any(|it| it.0 == topic)
            }
            _ => self.is_throttle(),
        };
        is_consuming
            && self.listed.request != "Produce"
            && self.listed.client_id == member.client_id
            && host.is_ok_and(|host| self.listed.host.parse::<IpAddr>() == Ok(host.to_canonical()))
    }

    /// True for a fetch of one of the member's topics whose client the user may not see.
    pub(super) fn may_be_from(&self, member: &GroupMember) -> bool {
        let Resource::Topic(topic) = self.resource() else { return false };
        self.listed.host.is_empty()
            && self.listed.request.ends_with("Fetch")
            && member.assignment.iter().any(|it| it.0 == topic)
    }

    /// What happened, how often, and to which client.
    pub(crate) fn summary(&self) -> String {
        let (broker, it) = (self.broker, &self.listed);
        let noun =
            if it.request.is_empty() { "connection".to_owned() } else { format!("{} request", it.request) };
        let requests = counted(usize::try_from(it.count).unwrap_or(0), &noun);
        let optional = |before: &str, text: &str, after: &str| {
            if text.is_empty() { String::new() } else { format!("{before}{text}{after}") }
        };
        let last = format!(
            "the last {} ago{} from {}{}{}",
            duration(it.age_ms),
            if it.partition < 0 { String::new() } else { format!(" for partition {}", it.partition) },
            optional("client ", &it.client_id, " at "),
            if it.host.is_empty() { "another user" } else { it.host.as_str() },
            optional(" (", &it.principal, ")")
        );
        let (target, reason) = (target_text(it, None), &it.reason);
        if self.is_throttle() {
            let time = duration(it.throttle_ms);
            return format!(
                "Broker {broker} throttled {requests}{target} under the quota {reason}, {last}, for {time}."
            );
        }
        let detail = optional(": ", it.detail.trim_end_matches('.'), "");
        if it.is_report_only() {
            let noun = if reason == SCHEMA_VIOLATION { "invalid record" } else { "unchecked record" };
            let records = counted(usize::try_from(it.count).unwrap_or(0), noun);
            return format!(
                "Broker {broker} accepted {records} for topic {}, {last}{detail}.",
                it.resource_name
            );
        }
        format!("Broker {broker} rejected {requests}{target} with {reason}, {last}{detail}.")
    }

    /// The operator's next step.
    pub(crate) fn advice(&self) -> String {
        let advice = match self.listed.reason.as_str() {
            "consumer_byte_rate" => {
                "Find the quota with `ottla quotas list`, and raise it with `ottla quotas set` if the client needs more. A consumer \
                 never receives a batch that is larger than its quota allows over all quota windows, 10 s by default."
            }
            reason if self.is_throttle() || reason == "CONNECTION_RATE_EXCEEDED" => {
                "Find the quota with `ottla quotas list`, and raise it with `ottla quotas set` if the client needs more."
            }
            "AUTHORIZATION_FAILED" => {
                "Run `ottla explain access PRINCIPAL OPERATION RESOURCE` to see which ACL decides."
            }
            "AUTHENTICATION_FAILED" => {
                "Check the client's security.protocol and credentials. The broker's log has the cause."
            }
            "INCONSISTENT_GROUP_PROTOCOL" => {
                "All members need the same protocol type and a common partition.assignment.strategy. To change the strategy, list \
                 both in one rolling restart, or stop all members first."
            }
            "INVALID_SESSION_TIMEOUT" => {
                "Set the client's session.timeout.ms between group.min.session.timeout.ms and group.max.session.timeout.ms."
            }
            "FENCED_INSTANCE_ID" | "UNRELEASED_INSTANCE_ID" => {
                "Give each running consumer its own group.instance.id."
            }
            "GROUP_MAX_SIZE_REACHED" => {
                "Stop some members, or raise the limit, such as group.max.size or group.consumer.max.size."
            }
            "UNSUPPORTED_ASSIGNOR" => {
                "Set the client's group.remote.assignor to one of group.consumer.assignors."
            }
            "OFFSET_METADATA_TOO_LARGE" => "Commit less metadata, or raise offset.metadata.max.bytes.",
            "OFFSET_OUT_OF_RANGE" => {
                "The consumer falls back on auto.offset.reset. If it fell behind, raise the topic's retention."
            }
            "MESSAGE_TOO_LARGE" => "Send smaller batches, or raise the topic's max.message.bytes.",
            "RECORD_LIST_TOO_LARGE" => "Send smaller batches, or raise the topic's segment.bytes.",
            "INVALID_RECORD" => {
                "Fix the producer. If its schema is not registered, add it with `ottla schemas register`."
            }
            "INVALID_RECORD_STATE" => {
                "A worker acknowledged records after their lock expired or their leader changed, so they are delivered again. If that \
                 recurs, raise the group's share.record.lock.duration.ms, or give the workers fewer records in one poll."
            }
            SCHEMA_VIOLATION => {
                "Fix these producers or register their schemas before you set schema.validation.mode=enforce."
            }
            SCHEMA_UNCHECKED => {
                "These records may be invalid. If the schema registry is unavailable, run `ottla explain partition _schemas-0`."
            }
            SCHEMA_REGISTRY_UNAVAILABLE => {
                "Producers get NOT_ENOUGH_REPLICAS and retry. Run `ottla explain partition _schemas-0`."
            }
            "INVALID_TIMESTAMP" => {
                "Check the clocks of the producer and the broker (CLOCK_SKEW) against message.timestamp.before.max.ms and message.timestamp.after.max.ms."
            }
            "PRODUCER_FENCED" | "INVALID_PRODUCER_EPOCH" => {
                "Give each running producer its own transactional.id, and end transactions within transaction.timeout.ms."
            }
            "INVALID_TRANSACTION_TIMEOUT" => {
                "Lower the client's transaction.timeout.ms, or raise transaction.max.timeout.ms."
            }
            _ if self.blames_partition() => {
                let partition = format!("{}-{}", self.listed.resource_name, self.listed.partition);
                return format!("Run `ottla explain partition {}`.", last_argument(&partition));
            }
            _ => "Check the logs of that client and that broker.",
        };
        advice.to_owned()
    }

    /// True if the state of a partition is the cause.
    pub(crate) fn blames_partition(&self) -> bool {
        let reasons = [
            "NOT_ENOUGH_REPLICAS",
            "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
            "KAFKA_STORAGE_ERROR",
            "REQUEST_TIMED_OUT",
        ];
        self.listed.partition >= 0 && reasons.contains(&self.listed.reason.as_str())
    }
}
