//! One pass over some share groups: read them at the source, then here, then the local log bounds, and write what differs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::plan::Facts;
use super::source::{self, SourceShareGroup};
use crate::admin::{AdminClient, AdminError};
use crate::coordinator::group::mirror::rpc::{
    ByPartition, LocalShareGroup, LocalShareOffset, ShareCall, ShareWrite,
};
use crate::mirror::groups::brokers::LocalBrokers;
use crate::mirror::groups::plan::get;
use crate::schema::mirror::{BrokerChange, GroupLocation, GroupStatus, TopicState, TopicVersion};
use crate::types::{CollectBTree, ErrorCode, NodeId, Offset, TopicId};

const SETTINGS_INTERVAL: Duration = Duration::from_secs(3);
/// The source logs each denied request.
const SETTINGS_RETRY_INTERVAL: Duration = Duration::from_secs(20);
const OWN_GROUP: &str =
    "this cluster has its own share group of that name. To copy the source's offsets, delete the group here";
const IN_BOTH: &str = "it has members in both clusters, which get the same records";

/// What the sync remembers of a group from round to round.
#[derive(Clone, Default)]
pub(super) struct Tracked {
    /// `None` if the group reads no copy.
    pub(super) status: Option<GroupStatus>,
    /// The local topics whose copies it reads at the source.
    pub(super) originals: Vec<String>,
    /// Why its offsets cannot be copied until an operator acts.
    pub(super) obstacle: Option<String>,
    /// Why the last round failed, and since when rounds have failed.
    pub(super) failure: Option<(String, Instant)>,
    pub(super) settings_error: Option<String>,
    settings_due: Option<Instant>,
    targets: ByPartition<Offset>,
}

impl Tracked {
    fn fail(&mut self, why: String, since: Option<Instant>) {
        self.failure = Some((why, since.unwrap_or_else(Instant::now)));
    }
}

/// A local topic that the source's group reads.
struct Link<'a> {
    id: TopicId,
    name: &'a str,
    /// `None` if the local topic is the original, and the source has the copy.
    copy: Option<(TopicVersion, TopicState)>,
}

struct Group<'a> {
    name: &'a str,
    source: &'a SourceShareGroup,
    links: Vec<Link<'a>>,
}

pub(super) struct Round<'a> {
    pub(super) brokers: LocalBrokers<'a>,
    pub(super) client: &'a AdminClient,
    pub(super) listed: &'a BTreeMap<String, NodeId>,
    /// The last round of a promotion also reads the settings that are not due.
    pub(super) is_final: bool,
}

impl Round<'_> {
    /// Updates `all`, and removes the groups that the source no longer has.
    pub(super) async fn run(&self, all: &mut BTreeMap<String, Tracked>) {
        let names = Vec::from_iter(all.keys().cloned());
        let failing: BTreeMap<String, Instant> = all
            .iter_mut()
            .filter_map(|(name, it)| Some((name.clone(), it.failure.take()?.1)))
            .collect_btree();
        let there = source::read(self.client, &names, self.listed).await;
        let (mut groups, mut deleted, mut failures) = (Vec::new(), Vec::new(), Vec::new());
        for (name, read) in &there {
            let tracked = all.entry(name.clone()).or_default();
            match read.as_ref().map_err(AdminError::clone).and_then(|it| self.group(name, it)) {
                Ok(group) if group.source.offsets.topics.is_empty() => deleted.push(name),
                Ok(group) if group.links.is_empty() => *tracked = Tracked::default(),
                Ok(group) => groups.push(group),
                Err(error) if is_permanent(&error) => {
                    tracked.obstacle = Some(format!("it cannot be read at the source: {error}"));
                }
                Err(error) => {
                    failures.push((name.clone(), format!("it cannot be read at the source: {error}")))
                }
            }
        }
        failures.extend(self.copy(groups, all).await);
        for (name, why) in failures {
            all.entry(name.clone()).or_default().fail(why, failing.get(&name).copied());
        }
        deleted.iter().for_each(|name| _ = all.remove(*name));
        deleted.retain(|name| self.is_recorded(name));
        if !deleted.is_empty() {
            // The next round finds the records that are left.
            let change =
                BrokerChange::ShareGroups(deleted.into_iter().map(|it| (it.clone(), None)).collect());
            _ = self.brokers.context.alter(self.brokers.mirror, change).await;
        }
    }

    fn is_recorded(&self, name: &str) -> bool {
        self.brokers.image.mirrored_share_group(self.brokers.mirror, name).is_some()
    }

    fn has_followed_us(&self, group: &Group<'_>) -> bool {
        group.source.offsets.origins.followed_clusters.contains(&*self.brokers.context.cluster.id)
    }

    /// The topic ids tell a topic from one that only has its name.
    fn group<'a>(&self, name: &'a str, source: &'a SourceShareGroup) -> Result<Group<'a>, AdminError> {
        let (image, mut links) = (self.brokers.image, Vec::new());
        for (topic, found) in &source.offsets.topics {
            let Some(id) = image.topics().get(topic).map(|it| it.id) else { continue };
            let copy = match image.mirror_copy(id) {
                Some(it)
                    if it.mirror == self.brokers.mirror && it.source_id.is_none_or(|it| it == found.id) =>
                {
                    Some((it.version(), it.state))
                }
                None if source.offsets.origins.used_copies.get(topic) == Some(&id) => None,
                _ => continue,
            };
            if let Some(code) = found.error {
                return Err(AdminError::Other(format!("it returns {} for a partition", code.name())));
            }
            links.push(Link { id, name: topic, copy });
        }
        Ok(Group { name, source, links })
    }

    /// Returns the failures.
    async fn copy(
        &self,
        groups: Vec<Group<'_>>,
        all: &mut BTreeMap<String, Tracked>,
    ) -> Vec<(String, String)> {
        let ids = |group: &Group<'_>| Vec::from_iter(group.links.iter().map(|it| it.id));
        let calls = groups.iter().map(|it| (it.name.to_owned(), ShareCall::Describe(ids(it)))).collect();
        let (here, mut failures) = self.brokers.call_share_groups(calls).await;
        let topics: BTreeSet<TopicId> = groups.iter().flat_map(ids).collect_btree();
        let bounds = self.brokers.bounds(topics).await.bounds;
        let (mut followers, mut writes, mut targets) = (Vec::new(), Vec::new(), Vec::new());
        for group in &groups {
            let (tracked, local) = (all.entry(group.name.to_owned()).or_default(), here.get(group.name));
            tracked.status = status(group, local);
            let originals = group.links.iter().filter(|it| it.copy.is_none());
            tracked.originals = originals.map(|it| it.name.to_owned()).collect();
            let Some(local) = local else { continue };
            tracked.obstacle =
                local.obstacle.clone().or(self.is_own(group, local).then(|| OWN_GROUP.to_owned()));
            if tracked.obstacle.is_some() {
                continue;
            }
            let plan = self.plan(group, local, &bounds, &tracked.targets);
            tracked.status.iter_mut().for_each(|it| it.clamped_partitions = plan.clamped);
            if !plan.is_complete {
                failures
                    .insert(group.name.to_owned(), "a partition has no leader in this cluster".to_owned());
            }
            if !plan.write.offsets.is_empty() {
                writes.push((group.name.to_owned(), ShareCall::Write(plan.write)));
            }
            followers.push(group.name);
            targets.push(plan.targets);
        }
        // The record comes first. Without it, a group whose members start here would count as this cluster's own.
        self.copy_settings(&followers, all).await;
        let (_, rejected) = self.brokers.call_share_groups(writes).await;
        for (name, targets) in followers.into_iter().zip(targets).filter(|it| !rejected.contains_key(it.0)) {
            all.entry(name.to_owned()).or_default().targets = targets;
        }
        failures.into_iter().chain(rejected).collect()
    }

    /// A group that was in use here before either group followed the other may only share its name with the source's.
    fn is_own(&self, group: &Group<'_>, local: &LocalShareGroup) -> bool {
        let is_used = |link: &Link<'_>| {
            let mut offsets = local.offsets.get(&link.id).into_iter().flat_map(|it| it.values());
            offsets.any(|it| it.is_used || link.copy.is_none())
        };
        !self.is_recorded(group.name) && !self.has_followed_us(group) && group.links.iter().any(is_used)
    }

    fn plan(
        &self,
        group: &Group<'_>,
        local: &LocalShareGroup,
        bounds: &ByPartition<(Offset, Offset)>,
        previous: &ByPartition<Offset>,
    ) -> Plan {
        let mut plan =
            Plan { write: ShareWrite::default(), targets: previous.clone(), clamped: 0, is_complete: true };
        plan.targets.retain(|id, _| group.links.iter().any(|it| it.id == *id));
        // The source may have another log by now, which only copying would notice.
        for link in group.links.iter().filter(|it| it.copy.is_none_or(|it| it.1.is_copying())) {
            let Some(topic) = self.brokers.image.topics().get_by_id(link.id) else { continue };
            let has_source_members = group.source.member_count(&[link.name]) > 0;
            // After a failback, the source's group has continued from the local offsets, so higher ones count as progress.
            let initial = (link.copy.is_some() && self.has_followed_us(group)).then_some(-1);
            plan.write.topics.extend(link.copy.map(|it| it.0));
            for (index, _) in topic.iter() {
                let Some(&bounds) = get(bounds, link.id, index) else {
                    plan.is_complete = false;
                    continue;
                };
                let stored = get(&local.offsets, link.id, index);
                let facts = Facts {
                    // On an original, the leader epoch does not show whether members have fetched.
                    local: stored
                        .map(|it| LocalShareOffset { is_used: it.is_used || link.copy.is_none(), ..*it }),
                    has_local_members: local.subscribed.contains(&link.id),
                    source: group.source.offsets.topics[link.name].starts.get(&index).copied(),
                    has_source_members,
                    previous: get(previous, link.id, index).copied().or(initial),
                    bounds,
                };
                plan.clamped += u32::from(facts.source > facts.target());
                plan.targets.entry(link.id).or_default().extend(facts.target().map(|it| (index, it)));
                if let Some(offset) = facts.decide() {
                    plan.write.offsets.entry(link.id).or_default().insert(index, offset);
                }
            }
        }
        plan
    }

    /// Also records that the groups follow the source. A failure holds up neither their offsets nor a promotion.
    async fn copy_settings(&self, names: &[&str], all: &mut BTreeMap<String, Tracked>) {
        let (LocalBrokers { context, mirror, image }, now) = (&self.brokers, Instant::now());
        let is_due = |name: &&&str| self.is_final || all[**name].settings_due.is_none_or(|at| at <= now);
        let due: Vec<String> = names.iter().filter(is_due).map(|it| (*it).to_owned()).collect();
        let (mut changes, mut errors) = (Vec::new(), BTreeMap::new());
        for (name, read) in due.iter().zip(source::settings(self.client, &due).await) {
            let copied = image.mirrored_share_group(mirror, name);
            let wanted = read.unwrap_or_else(|why| {
                errors.insert(name.clone(), why);
                copied.clone().unwrap_or_default()
            });
            if copied.as_ref() != Some(&wanted) {
                changes.push((name.clone(), Some(wanted)));
            }
        }
        let changed = Vec::from_iter(changes.iter().map(|it| it.0.clone()));
        let unreadable: BTreeSet<String> = errors.keys().cloned().collect_btree();
        if !changes.is_empty() {
            match context.alter(mirror, BrokerChange::ShareGroups(changes)).await {
                Ok(result) => errors.extend(result.rejected),
                Err(why) => errors.extend(changed.into_iter().map(|name| (name, why.clone()))),
            }
        }
        for name in due {
            let interval =
                if unreadable.contains(&name) { SETTINGS_RETRY_INTERVAL } else { SETTINGS_INTERVAL };
            let error = errors.remove(&name).map(|why| format!("its settings are not all copied: {why}"));
            let tracked = all.entry(name).or_default();
            (tracked.settings_error, tracked.settings_due) = (error, Some(now + interval));
        }
    }
}

struct Plan {
    write: ShareWrite,
    targets: ByPartition<Offset>,
    clamped: u32,
    /// False if the bounds of a partition are unknown.
    is_complete: bool,
}

fn is_permanent(error: &AdminError) -> bool {
    error.is_denial() || matches!(error, AdminError::Kafka(it) if it.code == ErrorCode::UnsupportedVersion)
}

fn status(group: &Group<'_>, local: Option<&LocalShareGroup>) -> Option<GroupStatus> {
    let copies = Vec::from_iter(group.links.iter().filter(|it| it.copy.is_some()));
    let topics = Vec::from_iter(copies.iter().map(|it| it.name));
    let source_members = u32::try_from(group.source.member_count(&topics)).unwrap_or(u32::MAX);
    let is_active = local.is_some_and(|local| copies.iter().any(|it| local.subscribed.contains(&it.id)));
    let differs = |link: &&Link<'_>| {
        let mut offsets = local.and_then(|it| it.offsets.get(&link.id)).into_iter().flatten();
        let starts = &group.source.offsets.topics[link.name].starts;
        offsets.any(|(index, it)| it.is_used && starts.get(index) != Some(&it.start))
    };
    let is_local = is_active || (source_members == 0 && copies.iter().any(differs));
    (!topics.is_empty()).then(|| GroupStatus {
        group: group.name.to_owned(),
        location: if is_local { GroupLocation::Local } else { GroupLocation::Source },
        topics: topics.iter().map(|it| (*it).to_owned()).collect(),
        source_members,
        local_members: local.filter(|_| is_active).map_or(0, |it| it.members),
        clamped_partitions: 0,
        unmoved_partitions: BTreeMap::new(),
        error: (is_active && source_members > 0).then(|| IN_BOTH.to_owned()),
    })
}
