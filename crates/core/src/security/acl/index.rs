//! The ACLs of a cluster, indexed so that a decision does not depend on their number.
//!
//! A radix tree per resource type leads to the patterns that match a name. In each pattern a second tree, keyed by principal and
//! host, leads to the ACLs that match the client. Clones share their structure, so readers keep an old index while the next is built.

use core::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use smallvec::SmallVec;
use uuid::Uuid;

use super::host::{AddressKey, HostRange, address_key};
use super::trie::{Trie, Value};
use super::{Operation, PatternType, Permission, Resource, ResourceType};
use crate::metadata::acls::Acl;
use crate::security::principal::is_group;

pub(super) const ANY_RESOURCE: &str = "*";
pub(super) const ANY_PRINCIPAL: &str = "User:*";
/// Ends the principal in a client key. It does not occur in UTF-8.
const END_OF_PRINCIPAL: u8 = 0xff;

/// What the ACLs say about one operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Match<'a> {
    Denied(&'a Acl),
    Allowed(&'a Acl),
    /// The resource has ACLs, but none for this client and operation.
    Unmatched,
    /// The resource has no ACL for any client.
    NoAcls,
}

#[derive(Clone, Default)]
pub(crate) struct AclIndex {
    /// By [`slot`].
    resources: [Trie<Patterns>; 6],
    /// The ALLOW entries by resource type, operation, principal and id, for [`AclIndex::find_any`].
    allowed: OrdMap<(i8, i8, Arc<str>, Uuid), Arc<Acl>>,
    /// The number of ACLs whose principal is a group.
    group_acls: usize,
}

/// The ACLs that have one resource name, by client key.
#[derive(Clone, Default)]
struct Patterns {
    literal: Trie<Entries>,
    prefixed: Trie<Entries>,
}

type Entries = SmallVec<Entry, 1>;

#[derive(Clone)]
struct Entry {
    id: Uuid,
    host: Option<HostRange>,
    /// The operations that it decides, as bits by their codes.
    operations: u16,
    is_allow: bool,
    acl: Arc<Acl>,
}

/// The principals and the address of one client.
pub(crate) struct Client<'a, Groups> {
    pub(crate) principal: &'a str,
    /// Each is in the form `Group:name`.
    pub(crate) groups: Groups,
    pub(crate) address: IpAddr,
}

/// A longer key is on the heap.
const KEY_BYTES: usize = 192;
type ClientKey = SmallVec<u8, KEY_BYTES>;

impl Value for Patterns {
    fn is_empty(&self) -> bool {
        self.literal.is_empty() && self.prefixed.is_empty()
    }
}

impl Value for Entries {
    fn is_empty(&self) -> bool {
        self[..].is_empty()
    }
}

impl AclIndex {
    pub(crate) fn insert(&mut self, id: Uuid, acl: &Arc<Acl>) {
        // As in Kafka, an unknown permission type denies.
        let is_allow = acl.permission_type == Permission::Allow as i8;
        let (host, operations) = (HostRange::parse(&acl.host), decided_operations(acl.operation, is_allow));
        let entry = Entry { id, host, operations, is_allow, acl: Arc::clone(acl) };
        self.update(acl, |entries| entries.push(entry));
        self.group_acls += usize::from(is_group(&acl.principal));
        if is_allow {
            self.allowed.insert(allowed_key(id, acl), Arc::clone(acl));
        }
    }

    pub(crate) fn remove(&mut self, id: Uuid, acl: &Acl) {
        self.update(acl, |entries| entries.retain(|entry| entry.id != id));
        self.allowed.remove(&allowed_key(id, acl));
        self.group_acls -= usize::from(is_group(&acl.principal));
    }

    pub(crate) fn has_group_acls(&self) -> bool {
        self.group_acls > 0
    }

    /// A DENY for the client or any of its groups takes precedence over every ALLOW.
    pub(crate) fn find<'g>(
        &self,
        client: Client<'_, impl Iterator<Item = &'g Arc<str>>>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Match<'_> {
        find_in(|| self.patterns(resource.kind(), resource.name(), true), client, operation)
    }

    /// An ALLOW for the operation on resources of this type that no DENY covers entirely. Implied operations do not count, as in Kafka.
    pub(crate) fn find_any<'g>(
        &self,
        client: Client<'_, impl Iterator<Item = &'g Arc<str>> + Clone>,
        operation: Operation,
        kind: ResourceType,
    ) -> Option<&Acl> {
        let address = address_key(client.address);
        let granted = |principal: &Arc<str>, operation: Operation| {
            let first = (kind as i8, operation as i8, Arc::clone(principal), Uuid::nil());
            let last = (first.0, first.1, Arc::clone(principal), Uuid::max());
            self.allowed.range(first..=last).map(|(_, acl)| &**acl)
        };
        let mut candidates = [client.principal, ANY_PRINCIPAL]
            .into_iter()
            .map(Arc::from)
            .chain(client.groups.clone().cloned())
            .flat_map(|principal| granted(&principal, operation).chain(granted(&principal, Operation::All)));
        candidates.find(|acl| {
            let is_literal = acl.pattern_type == PatternType::Literal as i8;
            // Only a DENY on `*` covers an ALLOW on `*`.
            let name =
                if is_literal && &*acl.resource_name == ANY_RESOURCE { "" } else { &acl.resource_name };
            let client = Client { groups: client.groups.clone(), ..client };
            HostRange::parse(&acl.host).is_some_and(|host| host.contains(&address))
                && !matches!(
                    find_in(|| self.patterns(kind, name, is_literal), client, operation),
                    Match::Denied(_)
                )
        })
    }

    /// The patterns that match `name`. Without `is_literal`, those that match every name with this prefix.
    fn patterns(
        &self,
        kind: ResourceType,
        name: &str,
        is_literal: bool,
    ) -> impl Iterator<Item = &Trie<Entries>> {
        let names = &self.resources[slot(kind)];
        let named = names.along(name.as_bytes()).flat_map(move |(patterns, is_exact)| {
            std::iter::once(&patterns.prefixed).chain((is_exact && is_literal).then_some(&patterns.literal))
        });
        let wildcard = names.along(ANY_RESOURCE.as_bytes()).filter(|(_, is_exact)| *is_exact);
        named.chain(wildcard.map(|(patterns, _)| &patterns.literal)).filter(|clients| !clients.is_empty())
    }

    fn update(&mut self, acl: &Acl, change: impl FnOnce(&mut Entries)) {
        let Some(kind) = ResourceType::from_code(acl.resource_type) else { return };
        let host = HostRange::parse(&acl.host);
        let key = client_key(&acl.principal, host.as_ref().map_or(&[], HostRange::whole_bytes));
        self.resources[slot(kind)].update(acl.resource_name.as_bytes(), |patterns| {
            let is_literal = acl.pattern_type == PatternType::Literal as i8;
            let clients = if is_literal { &mut patterns.literal } else { &mut patterns.prefixed };
            clients.update(&key, change);
        });
    }
}

/// An ALLOW for the client itself is preferred to one for a group.
fn find_in<'a, 'g, P: Iterator<Item = &'a Trie<Entries>>>(
    patterns: impl Fn() -> P,
    client: Client<'_, impl Iterator<Item = &'g Arc<str>>>,
    operation: Operation,
) -> Match<'a> {
    let address = address_key(client.address);
    // The keys are large, so they are built in place.
    let mut keys = [ClientKey::new(), ClientKey::new()];
    write_key(&mut keys[0], client.principal, &address);
    write_key(&mut keys[1], ANY_PRINCIPAL, &address);
    let mut found = find_by_keys(patterns(), &keys, &address, operation);
    if matches!(found, Match::Denied(_) | Match::NoAcls) {
        return found;
    }
    for group in client.groups {
        match find_by_keys(patterns(), &[client_key(group, &address)], &address, operation) {
            denied @ Match::Denied(_) => return denied,
            allowed @ Match::Allowed(_) if matches!(found, Match::Unmatched) => found = allowed,
            _ => {}
        }
    }
    found
}

fn find_by_keys<'a>(
    patterns: impl Iterator<Item = &'a Trie<Entries>>,
    keys: &[ClientKey],
    address: &AddressKey,
    operation: Operation,
) -> Match<'a> {
    let mut found = Match::NoAcls;
    for clients in patterns {
        if matches!(found, Match::NoAcls) {
            found = Match::Unmatched;
        }
        for entry in keys.iter().flat_map(|key| clients.along(key)).flat_map(|(entries, _)| entries) {
            if entry.operations & bit(operation) == 0
                || !entry.host.is_some_and(|host| host.contains(address))
            {
                continue;
            }
            if !entry.is_allow {
                return Match::Denied(&entry.acl);
            }
            found = Match::Allowed(&entry.acl);
        }
    }
    found
}

fn slot(kind: ResourceType) -> usize {
    kind as usize - ResourceType::Topic as usize
}

fn client_key(principal: &str, host: &[u8]) -> ClientKey {
    let mut key = ClientKey::new();
    write_key(&mut key, principal, host);
    key
}

fn write_key(key: &mut ClientKey, principal: &str, host: &[u8]) {
    let length = principal.len() + 1 + host.len();
    *key = ClientKey::from([END_OF_PRINCIPAL; KEY_BYTES]);
    key.resize(length, END_OF_PRINCIPAL);
    key[..principal.len()].copy_from_slice(principal.as_bytes());
    key[principal.len() + 1..].copy_from_slice(host);
}

fn allowed_key(id: Uuid, acl: &Acl) -> (i8, i8, Arc<str>, Uuid) {
    (acl.resource_type, acl.operation, Arc::clone(&acl.principal), id)
}

pub(super) fn bit(operation: Operation) -> u16 {
    1 << operation as u16
}

/// An ALLOW also decides the operations that it implies. A DENY does not.
pub(super) fn decided_operations(code: i8, is_allow: bool) -> u16 {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    match Operation::from_code(code) {
        None => 0,
        Some(All) => u16::MAX,
        Some(operation @ (Read | Write | Delete | Alter)) if is_allow => bit(operation) | bit(Describe),
        Some(AlterConfigs) if is_allow => bit(AlterConfigs) | bit(DescribeConfigs),
        Some(operation) => bit(operation),
    }
}
