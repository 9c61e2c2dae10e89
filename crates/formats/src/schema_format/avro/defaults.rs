//! Checks the defaults of fields. The check is as lenient as Java's, so that the schemas that Java clients generate can be registered.

use std::collections::BTreeMap;

use super::error::quoted;
use super::java_json::{double, is_non_finite_name};
use super::model::{AvroSchema, Kind, Node, NodeId};
use crate::schema_format::json_text::Json;
use crate::schema_format::limits::{Budget, BudgetExhausted};
use crate::schema_format::schema::SchemaError;

/// Trying each branch of nested unions takes exponential time.
const STEPS_MAX: u64 = 10_000_000;
/// Each member of a record's default is searched among its fields, so the default of a wider record stays as it is.
const CONVERTED_FIELDS_MAX: usize = 100;

pub(super) fn check(schema: &AvroSchema) -> Result<(), SchemaError> {
    let mut budget = Budget::new(STEPS_MAX);
    for record in &schema.nodes[schema.first_own..] {
        let Kind::Record { fields, .. } = &record.kind else { continue };
        for field in fields {
            let Some(default) = &field.default else { continue };
            // Java accepts "NaN" only if the field's own type is a float or double.
            let is_float = matches!(schema.nodes[field.node].kind, Kind::Float | Kind::Double);
            if is_float && default.as_str().is_some_and(is_non_finite_name) {
                continue;
            }
            let subject = || format!("the default of field {} of {}", quoted(&field.name), record.describe());
            let is_valid = fits(&schema.nodes, field.node, default, &mut budget).map_err(|_| {
                SchemaError::LimitExceeded(format!("checking {} exceeds the work limit", subject()))
            })?;
            if !is_valid {
                let expected = schema.nodes[field.node].describe();
                return Err(SchemaError::Invalid(format!("{} does not fit its type, {expected}", subject())));
            }
        }
    }
    Ok(())
}

/// The depth of `json` bounds the recursion.
fn fits(nodes: &[Node], id: NodeId, json: &Json, budget: &mut Budget) -> Result<bool, BudgetExhausted> {
    budget.spend(3)?;
    let is_decisive = |result: &Result<bool, BudgetExhausted>| !matches!(result, Ok(true));
    match (&nodes[id].kind, json) {
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Float | Kind::Double, Json::Number(_))
        | (Kind::String | Kind::Bytes | Kind::Fixed(_) | Kind::Enum { .. }, Json::String(_)) => Ok(true),
        (Kind::Int, Json::Number(text)) => Ok(text.parse::<i32>().is_ok()),
        (Kind::Long, Json::Number(text)) => Ok(text.parse::<i64>().is_ok()),
        (Kind::Union(branches), _) => {
            let mut results = branches.iter().map(|branch| fits(nodes, *branch, json, budget));
            results.find(|result| !matches!(result, Ok(false))).unwrap_or(Ok(false))
        }
        (Kind::Array(item), Json::Array(values)) => {
            values.iter().map(|value| fits(nodes, *item, value, budget)).find(is_decisive).unwrap_or(Ok(true))
        }
        (Kind::Map(item), Json::Object(members)) => members
            .iter()
            .map(|(_, value)| fits(nodes, *item, value, budget))
            .find(is_decisive)
            .unwrap_or(Ok(true)),
        (Kind::Record { fields, .. }, Json::Object(members)) => {
            budget.spend(5 * fields.len() as u64)?;
            let values = index_members(members, budget)?;
            let mut results = fields.iter().map(|field| match values.get(field.name.as_str()) {
                Some(value) => fits(nodes, field.node, value, budget),
                None => Ok(field.default.is_some()),
            });
            results.find(is_decisive).unwrap_or(Ok(true))
        }
        _ => Ok(false),
    }
}

/// The default that Confluent's normalization stores. It converts the value to a Java object of the field's type, which for a union is the
/// first branch, and drops a number or string that does not convert. The depth of `json` bounds the recursion.
pub(super) fn after_confluent(nodes: &[Node], id: NodeId, json: &Json) -> Option<Json> {
    match (&nodes[id].kind, json) {
        (Kind::Union(branches), _) => after_confluent(nodes, *branches.first()?, json),
        (Kind::Double, Json::Number(text)) => Some(double(text.parse().ok()?)),
        (Kind::Float, Json::Number(text)) => {
            Some(double(text.parse::<f32>().ok()?.to_string().parse().ok()?))
        }
        (Kind::Int | Kind::Long, Json::Number(text)) => text.parse::<i64>().is_ok().then(|| json.clone()),
        (Kind::Float | Kind::Double, Json::String(text)) => is_non_finite_name(text).then(|| json.clone()),
        (Kind::String | Kind::Bytes | Kind::Fixed(_) | Kind::Enum { .. }, Json::String(_)) => {
            Some(json.clone())
        }
        (_, Json::Number(_) | Json::String(_)) => None,
        (Kind::Array(item), Json::Array(values)) => {
            values.iter().map(|it| after_confluent(nodes, *item, it)).collect::<Option<_>>().map(Json::Array)
        }
        (Kind::Map(item), Json::Object(members)) => members_after_confluent(nodes, members, &|_| Some(*item)),
        (Kind::Record { fields, .. }, Json::Object(members)) if fields.len() <= CONVERTED_FIELDS_MAX => {
            members_after_confluent(nodes, members, &|name| {
                Some(fields.iter().find(|it| it.name == name)?.node)
            })
        }
        _ => Some(json.clone()),
    }
}

fn members_after_confluent(
    nodes: &[Node],
    members: &[(String, Json)],
    type_of: &dyn Fn(&str) -> Option<NodeId>,
) -> Option<Json> {
    let converted = members
        .iter()
        .map(|(name, value)| Some((name.clone(), after_confluent(nodes, type_of(name)?, value)?)));
    converted.collect::<Option<_>>().map(Json::Object)
}

pub(super) fn index_members<'a>(
    members: &'a [(String, Json)],
    budget: &mut Budget,
) -> Result<BTreeMap<&'a str, &'a Json>, BudgetExhausted> {
    let mut values = BTreeMap::new();
    for (key, value) in members {
        budget.spend(10 + key.len() as u64 / 16)?;
        values.insert(key.as_str(), value);
    }
    Ok(values)
}
