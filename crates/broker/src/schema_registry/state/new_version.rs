//! The checks that apply to a new version, but not to a look-up or an import.

use std::collections::BTreeSet;

use serde_json::Value;

use super::candidate::{Candidate, sorted};
use super::contract::{DataContract, check_rule_semantics};
use super::error::{RegistryError, quoted};
use super::query::Deleted;
use crate::schema_format::{SchemaError, SchemaType};
use crate::types::CollectBTree;

const RESERVED_PROPERTY: &str = "confluent:reserved";

impl Candidate<'_> {
    pub(super) fn check_new(&self) -> Result<(), RegistryError> {
        self.check_references_and_rules()?;
        let validates = self.flag("validateNewSchemas");
        let parsed = self.parsed()?;
        match &parsed.strict_error {
            None => Ok(()),
            Some(SchemaError::Invalid(_)) if self.tolerates_faults(validates) => {
                // The lenient parser accepts more than the printer is known to keep.
                self.parse(self.stored_text()?, true)?.map(drop).map_err(Into::into)
            }
            Some(error) => Err(error.clone().into()),
        }
    }

    /// The part of [`Candidate::check_new`] that needs no parsing.
    pub(super) fn check_references_and_rules(&self) -> Result<(), RegistryError> {
        let validates = self.flag("validateNewSchemas");
        for reference in &self.references {
            self.state.target(self.subject, reference, Deleted::included_if(validates == Some(false)))?;
        }
        if let Some(pair) = sorted(self.references.clone()).windows(2).find(|it| it[0].name == it[1].name) {
            let reason = format!("two references have the name {}", quoted(&pair[0].name));
            return Err(RegistryError::invalid_schema(&reason));
        }
        if self.flag("validateRules") == Some(true) {
            check_rule_semantics(&self.contract.rule_set())
                .map_err(|it| RegistryError::invalid_schema(&it))?;
        }
        Ok(())
    }

    /// A subject that a more lenient registry has filled must be able to get a next version.
    fn tolerates_faults(&self, validates: Option<bool>) -> bool {
        match validates {
            Some(false) => true,
            Some(true) if self.schema_type != SchemaType::Protobuf => false,
            _ => self.latest().is_some_and(|latest| {
                latest.schema.schema_type == self.schema_type && self.state.parse_as(latest, false).is_err()
            }),
        }
    }

    /// With `validateFields`, a field that the metadata has reserved can neither be used nor be released.
    pub(super) fn reserved_field_conflicts(&self) -> Result<Vec<String>, RegistryError> {
        if self.flag("validateFields") != Some(true) {
            return Ok(Vec::new());
        }
        let reserved = reserved_fields(&self.merged_contract());
        let earlier = self.latest().map(|it| reserved_fields(&it.schema.contract)).unwrap_or_default();
        let used = self.parsed()?.schema.top_level_fields();
        let removed = earlier.difference(&reserved).map(|field| {
            let description =
                format!("The new schema has reserved field {} removed from its metadata", quoted(field));
            format!("{{errorType:'RESERVED_FIELD_REMOVED', description:'{description}'}}")
        });
        let conflicts = reserved.intersection(&used).map(|field| {
            let description = format!(
                "The new schema has a field that conflicts with the reserved field {}",
                quoted(field)
            );
            format!("{{errorType:'FIELD_CONFLICTS_WITH_RESERVED_FIELD', description:'{description}'}}")
        });
        Ok(removed.chain(conflicts).take(50).collect())
    }

    fn flag(&self, name: &str) -> Option<bool> {
        self.config.get(name).and_then(Value::as_bool)
    }
}

fn reserved_fields(contract: &DataContract) -> BTreeSet<String> {
    let list = contract.property(RESERVED_PROPERTY).unwrap_or_default();
    list.split(',').map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect_btree()
}
