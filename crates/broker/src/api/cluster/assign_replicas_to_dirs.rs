//! AssignReplicasToDirs: a broker says which log directories its replicas lie in (KIP-858).

use crate::api::controller_gate::{submit_for_node, unexpected};
use crate::api::{Api, On, RequestContext};
use crate::controller::command::{ApiError, Command, Reply};
use crate::metadata::ReplicaInDir;
use crate::schema::api::assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
use crate::schema::api::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};
use crate::types::{ErrorCode, TopicId};

/// Key 73.
pub struct AssignReplicasToDirs;

impl Api for AssignReplicasToDirs {
    type Request = AssignReplicasToDirsRequest;
    type Response = AssignReplicasToDirsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Controller;

    async fn handle(
        cx: &RequestContext,
        request: AssignReplicasToDirsRequest,
    ) -> AssignReplicasToDirsResponse {
        match assign(cx, &request).await {
            Ok(outcomes) => answer(&outcomes),
            Err(error) => AssignReplicasToDirsResponse::default().with_error_code(error.code.code()),
        }
    }
}

/// One replica's outcome.
type Outcome = (ReplicaInDir, Result<(), ErrorCode>);

async fn assign(
    cx: &RequestContext,
    request: &AssignReplicasToDirsRequest,
) -> Result<Vec<Outcome>, ApiError> {
    match submit_for_node(cx, command(request)).await? {
        Reply::AssignReplicasToDirs(outcomes) => Ok(outcomes),
        other => Err(unexpected(&other)),
    }
}

fn command(request: &AssignReplicasToDirsRequest) -> Command {
    let mut replicas = Vec::new();
    for directory in &request.directories {
        for topic in &directory.topics {
            replicas.extend(topic.partitions.iter().map(|partition| ReplicaInDir {
                dir: directory.id,
                topic: TopicId(topic.topic_id),
                partition: partition.partition_index,
            }));
        }
    }
    Command::AssignReplicasToDirs { broker: request.broker_id.0, epoch: request.broker_epoch, replicas }
}

fn answer(outcomes: &[Outcome]) -> AssignReplicasToDirsResponse {
    let partition = |(replica, outcome): &Outcome| {
        PartitionData::default()
            .with_partition_index(replica.partition)
            .with_error_code(outcome.err().unwrap_or(ErrorCode::None).code())
    };
    let topic = |of_topic: &[Outcome]| {
        let id = of_topic.first().map_or(TopicId::NIL, |(replica, _)| replica.topic);
        TopicData::default().with_topic_id(id.0).with_partitions(of_topic.iter().map(partition).collect())
    };
    let directory = |of_dir: &[Outcome]| {
        let id = of_dir.first().map(|(replica, _)| replica.dir).unwrap_or_default();
        let topics = of_dir.chunk_by(|a, b| a.0.topic == b.0.topic).map(topic).collect();
        DirectoryData::default().with_id(id).with_topics(topics)
    };
    let directories = outcomes.chunk_by(|a, b| a.0.dir == b.0.dir).map(directory).collect();
    AssignReplicasToDirsResponse::default().with_directories(directories)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::api::test_wire::over_the_wire;
    use crate::controller::remote::partitions::{ASSIGN_VERSION, assign_reply, assign_request};

    #[test]
    fn replicas_and_answers_come_over_the_wire_as_they_are() {
        let replica = |(dir, topic, partition)| ReplicaInDir {
            dir: Uuid::from_u128(dir),
            topic: TopicId(Uuid::from_u128(topic)),
            partition,
        };
        let replicas = [(100, 1, 0), (100, 1, 7), (100, 2, 0), (101, 2, 1), (100, 1, 3)].map(replica);
        let request = over_the_wire(ASSIGN_VERSION, &assign_request(3, 55, &replicas));
        assert_eq!(request.directories.len(), 3);
        let expected = Command::AssignReplicasToDirs { broker: 3, epoch: 55, replicas: replicas.to_vec() };
        assert_eq!(command(&request), expected);
        let outcome = |replica: &ReplicaInDir| match replica.partition {
            7 => (*replica, Err(ErrorCode::NotLeaderOrFollower)),
            _ => (*replica, Ok(())),
        };
        let outcomes: Vec<Outcome> = replicas.iter().map(outcome).collect();
        assert_eq!(assign_reply(answer(&outcomes)), Ok(Reply::AssignReplicasToDirs(outcomes)));
    }
}
