//! Pauses, resumes and seeks groups while their consumers run. Only ottla coordinators support this.

mod activity;

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

pub use self::activity::{GroupActivity, GroupControl, activity};
pub(crate) use self::activity::{Member, Rebalance};
use super::group_offsets::{self, ResetTo};
use super::groups::Group;
use super::items::{ItemResult, Partition, by_topic, has_code};
use super::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::schema::messages::control_group::{
    ControlAction, ControlGroupRequest, ControlGroupResponse, OffsetWarning, SeekPartition, SeekTopic,
};
pub(crate) use crate::schema::messages::describe_group_activity::{AwaitedStep, RebalanceCause};
use crate::telemetry::text::counted;
use crate::types::{CollectBTree, ErrorCode, NodeId};

/// How long members get to revoke their partitions by default.
pub const REVOKE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MEMBERS_NAMED_MAX: usize = 5;
const WARNINGS_MAX: usize = 20;

/// The result of a pause or a resume.
pub struct ControlResult {
    /// False if the group was in that state already.
    pub has_changed: bool,
    pub warnings: Vec<String>,
}

pub struct SeekResult {
    /// The previous and the new offset of each partition. None has an error.
    pub plan: BTreeMap<Partition, (Option<i64>, ItemResult<i64>)>,
    /// True if the group was paused, and still is.
    pub is_paused: bool,
    pub warnings: Vec<String>,
}

/// One pause or seek. If it is dropped halfway, the coordinator resumes the group after a while.
pub struct GroupOperation<'a> {
    client: &'a AdminClient,
    group: &'a str,
    token: i64,
    pub was_paused: bool,
    warnings: Mutex<Vec<OffsetWarning>>,
}

/// Fails with the reason if the group cannot be paused, or the user may not move its offsets in `partitions`. It changes nothing.
pub async fn check(client: &AdminClient, group: &str, partitions: &[Partition]) -> Result<(), AdminError> {
    GroupOperation::prepare(client, group, partitions).await.map(drop)
}

/// Returns once no member owns a partition.
pub async fn pause(
    client: &AdminClient,
    group: &str,
    timeout: Duration,
) -> Result<ControlResult, AdminError> {
    let operation = GroupOperation::prepare(client, group, &[]).await?;
    operation
        .pause(timeout)
        .await
        .map(|()| ControlResult { has_changed: !operation.was_paused, warnings: operation.warnings() })
}

/// Ends a pause, or cancels an unfinished pause or seek.
pub async fn resume(client: &AdminClient, group: &str) -> Result<ControlResult, AdminError> {
    let operation = GroupOperation { client, group, token: 0, was_paused: false, warnings: Mutex::default() };
    let has_changed = operation.send(ControlAction::Resume, &[]).await?.was_paused;
    Ok(ControlResult { has_changed, warnings: operation.warnings() })
}

/// Moves the offsets of all `targets` or of none.
pub async fn seek(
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
    pub async fn prepare(
        client: &'a AdminClient,
        group: &'a str,
        partitions: &[Partition],
    ) -> Result<GroupOperation<'a>, AdminError> {
        let operation =
            GroupOperation { client, group, token: 0, was_paused: false, warnings: Mutex::default() };
        let topics = seek_topics(&partitions.iter().map(|it| (it.clone(), 0)).collect_btree());
        let ControlGroupResponse { token, was_paused, .. } =
            operation.send(ControlAction::Check, &topics).await?;
        Ok(GroupOperation { token, was_paused, ..operation })
    }

    pub async fn pause(&self, timeout: Duration) -> Result<(), AdminError> {
        let steps = async {
            self.send(ControlAction::Hold, &[]).await?;
            self.send_until_revoked(ControlAction::Pause, &[], timeout).await
        };
        self.cancel_on_error(steps.await).await.map(drop)
    }

    /// The new offsets are computed after the members' last commits, so a shift is relative to where they stopped.
    pub async fn seek(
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
            self.warnings.lock().retain(|it| !targets.contains_key(&(it.topic.clone(), it.partition)));
            Ok(SeekResult { plan, is_paused: response.was_paused, warnings: self.warnings() })
        };
        self.cancel_on_error(steps.await).await
    }

    /// Names the partitions that the steps so far have moved to their log start offset.
    pub fn warnings(&self) -> Vec<String> {
        let warnings = self.warnings.lock();
        let omitted = warnings.len().saturating_sub(WARNINGS_MAX);
        let rest = (omitted > 0).then(|| {
            format!("The group also moved to the log start offset of {}", counted(omitted, "other partition"))
        });
        warnings.iter().take(WARNINGS_MAX).map(|it| it.message.clone()).chain(rest).collect()
    }

    /// Gives the partitions back, unless the operation has taken effect.
    pub async fn cancel(&self) -> Result<(), AdminError> {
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
                self.warnings.lock().extend_from_slice(&response.warnings);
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
pub fn new_offsets(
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

/// Sends a private RPC that is safe to repeat, and returns `None` if the broker lacks it. Such a broker closes the connection. So does one
/// that dies, but that one does not accept the next connection and close it again.
pub(super) async fn call_repeatable<R: Request>(
    client: &AdminClient,
    broker: NodeId,
    request: &R,
) -> Result<Option<R::Response>, AdminError> {
    for _ in 0..2 {
        match client.call_private(Target::Broker(broker), request).await {
            Err(AdminError::Disconnected(_)) => {}
            result => return result.map(Some),
        }
    }
    Ok(None)
}

/// Sends a private RPC that only reads to the group's coordinator, with retries. Returns `None` if that is Apache Kafka or an older release.
pub(super) async fn query_coordinator<R: Request>(
    client: &AdminClient,
    group: &str,
    request: &R,
    error_code: fn(&R::Response) -> i16,
) -> Result<Option<R::Response>, AdminError> {
    let attempts = client.retrying(async || {
        let response = call_coordinator(client, group, request).await?;
        KafkaError::check(error_code(&response), None)?;
        Ok(response)
    });
    let response = attempts.await;
    if has_code(&response, ErrorCode::UnsupportedVersion) { Ok(None) } else { response.map(Some) }
}

async fn call_coordinator<R: Request>(
    client: &AdminClient,
    group: &str,
    request: &R,
) -> Result<R::Response, AdminError> {
    let coordinator = client.coordinator(CoordinatorKind::Group, group).await?;
    if let Some(response) = call_repeatable(client, coordinator, request).await? {
        return Ok(response);
    }
    let why = format!(
        "Broker {coordinator}, the group's coordinator, closed the connection. Apache Kafka and older ottla releases cannot \
         pause or seek a running group"
    );
    Err(KafkaError::new(ErrorCode::UnsupportedVersion, why).into())
}
