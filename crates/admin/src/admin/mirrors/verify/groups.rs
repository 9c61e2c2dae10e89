//! Compares the committed offsets of groups.
//!
//! A group that works at the source is always ahead of its copy. So a local offset is right if the source had it, or passed it, at some
//! time during the check.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::{join, join_all};

use super::report::{Finding, FindingKind, is_denial};
use super::site::{OffsetQuery, Site};
use crate::admin::mirrors::{MirrorView, describe_one};
use crate::admin::requests::{GroupOffsets, OffsetFetch, listed_groups};
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::{ListGroupsRequest, OffsetFetchRequest};
use crate::schema::mirror::NameMatcher;
use crate::telemetry::text::counted;
use crate::types::{CollectBTree, NodeId, Offset, PartitionIndex, TopicId, TopicPartition};

const GROUPS_PER_REQUEST: usize = 100;
/// Bounds the offsets that are kept from one round to the next.
const MISMATCHES_MAX: usize = 200_000;

pub(in crate::admin::mirrors) struct ListedGroup {
    coordinator: NodeId,
    has_members: bool,
}

type Offsets = BTreeMap<TopicPartition, Offset>;
type UnmovedPartitions = BTreeMap<String, BTreeMap<TopicId, Vec<PartitionIndex>>>;

pub(super) struct GroupCheck<'a> {
    pub(super) client: &'a AdminClient,
    pub(super) view: &'a MirrorView,
    pub(super) source: &'a Site,
    pub(super) copy: &'a Site,
    pub(super) selected: &'a NameMatcher,
    /// The partition count of each topic to check.
    pub(super) topics: BTreeMap<&'a str, usize>,
    /// The groups that commit in this cluster, and so may be ahead of the source.
    pub(super) moved: BTreeSet<&'a str>,
}

/// An offset that has not been equal yet.
struct Mismatch {
    /// The lowest and the highest offset that the source has had.
    source: RangeInclusive<Offset>,
    local: Option<Offset>,
}

#[derive(Default)]
struct State {
    mismatches: BTreeMap<(String, TopicPartition), Mismatch>,
    /// The groups with offsets on the topics.
    readers: BTreeSet<String>,
    hidden: BTreeSet<String>,
    /// The source's error, by group.
    unreadable: BTreeMap<String, AdminError>,
    is_incomplete: bool,
}

impl GroupCheck<'_> {
    /// Returns the findings, and the groups that read the topics.
    pub(super) async fn run(&self, wait: Duration) -> (Vec<Finding>, BTreeSet<String>) {
        let (mut state, mut retries) = (State::default(), self.copy.retry());
        let (mut waiting, mut findings) = (None, Vec::new());
        loop {
            match Box::pin(self.round(&mut state, waiting.is_none())).await {
                Ok(()) => retries.restart(),
                Err(error) => match error.await_retry(&mut retries).await {
                    Ok(()) => continue,
                    Err(error) => {
                        return (vec![Finding::failed(None, "the group offsets", &error)], state.readers);
                    }
                },
            }
            if state.mismatches.is_empty()
                || !waiting.get_or_insert_with(|| self.copy.retry_for(wait)).pause().await
            {
                break;
            }
        }
        for ((group, partition), it) in state.mismatches {
            let local = it.local.map_or_else(|| "no offset".to_owned(), |it| format!("offset {it}"));
            let text =
                format!("group {group} has offset {} at the source, and {local} here", it.source.end());
            let (a, b) = (it.local.unwrap_or(*it.source.end()), *it.source.end());
            findings.push(Finding {
                group: Some(group),
                first_offset: Some(a.min(b)),
                last_offset: Some(a.max(b)),
                ..Finding::in_partition(FindingKind::GroupOffset, &partition, &text)
            });
        }
        for (group, error) in state.unreadable {
            let finding = Finding::failed(None, &format!("group {group} at the source"), &error);
            findings.push(Finding { group: Some(group), ..finding });
        }
        if !state.hidden.is_empty() {
            let message = format!(
                "Cannot check {} that this user may not describe",
                counted(state.hidden.len(), "group")
            );
            findings.push(Finding::new(FindingKind::NotAuthorized, None, message));
        }
        if state.is_incomplete {
            let message =
                format!("Cannot check all groups: more than {MISMATCHES_MAX} offsets were not equal at once");
            findings.push(Finding::new(FindingKind::Unsupported, None, message));
        }
        (findings, state.readers)
    }

    /// By group, the partitions that must match although the group is local. Each round reads them, since a commit removes one.
    async fn unmoved_partitions(&self) -> Result<UnmovedPartitions, AdminError> {
        if self.moved.is_empty() {
            return Ok(UnmovedPartitions::new());
        }
        let view = Box::pin(describe_one(self.client, &self.view.mirror.name, Some(&[]))).await?;
        let groups = view.sync.into_iter().flat_map(|it| it.groups);
        Ok(groups.map(|it| (it.group, it.unmoved_partitions)).collect_btree())
    }

    /// The first round reads all groups, and the later ones those that differed.
    async fn round(&self, state: &mut State, is_first: bool) -> Result<(), AdminError> {
        let (theirs, ours) = join(list(self.source), list(self.copy)).await;
        let (theirs, ours) = (theirs?, ours?);
        let unmoved = self.unmoved_partitions().await?;
        let differing: BTreeSet<String> = state.mismatches.keys().map(|it| it.0.clone()).collect_btree();
        let is_wanted =
            |name: &&str| if is_first { self.selected.matches(name) } else { differing.contains(*name) };
        let names: Vec<&str> = theirs.keys().map(String::as_str).filter(is_wanted).collect();
        let mut mismatches = BTreeMap::new();
        for names in names.chunks(GROUPS_PER_REQUEST) {
            // In this order, a group that has moved is never behind the offsets that it has copied back.
            let mut wanted = committed(self.source, &theirs, names).await?;
            let mut actual = committed(self.copy, &ours, names).await?;
            // A broker checks the right to a group before it looks for it, so this also protects the names that only the source has.
            let unlisted: Vec<&str> = names.iter().copied().filter(|it| !ours.contains_key(*it)).collect();
            if !unlisted.is_empty() {
                let probed = Box::pin(committed_at(self.copy, Target::Any, &unlisted)).await?;
                actual.extend(probed.into_iter().filter(|it| it.1.as_ref().is_err_and(is_denial)));
            }
            for &name in names {
                let is_hidden = actual.get(name).is_some_and(|it| it.as_ref().is_err_and(is_denial));
                let mut wanted = match wanted.remove(name).unwrap_or(Ok(Offsets::new())) {
                    Err(error) if is_hidden && !error.is_retriable() => {
                        state.hidden.insert(name.to_owned());
                        continue;
                    }
                    Err(error) if !error.is_retriable() => {
                        state.unreadable.insert(name.to_owned(), error);
                        continue;
                    }
                    wanted => wanted?,
                };
                wanted.retain(|it, _| {
                    self.topics.get(&*it.topic).is_some_and(|count| (it.partition as usize) < *count)
                });
                if wanted.is_empty() {
                    continue;
                }
                if is_hidden {
                    state.hidden.insert(name.to_owned());
                    continue;
                }
                let actual = actual.remove(name).unwrap_or(Ok(Offsets::new()))?;
                state.readers.insert(name.to_owned());
                let (has_moved, is_active) =
                    (self.moved.contains(name), ours.get(name).is_some_and(|it| it.has_members));
                for (partition, offset) in wanted {
                    let is_unmoved = unmoved
                        .get(name)
                        .and_then(|it| it.get(&self.view.topic(&partition.topic)?.topic.id))
                        .is_some_and(|it| it.binary_search(&partition.partition).is_ok());
                    let has_moved = has_moved && !is_unmoved;
                    let (local, key) = (actual.get(&partition).copied(), (name.to_owned(), partition));
                    let source = match state.mismatches.get(&key) {
                        Some(seen) => offset.min(*seen.source.start())..=offset.max(*seen.source.end()),
                        None if is_first => offset..=offset,
                        None => continue,
                    };
                    if local
                        .is_some_and(|it| source.contains(&it) || (has_moved && (is_active || it > offset)))
                    {
                        continue;
                    }
                    state.is_incomplete |= mismatches.len() == MISMATCHES_MAX;
                    if mismatches.len() < MISMATCHES_MAX {
                        mismatches.insert(key, Mismatch { source, local });
                    }
                }
            }
        }
        self.remove_outside_logs(&mut mismatches).await?;
        state.mismatches = mismatches;
        Ok(())
    }

    /// An offset below the copy's start is raised to it. One beyond the source's end is no position in either cluster.
    async fn remove_outside_logs(
        &self,
        mismatches: &mut BTreeMap<(String, TopicPartition), Mismatch>,
    ) -> Result<(), AdminError> {
        let partitions: BTreeSet<TopicPartition> = mismatches.keys().map(|it| it.1.clone()).collect_btree();
        let queries = |query| partitions.iter().map(|it| (it, query)).collect::<Vec<_>>();
        let (starts, ends) = (queries(OffsetQuery::LogStart), queries(OffsetQuery::HighWatermark));
        let (starts, ends) = join(self.copy.offsets(&starts), self.source.offsets(&ends)).await;
        let mut bounds = BTreeMap::new();
        for (partition, (start, end)) in partitions.iter().zip(starts.into_iter().zip(ends)) {
            bounds.insert(partition, (start?, end?));
        }
        mismatches.retain(|(_, partition), it| {
            let (start, end) = bounds[partition];
            let is_raised = *it.source.start() <= start && it.local.is_some_and(|local| local <= start);
            !is_raised && *it.source.start() <= end
        });
        Ok(())
    }
}

/// The groups that can have offsets.
pub(in crate::admin::mirrors) async fn list(
    site: &Site,
) -> Result<BTreeMap<String, ListedGroup>, AdminError> {
    let (brokers, request) = (Box::pin(site.list(Some(&[]))).await?.brokers, ListGroupsRequest::default());
    let calls: Vec<_> =
        brokers.iter().map(|it| Box::pin(site.call(Target::Broker(*it), 3..=5, &request))).collect();
    let mut groups = BTreeMap::new();
    for (response, &coordinator) in join_all(calls).await.into_iter().zip(&brokers) {
        for it in listed_groups(response?)?.into_iter().filter(|it| !it.is_share) {
            groups.insert(it.name, ListedGroup { coordinator, has_members: it.has_members });
        }
    }
    Ok(groups)
}

type OffsetsByGroup = BTreeMap<String, Result<Offsets, AdminError>>;

/// Returns a result for each of `names` that is listed.
async fn committed(
    site: &Site,
    listed: &BTreeMap<String, ListedGroup>,
    names: &[&str],
) -> Result<OffsetsByGroup, AdminError> {
    let mut by_coordinator = BTreeMap::<NodeId, Vec<&str>>::new();
    for (name, group) in names.iter().filter_map(|name| Some((name, listed.get(*name)?))) {
        by_coordinator.entry(group.coordinator).or_default().push(name);
    }
    let calls: Vec<_> = by_coordinator
        .iter()
        .map(|(id, names)| Box::pin(committed_at(site, Target::Broker(*id), names)))
        .collect();
    let mut all = OffsetsByGroup::new();
    for part in join_all(calls).await {
        all.append(&mut part?);
    }
    Ok(all)
}

async fn committed_at(site: &Site, target: Target, names: &[&str]) -> Result<OffsetsByGroup, AdminError> {
    let version = site.version::<OffsetFetchRequest>(target, 7..=9).await?;
    let (fetch, mut responses) = (OffsetFetch::new(version, names, false).with_origins(version), Vec::new());
    for request in &fetch.requests {
        responses.push(site.call(target, version..=version, request).await?);
    }
    let origins = OffsetFetch::origins(&responses)?;
    let own = fetch.results(responses).into_iter().map(|(name, mut found)| {
        if let (Ok(found), Some(origins), Some(cluster_id)) =
            (&mut found, origins.get(&name), &site.mirrored_by)
        {
            found.retain(|it| !origins.is_copied_from(cluster_id, &it.topic, it.partition));
        }
        (name, offsets(found))
    });
    Ok(own.collect_btree())
}

fn offsets(found: GroupOffsets) -> Result<Offsets, AdminError> {
    let mut offsets = Offsets::new();
    for it in found? {
        KafkaError::check(it.error.code(), None)?;
        offsets.insert(TopicPartition::new(it.topic.as_str(), it.partition), it.offset);
    }
    Ok(offsets)
}
