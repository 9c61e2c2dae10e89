//! Keeps this broker a member of the share groups whose records it hands out over HTTP.
//!
//! A member makes the coordinator create the group and its share partitions. It also shows operators that the queue has workers, and
//! keeps them from resetting its offsets meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::RestServer;
use super::call::Call;
use super::error::RestError;
use super::limits::Quota;
use super::render::SchemaOutage;
use crate::admin::AdminError;
use crate::admin::proxy::Membership;
use crate::config::property::Value;
use crate::metadata::ConfigResource;
use crate::types::{ErrorCode, NodeId};

const MEMBERSHIPS_MAX: usize = 1000;
/// The group's offsets cannot be reset until the member has left.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// A member that does not leave is removed when its session expires.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The coordinator may have removed the member for a while, during which the group's offsets could be reset.
const STATE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The principal, the group and the topic.
type MemberKey = (Arc<str>, Arc<str>, Arc<str>);

#[derive(Default)]
pub(super) struct Memberships(Mutex<BTreeMap<MemberKey, Arc<Member>>>);

#[derive(Clone)]
enum Status {
    /// With the error of the last attempt.
    Joining(Option<RestError>),
    Joined,
    Failed(RestError),
}

pub(super) struct Member {
    status: watch::Sender<Status>,
    /// The requests in progress, and when the member may leave if there are none.
    uses: Mutex<(usize, Instant)>,
    /// When each leader last checked its state of the group.
    checked_at: Mutex<BTreeMap<NodeId, Instant>>,
    /// Only the request that has waited longest is woken by a new record.
    pub(super) first_in_line: Semaphore,
    pub(super) schema_outage: SchemaOutage,
}

/// Keeps the member in its group.
pub(super) struct MemberUse(pub(super) Arc<Member>);

impl Drop for MemberUse {
    fn drop(&mut self) {
        let mut uses = self.0.uses.lock();
        *uses = (uses.0 - 1, uses.1.max(Instant::now() + IDLE_TIME_MAX));
    }
}

impl Member {
    pub(super) fn is_check_due(&self, leader: NodeId) -> bool {
        self.checked_at.lock().get(&leader).is_none_or(|at| at.elapsed() >= STATE_CHECK_INTERVAL)
    }

    pub(super) fn note_check(&self, leader: NodeId) {
        self.checked_at.lock().insert(leader, Instant::now());
    }
}

/// Keeps the broker a member while a lock lasts that begins now: a worker sends no request during its job.
pub(super) fn stay_for_lock(call: &Call, group: &str, topic: &str) {
    let key = (Arc::clone(call.user.principal.text()), group.into(), topic.into());
    let (Ok(member), broker) = (find_or_start(call, key), &call.server.backend.broker) else { return };
    let own = broker.image().configs().props(&ConfigResource::group(group));
    if let Value::Number(ms) = broker.layers.load().group_value(&own, "share.record.lock.duration.ms") {
        let mut uses = member.0.uses.lock();
        uses.1 = uses.1.max(Instant::now() + Duration::from_millis(ms.unsigned_abs()));
    }
}

/// Returns once the broker is a member for this user. If the coordinator fails later, records are still handed out.
pub(super) async fn join(
    call: &Call,
    group: &Arc<str>,
    topic: &Arc<str>,
    deadline: Instant,
) -> Result<MemberUse, RestError> {
    let member =
        find_or_start(call, (Arc::clone(call.user.principal.text()), Arc::clone(group), Arc::clone(topic)))?;
    let mut status = member.0.status.subscribe();
    call.wait_until(deadline, async { drop(status.wait_for(|it| !matches!(it, Status::Joining(_))).await) })
        .await;
    match status.borrow().clone() {
        Status::Joined => Ok(member),
        Status::Failed(error) | Status::Joining(Some(error)) => Err(error),
        Status::Joining(None) => Err(RestError::unavailable(format!(
            "Share group {group} is not ready yet. Check `ottla explain group`"
        ))),
    }
}

fn find_or_start(call: &Call, key: MemberKey) -> Result<MemberUse, RestError> {
    let server = &call.server;
    let mut members = server.memberships.0.lock();
    if let Some(member) = members.get(&key) {
        member.uses.lock().0 += 1;
        return Ok(MemberUse(Arc::clone(member)));
    }
    let own = members.keys().filter(|it| it.0 == key.0).count();
    if members.len() >= MEMBERSHIPS_MAX || (call.owner.is_some() && own >= MEMBERSHIPS_MAX / 2) {
        return Err(RestError::unavailable(format!(
            "This broker serves its limit of {MEMBERSHIPS_MAX} queues, or half of that for this user"
        )));
    }
    let (status, uses) = (watch::Sender::new(Status::Joining(None)), Mutex::new((1, Instant::now())));
    let member = Arc::new(Member {
        status,
        uses,
        checked_at: Mutex::default(),
        first_in_line: Semaphore::new(1),
        schema_outage: SchemaOutage::default(),
    });
    members.insert(key.clone(), Arc::clone(&member));
    drop(members);
    let membership = call.unchecked_client(Quota::Other).membership(&server.env, &key.1, &key.2);
    server
        .env
        .tasks
        .spawn("REST share group member", run(Arc::clone(server), key, Arc::clone(&member), membership));
    Ok(MemberUse(member))
}

async fn run(server: Arc<RestServer>, key: MemberKey, member: Arc<Member>, mut membership: Membership) {
    let (_tracked, draining) = (server.drain.track(), server.drain.begun.token());
    loop {
        let (result, mut interval) = (Box::pin(membership.renew()).await, RETRY_INTERVAL);
        match result {
            Ok(true) => {
                member.status.send_replace(Status::Joined);
                interval = membership.heartbeat_interval.clamp(RETRY_INTERVAL, IDLE_TIME_MAX * 2);
            }
            Ok(false) => {}
            Err(error) if error.is_transient() => member.status.send_modify(|status| {
                if let Status::Joining(cause) = status {
                    *cause = Some(RestError::unavailable(error.to_string()));
                }
            }),
            Err(error) => {
                server.memberships.0.lock().remove(&key);
                member.status.send_replace(Status::Failed(explained(error, &key.1)));
                break;
            }
        }
        let (next_heartbeat, (_, leave_at)) = (Instant::now() + interval, *member.uses.lock());
        let wake_at = Some(leave_at)
            .filter(|at| *at > Instant::now())
            .map_or(next_heartbeat, |at| at.min(next_heartbeat));
        draining.run_until_cancelled(sleep_until(wake_at)).await;
        // A request finds the member under the same lock.
        let mut members = server.memberships.0.lock();
        let (requests, leave_at) = *member.uses.lock();
        if draining.is_cancelled() || (requests == 0 && Instant::now() >= leave_at) {
            members.remove(&key);
            break;
        }
    }
    _ = timeout(LEAVE_TIMEOUT, Box::pin(membership.leave())).await;
}

fn explained(error: AdminError, group: &str) -> RestError {
    match &error {
        AdminError::Kafka(it) if it.code == ErrorCode::GroupIdNotFound => RestError::new(
            RestError::NOT_A_SHARE_GROUP,
            format!("Group {group} exists, and is not a share group. Use another name"),
        ),
        _ => RestError::from(error).at(format_args!("Cannot join share group {group}")),
    }
}
