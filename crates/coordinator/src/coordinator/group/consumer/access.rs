//! The principals on whose behalf regular expressions are resolved.
//!
//! All subscribers of an expression share one list of topics. As in Kafka, it holds those that the subscriber whose heartbeat
//! started the resolution may describe. Unlike in Kafka, a member never resolves an expression that it does not subscribe to.
//! Principals are not stored in the log. A new coordinator learns them from heartbeats, and leaves an expression as it was
//! resolved until one of its subscribers has sent a heartbeat.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use super::state::ConsumerGroup;
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::state::GroupId;
use crate::security::Principal;

/// The inputs of an ACL decision that belong to the client: its principal and its address.
type Client = (Principal, IpAddr);

/// It only reads, so a panic leaves nothing half changed, and the shard's public state types stay unwind safe.
type MayDescribe = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Decides which topics one client may describe, by the ACLs at the time of the call.
#[derive(Clone)]
pub struct TopicAccess {
    client: Client,
    may_describe: Arc<AssertUnwindSafe<MayDescribe>>,
}

impl TopicAccess {
    pub fn new(client: Client, may_describe: impl Fn(&str) -> bool + Send + Sync + 'static) -> TopicAccess {
        TopicAccess { client, may_describe: Arc::new(AssertUnwindSafe(Box::new(may_describe))) }
    }

    pub(super) fn may_describe(&self, topic: &str) -> bool {
        (self.may_describe.0)(topic)
    }
}

impl fmt::Debug for TopicAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client.fmt(f)
    }
}

/// The members of a shard's groups that subscribe by expression. It stays empty without an authorizer.
#[derive(Default, Debug)]
pub(in super::super) struct Subscribers {
    /// The sender of the latest JoinGroup or ConsumerGroupHeartbeat. Only these requests start a resolution, so `None` during
    /// a resolution means that there is no authorizer.
    sender: Option<TopicAccess>,
    groups: BTreeMap<GroupId, GroupSubscribers>,
}

#[derive(Default, Debug)]
struct GroupSubscribers {
    members: BTreeMap<MemberId, (Arc<str>, TopicAccess)>,
    /// True if a member left or an expression got its first known subscriber since the last resolution started.
    has_changed: bool,
}

impl Subscribers {
    pub(in super::super) fn set_sender(&mut self, sender: TopicAccess) {
        self.sender = Some(sender);
    }

    /// Records that the current request is a successful heartbeat of `member`, which now subscribes to `regex`.
    pub(super) fn heartbeat(&mut self, group: &GroupId, member: &MemberId, regex: Option<&Arc<str>>) {
        let Some(sender) = &self.sender else { return };
        let Some(regex) = regex else { return self.remove_member(group, member) };
        let group = self.groups.entry(group.clone()).or_default();
        let known = group.members.get(member);
        if known.is_none_or(|(known, access)| known != regex || access.client != sender.client) {
            group.has_changed |= group.members.values().all(|(known, _)| known != regex);
            group.members.insert(member.clone(), (regex.clone(), sender.clone()));
        }
    }

    pub(super) fn remove_member(&mut self, group: &str, member: &str) {
        if let Some(group) = self.groups.get_mut(group) {
            group.has_changed |= group.members.remove(member).is_some();
        }
    }

    pub(super) fn remove_group(&mut self, group: &str) {
        self.groups.remove(group);
    }

    /// True if the group's expressions were resolved for other subscribers than it has now.
    pub(super) fn have_changed(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(|group| group.has_changed)
    }

    /// Returns the expressions that can be resolved now, each with the client that must be allowed to describe a match.
    pub(super) fn start_resolution(
        &mut self,
        id: &str,
        group: &ConsumerGroup,
    ) -> Vec<(Arc<str>, Option<TopicAccess>)> {
        let Some(sender) = &self.sender else {
            return group.regex_subscribers().keys().map(|regex| (regex.clone(), None)).collect();
        };
        let Some(known) = self.groups.get_mut(id) else { return Vec::new() };
        known.has_changed = false;
        // A heartbeat whose records could not be appended leaves an entry that the group does not confirm.
        known.members.retain(|id, (regex, _)| {
            group.member(id).is_some_and(|member| member.subscription.regex.as_ref() == Some(regex))
        });
        let mut chosen: BTreeMap<&Arc<str>, &TopicAccess> = BTreeMap::new();
        for (regex, access) in known.members.values() {
            if access.client == sender.client || !chosen.contains_key(regex) {
                chosen.insert(regex, access);
            }
        }
        chosen.into_iter().map(|(regex, access)| (regex.clone(), Some(access.clone()))).collect()
    }
}
