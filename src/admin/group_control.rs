//! Pauses, resumes and seeks groups while their consumers run. Only ottla coordinators support this.

mod activity;

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use tokio::time::{Instant, sleep};

pub(crate) use self::activity::{GroupActivity, GroupControl, Member, Rebalance, activity};
use super::group_offsets::{self, ResetTo};
use super::groups::Group;
use super::items::{ItemResult, Partition, by_topic};
use super::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::schema::messages::control_group::{
    ControlAction, ControlGroupRequest, ControlGroupResponse, SeekPartition, SeekTopic,
};
pub(crate) use crate::schema::messages::describe_group_activity::{AwaitedStep, RebalanceCause};
use crate::telemetry::text::counted;
use crate::types::ErrorCode;

/// How long members get to revoke their partitions by default.
pub(crate) const REVOKE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MEMBERS_NAMED_MAX: usize = 5;

pub(crate) struct SeekResult {
    /// The previous and the new offset of each partition. None has an error.
    pub(crate) plan: BTreeMap<Partition, (Option<i64>, ItemResult<i64>)>,
    /// True if the group was paused, and still is.
    pub(crate) is_paused: bool,
}

/// One pause or seek. If it is dropped halfway, the coordinator resumes the group after a while.
pub(crate) struct GroupOperation<'a> {
    client: &'a AdminClient,
    group: &'a str,
    token: i64,
    pub(crate) was_paused: bool,
}

/// Fails with the reason if the group cannot be steered, or the user may not move its offsets in `partitions`. It changes nothing.
pub(crate) async fn check(
    client: &AdminClient,
    group: &str,
    partitions: &[Partition],
) -> Result<(), AdminError> {
    GroupOperation::prepare(client, group, partitions).await.map(drop)
}

/// Returns once no member owns a partition. The result is false if the group was paused already.
pub(crate) async fn pause(client: &AdminClient, group: &str, timeout: Duration) -> Result<bool, AdminError> {
    let operation = GroupOperation::prepare(client, group, &[]).await?;
    operation.pause(timeout).await.map(|()| !operation.was_paused)
}

/// Ends a pause, or cancels an unfinished pause or seek. The result is false if there was none.
pub(crate) async fn resume(client: &AdminClient, group: &str) -> Result<bool, AdminError> {
    let operation = GroupOperation { client, group, token: 0, was_paused: false };
    Ok(operation.send(ControlAction::Resume, &[]).await?.was_paused)
}

/// Moves the offsets of all `targets` or of none.
pub(crate) async fn seek(
    client: &AdminClient,
    group: &Group,
    targets: &BTreeMap<Partition, ResetTo>,
    timeout: Duration,
) -> Result<SeekResult, AdminError> {
    let partitions: Vec<_> = targets.keys().cloned().collect();
    GroupOperation::prepare(client, &group.id, &partitions).await?.seek(group, targets, timeout).await
}

impl<'a> GroupOperation<'a> {
    /// See [`check`].
    pub(crate) async fn prepare(
        client: &'a AdminClient,
        group: &'a str,
        partitions: &[Partition],
    ) -> Result<GroupOperation<'a>, AdminError> {
        let operation = GroupOperation { client, group, token: 0, was_paused: false };
        let topics = seek_topics(&partitions.iter().map(|it| (it.clone(), 0)).collect());
        let ControlGroupResponse { token, was_paused, .. } =
            operation.send(ControlAction::Check, &topics).await?;
        Ok(GroupOperation { token, was_paused, ..operation })
    }

    pub(crate) async fn pause(&self, timeout: Duration) -> Result<(), AdminError> {
        let steps = async {
            self.send(ControlAction::Hold, &[]).await?;
            self.send_until_revoked(ControlAction::Pause, &[], timeout).await
        };
        self.cancel_on_error(steps.await).await.map(drop)
    }

    /// The new offsets are computed after the members' last commits, so a shift is relative to where they stopped.
    pub(crate) async fn seek(
        &self,
        group: &Group,
        targets: &BTreeMap<Partition, ResetTo>,
        timeout: Duration,
    ) -> Result<SeekResult, AdminError> {
        let steps = async {
            self.send(ControlAction::Hold, &[]).await?;
            self.send_until_revoked(ControlAction::Wait, &[], timeout).await?;
            let plan = group_offsets::plan_reset(self.client, group, targets).await?;
            let topics = seek_topics(&new_offsets(&plan)?);
            let response = self.send_until_revoked(ControlAction::Seek, &topics, timeout).await.map_err(|error| {
                if !error.is_retriable() {
                    return error;
                }
                AdminError::Other(format!(
                    "The coordinator did not confirm the seek: {error}. Either all offsets moved or none did. Check them \
                     with `ottla groups describe`"
                ))
            })?;
            Ok(SeekResult { plan, is_paused: response.was_paused })
        };
        self.cancel_on_error(steps.await).await
    }

    /// Gives the partitions back, unless the operation has taken effect.
    pub(crate) async fn cancel(&self) -> Result<(), AdminError> {
        self.send(ControlAction::Cancel, &[]).await.map(drop)
    }

    async fn cancel_on_error<T>(&self, result: Result<T, AdminError>) -> Result<T, AdminError> {
        if result.is_err() {
            // The hold also expires by itself, and the first error is the one to report.
            let _ = self.cancel().await;
        }
        result
    }

    async fn send_until_revoked(
        &self,
        action: ControlAction,
        topics: &[SeekTopic],
        timeout: Duration,
    ) -> Result<ControlGroupResponse, AdminError> {
        let started = Instant::now();
        loop {
            let response = self.send(action, topics).await?;
            if response.owners.is_empty() {
                return Ok(response);
            }
            if started.elapsed() >= timeout {
                let named = response
                    .owners
                    .iter()
                    .take(MEMBERS_NAMED_MAX)
                    .map(|it| Member::from(&it.member).to_string());
                return Err(AdminError::Other(format!(
                    "{} of group {} did not revoke partitions within {} ms: {}. Nothing was changed. A consumer revokes \
                     when it next polls: retry with a longer --revoke-timeout, or restart it",
                    counted(response.owners.len(), "member"),
                    self.group,
                    timeout.as_millis(),
                    named.collect::<Vec<_>>().join(", ")
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Retries for the client's whole timeout, also while the coordinator is unreachable, so that an operation outlasts a failover.
    async fn send(
        &self,
        action: ControlAction,
        topics: &[SeekTopic],
    ) -> Result<ControlGroupResponse, AdminError> {
        let (group_id, topics) = (self.group.to_owned(), topics.to_vec());
        let request = ControlGroupRequest { group_id, action: action as i8, token: self.token, topics };
        let deadline = Instant::now() + Duration::from_millis(self.client.timeout_ms().unsigned_abs().into());
        loop {
            let result = call_coordinator(self.client, self.group, &request).await.and_then(|response| {
                KafkaError::check(response.error_code, response.error_message.as_deref())?;
                Ok(response)
            });
            match result {
                Err(error) if error.is_retriable() && Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                result => return result,
            }
        }
    }
}

/// The new offsets of a plan. It fails if a partition has none, because a seek moves all partitions or none.
pub(crate) fn new_offsets(
    plan: &BTreeMap<Partition, (Option<i64>, ItemResult<i64>)>,
) -> Result<BTreeMap<Partition, i64>, AdminError> {
    let offsets = plan.iter().map(|(partition @ (topic, index), (_, new))| match new {
        Ok(offset) => Ok((partition.clone(), *offset)),
        Err(error) => {
            Err(AdminError::Other(format!("Cannot seek {topic}-{index}: {error}. No offset was changed")))
        }
    });
    offsets.collect()
}

fn seek_topics(offsets: &BTreeMap<Partition, i64>) -> Vec<SeekTopic> {
    let topics = by_topic(offsets.keys()).into_iter().map(|(name, indexes)| {
        let partitions =
            indexes.into_iter().map(|index| SeekPartition { index, offset: offsets[&(name.clone(), index)] });
        SeekTopic { partitions: partitions.collect(), name }
    });
    topics.collect()
}

/// Sends a private RPC that is safe to repeat. A broker that lacks it closes the connection. So does one that dies, but that one
/// does not accept the next connection and close it again.
async fn call_coordinator<R: Request>(
    client: &AdminClient,
    group: &str,
    request: &R,
) -> Result<R::Response, AdminError> {
    let coordinator = client.coordinator(CoordinatorKind::Group, group).await?;
    for _ in 0..2 {
        match client.call_private(Target::Broker(coordinator), request).await {
            Err(AdminError::Disconnected(_)) => {}
            result => return result,
        }
    }
    let why = format!(
        "Broker {coordinator}, the group's coordinator, closed the connection. Apache Kafka and older ottla releases cannot \
         pause or seek a running group"
    );
    Err(KafkaError::new(ErrorCode::UnsupportedVersion, why).into())
}
