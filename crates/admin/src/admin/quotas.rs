//! Lists and alters client quotas.

use std::collections::BTreeMap;

use super::items::only;
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::alter_client_quotas_request::{EntityData, EntryData, OpData};
use crate::schema::api::describe_client_quotas_request::ComponentData;
use crate::schema::api::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use crate::schema::text;
use crate::types::CollectBTree;

/// Stands for the default entity of a type in output and in files.
pub const DEFAULT_ENTITY: &str = "<default>";

/// The name for each entity type (`user`, `client-id` or `ip`). The default entity of a type has no name.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// The quotas of the entities that contain `entity` and have any name for `other_types`. `strict` excludes entities with more types.
pub async fn list(
    client: &AdminClient,
    entity: &QuotaEntity,
    other_types: &[&str],
    strict: bool,
) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, AdminError> {
    const EXACT: i8 = 0;
    const DEFAULT: i8 = 1;
    const ANY: i8 = 2;
    let component = |kind: &str, match_type, name: Option<&str>| {
        let mut component = ComponentData::default().with_entity_type(text(kind)).with_match_type(match_type);
        component._match = name.map(text);
        component
    };
    let named = entity
        .iter()
        .map(|(kind, name)| component(kind, if name.is_some() { EXACT } else { DEFAULT }, name.as_deref()));
    let components = named.chain(other_types.iter().map(|kind| component(kind, ANY, None))).collect();
    let request = DescribeClientQuotasRequest::default().with_components(components).with_strict(strict);
    let response = client.call(Target::Any, 0..=1, &request).await?;
    KafkaError::check(response.error_code, response.error_message.as_deref())?;
    let quotas = response.entries.unwrap_or_default().into_iter().map(|entry| {
        let entity = entry
            .entity
            .iter()
            .map(|it| (it.entity_type.to_string(), it.entity_name.as_deref().map(str::to_owned)));
        (entity.collect_btree(), entry.values.iter().map(|it| (it.key.to_string(), it.value)).collect_btree())
    });
    Ok(quotas.collect_btree())
}

/// Sets the quotas that have a value in `changes`, and removes the others.
pub async fn alter(
    client: &AdminClient,
    entity: &QuotaEntity,
    changes: &[(String, Option<f64>)],
    validate_only: bool,
) -> Result<(), AdminError> {
    let entity = entity.iter().map(|(kind, name)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.as_deref().map(text))
    });
    let ops = changes.iter().map(|(key, value)| {
        OpData::default().with_key(text(key)).with_value(value.unwrap_or(0.0)).with_remove(value.is_none())
    });
    let entry = EntryData::default().with_entity(entity.collect()).with_ops(ops.collect());
    let request =
        AlterClientQuotasRequest::default().with_entries(vec![entry]).with_validate_only(validate_only);
    let result = only(client.call(Target::Any, 0..=1, &request).await?.entries)?;
    Ok(KafkaError::check(result.error_code, result.error_message.as_deref())?)
}

pub fn parse_value(key: &str, value: &str) -> Result<f64, AdminError> {
    let number = value.trim().parse().ok().filter(|it: &f64| it.is_finite());
    number
        .ok_or_else(|| AdminError::Usage(format!("Invalid value {value} for the quota {key}: use a number")))
}
