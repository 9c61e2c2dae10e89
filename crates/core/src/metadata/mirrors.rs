//! The state of mirroring.
//!
//! It is stored as the configuration of a private resource type, so it reaches snapshots and deltas without a record type of its own. Each
//! [`MirrorKey`] is a resource with one JSON value. A long value is split: its last piece has the key `end`, and the others are numbered.
//! `end` is written last and sorts last, so applying it parses the whole value, from a log and from a snapshot.

use std::sync::Arc;

use imbl::OrdMap;
use uuid::Uuid;

use super::acls::Acl;
use super::configs::{ConfigMap, ConfigResource, ResourceType};
use super::deleted_topics::config_record;
use super::{MetadataDelta, MetadataImage};
use crate::config::Props;
use crate::schema::metadata::{ConfigRecord, MetadataRecord};
use crate::schema::mirror::{
    GroupLocation, Mirror, MirroredTopic, NameMatcher, SourceAccess, SourceAcl, from_json, to_json,
};
use crate::types::{NodeId, ProducerId, Rng, TopicId, murmur2, uuid_from_base64, uuid_to_base64};

/// The first mirror skips at least this many producer ids, which is more than a source that counts from 0 ever issues.
#[doc(hidden)]
pub const PRODUCER_ID_JUMP_MIN: ProducerId = 1 << 40;

/// At level 1 while any mirroring state is stored. That stops older releases, which would accept writes to mirrored topics. The controller
/// sets the level, and ApiVersions does not report it.
pub const FEATURE: &str = "ottla.mirror.version";
pub const RESOURCE_TYPE: ResourceType = ResourceType::Unknown(102);

const LAST_PIECE: &str = "end";
/// Less than the longest string of a metadata record.
const PIECE_BYTES: usize = 32_000;

/// Names one stored value. The first string is the name of a mirror, which has no slash.
#[derive(Clone, Copy)]
pub enum MirrorKey<'a> {
    /// A [`Mirror`].
    Mirror(&'a str),
    /// The secret client properties of a mirror.
    Source(&'a str),
    /// A [`MirroredTopic`]. It stays while its deleted topic can be restored.
    Topic(TopicId),
    /// A [`GroupLocation`].
    Group(&'a str, &'a str),
    /// Marks a share group that has followed the source. The value has the settings that were last copied.
    ShareGroup(&'a str, &'a str),
    /// Marks the ACL with this id as copied.
    Acl(&'a str, Uuid),
    /// The end of the producer ids that were issued before the first mirror.
    ProducerIds,
}

impl<'a> MirrorKey<'a> {
    fn resource(self) -> ConfigResource {
        let name = match self {
            MirrorKey::Mirror(mirror) => format!("mirror/{mirror}"),
            MirrorKey::Source(mirror) => format!("source/{mirror}"),
            MirrorKey::Topic(id) => format!("topic/{id}"),
            MirrorKey::Group(mirror, group) => format!("group/{mirror}/{group}"),
            MirrorKey::ShareGroup(mirror, group) => format!("share/{mirror}/{group}"),
            MirrorKey::Acl(mirror, id) => format!("acl/{mirror}/{}", uuid_to_base64(id)),
            MirrorKey::ProducerIds => "producers/".to_owned(),
        };
        ConfigResource::new(RESOURCE_TYPE, name)
    }

    fn parse(name: &'a str) -> Option<MirrorKey<'a>> {
        let (kind, rest) = name.split_once('/')?;
        Some(match (kind, rest.split_once('/')) {
            ("mirror", None) => MirrorKey::Mirror(rest),
            ("source", None) => MirrorKey::Source(rest),
            ("topic", None) => MirrorKey::Topic(TopicId(uuid_from_base64(rest)?)),
            ("group", Some((mirror, group))) => MirrorKey::Group(mirror, group),
            ("share", Some((mirror, group))) => MirrorKey::ShareGroup(mirror, group),
            ("acl", Some((mirror, id))) => MirrorKey::Acl(mirror, uuid_from_base64(id)?),
            ("producers", None) => MirrorKey::ProducerIds,
            _ => return None,
        })
    }

    /// The records that store `json`. There are none if `image` has that value.
    pub fn store(self, image: &MetadataImage, json: &str) -> Vec<MetadataRecord> {
        let resource = self.resource();
        let old = image.configs.of(&resource);
        let (mut records, mut rest) = (Vec::new(), json);
        if joined(old) == json {
            return records;
        }
        while rest.len() > PIECE_BYTES {
            let (piece, tail) = rest.split_at(rest.floor_char_boundary(PIECE_BYTES));
            records.push(config_record(&resource, &format!("{:05}", records.len()), Some(piece)));
            rest = tail;
        }
        let surplus = old.keys().filter(|key| &***key != LAST_PIECE).skip(records.len());
        records.extend(surplus.map(|key| config_record(&resource, key, None)));
        records.push(config_record(&resource, LAST_PIECE, Some(rest)));
        records
    }

    /// The records that remove the value, if there is one.
    pub fn remove(self, image: &MetadataImage) -> Vec<MetadataRecord> {
        let resource = self.resource();
        image.configs.of(&resource).keys().map(|key| config_record(&resource, key, None)).collect()
    }
}

fn joined(pieces: &ConfigMap) -> String {
    pieces.values().map(|piece| &**piece).collect()
}

/// The records that store the entry of a mirrored topic.
pub fn topic_records(image: &MetadataImage, entry: &MirroredTopic) -> Vec<MetadataRecord> {
    MirrorKey::Topic(entry.id).store(image, &to_json(entry))
}

/// The values that request paths read, in parsed form.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Mirrors {
    by_name: OrdMap<String, (Arc<Mirror>, Arc<NameMatcher>)>,
    topics: OrdMap<TopicId, Arc<MirroredTopic>>,
    earlier_producer_ids: ProducerId,
}

impl Mirrors {
    /// Follows `record`, whose resource had `pieces` before it. An error changes nothing.
    pub(super) fn apply(&mut self, record: &ConfigRecord, pieces: &ConfigMap) -> Result<(), String> {
        if record.name != LAST_PIECE {
            return Ok(());
        }
        let numbered = pieces.iter().filter(|(key, _)| &***key != LAST_PIECE).map(|(_, piece)| &**piece);
        let json: Option<String> = record.value.as_deref().map(|last| numbered.chain([last]).collect());
        match (MirrorKey::parse(&record.resource_name), json.as_deref().map(str::as_bytes)) {
            (Some(MirrorKey::Mirror(name)), Some(json)) => {
                let mirror: Mirror = from_json(json)?;
                let matcher = mirror.options.topics.compile()?;
                self.by_name.insert(name.to_owned(), (Arc::new(mirror), Arc::new(matcher)));
            }
            (Some(MirrorKey::Mirror(name)), None) => drop(self.by_name.remove(name)),
            (Some(MirrorKey::Topic(id)), Some(json)) => {
                drop(self.topics.insert(id, Arc::new(from_json(json)?)))
            }
            (Some(MirrorKey::Topic(id)), None) => drop(self.topics.remove(&id)),
            (Some(MirrorKey::ProducerIds), json) => {
                self.earlier_producer_ids = json.map_or(Ok(0), from_json)?
            }
            _ => {}
        }
        Ok(())
    }
}

impl MetadataImage {
    /// True if a mirror exists. Stopped topics outlive their mirror.
    #[doc(hidden)]
    pub fn has_mirrors(&self) -> bool {
        !self.mirrors.by_name.is_empty()
    }

    /// True from the first mirror or restore of a backup until the state is purged.
    #[doc(hidden)]
    pub fn has_mirroring_state(&self) -> bool {
        self.features.level(FEATURE) > 0
    }

    /// The mirrors, in the order of their names.
    #[doc(hidden)]
    pub fn mirrors(&self) -> impl Iterator<Item = Arc<Mirror>> {
        self.mirrors.by_name.values().map(|(mirror, _)| Arc::clone(mirror))
    }

    #[doc(hidden)]
    pub fn mirror(&self, name: &str) -> Option<Arc<Mirror>> {
        self.mirrors.by_name.get(name).map(|(mirror, _)| Arc::clone(mirror))
    }

    /// True if `mirror` would copy a new source topic with this name.
    #[doc(hidden)]
    pub fn mirror_selects(&self, mirror: &str, topic: &str) -> bool {
        let found = self.mirrors.by_name.get(mirror);
        found.is_some_and(|(mirror, topics)| mirror.new_topics.is_some() && topics.selects_topic(topic))
    }

    /// Parses the client properties on each call.
    #[doc(hidden)]
    pub fn mirror_source(&self, name: &str) -> Option<SourceAccess> {
        let bootstrap_servers = self.mirror(name)?.bootstrap_servers.clone();
        let json = joined(self.configs.of(&MirrorKey::Source(name).resource()));
        Some(SourceAccess { bootstrap_servers, config: from_json(json.as_bytes()).ok()? })
    }

    /// The entry of an existing topic, which is a copy of another cluster's topic or of a backup.
    #[doc(hidden)]
    pub fn copied_topic(&self, id: TopicId) -> Option<Arc<MirroredTopic>> {
        self.mirror_entry(id).filter(|_| self.topics.get_by_id(id).is_some()).cloned()
    }

    /// The entry of an existing topic that a mirror copies or has copied.
    #[doc(hidden)]
    pub fn mirrored_topic(&self, id: TopicId) -> Option<Arc<MirroredTopic>> {
        self.copied_topic(id).filter(|entry| entry.restore.is_none())
    }

    /// The entry of a topic that a mirror has not switched yet.
    #[doc(hidden)]
    pub fn mirror_copy(&self, id: TopicId) -> Option<Arc<MirroredTopic>> {
        self.mirrored_topic(id).filter(|entry| entry.state.is_copy())
    }

    /// The entry of an existing topic that is or was restored from a backup.
    #[doc(hidden)]
    pub fn restored_topic(&self, id: TopicId) -> Option<Arc<MirroredTopic>> {
        self.copied_topic(id).filter(|entry| entry.restore.is_some())
    }

    /// The entries of the existing mirrored topics, in the order of their ids.
    #[doc(hidden)]
    pub fn mirrored_topics(&self) -> impl Iterator<Item = Arc<MirroredTopic>> {
        self.mirror_entries().filter_map(|entry| self.mirrored_topic(entry.id))
    }

    /// The entry of a topic that exists or can be restored.
    #[doc(hidden)]
    pub fn mirror_entry(&self, id: TopicId) -> Option<&Arc<MirroredTopic>> {
        self.mirrors.topics.get(&id)
    }

    #[doc(hidden)]
    pub fn mirror_entries(&self) -> impl Iterator<Item = &Arc<MirroredTopic>> {
        self.mirrors.topics.values()
    }

    /// The ids of the ACLs that `mirror` has added. An operator may have deleted some of them.
    #[doc(hidden)]
    pub fn mirrored_acl_ids(&self, mirror: &str) -> Vec<Uuid> {
        self.mirror_values(format!("acl/{mirror}/")).filter_map(|(id, _)| uuid_from_base64(id)).collect()
    }

    /// The existing ACLs that `mirror` has added.
    #[doc(hidden)]
    pub fn mirrored_acls(&self, mirror: &str) -> Vec<SourceAcl> {
        let acls = self.mirrored_acl_ids(mirror).into_iter().filter_map(|id| self.acls.get(id));
        acls.map(|acl| SourceAcl::from(&**acl)).collect()
    }

    #[doc(hidden)]
    pub fn mirrored_groups(&self, mirror: &str) -> Vec<(String, GroupLocation)> {
        let groups = self.mirror_values(format!("group/{mirror}/"));
        groups.filter_map(|(group, pieces)| Some((group.to_owned(), location(pieces)?))).collect()
    }

    #[doc(hidden)]
    pub fn group_location(&self, mirror: &str, group: &str) -> Option<GroupLocation> {
        location(self.configs.of(&MirrorKey::Group(mirror, group).resource()))
    }

    /// The mirror and the name of each share group that has followed a source.
    #[doc(hidden)]
    pub fn mirrored_share_groups(&self) -> Vec<(String, String)> {
        let names = self.mirror_values("share/".to_owned()).filter_map(|(rest, _)| rest.split_once('/'));
        names.map(|(mirror, group)| (mirror.to_owned(), group.to_owned())).collect()
    }

    /// The settings that were last copied, if the share group has followed the source of `mirror`.
    #[doc(hidden)]
    pub fn mirrored_share_group(&self, mirror: &str, group: &str) -> Option<Props> {
        from_json(joined(self.configs.of(&MirrorKey::ShareGroup(mirror, group).resource())).as_bytes()).ok()
    }

    /// The producer ids below this one may have been issued both here and by a source.
    #[doc(hidden)]
    pub fn producer_ids_before_mirroring(&self) -> ProducerId {
        self.mirrors.earlier_producer_ids
    }

    /// A broker must discard the producer ids below this one that it holds. Unlike [`Self::producer_ids_before_mirroring`], it outlasts a purge.
    #[doc(hidden)]
    pub fn lowest_usable_producer_id(&self) -> ProducerId {
        self.producer_ids().next().saturating_sub(PRODUCER_ID_JUMP_MIN)
    }

    /// The broker that syncs `mirror`. With rendezvous hashing, fencing another broker does not change it.
    #[doc(hidden)]
    pub fn mirror_coordinator(&self, mirror: &str) -> Option<NodeId> {
        self.mirrors.by_name.get(mirror)?;
        let seed = u64::from(u32::from_be_bytes(murmur2(mirror.as_bytes()).to_be_bytes())) << 32;
        let weight = |id: NodeId| Rng::new(seed | u64::from(id.unsigned_abs())).next_u64();
        self.brokers.unfenced().max_by_key(|it| (it.is_active(), weight(it.id))).map(|it| it.id)
    }

    /// The values whose resource name starts with `prefix`, by the rest of that name.
    fn mirror_values(&self, prefix: String) -> impl Iterator<Item = (&str, &Arc<ConfigMap>)> {
        let from = self.configs.by_resource.range(ConfigResource::new(RESOURCE_TYPE, prefix.as_str())..);
        from.take_while(|(resource, _)| resource.kind == RESOURCE_TYPE)
            .map_while(move |(resource, pieces)| Some((resource.name.strip_prefix(prefix.as_str())?, pieces)))
    }
}

impl From<&Acl> for SourceAcl {
    fn from(acl: &Acl) -> SourceAcl {
        SourceAcl {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.to_string(),
            pattern_type: acl.pattern_type,
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        }
    }
}

impl From<&SourceAcl> for Acl {
    fn from(acl: &SourceAcl) -> Acl {
        Acl {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.as_str().into(),
            pattern_type: acl.pattern_type,
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        }
    }
}

fn location(pieces: &ConfigMap) -> Option<GroupLocation> {
    from_json(pieces.get(LAST_PIECE)?.as_bytes()).ok()
}

impl MetadataDelta {
    #[doc(hidden)]
    pub fn mirroring_changed(&self) -> bool {
        self.mirror_keys().next().is_some() || self.mirrored_topics_changed().next().is_some()
    }

    /// The topics whose entry was added, changed or removed, and the mirrored topics that were deleted.
    #[doc(hidden)]
    pub fn mirrored_topics_changed(&self) -> impl Iterator<Item = TopicId> {
        let stored = self.mirror_keys().filter_map(|key| match key {
            MirrorKey::Topic(id) if !self.topics_deleted.contains_key(&id) => Some(id),
            _ => None,
        });
        stored.chain(self.topics_deleted.keys().copied().filter(|id| self.before.mirror_entry(*id).is_some()))
    }

    #[doc(hidden)]
    pub fn mirror_keys(&self) -> impl Iterator<Item = MirrorKey<'_>> {
        let changed = self.configs.iter().filter(|resource| resource.kind == RESOURCE_TYPE);
        changed.filter_map(|resource| MirrorKey::parse(&resource.name))
    }
}
