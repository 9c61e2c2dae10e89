//! The filter of DescribeAcls and DeleteAcls (KIP-140, KIP-290).

use std::sync::Arc;

use uuid::Uuid;

use super::invalid_request;
use crate::controller::command::ApiError;
use crate::metadata::acls::{Acl, Acls};
use crate::security::acl::{Operation, PatternType, Permission, ResourceType};

/// The code that matches every value, in all four enumerations.
pub(crate) const ANY: i8 = 1;
/// The pattern type that selects every ACL which applies to the named resource.
pub(crate) const MATCH: i8 = 2;

/// Selects ACLs. `None` and [`ANY`] match everything. Strings are compared as they are stored, so `User:*` and a CIDR range select
/// only the ACLs that spell them that way.
#[derive(Clone, Debug)]
pub struct AclFilter {
    pub resource_type: i8,
    pub resource_name: Option<String>,
    pub pattern_type: i8,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: i8,
    pub permission_type: i8,
}

impl AclFilter {
    /// Rejects codes that Kafka does not define.
    pub fn validate(&self) -> Result<(), ApiError> {
        let is_pattern_known = (self.resource_type == ANY
            || ResourceType::from_code(self.resource_type).is_some())
            && ([ANY, MATCH].contains(&self.pattern_type)
                || PatternType::from_code(self.pattern_type).is_some());
        if !is_pattern_known {
            return Err(invalid_request("Unknown patternFilter."));
        }
        let is_entry_known = (self.operation == ANY || Operation::from_code(self.operation).is_some())
            && (self.permission_type == ANY || Permission::from_code(self.permission_type).is_some());
        if is_entry_known { Ok(()) } else { Err(invalid_request("Unknown entryFilter.")) }
    }

    /// A superset of the matching ACLs, ordered by resource. A filter that names one resource needs no scan.
    pub fn candidates<'a>(&self, acls: &'a Acls) -> Box<dyn Iterator<Item = &'a (Arc<Acl>, Uuid)> + 'a> {
        match &self.resource_name {
            Some(name) if self.resource_type != ANY && self.pattern_type != MATCH => {
                Box::new(acls.of_resource(self.resource_type, name.as_str().into()))
            }
            _ => Box::new(acls.by_resource()),
        }
    }

    pub fn matches(&self, acl: &Acl) -> bool {
        let code_matches = |wanted: i8, code: i8| wanted == ANY || wanted == code;
        let text_matches = |wanted: &Option<String>, text: &str| wanted.as_deref().is_none_or(|w| w == text);
        code_matches(self.resource_type, acl.resource_type)
            && code_matches(self.operation, acl.operation)
            && code_matches(self.permission_type, acl.permission_type)
            && text_matches(&self.principal, &acl.principal)
            && text_matches(&self.host, &acl.host)
            && if self.pattern_type == MATCH {
                self.resource_name.as_deref().is_none_or(|name| applies_to(acl, name))
            } else {
                code_matches(self.pattern_type, acl.pattern_type)
                    && text_matches(&self.resource_name, &acl.resource_name)
            }
    }
}

fn applies_to(acl: &Acl, name: &str) -> bool {
    match PatternType::from_code(acl.pattern_type) {
        Some(PatternType::Literal) => &*acl.resource_name == name || &*acl.resource_name == "*",
        Some(PatternType::Prefixed) => name.starts_with(&*acl.resource_name),
        None => false,
    }
}
