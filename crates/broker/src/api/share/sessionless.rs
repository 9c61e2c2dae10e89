//! The leader's part of [requests without a share session](crate::schema::sessionless_share).

use std::sync::Arc;

use super::MEMBER_ID_UNITS_MAX;
use super::acks::Acks;
use crate::api::RequestContext;
use crate::coordinator::share::ShareKey;
use crate::schema::message_text::http_holder;
use crate::schema::sessionless_share::{SESSIONLESS_EPOCH, SESSIONLESS_JOIN_EPOCH};
use crate::share_partition::session::{INITIAL_EPOCH, SessionKey};
use crate::types::ErrorCode;

pub(super) fn applies(cx: &RequestContext, epoch: i32) -> bool {
    [SESSIONLESS_EPOCH, SESSIONLESS_JOIN_EPOCH].contains(&epoch) && cx.connection.is_console_user
}

/// The name under which the records are locked. It is longer than any member id, so a share consumer cannot claim it.
pub(super) fn holder(cx: &RequestContext, member: &str) -> Arc<str> {
    http_holder(member, MEMBER_ID_UNITS_MAX, &cx.principal()).into()
}

/// Keeps the group's share partitions loaded until the last connection that has fetched from them closes. The session holds no records.
pub(super) fn keep_loaded(cx: &RequestContext, group: &Arc<str>) -> Result<(), ErrorCode> {
    let (key, connection): (SessionKey, _) = ((Arc::clone(group), "".into()), &cx.connection.fetch_waiter);
    cx.broker.share.sessions().lock().fetch(&key, INITIAL_EPOCH, &[], &[], false, connection).map(drop)
}

/// Fails the acknowledgements of records below the start offset. A member gets success for them, although another delivery may have
/// settled them. A broker that does not lead the partition must not claim that a lock is lost.
pub(super) fn check_unsettled(
    cx: &RequestContext,
    group: &Arc<str>,
    ((topic, partition), batches): Acks,
) -> Acks {
    let checked = batches.and_then(|batches| {
        let replicas = cx.broker.replicas.topic_by_id(topic);
        replicas
            .and_then(|it| it.partition(partition).ok()?.leader_epoch())
            .ok_or(ErrorCode::NotLeaderOrFollower)?;
        let share = cx.broker.share.get(&ShareKey { group: Arc::clone(group), topic, partition });
        let start = share.and_then(|it| it.start_offset()).ok_or(ErrorCode::InvalidRecordState)?;
        if batches.iter().all(|it| it.first >= start) {
            Ok(batches)
        } else {
            Err(ErrorCode::InvalidRecordState)
        }
    });
    ((topic, partition), checked)
}
