//! Dynamic configuration: what was set by AlterConfigs, as text, by resource.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use imbl::OrdMap;

use crate::config::{Layers, Props};
use crate::types::{CollectBTree, NodeId};

/// Kinds of things that have a configuration; numbers are `ConfigResource.Type`'s.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ResourceType {
    /// A topic, by name.
    Topic,
    /// A broker by id, or every broker under the empty name.
    Broker,
    /// Log levels of a broker. Never in the log.
    BrokerLogger,
    /// A client metrics subscription, by name (KIP-714).
    ClientMetrics,
    /// A group, by id.
    Group,
    /// One that only a newer release knows, by its number. No feature level keeps it out of the log, so it is kept for that release.
    Unknown(i8),
}

impl ResourceType {
    /// The kind with this number, if it is known.
    pub fn from_code(code: i8) -> Option<ResourceType> {
        match code {
            2 => Some(ResourceType::Topic),
            4 => Some(ResourceType::Broker),
            8 => Some(ResourceType::BrokerLogger),
            16 => Some(ResourceType::ClientMetrics),
            32 => Some(ResourceType::Group),
            _ => None,
        }
    }

    /// The kind that a record names.
    pub(super) fn of_record(code: i8) -> ResourceType {
        ResourceType::from_code(code).unwrap_or(ResourceType::Unknown(code))
    }

    /// Kafka's number of it.
    pub fn code(self) -> i8 {
        match self {
            ResourceType::Topic => 2,
            ResourceType::Broker => 4,
            ResourceType::BrokerLogger => 8,
            ResourceType::ClientMetrics => 16,
            ResourceType::Group => 32,
            ResourceType::Unknown(code) => code,
        }
    }
}

/// A thing that has a configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// What kind of thing.
    pub kind: ResourceType,
    /// Which one. Empty, with [`ResourceType::Broker`], means every broker.
    pub name: Arc<str>,
}

impl ConfigResource {
    /// A resource of this kind and name.
    pub fn new(kind: ResourceType, name: impl Into<Arc<str>>) -> ConfigResource {
        ConfigResource { kind, name: name.into() }
    }

    /// The topic of this name.
    pub fn topic(name: impl Into<Arc<str>>) -> ConfigResource {
        ConfigResource::new(ResourceType::Topic, name)
    }

    /// The broker with this id.
    pub fn broker(id: NodeId) -> ConfigResource {
        ConfigResource::new(ResourceType::Broker, id.to_string())
    }

    /// Every broker: the cluster-wide default.
    pub fn cluster() -> ConfigResource {
        ConfigResource::new(ResourceType::Broker, "")
    }

    /// The group of this id.
    pub fn group(id: impl Into<Arc<str>>) -> ConfigResource {
        ConfigResource::new(ResourceType::Group, id)
    }
}

/// Values set on one resource, by name. Sensitive values are there in the clear.
pub type ConfigMap = BTreeMap<Arc<str>, Arc<str>>;

/// All dynamic configuration.
#[derive(Clone, Default, PartialEq)]
pub struct Configs {
    pub(super) by_resource: OrdMap<ConfigResource, Arc<ConfigMap>>,
}

/// Lists only the keys of brokers and mirrors, because their values may be secrets.
impl std::fmt::Debug for Configs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut map = f.debug_map();
        for (resource, values) in &self.by_resource {
            match resource.kind {
                ResourceType::Broker | super::mirrors::RESOURCE_TYPE => map.entry(resource, &values.keys()),
                _ => map.entry(resource, values),
            };
        }
        map.finish()
    }
}

impl Configs {
    /// What is set on a resource; empty if nothing is.
    pub fn of(&self, resource: &ConfigResource) -> &Arc<ConfigMap> {
        static NOTHING: LazyLock<Arc<ConfigMap>> = LazyLock::new(Arc::default);
        self.by_resource.get(resource).unwrap_or(&NOTHING)
    }

    /// The same, as the layers of a configuration take it.
    pub fn props(&self, resource: &ConfigResource) -> Props {
        self.of(resource).iter().map(|(key, value)| (key.to_string(), value.to_string())).collect_btree()
    }

    /// The configuration of the broker `node` by layers: that of its file, under what is set for all brokers and for
    /// this one.
    pub fn over(&self, file: &Layers, node: NodeId) -> Layers {
        file.with_dynamic(self.props(&ConfigResource::cluster()), self.props(&ConfigResource::broker(node)))
    }

    /// True if both are clones of one value. Values that are only equal may give false.
    pub(crate) fn is_clone_of(&self, other: &Configs) -> bool {
        self.by_resource.ptr_eq(&other.by_resource)
    }

    /// Resources with something set, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&ConfigResource, &Arc<ConfigMap>)> {
        self.by_resource.iter()
    }

    /// Sets a value, or takes it away with `None`.
    pub(super) fn set(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) {
        match value {
            Some(value) => {
                let map = self.by_resource.entry(resource.clone()).or_default();
                Arc::make_mut(map).insert(name.into(), value.into());
            }
            None => {
                let Some(map) = self.by_resource.get_mut(resource) else { return };
                Arc::make_mut(map).remove(name);
                if map.is_empty() {
                    self.by_resource.remove(resource);
                }
            }
        }
    }

    /// Takes everything away that is set on a resource; true if there was something.
    pub(super) fn clear(&mut self, resource: &ConfigResource) -> bool {
        self.by_resource.remove(resource).is_some()
    }
}
