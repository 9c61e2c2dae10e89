//! Why a partition has no leader, is under-replicated, or has a stuck last stable offset.
//!
//! The public protocol gives the ISR, the ELR and the producers. DescribePartitionActivity adds what only each replica knows.

mod replicas;
mod requests;
mod transactions;

use std::collections::BTreeMap;

use futures_util::future::join_all;

use self::replicas::{PartitionFacts, Replica};
use super::internal_topics::TRANSACTIONS;
use super::probe::{self, ProbeError, QUICK, Settings};
use super::{Explanation, Finding, Severity, mirror};
use crate::admin::configs::ConfigKind;
use crate::admin::leaders::missing_partition;
use crate::admin::partition_states::node_ids;
use crate::admin::{AdminClient, AdminError, Target, cluster, topics};
use crate::types::{ErrorCode, NodeId, PartitionIndex};

const THROTTLE_RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];

/// Needs Describe on the topic. Settings and producers are shown if the user may see them.
pub async fn explain_partition(
    client: &AdminClient,
    topic: &str,
    partition: PartitionIndex,
) -> Result<Explanation, AdminError> {
    let (facts, sees_all_transactions) = gather(client, topic, partition).await?;
    let mut findings = facts.findings();
    let mut gaps = facts.gaps();
    if !facts.mirror.is_empty() {
        findings.extend(Box::pin(mirror::findings(client, &facts.mirror, topic, Some(partition))).await);
        let blocked = facts.leader_activity().filter(|_| facts.may_have_open_transactions());
        findings.extend(blocked.map(|it| mirror::open_transaction(it.last_stable_offset)));
    } else if facts.may_have_open_transactions() {
        match transactions::findings(client, &facts, sees_all_transactions).await {
            Ok(found) => findings.extend(found),
            Err(error) => {
                gaps.push(format!("Cannot check for open transactions: {error}"));
                // A coordinator that cannot write may hold its responses back.
                if error.is_retriable() {
                    findings.extend(Box::pin(TRANSACTIONS.check(client, None)).await.ok().flatten());
                }
            }
        }
    }
    // A known problem already says that requests fail, and why.
    if findings.iter().all(|finding| finding.severity != Severity::Problem) {
        findings.extend(Box::pin(requests::findings(client, &facts, &mut gaps)).await);
    }
    if !gaps.is_empty() {
        if findings.is_empty() {
            gaps.extend(facts.summary());
        }
        findings.push(Finding::incomplete(gaps));
    } else if findings.iter().all(|finding| finding.severity == Severity::Info) {
        findings.push(facts.healthy());
    }
    Ok(Explanation::new(format!("Partition {topic}-{partition}"), findings))
}

/// Those of `brokers`, which Metadata does not list, that still respond at their registered address.
async fn running_brokers(
    client: &AdminClient,
    brokers: Vec<NodeId>,
    topic: &str,
    index: PartitionIndex,
) -> Vec<NodeId> {
    if brokers.is_empty() {
        return brokers;
    }
    let described =
        probe::within(client, QUICK, cluster::describe(client, cluster::EndpointType::Broker)).await;
    let fenced =
        described.map(|it| it.nodes).unwrap_or_default().into_iter().filter(|it| brokers.contains(&it.id));
    let probes = fenced.map(async |node| {
        // Other requests must not be sent to a fenced broker, so `client` does not learn its address.
        let direct = client.sibling();
        direct.brokers.lock().insert(node.id, node.address);
        let response = probe::activity(&direct, node.id, topic, &[index], false).await;
        (!matches!(response, Err(ProbeError::Unreachable(_)))).then_some(node.id)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

async fn gather(
    client: &AdminClient,
    topic: &str,
    index: PartitionIndex,
) -> Result<(PartitionFacts, bool), AdminError> {
    let (partitions, online) = probe::topic_metadata(client, topic).await?;
    let found = partitions.iter().find(|it| it.partition_index == index);
    let found = found.ok_or_else(|| missing_partition(topic, index, partitions.len()))?;
    let leader = Some(found.leader_id.0).filter(|id| *id >= 0);
    let (mut sees_all_transactions, mut mirror) = (false, String::new());
    let asked = node_ids(&found.replica_nodes).into_iter().filter(|broker| online.contains(broker));
    let asked =
        asked.map(async |broker| (broker, probe::activity(client, broker, topic, &[index], false).await));
    let mut activities = BTreeMap::new();
    for (broker, response) in join_all(asked).await {
        let activity = response.and_then(|response| {
            sees_all_transactions |= response.sees_all_transactions;
            if mirror.is_empty() {
                mirror.clone_from(&response.mirror);
            }
            let missing = || ProbeError::Rejected("The response lacks the partition".to_owned());
            response.replicas.into_iter().next().ok_or_else(missing)
        });
        activities.insert(broker, activity);
    }
    let replicas = found
        .replica_nodes
        .iter()
        .map(|id| Replica::new(id.0, found.offline_replicas.contains(id), activities.remove(&id.0)));
    let mut facts = PartitionFacts {
        topic: topic.to_owned(),
        index,
        leader,
        lacks_listener: found.error_code == ErrorCode::ListenerNotFound.code(),
        isr: node_ids(&found.isr_nodes),
        replicas: replicas.collect(),
        mirror,
        ..PartitionFacts::default()
    };
    let unlisted =
        facts.replicas.iter().map(|it| it.broker).filter(|broker| !online.contains(broker)).collect();
    let running = Box::pin(running_brokers(client, unlisted, topic, index)).await;
    facts.replicas.iter_mut().for_each(|it| it.is_running |= running.contains(&it.broker));
    let settings_from =
        leader.filter(|_| facts.leader_activity().is_some()).map_or(Target::Any, Target::Broker);
    facts.settings = Settings::of(client, settings_from, ConfigKind::Topic, topic).await;
    let key = (topic.to_owned(), index);
    if leader.is_none() {
        let mut eligible = topics::eligible_leaders(client, &[topic.to_owned()]).await?;
        [facts.elr, facts.last_known_elr] = eligible.remove(&key).unwrap_or_default();
    }
    [facts.adding, facts.removing] = match facts.leader_activity() {
        Some(activity) => [activity.adding.clone(), activity.removing.clone()],
        None if facts.leader_error() == Some(&ProbeError::Unsupported) => {
            let moving = probe::within(client, QUICK, topics::moving_replicas(client)).await;
            moving.unwrap_or_default().remove(&key).unwrap_or_default()
        }
        None => Default::default(),
    };
    for broker in facts.throttling_brokers() {
        let settings =
            Settings::of(client, Target::Broker(broker), ConfigKind::Broker, &broker.to_string()).await;
        facts.throttle_rates.insert(broker, settings.line(&THROTTLE_RATES));
    }
    Ok((facts, sees_all_transactions))
}
