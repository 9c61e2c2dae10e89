//! Access control entries as the log has them (KIP-801). What they mean is `security::acl`'s business.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use uuid::Uuid;

/// All entries by their id.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls {
    by_id: OrdMap<Uuid, Arc<Acl>>,
    /// The same entries, sorted by resource.
    by_resource: OrdSet<(Arc<Acl>, Uuid)>,
}

/// One entry; numbers are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// `ResourceType`.
    pub resource_type: i8,
    /// The resource's name, a prefix of it, or `*`.
    pub resource_name: Arc<str>,
    /// `PatternType`.
    pub pattern_type: i8,
    /// Such as `User:alice`.
    pub principal: Arc<str>,
    /// An address or `*`.
    pub host: Arc<str>,
    /// `AclOperation`.
    pub operation: i8,
    /// `AclPermissionType`.
    pub permission_type: i8,
}

impl Acls {
    /// All entries in order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (&Uuid, &Arc<Acl>)> {
        self.by_id.iter()
    }

    #[doc(hidden)]
    pub fn get(&self, id: Uuid) -> Option<&Arc<Acl>> {
        self.by_id.get(&id)
    }

    /// All entries, sorted by resource type, resource name and pattern type.
    #[doc(hidden)]
    pub fn by_resource(&self) -> impl Iterator<Item = &(Arc<Acl>, Uuid)> {
        self.by_resource.iter()
    }

    /// The entries with exactly this resource name, of either pattern type.
    #[doc(hidden)]
    pub fn of_resource(&self, kind: i8, name: Arc<str>) -> impl Iterator<Item = &(Arc<Acl>, Uuid)> {
        let first = Acl {
            resource_type: kind,
            resource_name: Arc::clone(&name),
            pattern_type: i8::MIN,
            principal: Arc::default(),
            host: Arc::default(),
            operation: i8::MIN,
            permission_type: i8::MIN,
        };
        let from = self.by_resource.range((Arc::new(first), Uuid::nil())..);
        from.take_while(move |(acl, _)| acl.resource_type == kind && acl.resource_name == name)
    }

    /// True if an equal entry exists under any id.
    #[doc(hidden)]
    pub fn contains(&self, acl: &Acl) -> bool {
        let next = self.by_resource.range((Arc::new(acl.clone()), Uuid::nil())..).next();
        next.is_some_and(|(found, _)| **found == *acl)
    }

    pub(super) fn put(&mut self, id: Uuid, acl: Acl) {
        let acl = Arc::new(acl);
        if let Some(replaced) = self.by_id.insert(id, Arc::clone(&acl)) {
            self.by_resource.remove(&(replaced, id));
        }
        self.by_resource.insert((acl, id));
    }

    pub(super) fn remove(&mut self, id: Uuid) -> bool {
        self.by_id.remove(&id).and_then(|acl| self.by_resource.remove(&(acl, id))).is_some()
    }
}
