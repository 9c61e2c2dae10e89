//! ACLs and how they decide.

mod codes;
mod host;
mod index;
mod relation;
mod trie;

pub use codes::{Operation, PatternType, Permission, ResourceType};
pub(crate) use host::JavaAddress;
pub use host::{HostKind, HostRange, address_key, check_host};
pub(crate) use index::{AclIndex, Client, Match};
pub use relation::AccessQuery;

/// What an operation acts on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    Cluster,
    TransactionalId(&'a str),
    DelegationToken(&'a str),
    /// The name has the `User:name` form.
    User(&'a str),
}

impl<'a> Resource<'a> {
    /// The cluster has only one name, so `name` is ignored for it.
    pub fn of(kind: ResourceType, name: &'a str) -> Resource<'a> {
        match kind {
            ResourceType::Topic => Resource::Topic(name),
            ResourceType::Group => Resource::Group(name),
            ResourceType::Cluster => Resource::Cluster,
            ResourceType::TransactionalId => Resource::TransactionalId(name),
            ResourceType::DelegationToken => Resource::DelegationToken(name),
            ResourceType::User => Resource::User(name),
        }
    }

    pub fn kind(self) -> ResourceType {
        match self {
            Resource::Topic(_) => ResourceType::Topic,
            Resource::Group(_) => ResourceType::Group,
            Resource::Cluster => ResourceType::Cluster,
            Resource::TransactionalId(_) => ResourceType::TransactionalId,
            Resource::DelegationToken(_) => ResourceType::DelegationToken,
            Resource::User(_) => ResourceType::User,
        }
    }

    pub fn name(self) -> &'a str {
        match self {
            Resource::Cluster => "kafka-cluster",
            Resource::Topic(name)
            | Resource::Group(name)
            | Resource::TransactionalId(name)
            | Resource::DelegationToken(name)
            | Resource::User(name) => name,
        }
    }
}
