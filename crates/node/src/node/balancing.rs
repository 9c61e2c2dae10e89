//! Gives a broker its balancer.

use std::sync::Arc;

use crate::api::{Broker, Services};
use crate::balancer::{Balancer, BalancerNode};
use crate::env::Env;
use crate::quorum::Publisher;

/// Subscribes before the replicas, which then pace and place a new replica from the start.
pub(super) fn start(env: &Env, publisher: &Publisher, broker: &Broker, services: &Services) {
    let node = BalancerNode {
        id: broker.config.node_id,
        layers: Arc::clone(&broker.layers),
        controller: broker.controller.clone(),
        quorum: broker.quorum.clone(),
        brokers: broker.brokers.clone(),
        replicas: Arc::clone(&broker.replicas),
    };
    let balancer = Balancer::start(env, node);
    services.set_balancer(Arc::clone(&balancer));
    publisher.subscribe(Box::new(move |delta, image| balancer.apply(delta, image)));
}
