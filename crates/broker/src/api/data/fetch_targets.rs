//! Finds the partitions that a fetch reads, and updates that list when a waiting fetch is woken.

use std::sync::Arc;

use super::access::{authorized_topic, check_topic};
use crate::api::RequestContext;
use crate::replica::fetch_session::{FetchKey, Session, Wanted};
use crate::replica::{FetchPlan, FetchTarget, NextRead, Partition, TopicReplicas};
use crate::security::acl::Operation;
use crate::types::{ErrorCode, Offset, PartitionIndex, TopicId};

type TopicLookup = Result<Arc<TopicReplicas>, ErrorCode>;

/// Looks partitions up. Consecutive partitions of a topic share one lookup and one authorization.
pub(super) struct TargetResolver<'a> {
    cx: &'a RequestContext,
    authorizes: bool,
    last: Option<(FetchKey, TopicLookup)>,
}

impl<'a> TargetResolver<'a> {
    pub(super) fn new(cx: &'a RequestContext, authorizes: bool) -> Self {
        TargetResolver { cx, authorizes, last: None }
    }

    pub(super) fn target(&mut self, slot: usize, key: FetchKey, wanted: Wanted) -> FetchTarget {
        let found = self.find(&key);
        FetchTarget::new(slot, key, wanted, found)
    }

    pub(super) fn find(&mut self, key: &FetchKey) -> Result<Arc<Partition>, ErrorCode> {
        let same =
            self.last.take().filter(|(last, _)| last.topic_id == key.topic_id && last.topic == key.topic);
        let entry = same.unwrap_or_else(|| (key.clone(), self.topic(key)));
        let (_, topic) = self.last.insert(entry);
        topic.as_ref().map_err(|error| *error)?.partition(key.partition)
    }

    fn topic(&self, key: &FetchKey) -> TopicLookup {
        let replicas = &self.cx.broker.replicas;
        match &key.topic {
            Some(name) if self.authorizes => authorized_topic(self.cx, Operation::Read, name),
            Some(name) => replicas.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition),
            None => {
                let topic = replicas.topic_by_id(key.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
                if self.authorizes {
                    check_topic(self.cx, Operation::Read, &topic.name)?;
                }
                Ok(topic)
            }
        }
    }
}

pub(super) fn by_id((topic_id, partition): (TopicId, PartitionIndex)) -> FetchKey {
    FetchKey { topic_id, topic: None, partition }
}

/// The offset of the metadata image. `None` while the leader lease is expired: then each read has to check its partition's leadership.
pub(super) fn metadata_offset_under_lease(cx: &RequestContext) -> Option<Offset> {
    cx.broker.replicas.lease().check().is_ok().then(|| cx.broker.metadata.load().offset())
}

/// Prepares the next pass of a waiting fetch. Returns false if the fetch must stop waiting because it cannot find its idle partitions:
/// its session was closed, or has received a newer request.
pub(super) fn refresh(cx: &RequestContext, pass: &mut FetchPlan, has_timed_out: bool) -> bool {
    let current = pass.metadata_offset.and_then(|_| metadata_offset_under_lease(cx));
    let is_outdated = current != pass.metadata_offset;
    pass.metadata_offset = current.or(pass.metadata_offset);
    let is_full_pass = has_timed_out || is_outdated;
    let mut changed = cx.connection.fetch_waiter.take_changed();
    if let Some((id, next_epoch)) = pass.session {
        let mut sessions = cx.broker.fetch_sessions.of(id).lock();
        let Some(session) = sessions.get_mut(id).filter(|session| session.next_epoch() == next_epoch) else {
            pass.invalidate(|_| true);
            return false;
        };
        match &pass.news {
            Some(news) => {
                changed.extend(news.take().into_iter().filter_map(|key| session.slot_of(&by_id(key))))
            }
            None if is_full_pass => session.mark_all_due(),
            None => {}
        }
        changed.iter().for_each(|&slot| session.mark_due(slot));
        add_due(cx, pass, session);
    }
    changed.sort_unstable();
    pass.invalidate(|slot| is_full_pass || changed.binary_search(&slot).is_ok());
    true
}

/// Adds the partitions that have become due during the wait.
fn add_due(cx: &RequestContext, pass: &mut FetchPlan, session: &mut Session) {
    let is_consumer = pass.follower.is_none();
    let mut resolver = TargetResolver::new(cx, is_consumer && cx.has_authorizer());
    // The existing targets are in the session's order.
    let mut known = std::mem::take(&mut pass.targets).into_iter().peekable();
    let mut targets = Vec::with_capacity(session.due().len());
    for (slot, key, wanted, next) in session.due_reads().filter(|(.., next)| *next != NextRead::Paused) {
        targets.push(known.next_if(|target| target.slot == slot).unwrap_or_else(|| {
            let found = resolver.find(key).map_err(|error| match error {
                // This is the error of every partition that is deleted while a fetch waits for it.
                ErrorCode::UnknownTopicId if is_consumer => ErrorCode::UnknownTopicOrPartition,
                other => other,
            });
            let target = FetchTarget::new(slot, key.clone(), *wanted, found);
            if let NextRead::Ahead(next) = next { target.ahead(next) } else { target }
        }));
    }
    pass.targets = targets;
}
