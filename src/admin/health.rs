//! Finds the reasons why a cluster is unhealthy.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster::{self, EndpointType, QuorumRole};
use super::configs::ConfigKind;
use super::partition_states::{PartitionState, log_dirs, partition_states};
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::DescribeConfigsRequest;
use crate::schema::api::describe_configs_request::DescribeConfigsResource;
use crate::schema::text;
use crate::types::{ErrorCode, Ms};

/// A voter that has not caught up for this long counts as lagging.
const VOTER_LAG_MAX_MS: Ms = 5_000;

pub(crate) struct Problem {
    /// A stable name for scripts.
    pub(crate) kind: &'static str,
    pub(crate) summary: &'static str,
    /// The affected brokers, partitions or directories.
    pub(crate) items: Vec<String>,
}

/// The problems of the cluster, the most severe first. A check that fails is a problem too.
pub(crate) async fn problems(client: &AdminClient) -> Result<Vec<Problem>, AdminError> {
    let (nodes, states) =
        (cluster::describe(client, EndpointType::Broker).await?.nodes, partition_states(client).await?);
    let online: BTreeSet<_> = nodes.iter().filter(|node| !node.is_fenced).map(|node| node.id).collect();
    let known: BTreeSet<_> = nodes
        .iter()
        .map(|node| node.id)
        .chain(states.values().flat_map(|state| state.replicas.iter().copied()))
        .collect();
    let [mut no_controller, mut lagging, mut unreachable, mut offline_dirs, mut remote_storage, mut failed] =
        [const { Vec::new() }; 6];
    let mut unreadable = Vec::new();
    for &broker in &online {
        match log_dirs(client, broker, false).await {
            Ok(dirs) => offline_dirs.extend(
                dirs.iter().filter(|dir| dir.error_code != 0).map(|dir| format!("{broker}:{}", dir.log_dir)),
            ),
            Err(error @ (AdminError::Unreachable(_) | AdminError::Disconnected(_))) => {
                unreachable.push(error.to_string());
                continue;
            }
            Err(error) => failed.push(format!("log directories of broker {broker}: {error}")),
        }
        match cluster::unreadable_partitions(client, broker).await {
            Ok(found) => unreadable.extend(found.map(|found| format!("broker {broker}: {found}"))),
            Err(error) => failed.push(format!("logs of broker {broker}: {error}")),
        }
        match cluster::remote_storage_problem(client, broker).await {
            Ok(problem) => {
                remote_storage.extend(problem.map(|problem| format!("broker {broker}: {problem}")))
            }
            Err(error) => failed.push(format!("remote storage of broker {broker}: {error}")),
        }
    }
    let mut min_isr = BTreeMap::new();
    let degraded = states.iter().filter(|(_, state)| state.isr.len() < state.replicas.len());
    match min_isr_of(client, degraded.map(|(partition, _)| &*partition.topic).collect()).await {
        Ok(found) => min_isr = found,
        Err(error) => failed.push(format!("min.insync.replicas: {error}")),
    }
    // This comes last: without a controller, the forwarded request blocks the connection.
    match cluster::quorum(client).await {
        Ok(quorum) => {
            let followers = quorum.replicas.iter().filter(|replica| replica.role == QuorumRole::Follower);
            let behind = followers
                .filter(|voter| quorum.lag_ms(voter).map_or(voter.lag > 0, |ms| ms > VOTER_LAG_MAX_MS));
            lagging.extend(behind.map(|voter| voter.id.to_string()));
        }
        Err(error) if !error.is_retriable() => failed.push(format!("metadata quorum: {error}")),
        Err(error) => no_controller.push(error.to_string()),
    }
    let partitions = |is_affected: &dyn Fn(&PartitionState, usize) -> bool| {
        let affected = states.iter().filter(|(partition, state)| {
            is_affected(state, min_isr.get(&*partition.topic).copied().unwrap_or(1))
        });
        affected.map(|(partition, _)| partition.to_string()).collect()
    };
    let problems = [
        ("no_active_controller", "No active controller; start a majority of the controllers", no_controller),
        (
            "offline_partitions",
            "Offline partitions, which cannot be read or written",
            partitions(&|it, _| it.leader < 0),
        ),
        (
            "unreadable_partitions",
            "Leaders with a missing, corrupt or outdated log; run `ottla explain partition`",
            unreadable,
        ),
        (
            "under_min_isr_partitions",
            "Partitions under min.insync.replicas, which reject acks=all writes",
            partitions(&|it, min| it.leader >= 0 && it.isr.len() < min.min(it.replicas.len())),
        ),
        (
            "fenced_brokers",
            "Fenced brokers; restart them, or run `ottla cluster drain`",
            known.difference(&online).map(i32::to_string).collect(),
        ),
        ("unreachable_brokers", "Unreachable brokers", unreachable),
        ("offline_log_directories", "Offline log directories; check the disks", offline_dirs),
        (
            "remote_storage",
            "Remote storage problems; local disks fill until they are resolved",
            remote_storage,
        ),
        ("lagging_voters", "Controllers that are behind the quorum leader", lagging),
        (
            "under_replicated_partitions",
            "Under-replicated partitions",
            partitions(&|it, _| it.leader >= 0 && it.isr.len() < it.replicas.len()),
        ),
        ("failed_checks", "Checks that could not run", failed),
    ];
    Ok(problems
        .into_iter()
        .filter(|(.., items)| !items.is_empty())
        .map(|(kind, summary, items)| Problem { kind, summary, items })
        .collect())
}

async fn min_isr_of(
    client: &AdminClient,
    topics: BTreeSet<&str>,
) -> Result<BTreeMap<String, usize>, AdminError> {
    const KEY: &str = "min.insync.replicas";
    let resource = |topic| {
        DescribeConfigsResource::default()
            .with_resource_type(ConfigKind::Topic as i8)
            .with_resource_name(text(topic))
            .with_configuration_keys(Some(vec![text(KEY)]))
    };
    let request =
        DescribeConfigsRequest::default().with_resources(topics.into_iter().map(resource).collect());
    let mut values = BTreeMap::new();
    for result in client.call(Target::Any, 1..=4, &request).await?.results {
        if result.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            KafkaError::check(result.error_code, result.error_message.as_deref())?;
        }
        let value = result
            .configs
            .iter()
            .find(|config| &*config.name == KEY)
            .and_then(|config| config.value.as_ref()?.parse().ok());
        values.extend(value.map(|value| (result.resource_name.to_string(), value)));
    }
    Ok(values)
}
