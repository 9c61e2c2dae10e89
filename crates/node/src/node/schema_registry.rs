//! Gives a broker its schema registry, which does nothing until it is used.

use std::sync::Arc;

use crate::api::{Broker, Services};
use crate::config::memory::Budget;
use crate::config::schema_registry::has_listener;
use crate::env::Env;
use crate::schema_registry::{RegistryCluster, SchemaRegistry};

pub(super) fn attach(env: &Env, broker: &Broker, services: &Services, has_authorizer: bool) {
    let cluster = RegistryCluster {
        config: Arc::clone(&broker.config),
        cluster_id: Arc::clone(&broker.cluster_id),
        has_authorizer,
        accepts_writes: has_listener(&broker.layers.load()),
        cache_bytes: broker.layers.load().memory_budgets().bytes(Budget::SchemaCache),
        metadata: broker.quorum.publisher().clone(),
        controller: broker.controller.clone(),
        brokers: broker.brokers.clone(),
        replicas: Arc::clone(&broker.replicas),
        groups: Arc::clone(&broker.groups),
    };
    services.set_schema_registry(SchemaRegistry::new(env, cluster));
}
