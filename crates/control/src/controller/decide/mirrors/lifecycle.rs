//! Creates, updates and deletes mirrors.

use super::batch::Batch;
use super::invalid;
use crate::controller::command::ApiError;
use crate::controller::decide::features::not_supported;
use crate::controller::decide::topics::invalid_name;
use crate::metadata::MetadataImage;
use crate::metadata::mirrors::{FEATURE, MirrorKey, PRODUCER_ID_JUMP_MIN};
use crate::schema::metadata::{FeatureLevelRecord, MetadataRecord, ProducerIdsRecord};
use crate::schema::mirror::{Mirror, MirrorOptions, SourceAccess, TopicState, to_json};
use crate::telemetry::text::is_unsafe;
use crate::types::{ErrorCode, Ms, ProducerId, Rng};

const MIRRORS_MAX: usize = 100;
const CLUSTER_ID_BYTES_MAX: usize = 255;
const BOOTSTRAP_BYTES_MAX: usize = 16 << 10;
const SOURCE_CONFIG_BYTES_MAX: usize = 4 << 20;
/// The random part separates clusters that mirror each other. The ids stay exact as JSON numbers.
const PRODUCER_ID_JUMP_SPREAD: u64 = 1 << 52;

pub(super) fn new_mirror(
    name: &str,
    source: &SourceAccess,
    source_cluster_id: &str,
    options: &MirrorOptions,
    now: Ms,
) -> Mirror {
    Mirror {
        name: name.to_owned(),
        bootstrap_servers: source.bootstrap_servers.clone(),
        source_brokers: Vec::new(),
        source_cluster_id: source_cluster_id.to_owned(),
        options: options.clone(),
        new_topics: Some(TopicState::Mirroring),
        created_at: now,
    }
}

pub(super) fn create(
    batch: &mut Batch<'_>,
    mirror: &Mirror,
    source: &SourceAccess,
    rng: &mut Rng,
) -> Result<(), ApiError> {
    let (facts, name) = (batch.before, &mirror.name);
    if invalid_name(name).is_some() {
        return Err(invalid("A mirror's name has 1 to 249 ASCII letters, digits, '.', '_' or '-'."));
    }
    check_text("The source's cluster id", &mirror.source_cluster_id, CLUSTER_ID_BYTES_MAX)?;
    if mirror.source_cluster_id == facts.rules.cluster_id {
        return Err(invalid(
            "The source has the same cluster id as this cluster. A cluster cannot mirror itself.",
        ));
    }
    if let Some(old) = facts.image.mirror(name) {
        // A retry after a lost response succeeds.
        let is_retry = Mirror {
            created_at: old.created_at,
            source_brokers: old.source_brokers.clone(),
            ..mirror.clone()
        } == *old
            && facts.image.mirror_source(name).as_ref() == Some(source);
        let exists = ApiError::new(ErrorCode::DuplicateResource, format!("Mirror '{name}' already exists."));
        return if is_retry { Ok(()) } else { Err(exists) };
    }
    if facts.image.mirrors().count() >= MIRRORS_MAX {
        return Err(ApiError::new(
            ErrorCode::PolicyViolation,
            format!("A cluster has at most {MIRRORS_MAX} mirrors."),
        ));
    }
    if let Some(node) = not_supported(&facts, FEATURE, 1) {
        let message =
            format!("Upgrade every node before you create a mirror ({}).", node.trim_end_matches('.'));
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }
    let mut records = if facts.image.has_mirroring_state() { Vec::new() } else { enable(facts.image, rng) };
    records.extend(store(facts.image, mirror, Some(source))?);
    batch.push(records);
    Ok(())
}

/// Raises the feature level and moves the producer ids away from the source's. The batches of a new producer with the id of a mirrored one
/// would be dropped as duplicates.
pub(super) fn enable(image: &MetadataImage, rng: &mut Rng) -> Vec<MetadataRecord> {
    let issued = image.producer_ids().next();
    let jump = PRODUCER_ID_JUMP_MIN + rng.below(PRODUCER_ID_JUMP_SPREAD) as ProducerId;
    let ids =
        ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id: issued.saturating_add(jump) };
    let mut records = vec![feature_level(1), ids.into()];
    records.extend(MirrorKey::ProducerIds.store(image, &issued.to_string()));
    records
}

pub(super) fn update(
    batch: &mut Batch<'_>,
    old: &Mirror,
    source: Option<&SourceAccess>,
    options: Option<&MirrorOptions>,
) -> Result<(), ApiError> {
    let is_readdressed = source.is_some_and(|it| it.bootstrap_servers != old.bootstrap_servers);
    let mirror = Mirror {
        bootstrap_servers: source.map_or(&old.bootstrap_servers, |it| &it.bootstrap_servers).clone(),
        source_brokers: if is_readdressed { Vec::new() } else { old.source_brokers.clone() },
        options: options.unwrap_or(&old.options).clone(),
        ..old.clone()
    };
    batch.push(store(batch.before.image, &mirror, source)?);
    Ok(())
}

/// Ignores addresses that were found through earlier bootstrap servers, which may have belonged to another listener.
pub(super) fn set_source_brokers(
    batch: &mut Batch<'_>,
    old: &Mirror,
    found_through: &str,
    addresses: &[String],
) {
    if old.bootstrap_servers == found_through {
        let mirror = Mirror { source_brokers: addresses.to_vec(), ..old.clone() };
        batch.push(set_new_topics(batch.before.image, &mirror, mirror.new_topics));
    }
}

/// Validates the settings that can be updated, and returns their records.
fn store(
    image: &MetadataImage,
    mirror: &Mirror,
    source: Option<&SourceAccess>,
) -> Result<Vec<MetadataRecord>, ApiError> {
    check_text("The source's address", &mirror.bootstrap_servers, BOOTSTRAP_BYTES_MAX)?;
    let options = &mirror.options;
    options.topics.compile().map_err(|why| invalid(format!("Cannot use the topic filter: {why}.")))?;
    options.groups.compile().map_err(|why| invalid(format!("Cannot use the group filter: {why}.")))?;
    if options.throttle == Some(0) {
        return Err(invalid("The throttle must be positive. To stop copying, pause the mirror."));
    }
    if options.start_at.is_some_and(|timestamp| timestamp < 0) {
        return Err(invalid("The start time must not be before 1970."));
    }
    let mut records = Vec::new();
    if let Some(json) = source.map(|it| to_json(&it.config)) {
        if json.len() > SOURCE_CONFIG_BYTES_MAX {
            return Err(invalid(format!(
                "The source's client properties exceed {SOURCE_CONFIG_BYTES_MAX} bytes."
            )));
        }
        records = MirrorKey::Source(&mirror.name).store(image, &json);
    }
    records.extend(set_new_topics(image, mirror, mirror.new_topics));
    Ok(records)
}

pub(super) fn set_new_topics(
    image: &MetadataImage,
    mirror: &Mirror,
    new_topics: Option<TopicState>,
) -> Vec<MetadataRecord> {
    MirrorKey::Mirror(&mirror.name).store(image, &to_json(&Mirror { new_topics, ..mirror.clone() }))
}

pub(super) fn check_text(subject: &str, text: &str, bytes_max: usize) -> Result<(), ApiError> {
    if text.is_empty() || text.len() > bytes_max || text.contains(is_unsafe) {
        return Err(invalid(format!(
            "{subject} must have 1 to {bytes_max} bytes and no control characters."
        )));
    }
    Ok(())
}

/// The copied ACLs and the entries of stopped topics stay.
pub(super) fn delete(batch: &mut Batch<'_>, name: &str) -> Result<(), ApiError> {
    let image = batch.before.image;
    if let Some(entry) =
        image.mirror_entries().find(|it| it.mirror == name && it.state != TopicState::Stopped)
    {
        let why = match image.topics().get_by_id(entry.id) {
            Some(topic) => {
                format!(
                    "topic '{}' is {}. Promote, fail over or delete its topics first",
                    topic.name,
                    entry.state.name()
                )
            }
            // Without its mirror, a restored copy could never become writable.
            None => format!(
                "its deleted topic '{}' can still be restored. Run `ottla topics purge` first",
                image.deleted_topic(entry.id).map(|topic| topic.name).unwrap_or_default()
            ),
        };
        return Err(invalid(format!("Cannot delete mirror '{name}': {why}.")));
    }
    for (group, _) in image.mirrored_groups(name) {
        batch.push(MirrorKey::Group(name, &group).remove(image));
    }
    for (_, group) in image.mirrored_share_groups().iter().filter(|it| it.0 == name) {
        batch.push(MirrorKey::ShareGroup(name, group).remove(image));
    }
    for id in image.mirrored_acl_ids(name) {
        batch.push(MirrorKey::Acl(name, id).remove(image));
    }
    batch.push([MirrorKey::Mirror(name).remove(image), MirrorKey::Source(name).remove(image)].concat());
    Ok(())
}

/// Leaves an image that Kafka and older releases can load.
pub(super) fn purge(batch: &mut Batch<'_>) -> Result<(), ApiError> {
    let image = batch.before.image;
    if let Some(mirror) = image.mirrors().next() {
        return Err(invalid(format!(
            "Delete mirror '{}' before you purge the mirroring state.",
            mirror.name
        )));
    }
    if let Some(entry) =
        image.mirror_entries().find(|it| it.restore.is_some() && it.state != TopicState::Stopped)
    {
        let deleted = || image.deleted_topic(entry.id).map(|topic| topic.name).unwrap_or_default();
        let name = image.topics().get_by_id(entry.id).map_or_else(deleted, |it| it.name.clone());
        return Err(invalid(format!(
            "Topic '{name}' is being restored from a backup. Finish the restore, or delete and purge the topic, before you purge the mirroring state."
        )));
    }
    for entry in image.mirror_entries() {
        let name =
            image.topics().get_by_id(entry.id).map_or_else(|| entry.id.to_string(), |it| it.name.to_string());
        batch.item(&name, &mut |_| Ok(MirrorKey::Topic(entry.id).remove(image)));
    }
    // Release 0.5.0 leaves these behind when it deletes a mirror.
    for (mirror, group) in image.mirrored_share_groups() {
        batch.push(MirrorKey::ShareGroup(&mirror, &group).remove(image));
    }
    if image.has_mirroring_state() {
        batch.push([MirrorKey::ProducerIds.remove(image), vec![feature_level(0)]].concat());
    }
    Ok(())
}

fn feature_level(feature_level: i16) -> MetadataRecord {
    FeatureLevelRecord { name: FEATURE.to_owned(), feature_level }.into()
}
