//! Fetch: records out of partitions, with a wait for new ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, StrBytes};
use tokio::time::Instant;

use super::fetch_outcome;
use super::fetch_response::{self, NodeEndpoint, TopicAnswer};
use super::fetch_targets::{self, TargetResolver};
use crate::api::{Answer, On, RequestContext, Response, Served, Wait};
use crate::replica::fetch_session::{FetchKey, Fetcher, Plan, ReadConditions, Session, Told, Wanted};
use crate::replica::{
    FetchClient, FetchPlan, FetchReads, FetchTarget, Isolation, PartitionRead, SYNCED_END_OFFSET_TAG,
};
use crate::schema::api::FetchRequest;
use crate::security::acl::{Operation, Resource};
use crate::types::{BrokerEpoch, ErrorCode, FastSet, LeaderEpoch, Ms, NodeId, Offset, TopicId};

/// From this version on consumers tell their rack, and may read from followers (KIP-392).
const RACK_FROM: i16 = 11;
/// From this version on topics are named by id (KIP-516).
const TOPIC_ID_FROM: i16 = 13;
/// From this version on followers tell the epoch of their registration (KIP-903).
const REPLICA_STATE_FROM: i16 = 15;

/// Key 1.
pub struct Fetch;

impl Served for Fetch {
    const KEY: i16 = 1;
    const VERSIONS: std::ops::RangeInclusive<i16> = 4..=18;
    const ON: On = On::Both;

    fn begin(mut cx: RequestContext, mut body: Bytes) -> Answer {
        let request = match FetchRequest::decode(&mut body, cx.version) {
            Ok(request) => request,
            Err(e) => return Answer::Close(format!("cannot decode the Fetch request: {e:#}")),
        };
        let is_from_node = cx.connection.listener.is_controller || follower(cx.version, &request).is_some();
        cx.connection.fetches_as_follower.store(is_from_node, std::sync::atomic::Ordering::Relaxed);
        if is_from_node && !cx.authorize(Operation::ClusterAction, Resource::Cluster) {
            return Answer::Ready(not_a_node(&cx, &request));
        }
        if cx.connection.listener.is_controller {
            // Controllers have one log to give: the metadata's.
            let answer = Box::pin(async move {
                let response = cx.broker.quorum.fetch(cx.version, request).await;
                Response::encode(&cx, &response)
            });
            return Answer::Later { answer, wait: Wait::Parked };
        }
        if let Some(refused) = refused(&cx, &request) {
            return Answer::Ready(fetch_response::encode(&cx, refused, 0, Vec::new(), &[]));
        }
        if let Some((node, _)) = follower(cx.version, &request) {
            cx.broker.replicas.note_follower_contact(node);
            cx.exempt_follower_fetch();
        }
        let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64);
        // It is no use to wait for more than is sent.
        let min_bytes = i64::from(request.min_bytes).min(i64::from(bytes_max(&cx, &request)));
        let may_wait = request.max_wait_ms > 0 && min_bytes > 0;
        let mut woken = Box::pin(cx.connection.fetch_waiter.woken());
        if may_wait {
            // Before it is looked at what has happened so far.
            woken.as_mut().enable();
            cx.connection.fetch_waiter.arm(min_bytes);
        }
        let (plan, mut pass) = match plan_fetch(&cx, &request) {
            Ok(planned) => planned,
            Err(error) => {
                return Answer::Ready(fetch_response::encode(&cx, error, 0, Vec::new(), &[]));
            }
        };
        let now_or_never = !may_wait || (pass.targets.is_empty() && pass.session.is_none());
        let is_done =
            move |reads: &FetchReads| (now_or_never && !reads.has_only_remote()) || reads.satisfy(min_bytes);
        let reads = pass.read_all(client(&cx, !now_or_never), true);
        let is_deferred = reads.is_cold || reads.has_only_remote() || reads.remote_deadline().is_some();
        if !is_deferred {
            if is_done(&reads) {
                return Answer::Ready(answer(&cx, &plan, &pass, reads));
            }
            cx.connection.fetch_waiter.found(reads.bytes);
        }
        // It would take room in every fetch that waits.
        let deferred = is_deferred.then(|| Box::new(reads));
        let is_follower = pass.follower.is_some();
        let is_idle = is_follower && request.topics.is_empty();
        let wait = if is_idle { aligned_wait(cx.broker.clock.now(), request.max_wait_ms) } else { wait };
        let mut deadline = Instant::now() + wait;
        // It is a part of the request, whose memory would be kept for as long as the client likes to wait.
        cx.client_id = StrBytes::from_static_str(cx.copier_id().unwrap_or_default());
        let mut parked = Parked::new(cx, pass);
        let answer = Box::pin(async move {
            let waiter = Arc::clone(&parked.cx.connection.fetch_waiter);
            if let Some(mut reads) = deferred {
                if reads.is_cold {
                    Box::pin(parked.pass.read_cold(client(&parked.cx, !now_or_never), &mut reads)).await;
                }
                if is_done(&reads) {
                    return Some(Box::pin(parked.finish(&plan, *reads)).await);
                }
                waiter.found(reads.bytes);
                if reads.has_only_remote() {
                    // `remote.fetch.max.wait.ms` replaces the client's wait, even one of zero.
                    let tiering = parked.cx.broker.replicas.tiering();
                    deadline = tiering.map_or(deadline, |it| Instant::now() + it.settings().fetch_wait);
                    if now_or_never {
                        // The first pass has not registered the waiter, so a second one follows at once.
                        woken.as_mut().enable();
                        waiter.arm(0);
                        waiter.found(1);
                    }
                }
            }
            loop {
                let woken_in_time = waiter.wait(woken.as_mut(), deadline).await;
                if woken_in_time && is_follower {
                    let_others_append().await;
                }
                let in_time = woken_in_time && !waiter.is_over();
                if in_time {
                    woken.set(waiter.woken());
                    woken.as_mut().enable();
                    waiter.arm(min_bytes);
                }
                let in_time = fetch_targets::refresh(&parked.cx, &mut parked.pass, !in_time) && in_time;
                let mut reads = parked.pass.read_all(client(&parked.cx, in_time), false);
                if reads.is_cold {
                    reads = Box::pin(parked.read_cold(reads, in_time)).await;
                }
                if !in_time || is_done(&reads) {
                    if reads.remote_deadline().is_some() {
                        return Some(Box::pin(parked.finish(&plan, reads)).await);
                    }
                    parked.is_over = true;
                    return Some(answer(&parked.cx, &plan, &parked.pass, reads));
                }
                waiter.found(reads.bytes);
            }
        });
        Answer::Later { answer, wait: Wait::Parked }
    }
}

fn client(cx: &RequestContext, waits: bool) -> FetchClient<'_> {
    FetchClient { waiter: &cx.connection.fetch_waiter, listener: &cx.connection.listener.name, waits }
}

/// The time until the wall clock reaches the next multiple of `wait_ms`. The idle fetches that a broker serves, and those that it sends,
/// then end together and share their wake-ups.
fn aligned_wait(now: Ms, wait_ms: i32) -> Duration {
    let period = Ms::from(wait_ms.max(1));
    Duration::from_millis((period - now.rem_euclid(period)).unsigned_abs())
}

/// Lets whoever is ready to append do so before a follower is answered: an answer costs both brokers as much with one batch as with many.
/// In the first turn those run who are ready, and it is seen which requests have arrived; in the second these run.
async fn let_others_append() {
    for _ in 0..2 {
        tokio::task::yield_now().await;
    }
}

/// A fetch that waits. Given up before its time, it leaves nothing at the partitions: many clients may go away from
/// partitions where nothing ever happens.
struct Parked {
    cx: RequestContext,
    pass: FetchPlan,
    is_over: bool,
}

impl Parked {
    fn new(cx: RequestContext, pass: FetchPlan) -> Parked {
        if let Some((node, _)) = pass.follower {
            cx.broker.replicas.follower_waits().add(node, &cx.connection.fetch_waiter);
        }
        Parked { cx, pass, is_over: false }
    }

    /// Takes `reads` by value, so that they are stored in this future and not in that of every waiting fetch.
    async fn read_cold(&mut self, mut reads: FetchReads, waits: bool) -> FetchReads {
        self.pass.read_cold(client(&self.cx, waits), &mut reads).await;
        reads
    }

    /// The response, with the remote reads that are about to finish.
    async fn finish(&mut self, plan: &Plan, mut reads: FetchReads) -> Response {
        self.pass.read_remote(client(&self.cx, false), &mut reads).await;
        self.is_over = true;
        answer(&self.cx, plan, &self.pass, reads)
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        if self.pass.follower.is_some() {
            self.cx.broker.replicas.follower_waits().remove(&self.cx.connection.fetch_waiter);
        }
        if self.is_over {
            return;
        }
        for partition in self.pass.targets.iter().filter_map(|target| target.found.as_ref().ok()) {
            partition.forget_waiter(&self.cx.connection.fetch_waiter);
        }
    }
}

/// Leaves out what is named again, as Kafka does. With each reading a consumer of committed records may get a long list of
/// aborted transactions, and a request may name one partition a hundred thousand times.
fn each_once(mut targets: Vec<FetchTarget>) -> Vec<FetchTarget> {
    if targets.len() > 1 {
        let mut seen = FastSet::default();
        let found = |target: &FetchTarget| target.found.as_ref().ok().map(Arc::as_ptr);
        targets.retain(|target| found(target).is_none_or(|partition| seen.insert(partition)));
    }
    targets
}

/// What the request wants, by itself or as part of its session.
fn plan_fetch(cx: &RequestContext, request: &FetchRequest) -> Result<(Plan, FetchPlan), ErrorCode> {
    let by_id = cx.version >= TOPIC_ID_FROM;
    let key = |name: &str, id: uuid::Uuid, partition| FetchKey {
        topic: (!by_id).then(|| Arc::from(name)),
        topic_id: if by_id { TopicId(id) } else { TopicId::NIL },
        partition,
    };
    let added = request.topics.iter().flat_map(|topic| {
        let topic_key = key(&topic.topic, topic.topic_id, 0);
        topic.partitions.iter().map(move |p| {
            let wanted = Wanted {
                fetch_offset: p.fetch_offset,
                log_start_offset: p.log_start_offset,
                max_bytes: p.partition_max_bytes,
                current_leader_epoch: p.current_leader_epoch,
                last_fetched_epoch: p.last_fetched_epoch,
                synced_end_offset: synced_end_offset(&p.unknown_tagged_fields),
            };
            (FetchKey { partition: p.partition, ..topic_key.clone() }, wanted)
        })
    });
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|&p| key(&topic.topic, topic.topic_id, p)));
    let now = cx.broker.clock.now();
    let bytes_max = bytes_max(cx, request);
    let (id, epoch) = (request.session_id, request.session_epoch);
    let mut sessions = cx.broker.fetch_sessions.of(id).lock();
    let follower = follower(cx.version, request);
    let fetcher = Fetcher { uses_topic_ids: by_id, is_follower: follower.is_some() };
    // A session of another principal is treated as one that does not exist.
    let is_foreign = |session: &mut Session| session.is_foreign_to(cx.principal().text(), fetcher);
    let id = if cx.has_authorizer() && sessions.get_mut(id).is_some_and(is_foreign) { 0 } else { id };
    // The offset is read before authorization, so that an ACL change in between causes another full pass.
    let metadata_offset =
        if follower.is_none() { fetch_targets::metadata_offset_under_lease(cx) } else { None };
    if let Some(news) = sessions.get_mut(id).and_then(|session| session.news()) {
        let mut resolver = TargetResolver::new(cx, false);
        let partitions = forgotten.clone().filter_map(|key| resolver.find(&key).ok());
        partitions.for_each(|partition| partition.forgotten_by(news));
    }
    let plan = sessions.plan(id, epoch, fetcher, added.clone(), forgotten, now);
    let mut pass = FetchPlan {
        targets: Vec::new(),
        bytes_max,
        isolation: Isolation::from_level(request.isolation_level),
        follower,
        from_any_replica: cx.version >= RACK_FROM,
        rack: (follower.is_none() && cx.broker.config.rack_aware_reads && !request.rack_id.is_empty())
            .then(|| request.rack_id.to_string()),
        news: None,
        session: None,
        metadata_offset,
    };
    let session = match plan {
        Plan::Refused(error) => return Err(error),
        Plan::Sessionless => None,
        Plan::Full(id) => {
            if let Some(session) = sessions.get_mut(id).filter(|_| cx.has_authorizer()) {
                session.set_owner(Arc::clone(cx.principal().text()));
            }
            sessions.get_mut(id).filter(|session| session.news().is_some()).map(|session| (id, session))
        }
        Plan::Incremental(id) => Some((id, sessions.get_mut(id).ok_or(ErrorCode::FetchSessionIdNotFound)?)),
    };
    let waiter = &cx.connection.fetch_waiter;
    let (sequence, changed) = (waiter.next_fetch(), waiter.take_changed());
    let mut resolver = TargetResolver::new(cx, follower.is_none() && cx.has_authorizer());
    let Some((id, session)) = session else {
        drop(sessions);
        let targets = added.enumerate().map(|(slot, (key, wanted))| resolver.target(slot, key, wanted));
        pass.targets = each_once(targets.collect());
        return Ok((plan, pass));
    };
    pass.session = Some((id, session.next_epoch()));
    pass.news = session.news().cloned();
    if let Some(news) = &pass.news {
        pass.metadata_offset = None;
        let stirred = news.begin_round(cx.broker.replicas.now(), waiter);
        stirred.into_iter().for_each(|key| session.look_at(&fetch_targets::by_id(key)));
    } else {
        let conditions = metadata_offset.map(|metadata_offset| ReadConditions {
            connection: waiter.reader().0,
            metadata_offset,
            version: cx.version,
            isolation_level: request.isolation_level,
            rack: pass.rack.clone(),
        });
        session.check_conditions(conditions, sequence, now);
        changed.into_iter().for_each(|slot| session.mark_due(slot));
    }
    pass.targets =
        session.due().map(|(slot, key, wanted)| resolver.target(slot, key.clone(), *wanted)).collect();
    Ok((plan, pass))
}

/// The response to a client that fetches as a node without CLUSTER_ACTION. No partition and no session is touched.
fn not_a_node(cx: &RequestContext, request: &FetchRequest) -> Response {
    let failed = |error| fetch_response::encode(cx, error, 0, Vec::new(), &[]);
    let (request_error, partition_error) = match cx.connection.listener.is_controller {
        // Kafka repeats a request's error for each partition only in the versions without topic ids.
        true if cx.version >= TOPIC_ID_FROM => return failed(ErrorCode::ClusterAuthorizationFailed),
        true => (ErrorCode::ClusterAuthorizationFailed, ErrorCode::ClusterAuthorizationFailed),
        // An incremental fetch may name no partition. The full fetch that follows this error gets the denial.
        false if request.session_epoch > 0 => return failed(ErrorCode::FetchSessionIdNotFound),
        false => (ErrorCode::None, ErrorCode::TopicAuthorizationFailed),
    };
    let topics = request.topics.iter().map(|topic| TopicAnswer {
        topic: &topic.topic,
        topic_id: TopicId(topic.topic_id),
        partitions: topic
            .partitions
            .iter()
            .map(|p| (p.partition, PartitionRead::failed(partition_error)))
            .collect(),
    });
    fetch_response::encode(cx, request_error, 0, topics.collect(), &[])
}

/// The most bytes of records that the answer may have, but for a first batch that is larger.
fn bytes_max(cx: &RequestContext, request: &FetchRequest) -> u32 {
    let allowed = (request.max_bytes.max(0) as usize).min(cx.broker.config.fetch_max_bytes) as u32;
    allowed.min(cx.fetch_quota_bytes_max())
}

/// Who leads a partition that this broker has no replica of, as the metadata have it, so that the client goes on there at once (KIP-951).
fn leader_elsewhere(cx: &RequestContext, key: &FetchKey, error: ErrorCode) -> Option<(NodeId, LeaderEpoch)> {
    if error != ErrorCode::NotLeaderOrFollower {
        return None;
    }
    let image = cx.broker.image();
    let partition = image.topics().get_by_id(key.topic_id)?.partition(key.partition)?;
    let is_other = partition.leader >= 0 && partition.leader != cx.broker.config.node_id;
    is_other.then_some((partition.leader, partition.leader_epoch))
}

/// Why a fetch is not looked at: a follower of another cluster.
fn refused(cx: &RequestContext, request: &FetchRequest) -> Option<ErrorCode> {
    let named = request.cluster_id.as_ref()?;
    (**named != *cx.broker.cluster_id).then_some(ErrorCode::InconsistentClusterId)
}

/// Who fetches, if it is a broker: consumers have no id, or a negative one.
fn follower(version: i16, request: &FetchRequest) -> Option<(NodeId, BrokerEpoch)> {
    let (node, broker_epoch) = if version >= REPLICA_STATE_FROM {
        (request.replica_state.replica_id.0, request.replica_state.replica_epoch)
    } else {
        (request.replica_id.0, -1)
    };
    (node >= 0).then_some((node, broker_epoch))
}

/// What of a follower's log is on its disk, if it says so.
fn synced_end_offset(tagged: &BTreeMap<i32, Bytes>) -> Option<Offset> {
    let field: &[u8] = tagged.get(&SYNCED_END_OFFSET_TAG)?;
    field.try_into().ok().map(Offset::from_be_bytes)
}

/// The answer, with what the plan leaves in it.
fn answer(cx: &RequestContext, plan: &Plan, pass: &FetchPlan, reads: FetchReads) -> Response {
    if !cx.admit_fetch(reads.bytes as u64) {
        fetch_outcome::attribute_throttle(cx, &pass.targets, &reads.reads);
        return throttled(cx, plan);
    }
    fetch_outcome::record(
        cx,
        pass.targets.iter().map(|target| target.found.as_deref().ok()).zip(&reads.reads),
    );
    let mut topics: Vec<TopicAnswer<'_>> = Vec::new();
    let mut leaders_differ = false;
    let (id, only_news) = match plan {
        Plan::Full(id) => (*id, false),
        Plan::Incremental(id) => (*id, true),
        Plan::Sessionless | Plan::Refused(_) => (0, false),
    };
    let mut sessions = (id != 0).then(|| cx.broker.fetch_sessions.of(id).lock());
    let mut session = sessions.as_mut().and_then(|sessions| sessions.get_mut(id));
    for (target, mut read) in pass.targets.iter().zip(reads.reads) {
        if read.error.is_err() && pass.follower.is_none() {
            fetch_outcome::record_failure(cx, target, read.error);
        }
        if let Err(error) = target.found {
            read.current_leader = leader_elsewhere(cx, &target.key, error);
        }
        if let Some(session) = &mut session {
            // A superseded fetch must not hide a partition from its successor.
            let is_idle = read.is_quiet && pass.session == Some((id, session.next_epoch()));
            let is_news = session.record_result(target.slot, &target.key, &told(&read), is_idle);
            if only_news && !is_news {
                continue;
            }
        }
        leaders_differ |= read.current_leader.is_some();
        let key = &target.key;
        let topic = key.topic.as_deref().unwrap_or_default();
        match topics.last_mut() {
            Some(last) if last.topic_id == key.topic_id && last.topic == topic => {
                last.partitions.push((key.partition, read));
            }
            _ => topics.push(TopicAnswer {
                topic,
                topic_id: key.topic_id,
                partitions: vec![(key.partition, read)],
            }),
        }
    }
    drop(sessions);
    let endpoints = if leaders_differ { node_endpoints(cx, &topics) } else { Vec::new() };
    fetch_response::encode(cx, ErrorCode::None, id, topics, &endpoints)
}

/// The empty response to a throttled fetch. An existing session records nothing as sent. A new one is dropped, because clients start
/// over after an empty full response.
fn throttled(cx: &RequestContext, plan: &Plan) -> Response {
    let session_id = match *plan {
        Plan::Incremental(id) => id,
        Plan::Full(id) => {
            cx.broker.fetch_sessions.of(id).lock().remove(id);
            0
        }
        Plan::Sessionless | Plan::Refused(_) => 0,
    };
    fetch_response::encode(cx, ErrorCode::None, session_id, Vec::new(), &[])
}

fn told(read: &PartitionRead) -> Told {
    Told {
        high_watermark: read.high_watermark,
        log_start_offset: read.log_start_offset,
        record_bytes: u64::from(read.records_len()),
        has_news: read.is_urgent(),
    }
}

/// Where the leaders can be reached that the answer names (KIP-951).
fn node_endpoints(cx: &RequestContext, topics: &[TopicAnswer<'_>]) -> Vec<NodeEndpoint> {
    let leaders = topics.iter().flat_map(|t| &t.partitions).filter_map(|(_, read)| read.current_leader);
    let mut ids: Vec<_> = leaders.map(|(id, _epoch)| id).collect();
    ids.sort_unstable();
    ids.dedup();
    let image = cx.broker.image();
    let mut endpoints = Vec::new();
    for id in ids {
        let Some(broker) = image.brokers().get(id) else { continue };
        let Some(endpoint) = broker.endpoint(&cx.connection.listener.name) else { continue };
        endpoints.push(NodeEndpoint {
            id,
            host: Bytes::copy_from_slice(endpoint.host.as_bytes()),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_ref().map(|rack| Bytes::copy_from_slice(rack.as_bytes())),
        });
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::leader_messages::fetch_request;
    use crate::replica::{FetchedFrom, FollowerFetchRequest};

    #[test]
    fn idle_waits_end_together_and_never_exceed_the_requested_one() {
        let ends = [1000, 1001, 1499, 1500].map(|now| now + aligned_wait(now, 500).as_millis() as Ms);
        assert_eq!(ends, [1500, 1500, 1500, 2000]);
    }

    #[test]
    fn followers_are_told_from_consumers() {
        let from = FetchedFrom {
            topic_id: TopicId::NIL,
            partition: 0,
            offset: 9,
            last_fetched_epoch: 2,
            leader_epoch: 3,
            log_start: 1,
            synced: 7,
            bytes_max: 100,
        };
        let request = FollowerFetchRequest {
            session_id: 0,
            session_epoch: 0,
            wait_ms_max: 500,
            bytes_min: 1,
            bytes_max: 1000,
            partitions: vec![from],
            forgotten: Vec::new(),
        };
        let request = fetch_request(2, 77, &request);
        assert_eq!(follower(18, &request), Some((2, 77)));
        assert_eq!(follower(18, &FetchRequest::default()), None);
        assert_eq!(follower(14, &FetchRequest::default().with_replica_id(5.into())), Some((5, -1)));
        let mut tagged = request.topics[0].partitions[0].unknown_tagged_fields.clone();
        assert_eq!(synced_end_offset(&tagged), Some(7));
        tagged.insert(SYNCED_END_OFFSET_TAG, Bytes::from_static(b"short"));
        assert_eq!(synced_end_offset(&tagged), None, "what it is not does not count");
        assert_eq!(synced_end_offset(&BTreeMap::new()), None);
    }
}
