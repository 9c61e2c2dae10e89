//! ShareFetch: records for a member of a share group, with a wait for new ones, and what it says of others.
//!
//! Members wait as consumers do: the partitions tell the connection's waiter of what arrives, and share partitions of what
//! comes back or is loaded. Who wants no bytes does not wait for any. What a request names is in the answer even if there is
//! nothing, so that a member knows that its leader has begun to look after it; of the rest of its session it hears when there is
//! news.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::acks::{self, Acks};
use super::fetch_response::{self, PartitionAnswer, TopAnswer};
use super::{denied_topics, fetch_error, is_member_id, kept, sessionless, share_groups_enabled};
use crate::api::groups::access::check_group;
use crate::api::large_requests::LARGE;
use crate::api::{Answer, On, RequestContext, Response, Served, Wait};
use crate::replica::FetchWaiter;
use crate::schema::api::ShareFetchRequest;
use crate::schema::sessionless_share::SESSIONLESS_EPOCH;
use crate::security::acl::{Operation, Resource};
use crate::share_partition::session::{FINAL_EPOCH, SessionKey, TopicIdPartition};
use crate::share_partition::state::Mode;
use crate::share_partition::{Fetch, Found, SharePartition};
use crate::types::{CollectBTree, ErrorCode, TopicId};

/// How often one partition is looked at again because what was found was for nobody.
const LOOKS_MAX: usize = 16;

/// Key 78.
pub struct ShareFetch;

impl Served for ShareFetch {
    const KEY: i16 = 78;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const ON: On = On::Broker;

    fn begin(cx: RequestContext, mut body: Bytes) -> Answer {
        let is_large = body.len() >= LARGE;
        let mut request = match ShareFetchRequest::decode(&mut body, cx.version) {
            Ok(request) => request,
            Err(e) => return Answer::Close(format!("cannot decode the ShareFetch request: {e:#}")),
        };
        if is_large {
            // A parked request does not count towards the request memory, and this one keeps its bytes.
            request.max_wait_ms = 0;
        }
        let answer = Box::pin(async move { Some(run(&cx, request).await) });
        Answer::Later { answer, wait: if is_large { Wait::Alone } else { Wait::Parked } }
    }
}

async fn run(cx: &RequestContext, request: ShareFetchRequest) -> Response {
    let group = Resource::Group(request.group_id.as_ref().map_or("", |id| id.as_str()));
    match answer(cx, &request).await {
        Ok((top, partitions)) => {
            cx.record_first_error(
                group,
                partitions.iter().flat_map(|it| [it.error.code(), it.acknowledge_error.code()]),
            );
            fetch_response::encode(cx, &top, partitions)
        }
        Err(error) => {
            cx.record_outcome(group, error);
            let top = TopAnswer { error, lock_ms: 0 };
            fetch_response::encode(cx, &top, Vec::new())
        }
    }
}

async fn answer(
    cx: &RequestContext,
    request: &ShareFetchRequest,
) -> Result<(TopAnswer, Vec<PartitionAnswer>), ErrorCode> {
    if !share_groups_enabled(cx) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    check_group(cx, Operation::Read, request.group_id.as_ref().ok_or(ErrorCode::InvalidRequest)?)?;
    let group = request.group_id.as_ref().filter(|group| !group.is_empty());
    let member = request.member_id.as_ref().filter(|member| is_member_id(member));
    let (Some(group), Some(member)) = (group, member) else { return Err(ErrorCode::InvalidRequest) };
    let mode = Mode::from_code(request.share_acquire_mode).ok_or(ErrorCode::InvalidRequest)?;
    let is_sessionless = sessionless::applies(cx, request.share_session_epoch);
    let session: SessionKey = (kept(group), if is_sessionless { sessionless::holder(cx, member) } else { kept(member) });
    let settings = (cx.broker.share.settings_of())(&session.0);
    let fetches_nothing = (request.max_records <= 0 && !is_sessionless) || request.max_bytes <= 0;
    let wants = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    if request.is_renew_ack && wants != [0; 4] {
        return Err(ErrorCode::InvalidRequest);
    }
    let epoch = request.share_session_epoch;
    let acks = acks_of(request);
    let mut added: Vec<_> = named(request).collect();
    let forgotten = request.forgotten_topics_data.iter();
    let forgotten: Vec<_> =
        forgotten.flat_map(|t| t.partitions.iter().map(|&p| (TopicId(t.topic_id), p))).collect();
    let wanted = if is_sessionless {
        sessionless::keep_loaded(cx, &session.0).map(|()| added.clone())
    } else {
        let mut sessions = cx.broker.share.sessions().lock();
        let connection = &cx.connection.fetch_waiter;
        sessions.fetch(&session, epoch, &added, &forgotten, !acks.is_empty(), connection)
    };
    // A member that finds no room would come again at once, and again.
    wait_in_vain(request, wanted == Err(ErrorCode::ShareSessionLimitReached)).await;
    let mut wanted = wanted?;
    // The whole session is checked on every request, so that a revoked ACL takes effect at once.
    let denied = denied_topics(cx, wanted.iter().map(|&(topic, _)| topic));
    let failed = wanted.iter().filter_map(|&at| Some(PartitionAnswer::failed(at, *denied.get(&at.0)?)));
    let failed: Vec<_> = failed.filter(|_| epoch != FINAL_EPOCH && !request.is_renew_ack).collect();
    wanted.retain(|(topic, _)| !denied.contains_key(topic));
    added.retain(|(topic, _)| !denied.contains_key(topic));
    // A member that rejoins after an offset reset may keep its session, and only name its partitions again.
    // Acknowledgements need no check: the share coordinator rejects them if the state is outdated.
    if acks.is_empty() {
        cx.broker.share.check_states(&session.0, if epoch == SESSIONLESS_EPOCH { &[] } else { &added });
    } else if acks.len() < named(request).count() {
        let acknowledged: BTreeSet<TopicIdPartition> = acks.iter().map(|(at, _)| *at).collect_btree();
        let assigned: Vec<_> = added.iter().copied().filter(|at| !acknowledged.contains(at)).collect();
        cx.broker.share.check_states(&session.0, &assigned);
    }
    cx.connection.has_share_sessions.store(true, Ordering::Relaxed);
    let outcomes = acks::keep(cx, &session, acks).await;
    let mut answers = if epoch == FINAL_EPOCH || fetches_nothing || wanted.is_empty() {
        let has_no_result = outcomes.is_empty() && failed.is_empty();
        wait_in_vain(request, epoch != FINAL_EPOCH && !fetches_nothing && has_no_result).await;
        Vec::new()
    } else if !cx.admit_fetch(0) {
        // The quota is checked before records are acquired: withholding them afterwards would use up a delivery attempt.
        Vec::new()
    } else {
        let named = added.into_iter().collect_btree();
        let pass = Pass::new(cx, &session, request, mode, wanted, named);
        pass.run(request).await
    };
    answers.extend(failed);
    if epoch == FINAL_EPOCH {
        cx.broker.share.end_session(&session, None);
    }
    let mut outcomes: BTreeMap<TopicIdPartition, ErrorCode> = outcomes.into_iter().collect_btree();
    for answer in &mut answers {
        answer.acknowledge_error = outcomes.remove(&answer.at).unwrap_or(ErrorCode::None);
    }
    for (at, acknowledge_error) in outcomes {
        answers.push(PartitionAnswer { acknowledge_error, ..PartitionAnswer::of(at) });
    }
    answers.sort_by_key(|answer| answer.at);
    let lock_ms = i32::try_from(settings.limits.lock_ms).unwrap_or(i32::MAX);
    Ok((TopAnswer { error: ErrorCode::None, lock_ms }, answers))
}

/// Keeps a member that gets nothing from asking again at once.
async fn wait_in_vain(request: &ShareFetchRequest, waits: bool) {
    if waits {
        tokio::time::sleep(Duration::from_millis(request.max_wait_ms.max(0) as u64)).await;
    }
}

fn named(request: &ShareFetchRequest) -> impl Iterator<Item = TopicIdPartition> + '_ {
    request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|p| (TopicId(topic.topic_id), p.partition_index)))
}

fn acks_of(request: &ShareFetchRequest) -> Vec<Acks> {
    let partitions = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|partition| (TopicId(topic.topic_id), partition)));
    let with_acks = partitions.filter(|(_, partition)| !partition.acknowledgement_batches.is_empty());
    let acks = with_acks.map(|(topic, partition)| {
        let batches = acks::parse(&partition.acknowledgement_batches, request.is_renew_ack);
        ((topic, partition.partition_index), batches)
    });
    acks.collect()
}

/// The partitions of one fetch, to be looked at once or, while it waits, again. Given up before its time, it leaves nothing
/// at them.
struct Pass<'a> {
    cx: &'a RequestContext,
    session: &'a SessionKey,
    wanted: Vec<TopicIdPartition>,
    /// Those that the request names.
    named: BTreeSet<TopicIdPartition>,
    records_max: i64,
    batch_records: i64,
    mode: Mode,
    bytes_max: u32,
    min_bytes: i64,
    /// The REST API must not take a share coordinator that is down for an empty queue.
    reports_loading: bool,
    /// Where it waits.
    shares: BTreeMap<TopicIdPartition, Arc<SharePartition>>,
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.shares.values().for_each(|share| share.forget_waiter(&self.cx.connection.fetch_waiter));
    }
}

impl<'a> Pass<'a> {
    fn new(
        cx: &'a RequestContext,
        session: &'a SessionKey,
        request: &ShareFetchRequest,
        mode: Mode,
        wanted: Vec<TopicIdPartition>,
        named: BTreeSet<TopicIdPartition>,
    ) -> Pass<'a> {
        let bytes_max = (request.max_bytes.max(0) as usize).min(cx.broker.config.fetch_max_bytes) as u32;
        let bytes_max = bytes_max.min(cx.fetch_quota_bytes_max());
        Pass {
            cx,
            session,
            wanted,
            named,
            records_max: i64::from(request.max_records),
            batch_records: i64::from(request.batch_size.max(1)),
            mode,
            bytes_max,
            min_bytes: i64::from(request.min_bytes).min(i64::from(cx.fetch_quota_bytes_max())),
            reports_loading: request.max_records > 0 && sessionless::applies(cx, request.share_session_epoch),
            shares: BTreeMap::new(),
        }
    }

    async fn run(mut self, request: &ShareFetchRequest) -> Vec<PartitionAnswer> {
        let waiter: Arc<FetchWaiter> = Arc::clone(&self.cx.connection.fetch_waiter);
        let deadline = Instant::now() + Duration::from_millis(request.max_wait_ms.max(0) as u64);
        let mut woken = Box::pin(waiter.woken());
        let mut is_over = false;
        loop {
            let in_time = !is_over && Instant::now() < deadline;
            if in_time {
                woken.set(waiter.woken());
                woken.as_mut().enable();
                waiter.arm(self.min_bytes.max(1));
            }
            if let Some(answers) = self.look(in_time.then_some(&waiter)) {
                return answers;
            }
            // Out of time, or where the node stops, what there is is given, however little.
            let _woken_or_out_of_time = tokio::time::timeout_at(deadline, woken.as_mut()).await;
            is_over = waiter.is_over();
        }
    }

    /// Looks at every partition. With a waiter, which is told of more, there is no answer while there is too little; without
    /// one there always is.
    fn look(&mut self, waiter: Option<&Arc<FetchWaiter>>) -> Option<Vec<PartitionAnswer>> {
        let mut answers = Vec::new();
        let mut found = Vec::new();
        let mut looked_at = Vec::new();
        let mut bytes = 0i64;
        let per_partition = (self.bytes_max / (self.wanted.len().max(1) as u32)).max(1);
        for &(topic, index) in &self.wanted {
            if let Some(error) = self.shares.get(&(topic, index)).and_then(|share| share.load_error()) {
                answers.push(PartitionAnswer::failed((topic, index), fetch_error(error)));
                continue;
            }
            let share = match self.cx.broker.share.get_or_load(&self.session.0, topic, index) {
                Ok(share) => share,
                Err(error) => {
                    answers.push(PartitionAnswer::failed((topic, index), fetch_error(error)));
                    continue;
                }
            };
            if waiter.is_some() {
                let before = self.shares.insert((topic, index), Arc::clone(&share));
                if let Some(before) = before.filter(|before| !Arc::ptr_eq(before, &share)) {
                    before.forget_waiter(&self.cx.connection.fetch_waiter);
                }
            }
            match share.look(per_partition, waiter) {
                Found::Busy if self.reports_loading && share.awaits_coordinator() => {
                    answers.push(PartitionAnswer::failed((topic, index), ErrorCode::CoordinatorLoadInProgress));
                }
                Found::Busy => {}
                Found::Nothing => looked_at.push((topic, index)),
                Found::Failed(error) => {
                    answers.push(PartitionAnswer::failed((topic, index), fetch_error(error)));
                }
                Found::Records(from) => {
                    bytes += i64::from(from.bytes());
                    looked_at.push((topic, index));
                    found.push(((topic, index), share, from));
                }
            }
        }
        let goes_on = found.iter().any(|(_, _, from)| from.goes_on());
        let has_enough = goes_on || (bytes >= self.min_bytes && !looked_at.is_empty());
        if let Some(waiter) = waiter
            && !has_enough
            && answers.is_empty()
        {
            // It waits for what is missing.
            waiter.found(bytes);
            return None;
        }
        if self.records_max <= 0 {
            // A fetch without a session only waits for records.
            answers.extend(found.iter().map(|(at, ..)| PartitionAnswer::of(*at)));
            return Some(answers);
        }
        let (mut left, mut given) = (self.records_max, 0u32);
        for (at, share, mut from) in found {
            for _ in 0..LOOKS_MAX {
                // One batch is given however large it is. Another partition comes first next time.
                if given > 0 && given.saturating_add(from.bytes()) > self.bytes_max {
                    break;
                }
                let fetch = Fetch {
                    member: &self.session.1,
                    records_max: left,
                    batch_records: self.batch_records,
                    mode: self.mode,
                };
                let (acquired, records, again) = from.acquire(&fetch);
                if !acquired.is_empty() {
                    left -= acquired.iter().map(|range| range.last - range.first + 1).sum::<i64>();
                    given = given.saturating_add(records.as_ref().map_or(0, |slice| slice.len));
                    answers.push(PartitionAnswer { acquired, records, ..PartitionAnswer::of(at) });
                    break;
                }
                match again.then(|| share.look(per_partition, waiter)) {
                    Some(Found::Records(next)) => from = next,
                    Some(Found::Busy | Found::Nothing | Found::Failed(_)) | None => break,
                }
            }
            if left <= 0 {
                break;
            }
        }
        if waiter.is_some() && self.min_bytes > 0 && answers.is_empty() {
            // What was found is for nobody.
            return None;
        }
        let told: BTreeSet<_> = answers.iter().map(|answer| answer.at).collect_btree();
        let empty = looked_at.into_iter().filter(|at| self.named.contains(at) && !told.contains(at));
        answers.extend(empty.map(PartitionAnswer::of));
        Some(answers)
    }
}
