//! Reads the groups of the source cluster in batches, and commits offsets there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::GroupId;

use crate::admin::groups::classic_subscription;
use crate::admin::requests::{CommittedOffset, OffsetFetch, listed_groups};
use crate::admin::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::coordinator::group::mirror::rpc::{ByPartition, Position, SourceCommit};
use crate::coordinator::shard::TEXT_BYTES_MAX;
use crate::metadata::MetadataImage;
use crate::mirror::source::in_time;
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ListGroupsRequest, OffsetCommitRequest,
    OffsetFetchRequest, StreamsGroupDescribeRequest,
};
use crate::schema::mirror::{NameMatcher, OffsetOrigins, TopicState};
use crate::schema::text;
use crate::types::{CollectBTree, ErrorCode, Ms, NodeId, Offset, TopicId, WriteBug};

/// A source broker that does not respond delays the groups of the others by this much.
pub(super) const SOURCE_TIMEOUT: Duration = Duration::from_secs(5);
const GROUPS_MAX: usize = 100_000;
const NAMES_BYTES_MAX: usize = 16 << 20;

/// A group at the source, limited to the topics that one cluster copies from the other.
#[derive(Default)]
pub(super) struct SourceGroup {
    /// `None` if the source does not have the group, or the mirror does not select it.
    pub(super) coordinator: Option<NodeId>,
    /// The members that subscribe to one of the mirror's topics, or may do so.
    pub(super) members: u32,
    /// True if it has any member, so that the source rejects the commits of other clients.
    pub(super) is_in_use: bool,
    /// A client that is no member has just committed, as a consumer with `assign()` does. [`super::history`] sets it.
    pub(super) has_committer: bool,
    /// The topics that it subscribes to or has offsets for.
    pub(super) topics: BTreeSet<TopicId>,
    /// False if a subscription is missing from `topics`, as during a rebalance.
    pub(super) knows_topics: bool,
    /// Without those that the source has copied back from here.
    pub(super) offsets: ByPartition<Position>,
    /// The topics with an offset in an open transaction.
    pub(super) unstable: BTreeSet<TopicId>,
    /// The time since some of `offsets` were committed. Only an ottla source reports it, for a group that has followed a mirror.
    pub(super) commit_ages_ms: ByPartition<Ms>,
    /// The commits of its clients on the source's copies of local topics, by the id of the local topic.
    pub(super) commits_on_copies: ByPartition<SourceCommit>,
    /// The local topics whose copies have commits that the mirror's user may not read.
    pub(super) hidden_originals: BTreeSet<TopicId>,
    /// True if it has followed this cluster's group in an opposite mirror.
    pub(super) has_followed: bool,
    /// If this is set, the other fields are incomplete.
    pub(super) error: Option<AdminError>,
}

impl SourceGroup {
    pub(super) fn absent() -> SourceGroup {
        SourceGroup { knows_topics: true, ..SourceGroup::default() }
    }

    fn failed(error: AdminError) -> SourceGroup {
        SourceGroup { error: Some(error), ..SourceGroup::default() }
    }

    fn check(&mut self, error_code: i16) {
        if let Err(error) = KafkaError::check(error_code, None) {
            self.error = Some(error.into());
        }
    }

    fn add_offset(&mut self, topic: TopicId, found: &CommittedOffset) {
        if found.error == ErrorCode::UnstableOffsetCommit {
            self.topics.insert(topic);
            self.unstable.insert(topic);
        } else if found.error.is_err() {
            self.error = Some(found.error.into());
        } else {
            let offset =
                found.offset.saturating_add(WriteBug::MirrorAdvancesGroupOffsets.is_planted().into());
            self.topics.insert(topic);
            self.offsets
                .entry(topic)
                .or_default()
                .insert(found.partition, Position { offset, ..position(found) });
        }
    }
}

fn position(found: &CommittedOffset) -> Position {
    let metadata = found.metadata.as_deref().filter(|it| it.len() <= TEXT_BYTES_MAX).unwrap_or_default();
    Position { offset: found.offset, epoch: found.epoch, metadata: metadata.to_owned() }
}

pub(super) type SourceGroups = BTreeMap<String, SourceGroup>;
/// The log end offset of each partition, where it is known.
pub(super) type SourceEnds = BTreeMap<TopicId, Vec<Option<Offset>>>;

#[derive(Default)]
pub(super) struct Listing {
    pub(super) coordinators: BTreeMap<String, NodeId>,
    pub(super) share_groups: BTreeMap<String, NodeId>,
    /// Set if groups may be missing.
    pub(super) error: Option<AdminError>,
}

/// Fails only if no broker of the source responds.
pub(super) async fn list(client: &AdminClient, selected: &NameMatcher) -> Result<Listing, AdminError> {
    let (brokers, request) =
        (in_time(SOURCE_TIMEOUT, Box::pin(client.broker_ids())).await?, ListGroupsRequest::default());
    let calls: Vec<_> = brokers
        .iter()
        .map(|it| in_time(SOURCE_TIMEOUT, Box::pin(client.call(Target::Broker(*it), 0..=5, &request))))
        .collect();
    let (mut listing, mut count, mut bytes) = (Listing::default(), 0, 0);
    for (broker, response) in brokers.into_iter().zip(join_all(calls).await) {
        let groups = response.and_then(|it| Ok(listed_groups(it)?));
        let groups = groups.unwrap_or_else(|error| {
            listing.error = Some(AdminError::Other(format!("broker {broker}: {error}")));
            Vec::new()
        });
        for group in
            groups.into_iter().filter(|it| it.name.len() <= TEXT_BYTES_MAX && selected.matches(&it.name))
        {
            (count, bytes) = (count + 1, bytes + group.name.len());
            if count > GROUPS_MAX || bytes > NAMES_BYTES_MAX {
                let why = format!("the mirror selects more than {} groups. Exclude some", count - 1);
                return Ok(Listing { error: Some(AdminError::Other(why)), ..listing });
            } else if group.is_share {
                listing.share_groups.insert(group.name, broker);
            } else {
                listing.coordinators.insert(group.name, broker);
            }
        }
    }
    Ok(listing)
}

pub(super) struct SourceReader<'a> {
    pub(super) client: &'a AdminClient,
    /// The id of this cluster.
    pub(super) cluster_id: &'a str,
    pub(super) mirror: &'a str,
    pub(super) image: &'a MetadataImage,
}

/// Treats a source without the API like one without such groups.
fn if_supported<T: Default>(response: Result<T, AdminError>) -> Result<T, AdminError> {
    match response {
        Err(AdminError::Kafka(error)) if error.code == ErrorCode::UnsupportedVersion => Ok(T::default()),
        other => other,
    }
}

impl SourceReader<'_> {
    /// A fenced topic still has its own records, and may become an ordinary topic again.
    fn copy_of(&self, name: &str) -> Option<TopicId> {
        let topic = self.image.mirrored_topic(self.image.topics().get(name)?.id)?;
        (topic.mirror == self.mirror && topic.state.is_copy() && topic.state != TopicState::Fenced)
            .then_some(topic.id)
    }

    /// Returns an entry for each name. A listing omits the groups of a coordinator that is moving, so it never proves absence.
    pub(super) async fn read(&self, names: Vec<&str>, listing: &Listing) -> SourceGroups {
        let lookups: Vec<_> = names.iter().map(|name| self.coordinator(name, listing)).collect();
        let (mut groups, mut by_broker) = (SourceGroups::new(), BTreeMap::<NodeId, Vec<GroupId>>::new());
        for (name, coordinator) in names.iter().zip(join_all(lookups).await) {
            match coordinator {
                Ok(broker) => by_broker.entry(broker).or_default().push(text(name).into()),
                Err(error) => _ = groups.insert((*name).to_owned(), SourceGroup::failed(error)),
            }
        }
        let reads: Vec<_> = by_broker
            .iter()
            .map(|(broker, ids)| in_time(SOURCE_TIMEOUT, Box::pin(self.read_at(*broker, ids))))
            .collect();
        for (ids, mut read) in by_broker.values().zip(join_all(reads).await) {
            for id in ids {
                let omitted = || AdminError::Other("the response omits the group".to_owned());
                let group = read
                    .as_mut()
                    .map_err(|it| it.clone())
                    .and_then(|it| it.remove(id.as_str()).ok_or_else(omitted));
                groups.insert(id.to_string(), group.unwrap_or_else(SourceGroup::failed));
            }
        }
        groups
    }

    async fn coordinator(&self, name: &str, listing: &Listing) -> Result<NodeId, AdminError> {
        match listing.coordinators.get(name) {
            Some(broker) => Ok(*broker),
            None => {
                in_time(SOURCE_TIMEOUT, Box::pin(self.client.coordinator(CoordinatorKind::Group, name))).await
            }
        }
    }

    /// Reads the members before the offsets, so that the offsets of an empty group include the last member's commit.
    async fn read_at(&self, broker: NodeId, ids: &[GroupId]) -> Result<SourceGroups, AdminError> {
        let mut groups = self.describe_classic(broker, ids).await?;
        self.describe_others(broker, &mut groups).await?;
        let target = Target::Broker(broker);
        self.fetch_offsets(target, &mut groups).await?;
        self.retain_originals(target, &mut groups).await?;
        Ok(groups)
    }

    /// Up to version 5, DescribeGroups reports a missing group and a group of another type as dead.
    async fn describe_classic(&self, broker: NodeId, ids: &[GroupId]) -> Result<SourceGroups, AdminError> {
        let request = DescribeGroupsRequest::default().with_groups(ids.to_vec());
        let mut groups = SourceGroups::new();
        for found in self
            .client
            .call(Target::Broker(broker), 0..=5, &request)
            .await?
            .groups
            .into_iter()
            .take(ids.len())
        {
            let mut group = SourceGroup::absent();
            if found.group_state.as_str() != "Dead" || found.error_code != 0 {
                self.described(&mut group, broker, found.error_code);
            }
            for member in found.members {
                let is_consumer = found.protocol_type.as_str() == "consumer";
                let names = is_consumer.then(|| classic_subscription(member.member_metadata)).flatten();
                group.knows_topics &= names.is_some() || !is_consumer;
                self.add_member(
                    &mut group,
                    names.as_ref().map(|it| it.iter().map(|it| it.as_str()).collect()),
                );
            }
            groups.insert(found.group_id.to_string(), group);
        }
        Ok(groups)
    }

    async fn describe_others(&self, broker: NodeId, groups: &mut SourceGroups) -> Result<(), AdminError> {
        let missing = |groups: &SourceGroups| {
            let ids: Vec<GroupId> = groups
                .iter()
                .filter(|(_, it)| it.coordinator.is_none())
                .map(|(id, _)| text(id).into())
                .collect();
            (!ids.is_empty()).then_some(ids)
        };
        let Some(group_ids) = missing(groups) else { return Ok(()) };
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(group_ids);
        for found in if_supported(self.client.call(Target::Broker(broker), 0..=1, &request).await)?.groups {
            let Some(group) = groups.get_mut(found.group_id.as_str()) else { continue };
            self.described(group, broker, found.error_code);
            for member in &found.members {
                let assigned = [&member.assignment, &member.target_assignment].map(|it| &it.topic_partitions);
                let assigned = assigned.into_iter().flatten().map(|it| &it.topic_name);
                let names = member.subscribed_topic_names.iter().chain(assigned);
                self.add_member(group, Some(names.map(|it| it.as_str()).collect()));
            }
        }
        let Some(group_ids) = missing(groups) else { return Ok(()) };
        let request = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
        for found in if_supported(self.client.call(Target::Broker(broker), 0..=1, &request).await)?.groups {
            let Some(group) = groups.get_mut(found.group_id.as_str()) else { continue };
            self.described(group, broker, found.error_code);
            let subtopologies = found.topology.and_then(|it| it.subtopologies);
            let names: Option<Vec<&str>> = subtopologies.as_ref().map(|all| {
                let repartition =
                    all.iter().flat_map(|it| &it.repartition_source_topics).map(|it| it.name.as_str());
                all.iter().flat_map(|it| &it.source_topics).map(|it| it.as_str()).chain(repartition).collect()
            });
            group.topics.extend(names.iter().flatten().filter_map(|it| self.copy_of(it)));
            found.members.iter().for_each(|_| self.add_member(group, names.clone()));
        }
        Ok(())
    }

    fn described(&self, group: &mut SourceGroup, broker: NodeId, error_code: i16) {
        match ErrorCode::from_answer(error_code) {
            ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => return,
            // A member is assigned a topic that the mirror's user may not describe.
            ErrorCode::TopicAuthorizationFailed => {
                group.knows_topics = false;
                self.add_member(group, None);
            }
            _ => group.check(error_code),
        }
        group.coordinator = Some(broker);
    }

    /// `topics` is `None` if the member's subscription is unknown.
    fn add_member(&self, group: &mut SourceGroup, topics: Option<Vec<&str>>) {
        let copies = topics.map(|all| Vec::from_iter(all.into_iter().filter_map(|it| self.copy_of(it))));
        group.is_in_use = true;
        group.members += u32::from(copies.as_ref().is_none_or(|it| !it.is_empty()));
        group.topics.extend(copies.into_iter().flatten());
    }

    async fn fetch_offsets(&self, target: Target, groups: &mut SourceGroups) -> Result<(), AdminError> {
        let version = self.client.version::<OffsetFetchRequest>(target, 7..=9).await?;
        let fetch = OffsetFetch::new(version, &Vec::from_iter(groups.keys()), true).with_origins(version);
        let calls =
            Vec::from_iter(fetch.requests.iter().map(|it| self.client.call(target, version..=version, it)));
        let responses: Vec<_> = join_all(calls).await.into_iter().collect::<Result<_, _>>()?;
        let (mut origins, results) = (OffsetFetch::origins(&responses)?, fetch.results(responses));
        for (name, group) in groups {
            let origins = origins.remove(name).unwrap_or_default();
            group.has_followed = origins.followed_clusters.contains(self.cluster_id);
            group
                .hidden_originals
                .extend(origins.hidden_originals.iter().filter(|it| self.is_writable(**it)));
            match &results[name] {
                Ok(offsets) => offsets.iter().for_each(|it| self.sort_offset(group, it, &origins)),
                Err(code) => group.error = Some((*code).into()),
            }
        }
        Ok(())
    }

    fn sort_offset(&self, group: &mut SourceGroup, found: &CommittedOffset, origins: &OffsetOrigins) {
        let (is_valid, index) = (!found.error.is_err(), found.partition);
        if let Some(id) = self.copy_of(&found.topic) {
            if is_valid && origins.is_copied_from(self.cluster_id, &found.topic, index) {
                return;
            }
            group.add_offset(id, found);
            if let Some(&age_ms) =
                origins.commit_ages_ms.get(found.topic.as_str()).and_then(|it| it.get(&index))
            {
                group.commit_ages_ms.entry(id).or_default().insert(index, age_ms);
            }
        } else if let Some(commits) = origins.commits_on_copies.get(found.topic.as_str())
            && let Some(&age_ms) = commits.ages_ms.get(&index).filter(|_| is_valid)
            // The id tells the original from a local topic that only has its name.
            && self.image.topics().id_of(&found.topic) == commits.original
            && self.is_writable(commits.original)
        {
            let commit = SourceCommit { position: position(found), age_ms };
            group.commits_on_copies.entry(commits.original).or_default().insert(index, commit);
        }
    }

    fn is_writable(&self, topic: TopicId) -> bool {
        self.image.topics().get_by_id(topic).is_some() && self.image.mirror_copy(topic).is_none()
    }

    /// Commits as an admin client, which the source rejects as soon as the group has a member there. The offsets of a topic that the
    /// source no longer has are left out, which is an error.
    pub(super) async fn commit(
        &self,
        broker: NodeId,
        group: &str,
        offsets: &ByPartition<Position>,
    ) -> Result<(), AdminError> {
        let (target, copies) = (Target::Broker(broker), offsets.keys().copied().collect_btree());
        let originals = in_time(SOURCE_TIMEOUT, Box::pin(self.originals(target, &copies))).await?;
        let mut request = OffsetCommitRequest { group_id: text(group).into(), ..Default::default() };
        for (id, positions) in offsets {
            let (Some(topic), Some(Ok(Some(original)))) =
                (self.image.topics().get_by_id(*id), originals.get(id))
            else {
                continue;
            };
            let partitions = positions.iter().map(|(index, it)| OffsetCommitRequestPartition {
                partition_index: *index,
                committed_offset: it.offset,
                committed_leader_epoch: it.epoch,
                committed_metadata: Some(text(&it.metadata)),
            });
            let (name, partitions) = (text(&topic.name).into(), partitions.collect());
            let topic_id = original.id.unwrap_or(TopicId::NIL).0;
            request.topics.push(OffsetCommitRequestTopic { name, topic_id, partitions });
        }
        // Version 10 sends the ids, so that the source also rejects a topic that was recreated after the check.
        let version_max = if request.topics.iter().any(|it| it.topic_id.is_nil()) { 9 } else { 10 };
        if !request.topics.is_empty() {
            let response =
                in_time(SOURCE_TIMEOUT, Box::pin(self.client.call(target, 6..=version_max, &request)))
                    .await?;
            let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
            partitions.try_for_each(|it| KafkaError::check(it.error_code, None))?;
        }
        if request.topics.len() < offsets.len() {
            return Err(AdminError::Other(
                "one of its topics is deleted, recreated or hidden there".to_owned(),
            ));
        }
        Ok(())
    }
}
