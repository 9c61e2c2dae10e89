//! How a single ACL bears on a decision. Only explanations use this: decisions come from the index.

use core::net::IpAddr;
use std::collections::BTreeSet;

use super::host::{HostRange, address_key};
use super::index::{ANY_PRINCIPAL, ANY_RESOURCE, bit, decided_operations};
use super::{Operation, PatternType, Permission, Resource};
use crate::metadata::acls::Acl;
use crate::schema::messages::explain_access::Relation;
use crate::security::Principal;

/// An operation that a client might attempt.
#[derive(Clone, Copy, Debug)]
pub struct AccessQuery<'a> {
    pub principal: &'a Principal,
    pub address: IpAddr,
    pub operation: Operation,
    pub resource: Resource<'a>,
}

impl AccessQuery<'_> {
    /// Never `Decides`. `None` if the ACL has nothing to do with the query. `groups` are all those of the principal.
    pub(crate) fn relation(&self, acl: &Acl, groups: &BTreeSet<&str>) -> Option<Relation> {
        if acl.resource_type != self.resource.kind() as i8 {
            return None;
        }
        let (name, pattern) = (self.resource.name(), &*acl.resource_name);
        let is_literal = acl.pattern_type == PatternType::Literal as i8;
        let is_allow = acl.permission_type == Permission::Allow as i8;
        let has_name =
            if is_literal { pattern == name || pattern == ANY_RESOURCE } else { name.starts_with(pattern) };
        let (own, principal) = (&**self.principal.text(), &*acl.principal);
        let has_principal = principal == own || principal == ANY_PRINCIPAL || groups.contains(principal);
        let differs_in_case = || groups.iter().chain([&own]).any(|it| it.eq_ignore_ascii_case(principal));
        let has_host = HostRange::parse(&acl.host).is_some_and(|it| it.contains(&address_key(self.address)));
        let has_operation = decided_operations(acl.operation, is_allow) & bit(self.operation) != 0;
        match (has_name, has_principal, has_host, has_operation) {
            (true, true, true, true) => Some(Relation::AlsoMatches),
            (true, true, false, true) => Some(Relation::OtherHost),
            (true, true, true, false) if is_allow => Some(Relation::OtherOperation),
            (true, false, true, true) if is_allow && differs_in_case() => Some(Relation::PrincipalCase),
            (true, ..) => Some(Relation::SameResource),
            (false, true, true, true) if is_allow => {
                let compared = if is_literal { Some(name) } else { name.get(..pattern.len()) };
                if compared.is_some_and(|name| name.eq_ignore_ascii_case(pattern)) {
                    return Some(Relation::NameCase);
                }
                pattern
                    .strip_suffix('*')
                    .filter(|prefix| name.starts_with(prefix))
                    .map(|_| Relation::LiteralStar)
            }
            (false, ..) => None,
        }
    }
}
