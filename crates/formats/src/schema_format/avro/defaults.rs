//! Checks the defaults of fields. The check is as lenient as Java's, so that the schemas that Java clients generate can be registered.

use std::collections::BTreeMap;

use super::error::quoted;
use super::java_json::is_non_finite_name;
use super::model::{AvroSchema, Kind, Node, NodeId};
use crate::schema_format::json_text::Json;
use crate::schema_format::limits::{Budget, BudgetExhausted};
use crate::schema_format::schema::SchemaError;

/// Trying each branch of nested unions takes exponential time.
const STEPS_MAX: u64 = 10_000_000;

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
