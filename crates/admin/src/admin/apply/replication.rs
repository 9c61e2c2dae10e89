//! The replication factors of topics whose replicas may be moving.

use super::change::Request;
use super::manifest::{Section, TopicSpec};
use super::{Difference, Plan, Position};
use crate::admin::topics::{self, MovingReplicas, Topic};
use crate::admin::{AdminClient, AdminError};

const COPIES: &str = "Every new replica is a full copy of its partition.";
const DELETES: &str = "Replicas are deleted, so the topic survives fewer failures.";

/// During a reassignment, a partition lists both its old and its new replicas. The balancer can start or end one at any time, so they
/// are listed before and after the topics are described.
pub(super) async fn describe(
    client: &AdminClient,
    names: Option<&[String]>,
) -> Result<(Vec<Topic>, MovingReplicas), AdminError> {
    let mut moving = topics::moving_replicas(client).await?;
    let described = topics::describe(client, names).await?;
    moving.extend(topics::moving_replicas(client).await?);
    Ok((described, moving))
}

/// Adds a change for each of the `listed` topics whose partitions do not all have the replication factor of the file.
pub(super) async fn plan_changes(
    client: &AdminClient,
    plan: &mut Plan,
    listed: &[Topic],
    wanted: &Section<String, TopicSpec>,
) -> Result<(), AdminError> {
    let factor_of = |topic: &Topic| {
        let (at, factor) = wanted.get(&topic.name)?.1.replication_factor?;
        Some((at, usize::from(factor.unsigned_abs())))
    };
    let may_differ = |topic: &&Topic| {
        factor_of(topic).is_some_and(|(_, factor)| {
            topic.partitions.iter().any(|it| it.replicas.len() != factor || it.isr.len() != factor)
        })
    };
    let names: Vec<String> = listed.iter().filter(may_differ).map(|it| it.name.clone()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let (described, moving) = describe(client, Some(&names)).await?;
    for topic in &described {
        topic.error.clone().map_or(Ok(()), Err)?;
        let Some((at, factor)) = factor_of(topic) else { continue };
        if let Some(difference) = difference(topic, &moving, factor, at) {
            plan.add(
                "update",
                Some(at),
                Request::SetReplicationFactor(topic.name.clone(), factor),
                vec![difference],
            );
        }
    }
    Ok(())
}

/// `None` if every partition has `wanted` replicas, and keeps them. A partition that is still getting them differs.
fn difference(topic: &Topic, moving: &MovingReplicas, wanted: usize, at: Position) -> Option<Difference> {
    let factors = topic.target_replication_factors(moving).flat_map(|(index, target)| {
        let (adding, removing) = moving
            .get(&(topic.name.clone(), index))
            .map_or((0, 0), |[adding, removing]| (adding.len(), removing.len()));
        [target, (target + removing).saturating_sub(adding)]
    });
    let (lowest, highest) = factors.fold((usize::MAX, 0), |(low, high), it| (low.min(it), high.max(it)));
    if lowest >= wanted && highest <= wanted {
        return None;
    }
    let from = if lowest == highest { lowest.to_string() } else { format!("{lowest} to {highest}") };
    Some(Difference {
        warning: Some(if highest > wanted { DELETES } else { COPIES }),
        ..Difference::new("replicationFactor", Some(from), Some(wanted.to_string()), Some(at))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::topics::PartitionState;
    use crate::types::NodeId;

    fn from(replicas: &[&[NodeId]], moving: [&[NodeId]; 2], wanted: usize) -> Option<String> {
        let partitions = (0..).zip(replicas).map(|(index, ids)| PartitionState {
            index,
            leader: None,
            replicas: ids.to_vec(),
            isr: Vec::new(),
        });
        let (name, id) = ("t".to_owned(), String::new());
        let topic = Topic { name, id, is_internal: false, partitions: partitions.collect(), error: None };
        let moving = MovingReplicas::from([(("t".to_owned(), 0), moving.map(<[NodeId]>::to_vec))]);
        difference(&topic, &moving, wanted, Position { file: 0, line: 1, column: 1 })?.from
    }

    #[test]
    fn every_partition_counts_and_a_move_that_keeps_the_factor_does_not() {
        assert_eq!(from(&[&[1, 2, 3], &[1]], [&[], &[]], 3).as_deref(), Some("1 to 3"));
        assert_eq!(from(&[&[1, 2, 3], &[1, 2]], [&[3], &[2]], 2), None);
        assert_eq!(from(&[&[1, 2, 3]], [&[2, 3], &[]], 3).as_deref(), Some("1 to 3"));
    }
}
