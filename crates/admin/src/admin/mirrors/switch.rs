//! Makes mirrored topics writable, by promotion or by failover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::manage::{check_settings, reject_conflicts, undiscovered};
use super::omissions::unverified_deletions;
use super::promotion_check::{self, Verdict};
use super::readiness::{blockers, is_writable, state_of};
use super::waiting::{Waiter, summary};
use super::{Finding, MirrorView, SwitchRequest, Switched, TopicView, change, describe_one};
use super::{access_check, dead_letter_check};
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::schema::mirror::{AbortedTransaction, MirrorChange, MirrorCommandResult, TopicAction, TopicState};
use crate::types::{CollectBTree, ErrorCode, Ms, Offset};

const DRAIN_MIN_MS: Ms = 5000;
const DRAIN_MS_PER_PARTITION: Ms = 2;
/// Held produces must get their response within the clients' default `request.timeout.ms`.
const DRAIN_MAX_MS: Ms = 20_000;
/// A drain that has begun is awaited for this long even after the command's timeout, so that its outcome is known.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(30);
/// Lets the held writes through between two drains.
const RETRY_BACKOFF: Duration = Duration::from_secs(2);
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

pub struct SwitchedTopic {
    pub name: String,
    pub state: TopicState,
    /// The end of the copied records, by partition.
    pub end_offsets: Option<Vec<Offset>>,
    /// The offsets that the source had at the last contact, and that the copy lacks.
    pub missing_records: Option<i64>,
    pub contact_age_ms: Option<Ms>,
    pub aborted: Vec<AbortedTransaction>,
    pub waiting_for: Vec<String>,
    /// The findings of the verification that have stopped the promotion.
    pub differences: Vec<Finding>,
    /// Set if the topic is not writable, or in a dry run if it could not become so now.
    pub error: Option<KafkaError>,
}

impl SwitchedTopic {
    /// `before` is the topic while its leaders still knew the source's ends.
    pub(super) fn new(view: &TopicView, before: &TopicView) -> SwitchedTopic {
        let switch = view.topic.switch.as_ref().filter(|_| view.topic.state == TopicState::Stopped);
        let (end_offsets, aborted) = match switch {
            Some(switch) => (Some(view.topic.offsets.clone()), switch.aborted.clone()),
            None => (
                view.partitions.iter().map(|it| Some(it.as_ref()?.high_watermark)).collect(),
                view.partitions.iter().flatten().flat_map(|it| it.open_transactions.clone()).collect(),
            ),
        };
        let missing = end_offsets.as_ref().and_then(|ends| {
            ends.iter().enumerate().try_fold(0_i64, |sum, (index, end)| {
                let source_end = before.partitions.get(index)?.as_ref()?.source_end?;
                Some(sum.saturating_add(source_end.saturating_sub(*end).max(0)))
            })
        });
        SwitchedTopic {
            name: view.name.clone(),
            state: view.topic.state,
            end_offsets,
            missing_records: if switch.is_some_and(|it| !it.is_failover) { Some(0) } else { missing },
            contact_age_ms: before.lag().contact_age_ms,
            aborted,
            waiting_for: Vec::new(),
            differences: Vec::new(),
            error: None,
        }
    }

    fn fail(&mut self, code: ErrorCode, reasons: Vec<String>) {
        self.error = Some(KafkaError::new(code, summary(&reasons)));
        self.waiting_for = reasons;
    }
}

async fn selection(client: &AdminClient, request: &SwitchRequest) -> Result<MirrorView, AdminError> {
    let view = describe_one(client, &request.mirror, request.topics.as_deref()).await?;
    match request.topics.iter().flatten().find(|name| view.topic(name).is_none()) {
        Some(name) => Err(AdminError::Other(format!("Mirror {} has no topic {name}", request.mirror))),
        None => Ok(view),
    }
}

async fn send(
    client: &AdminClient,
    request: &SwitchRequest,
    action: TopicAction,
) -> Result<MirrorCommandResult, AdminError> {
    change(
        client,
        &request.mirror,
        MirrorChange::Topics { names: request.topics.clone(), action },
        request.dry_run,
    )
    .await
}

/// Waits until all selected topics are ready and verified, and makes them writable without losing a record.
pub async fn promote(
    client: &AdminClient,
    request: &SwitchRequest,
) -> Result<Switched<SwitchedTopic>, AdminError> {
    let mut waiter = Waiter::new(client, request, request.timeout);
    let mut view = selection(client, request).await?;
    let is_whole = request.topics.is_none();
    // With all topics promoted one by one, the request is still needed to end the discovery.
    let mut must_send = is_whole && view.mirror.new_topics.is_some();
    let (mut warnings, mut last_obstacles) = (Vec::new(), Vec::new());
    while must_send || !view.topics.iter().all(is_writable) {
        if is_whole && view.sync.as_ref().is_some_and(|it| it.has_hidden_topics) {
            let why =
                "Promoting the whole mirror needs Describe on all of its topics. Select some with --topics";
            return Err(KafkaError::new(ErrorCode::TopicAuthorizationFailed, why).into());
        }
        let (mut reasons, mut verdict) = (distinct_blockers(&view), Verdict::default());
        if reasons.is_empty() && is_whole {
            reasons = discovery_blockers(client, &view).await?;
        }
        if reasons.is_empty() {
            verdict = Box::pin(promotion_check::run(client, request, &view, waiter.remaining())).await;
            // The operator needs the findings of the last complete verification, although they may have been resolved since.
            if verdict.is_overdue && !last_obstacles.is_empty() {
                verdict.obstacles.clone_from(&last_obstacles);
                for it in &mut verdict.obstacles {
                    it.message
                        .push_str(" (as of the last complete check; --timeout expired during the next one)");
                }
            } else if !verdict.is_overdue {
                last_obstacles.clone_from(&verdict.obstacles);
            }
            // A client may have returned to the source during a long verification.
            view = waiter.view().await?;
            reasons = verdict
                .obstacles
                .iter()
                .map(|it| it.message.clone())
                .chain(distinct_blockers(&view))
                .collect();
        }
        warnings = [view.not_copied(), verdict.warnings].concat();
        warnings.extend(view.topics.iter().filter_map(TopicView::local_settings_note));
        if reasons.is_empty() {
            match drain(client, request, &view).await {
                Ok(None) => break,
                Ok(Some(after)) if after.topics.iter().all(is_writable) => {
                    view = after;
                    if is_whole {
                        check_nothing_left(client, &view).await?;
                    }
                    break;
                }
                Ok(Some(after)) => {
                    (view, must_send) = (after, false);
                    let causes: Vec<_> = view
                        .topics
                        .iter()
                        .filter(|it| !is_writable(it))
                        .map(|it| drain_blocker(&view, it))
                        .collect();
                    reasons.push(format!("the last attempt did not finish ({})", summary(&causes)));
                    sleep(RETRY_BACKOFF.min(waiter.remaining())).await;
                }
                Err(error) if error.is_retriable() => reasons.push(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        let needs_operator = |it: &TopicView| {
            matches!(it.topic.state, TopicState::Paused | TopicState::Failed | TopicState::Fenced)
        };
        let is_final = request.dry_run
            || view.topics.iter().any(needs_operator)
            || verdict.obstacles.iter().any(|it| !it.kind.may_pass())
            || access_check::is_permanent(&view, &verdict.obstacles, promotion_check::WAIT);
        if is_final || !waiter.pause(&reasons).await {
            warnings.extend(Box::pin(dead_letter_check::missing_topics(client, &view)).await);
            return Ok(Switched { topics: not_promoted(&view, &reasons, verdict.obstacles)?, warnings });
        }
        view = waiter.view().await?;
    }
    warnings.extend(Box::pin(dead_letter_check::missing_topics(client, &view)).await);
    Ok(Switched { topics: view.topics.iter().map(|it| SwitchedTopic::new(it, it)).collect(), warnings })
}

fn distinct_blockers(view: &MirrorView) -> Vec<String> {
    let distinct: BTreeSet<_> = blockers(view).into_values().flatten().collect_btree();
    Vec::from_iter(distinct)
}

async fn discovery_blockers(client: &AdminClient, view: &MirrorView) -> Result<Vec<String>, AdminError> {
    match check_settings(client, &view.mirror.name, None, &view.mirror.options).await {
        Ok(checked) => reject_conflicts(&checked).map(|()| undiscovered(view, &checked)),
        Err(AdminError::Kafka(error)) if error.code == ErrorCode::ClusterAuthorizationFailed => {
            Err(error.into())
        }
        Err(error) => Ok(vec![error.to_string()]),
    }
}

/// Reports topics that the source gained during the drain. The promotion stands even if the source is gone by now.
async fn check_nothing_left(client: &AdminClient, view: &MirrorView) -> Result<(), AdminError> {
    let check = check_settings(client, &view.mirror.name, None, &view.mirror.options);
    let Ok(Ok(checked)) = timeout(LAST_CHECK_TIMEOUT, check).await else { return Ok(()) };
    match undiscovered(view, &checked).as_slice() {
        [] => Ok(()),
        left => Err(AdminError::Other(format!(
            "The mirrored topics are promoted, but the source gained topics meanwhile: {}. Copy them with another mirror",
            summary(left)
        ))),
    }
}

/// Makes one attempt, and returns the mirror after it. A dry run returns `None`.
async fn drain(
    client: &AdminClient,
    request: &SwitchRequest,
    before: &MirrorView,
) -> Result<Option<MirrorView>, AdminError> {
    let partitions: usize = before.topics.iter().map(|it| it.partitions.len()).sum();
    let timeout_ms = DRAIN_MAX_MS.min(DRAIN_MIN_MS + DRAIN_MS_PER_PARTITION * partitions as Ms);
    let result = send(client, request, TopicAction::Promote { timeout_ms }).await?;
    if result.changed.is_empty() && !result.rejected.is_empty() {
        let reasons: Vec<_> = result.rejected.iter().map(|(name, why)| format!("{name}: {why}")).collect();
        return Err(AdminError::Other(format!("Cannot promote {}", summary(&reasons))));
    }
    if request.dry_run {
        return Ok(None);
    }
    let is_pending = |it: &&TopicView| match it.topic.state {
        TopicState::Draining | TopicState::Sealing => true,
        TopicState::Stopped => !it.is_settled,
        _ => {
            !result.rejected.contains_key(&it.name)
                && before.topic(&it.name).is_some_and(|old| it.topic.generation <= old.topic.generation)
        }
    };
    let pending =
        |view: &MirrorView| view.topics.iter().filter(is_pending).map(|it| drain_blocker(view, it)).collect();
    Waiter::new(client, request, OUTCOME_TIMEOUT).until(&pending).await.map(Some)
}

fn drain_blocker(view: &MirrorView, topic: &TopicView) -> String {
    let blocker = view.sync.as_ref().and_then(|it| it.promotion_blockers.get(&topic.name));
    blocker.map_or_else(|| state_of(topic), |why| format!("{}: {why}", topic.name))
}

/// Gives each topic that is not writable its own blockers, or else the `reasons` that hold up the promotion as a whole.
fn not_promoted(
    view: &MirrorView,
    reasons: &[String],
    obstacles: Vec<Finding>,
) -> Result<Vec<SwitchedTopic>, AdminError> {
    let (mut own, shared) = (blockers(view), summary(reasons));
    let mut differences = BTreeMap::<String, Vec<Finding>>::new();
    let mut advice = access_check::advice(&obstacles).to_owned();
    if obstacles.iter().any(|it| it.acl_issue.is_none()) {
        advice.push_str(". To promote regardless, pass --accept-differences");
    }
    for it in obstacles {
        let Some(name) = it.topic.clone() else { continue };
        own.entry(name.clone()).or_default().push(it.message.clone());
        differences.entry(name).or_default().push(it);
    }
    if view.topics.iter().all(is_writable) {
        return Err(AdminError::Other(format!(
            "Cannot promote mirror {}: {shared}{advice}",
            view.mirror.name
        )));
    }
    let topics = view.topics.iter().map(|it| {
        let mut topic = SwitchedTopic::new(it, it);
        if !is_writable(it) {
            topic.aborted.clear();
            topic.fail(
                ErrorCode::OperationNotAttempted,
                own.remove(&it.name).unwrap_or_else(|| vec![shared.clone()]),
            );
            topic.differences = differences.remove(&it.name).unwrap_or_default();
            if let Some(message) = topic.error.as_mut().and_then(|it| it.message.as_mut()) {
                message.push_str(&advice);
            }
        }
        topic
    });
    Ok(topics.collect())
}

/// Makes the selected topics writable as they are. Nothing here contacts the source.
pub async fn failover(
    client: &AdminClient,
    request: &SwitchRequest,
) -> Result<Switched<SwitchedTopic>, AdminError> {
    let mut waiter = Waiter::new(client, request, request.timeout);
    let before = selection(client, request).await?;
    let rejected: BTreeMap<String, String> = loop {
        match send(client, request, TopicAction::Failover).await {
            Ok(result) => break result.rejected,
            Err(error) => waiter.retry(error).await?,
        }
    };
    let is_pending =
        |it: &&TopicView| !request.dry_run && !is_writable(it) && !rejected.contains_key(&it.name);
    let after = waiter.until(&|view| view.topics.iter().filter(is_pending).map(state_of).collect()).await?;
    let mut warnings = before.left_behind();
    warnings.extend(Box::pin(unverified_deletions(client, &before)).await);
    warnings.extend(Box::pin(dead_letter_check::missing_topics(client, &before)).await);
    warnings.extend(dead_letter_check::recent_replays(&before));
    let topics = after.topics.iter().map(|it| {
        let mut topic = SwitchedTopic::new(it, before.topic(&it.name).unwrap_or(it));
        if let Some(why) = rejected.get(&it.name) {
            topic.fail(ErrorCode::InvalidRequest, vec![why.clone()]);
        } else if is_pending(&it) {
            topic.fail(
                ErrorCode::RequestTimedOut,
                vec![format!("{}, and the failover continues", state_of(it))],
            );
        }
        topic
    });
    Ok(Switched { topics: topics.collect(), warnings })
}
