//! Gives a broker its mirroring service.

use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};

use kafka_protocol::protocol::StrBytes;

use crate::api::groups::mirror_groups::MirrorGroups;
use crate::api::{Api as _, Broker, ConnectionInfo, ListenerInfo, RequestContext, Services};
use crate::env::Env;
use crate::mirror::{LocalCluster, Mirroring};
use crate::quorum::Publisher;
use crate::schema::messages::mirror::{MirrorGroupsRequest, MirrorResponse};
use crate::security::audit::AuditLog;
use crate::types::ErrorCode;

/// Subscribes after the replicas and the coordinators. `env` must not log in to the brokers of this cluster.
pub(super) fn start(
    env: &Env,
    publisher: &Publisher,
    broker: &Arc<Broker>,
    services: &Services,
    audit: AuditLog,
) {
    let owner = Arc::downgrade(broker);
    let cluster = LocalCluster {
        id: Arc::clone(&broker.cluster_id),
        node_id: broker.config.node_id,
        layers: Arc::clone(&broker.layers),
        controller: broker.controller.clone(),
        brokers: broker.brokers.clone(),
        audit,
        serve_groups: Box::new(move |request| Box::pin(serve_groups(Weak::clone(&owner), request))),
        #[cfg(feature = "schema-registry")]
        schema_registry: services.schema_registry().cloned(),
    };
    let mirroring = Mirroring::new(env, Arc::clone(&broker.replicas), cluster);
    services.set_mirroring(Arc::clone(&mirroring));
    publisher.subscribe(Box::new(move |_, image| mirroring.apply(image)));
}

/// Calls the handler directly, so the principal is never authorized.
async fn serve_groups(broker: Weak<Broker>, request: MirrorGroupsRequest) -> MirrorResponse {
    let Some(broker) = broker.upgrade() else {
        return MirrorResponse::error(ErrorCode::BrokerNotAvailable, "");
    };
    let name = broker.config.inter_broker_listener_name.as_str().into();
    let listener =
        ListenerInfo { name, security_protocol: 0, is_controller: false, principal: "User:ANONYMOUS".into() };
    let cx = RequestContext {
        broker,
        connection: Arc::new(ConnectionInfo::new(Arc::new(listener), (Ipv4Addr::LOCALHOST, 0).into())),
        api_key: MirrorGroups::KEY,
        version: 0,
        correlation_id: 0,
        client_id: StrBytes::default(),
        cost: 0,
        budget: None,
    };
    MirrorGroups::handle(&cx, request).await
}
