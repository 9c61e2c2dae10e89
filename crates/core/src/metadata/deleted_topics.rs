//! Deleted topics that can still be restored.
//!
//! Such a topic is removed from the image like any other, so no API has to hide it. What a restore needs is stored as the configuration of
//! a private resource type, named after the topic id. It therefore reaches snapshots and deltas without a record type of its own.
//!
//! | Resource name | Key | Value |
//! |---|---|---|
//! | the topic id | `topic` | `name=… deleted=… expires=… offset=… partitions=… replicas=…` |
//! | the topic id | `records.NNNNN` | A piece of the base64 of the topic's configuration and partition records, each after its length. |
//! | empty | a broker id | The metadata offset of that broker's last unclean registration. |

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::{Buf as _, BufMut as _, Bytes};

use super::configs::{ConfigMap, ConfigResource, ResourceType};
use super::image::MetadataImage;
use super::topics::Topic;
use super::{MetadataDelta, snapshot};
use crate::config::Props;
use crate::schema::codec::EncodeError;
use crate::schema::metadata::{ConfigRecord, MetadataRecord, PartitionRecord};
use crate::types::{Ms, NodeId, Offset, TopicId, TopicName, uuid_from_base64};

/// At level 1 while any deleted topic is kept. That stops older releases, which would delete its logs and remote segments. The controller
/// sets the level, and ApiVersions does not report it.
pub const FEATURE: &str = "ottla.topic.restore.version";
/// Kafka's resource types are powers of two.
pub const RESOURCE_TYPE: ResourceType = ResourceType::Unknown(101);

const HEADER_KEY: &str = "topic";
const RECORDS_PREFIX: &str = "records.";
/// The bytes in one piece. Their base64 is shorter than the longest string of a metadata record.
const PIECE_BYTES: usize = 24_000;

/// A deleted topic in its grace period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    pub id: TopicId,
    pub name: TopicName,
    pub deleted_at: Ms,
    pub expires_at: Ms,
    /// The metadata offset at which the deletion was decided.
    pub offset: Offset,
    pub partition_count: i32,
    pub replication_factor: i32,
}

/// The state of a topic at its deletion.
#[derive(Debug, Default, PartialEq)]
pub struct KeptState {
    pub configs: Props,
    pub partitions: Vec<PartitionRecord>,
}

impl DeletedTopic {
    pub fn new(topic: &Topic, deleted_at: Ms, grace_ms: Ms, offset: Offset) -> DeletedTopic {
        DeletedTopic {
            id: topic.id,
            name: topic.name.clone(),
            deleted_at,
            expires_at: deleted_at.saturating_add(grace_ms),
            offset,
            partition_count: topic.partitions.len() as i32,
            replication_factor: topic.partition(0).map_or(0, |it| it.replicas.len() as i32),
        }
    }

    fn parse(resource: &ConfigResource, values: &ConfigMap) -> Option<DeletedTopic> {
        let header = values.get(HEADER_KEY)?;
        let field = |key: &str| header.split(' ').find_map(|it| it.strip_prefix(key)?.strip_prefix('='));
        Some(DeletedTopic {
            id: TopicId(uuid_from_base64(&resource.name)?),
            name: field("name")?.into(),
            deleted_at: field("deleted")?.parse().ok()?,
            expires_at: field("expires")?.parse().ok()?,
            offset: field("offset")?.parse().ok()?,
            partition_count: field("partitions")?.parse().ok()?,
            replication_factor: field("replicas")?.parse().ok()?,
        })
    }

    /// The records that store this entry with the state that `topic` has in `image`.
    pub fn records(&self, image: &MetadataImage, topic: &Topic) -> Result<Vec<MetadataRecord>, EncodeError> {
        let own = ConfigResource::topic(topic.name.clone());
        let configs =
            image.configs().of(&own).iter().map(|(key, value)| config_record(&own, key, Some(value)));
        let partitions = topic.iter().map(|(index, it)| snapshot::partition_record(topic.id.0, index, it));
        let mut records = self.piece_records(configs.chain(partitions))?;
        records.push(self.header_record());
        Ok(records)
    }

    /// The records that replace the state which `image` has for this entry.
    pub(super) fn replace_state(
        &self,
        image: &MetadataImage,
        state: KeptState,
    ) -> Result<Vec<MetadataRecord>, EncodeError> {
        let (own, resource) = (ConfigResource::topic(self.name.clone()), resource_of(self.id));
        let configs = state.configs.iter().map(|(key, value)| config_record(&own, key, Some(value)));
        let mut records =
            self.piece_records(configs.chain(state.partitions.into_iter().map(MetadataRecord::from)))?;
        let old_pieces = image.configs().of(&resource).keys().filter(|key| key.starts_with(RECORDS_PREFIX));
        let surplus = old_pieces.skip(records.len());
        records.extend(surplus.map(|key| config_record(&resource, key, None)));
        Ok(records)
    }

    pub(super) fn header_record(&self) -> MetadataRecord {
        let DeletedTopic { id, name, deleted_at, expires_at, offset, partition_count, replication_factor } =
            self;
        let header = format!(
            "name={name} deleted={deleted_at} expires={expires_at} offset={offset} partitions={partition_count} \
             replicas={replication_factor}"
        );
        config_record(&resource_of(*id), HEADER_KEY, Some(&header))
    }

    fn piece_records(
        &self,
        records: impl Iterator<Item = MetadataRecord>,
    ) -> Result<Vec<MetadataRecord>, EncodeError> {
        let mut state = Vec::new();
        for record in records {
            let frame = record.to_bytes()?;
            state.put_u32(frame.len() as u32);
            state.put_slice(&frame);
        }
        let resource = resource_of(self.id);
        let pieces = state.chunks(PIECE_BYTES).enumerate().map(|(number, piece)| {
            let key = format!("{RECORDS_PREFIX}{number:05}");
            config_record(&resource, &key, Some(&STANDARD_NO_PAD.encode(piece)))
        });
        Ok(pieces.collect())
    }

    /// Decodes what [`DeletedTopic::records`] has stored. Returns `None` if it is incomplete or malformed.
    pub fn state(&self, image: &MetadataImage) -> Option<KeptState> {
        let mut bytes = Vec::new();
        for (key, piece) in image.configs().of(&resource_of(self.id)).iter() {
            if key.starts_with(RECORDS_PREFIX) {
                STANDARD_NO_PAD.decode_vec(piece.as_bytes(), &mut bytes).ok()?;
            }
        }
        let (mut rest, mut state) = (Bytes::from(bytes), KeptState::default());
        while !rest.is_empty() {
            let len = rest.try_get_u32().ok().map(|len| len as usize).filter(|len| *len <= rest.len())?;
            match MetadataRecord::decode(rest.split_to(len)).ok()? {
                MetadataRecord::Config(config) => drop(state.configs.insert(config.name, config.value?)),
                MetadataRecord::Partition(partition) => state.partitions.push(partition),
                _ => return None,
            }
        }
        (state.partitions.len() == self.partition_count as usize).then_some(state)
    }

    /// True if `broker` has registered after an unclean shutdown, or was unregistered, since the deletion. It may have lost records then.
    pub fn has_unclean_replica_on(&self, image: &MetadataImage, broker: NodeId) -> bool {
        let marked = image.configs().of(&brokers_resource()).get(&*broker.to_string());
        marked.is_some_and(|offset| offset.parse().is_ok_and(|offset: Offset| offset > self.offset))
    }
}

impl MetadataImage {
    /// True if any deleted topic can be restored.
    #[doc(hidden)]
    pub fn has_deleted_topics(&self) -> bool {
        self.features.level(FEATURE) > 0
    }

    /// The deleted topics that can be restored, in no particular order.
    #[doc(hidden)]
    pub fn deleted_topics(&self) -> impl Iterator<Item = DeletedTopic> {
        let resources = self.configs.by_resource.range(brokers_resource()..);
        let resources = resources.take_while(|(resource, _)| resource.kind == RESOURCE_TYPE);
        resources.filter_map(|(resource, values)| DeletedTopic::parse(resource, values))
    }

    #[doc(hidden)]
    pub fn has_or_can_restore(&self, id: TopicId) -> bool {
        self.topics.get_by_id(id).is_some() || self.deleted_topic(id).is_some()
    }

    #[doc(hidden)]
    pub fn deleted_topic(&self, id: TopicId) -> Option<DeletedTopic> {
        let resource = self.has_deleted_topics().then(|| resource_of(id))?;
        DeletedTopic::parse(&resource, self.configs.of(&resource))
    }
}

impl MetadataDelta {
    /// The topics that entered or left their grace period.
    #[doc(hidden)]
    pub fn deleted_topics_changed(&self) -> impl Iterator<Item = TopicId> {
        let changed = self.configs.iter().filter(|resource| resource.kind == RESOURCE_TYPE);
        changed.filter_map(|resource| uuid_from_base64(&resource.name)).map(TopicId)
    }
}

/// The topic that `record` deletes, or whose grace period it ends.
pub fn removed_by(record: &MetadataRecord) -> Option<TopicId> {
    match record {
        MetadataRecord::RemoveTopic(record) => Some(TopicId(record.topic_id)),
        MetadataRecord::Config(record)
            if record.resource_type == RESOURCE_TYPE.code()
                && record.name == HEADER_KEY
                && record.value.is_none() =>
        {
            uuid_from_base64(&record.resource_name).map(TopicId)
        }
        _ => None,
    }
}

/// The records that remove the entry of the deleted topic `id`.
pub fn removal(image: &MetadataImage, id: TopicId) -> Vec<MetadataRecord> {
    clear(image, &resource_of(id))
}

/// The record which notes that `broker` may have lost records of the topics that were deleted before `offset`.
pub fn unclean_broker(broker: NodeId, offset: Offset) -> MetadataRecord {
    config_record(&brokers_resource(), &broker.to_string(), Some(&offset.to_string()))
}

/// The records that remove every [`unclean_broker`] note.
pub fn unclean_brokers_removal(image: &MetadataImage) -> Vec<MetadataRecord> {
    clear(image, &brokers_resource())
}

pub fn config_record(resource: &ConfigResource, key: &str, value: Option<&str>) -> MetadataRecord {
    ConfigRecord {
        resource_type: resource.kind.code(),
        resource_name: resource.name.to_string(),
        name: key.to_owned(),
        value: value.map(str::to_owned),
    }
    .into()
}

fn clear(image: &MetadataImage, resource: &ConfigResource) -> Vec<MetadataRecord> {
    image.configs().of(resource).keys().map(|key| config_record(resource, key, None)).collect()
}

fn resource_of(id: TopicId) -> ConfigResource {
    ConfigResource::new(RESOURCE_TYPE, id.to_string())
}

fn brokers_resource() -> ConfigResource {
    ConfigResource::new(RESOURCE_TYPE, "")
}

#[cfg(test)]
#[path = "deleted_topics_test.rs"]
mod tests;
