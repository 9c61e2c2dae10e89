//! Finds out whether a group has a coordinator, and if not, why.
//!
//! FindCoordinator creates `__consumer_offsets`, so it is sent only once that topic is known to exist.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::finding;
use crate::admin::explain::probe::{self, QUICK, SLOW};
use crate::admin::explain::{Finding, Severity};
use crate::admin::groups::{self, Group};
use crate::admin::items::{has_code, only};
use crate::admin::offsets_topic::{REPLICATION_FACTOR, ReplicationCheck, check_replication};
use crate::admin::topics::{self, PartitionState, Topic};
use crate::admin::{AdminClient, AdminError, Target};
use crate::config::internal_topics::CONSUMER_OFFSETS;
use crate::schema::api::DescribeGroupsRequest;
use crate::schema::text;
use crate::types::{ErrorCode, NodeId};

/// The code of the finding that the group's requests fail before they reach a coordinator.
pub const UNAVAILABLE: &str = "COORDINATOR_UNAVAILABLE";
/// The code of the finding that the group does not exist.
pub const NOT_FOUND: &str = "GROUP_NOT_FOUND";

/// The group, or the finding that says why it cannot be described.
pub(super) async fn describe(client: &AdminClient, id: &str) -> Result<Result<Group, Finding>, AdminError> {
    let brokers = client.retrying(async || client.broker_ids().await).await?;
    if let Err(responses) = ask_brokers(client, &brokers, id).await {
        match offsets_topic(client).await?.error.map(|it| it.code) {
            None => {}
            Some(ErrorCode::UnknownTopicOrPartition) => {
                return Ok(Err(without_topic(client, &brokers).await));
            }
            Some(code) => {
                let unknown = format!("The state of {CONSUMER_OFFSETS} is unknown: {}.", code.name());
                let step = format!("Run this command as a user with Describe on topic {CONSUMER_OFFSETS}.");
                return Ok(Err(unavailable([unknown].into_iter().chain(responses).collect(), step)));
            }
        }
    }
    let described = probe::within(client, SLOW, Box::pin(groups::describe(client, id))).await;
    if has_code(&described, ErrorCode::GroupIdNotFound) {
        return Ok(Err(not_found(vec!["Its coordinator has no members and no offsets for it.".to_owned()])));
    }
    match described {
        Err(error) if error.is_retriable() => Ok(Err(failing(client, &error).await)),
        other => other.map(Ok),
    }
}

/// Succeeds as soon as a broker responds as the coordinator, or denies access. Otherwise it returns what each broker said.
async fn ask_brokers(client: &AdminClient, brokers: &[NodeId], id: &str) -> Result<(), Vec<String>> {
    let request = DescribeGroupsRequest::default().with_groups(vec![text(id).into()]);
    let ask = async |broker: &NodeId| {
        let response =
            probe::within(client, QUICK, client.call(Target::Broker(*broker), 0..=5, &request)).await;
        let why =
            match response.and_then(|it| only(it.groups)).map(|it| ErrorCode::from_answer(it.error_code)) {
                Ok(code @ (ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)) => {
                    code.name().to_owned()
                }
                Ok(_) => return None,
                Err(error) => error.to_string(),
            };
        Some(format!("Broker {broker}: {why}."))
    };
    let mut calls: FuturesUnordered<_> = brokers.iter().map(ask).collect();
    let mut responses = Vec::new();
    while let Some(response) = calls.next().await {
        let Some(why) = response else { return Ok(()) };
        responses.push(why);
    }
    responses.sort();
    Err(responses)
}

async fn offsets_topic(client: &AdminClient) -> Result<Topic, AdminError> {
    only(topics::describe(client, Some(&[CONSUMER_OFFSETS.to_owned()])).await?)
}

async fn without_topic(client: &AdminClient, brokers: &[NodeId]) -> Finding {
    let mut evidence =
        vec![format!("The topic {CONSUMER_OFFSETS}, which stores all groups, does not exist.")];
    let online = brokers.len();
    let check = match brokers.first() {
        Some(id) => probe::within(client, QUICK, check_replication(client, *id, online)).await.ok(),
        None => None,
    };
    match check.unwrap_or(ReplicationCheck::Unknown) {
        ReplicationCheck::TooFewBrokers { factor, why } => {
            evidence.push(format!("It cannot be created: {why}."));
            let step = format!(
                "Bring the cluster to {factor} online brokers, or set {REPLICATION_FACTOR}={online} in every broker's file and restart them."
            );
            return unavailable(evidence, step);
        }
        ReplicationCheck::EnoughBrokers => {}
        ReplicationCheck::Unknown => evidence.push(format!(
            "Whether {REPLICATION_FACTOR} lets brokers create it is unknown without DescribeConfigs on the cluster."
        )),
    }
    let step = format!(
        "Brokers create that topic for the first consumer. If one is running, check its bootstrap.servers, and search the brokers' logs \
         for {CONSUMER_OFFSETS}."
    );
    Finding { next_step: step, ..not_found(evidence) }
}

async fn failing(client: &AdminClient, error: &AdminError) -> Finding {
    let why = match error {
        AdminError::Kafka(error) => error.code.name().to_owned(),
        other => other.to_string(),
    };
    let mut evidence = vec![format!("Describing the group failed: {why}.")];
    let topic = probe::within(client, QUICK, offsets_topic(client)).await;
    let partitions = topic.map(|it| it.partitions).unwrap_or_default();
    let step = check_partitions(&partitions, &mut evidence);
    unavailable(evidence, step)
}

/// Adds the faults of the offsets topic's partitions to `evidence`, and returns the next step.
fn check_partitions(partitions: &[PartitionState], evidence: &mut Vec<String>) -> String {
    let offline: Vec<_> = partitions.iter().filter(|it| it.leader.is_none()).map(|it| it.index).collect();
    evidence.extend(offline.iter().map(|index| format!("{CONSUMER_OFFSETS}-{index} has no leader.")));
    if let Some(index) = offline.first() {
        return format!("Run `ottla explain partition {CONSUMER_OFFSETS}-{index}`.");
    }
    let shrunk = partitions.iter().filter(|it| it.isr.len() < it.replicas.len()).count();
    if shrunk == 0 {
        return format!("No cause was found. Search the brokers' logs for {CONSUMER_OFFSETS}.");
    }
    evidence.push(format!(
        "Partitions of {CONSUMER_OFFSETS} with replicas outside the ISR: {shrunk} of {}. Group requests fail below min.insync.replicas.",
        partitions.len()
    ));
    format!("Run `ottla explain topic {CONSUMER_OFFSETS}`.")
}

fn unavailable(evidence: Vec<String>, next_step: String) -> Finding {
    let cause = "No coordinator serves the group, so its consumers can neither join nor commit.";
    finding(UNAVAILABLE, Severity::Problem, cause, evidence, next_step)
}

fn not_found(evidence: Vec<String>) -> Finding {
    finding(
        NOT_FOUND,
        Severity::Problem,
        "The group does not exist.",
        evidence,
        "Compare the consumers' group.id with `ottla groups list`. An empty group is deleted when its offsets expire \
         (offsets.retention.minutes).",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shrunk_isr_of_the_offsets_topic_is_reported() {
        let partition = |index, isr| PartitionState { index, leader: Some(1), replicas: vec![1, 2], isr };
        let mut evidence = Vec::new();
        let step = check_partitions(&[partition(0, vec![1, 2])], &mut evidence);
        assert!(step.starts_with("No cause was found") && evidence.is_empty());

        let step = check_partitions(&[partition(0, vec![1, 2]), partition(1, vec![1])], &mut evidence);
        assert_eq!(step, "Run `ottla explain topic __consumer_offsets`.");
        assert!(evidence[0].contains("outside the ISR: 1 of 2"), "{evidence:?}");
    }
}
