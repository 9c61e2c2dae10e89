//! What the parts of mirroring use of their own broker and cluster.

use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use kafka_protocol::protocol::Request as _;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::Mirroring;
use crate::client::ToBrokers;
use crate::config::{Layers, Props};
use crate::controller::decide::mirrors;
use crate::controller::{ActiveController, BoundCommand};
use crate::env::Env;
use crate::env::net::BoxFuture;
use crate::metadata::MetadataImage;
use crate::replica::ReplicaManager;
use crate::schema::messages::mirror::{
    AlterMirrorRequest, DescribeMirrorsRequest, MirrorGroupsRequest, MirrorResponse,
};
use crate::schema::mirror::{
    BrokerChange, BrokerMirrorReport, MirrorChange, MirrorCommand, MirrorCommandResult, MirrorQuery,
};
use crate::security::Principal;
use crate::security::audit::AuditLog;
use crate::security::authorizer::AuthorizationContext;
use crate::types::NodeId;

const CONTROLLER_TIMEOUT_MS: i32 = 15_000;
const REPORT_TIMEOUT_MS: i32 = 3_000;
const STOPPING: &str = "the broker is stopping";

type ServeGroups = dyn Fn(MirrorGroupsRequest) -> BoxFuture<'static, MirrorResponse> + Send + Sync;

/// The cluster that holds the copies, as one broker reaches it.
pub struct LocalCluster {
    pub id: Arc<str>,
    pub node_id: NodeId,
    pub layers: Arc<ArcSwap<Layers>>,
    pub controller: ActiveController,
    pub brokers: ToBrokers,
    pub audit: AuditLog,
    /// Serves a request in this process. A single node may be unable to reach its advertised address, or to log in there.
    pub serve_groups: Box<ServeGroups>,
    #[cfg(feature = "schema-registry")]
    pub schema_registry: Option<Arc<crate::schema_registry::SchemaRegistry>>,
}

pub(crate) struct MirrorContext {
    pub(crate) env: Env,
    pub(crate) node_id: NodeId,
    pub(crate) replicas: Arc<ReplicaManager>,
    /// The `-D` options of `KAFKA_OPTS`.
    pub(crate) system_properties: Props,
    pub(super) cluster: LocalCluster,
    images: watch::Sender<Arc<MetadataImage>>,
    service: Weak<Mirroring>,
}

impl MirrorContext {
    pub(super) fn new(
        env: &Env,
        replicas: Arc<ReplicaManager>,
        cluster: LocalCluster,
        service: Weak<Mirroring>,
    ) -> MirrorContext {
        let system_properties = cluster.layers.load().system_properties().clone();
        let images = watch::Sender::new(Arc::new(MetadataImage::empty()));
        MirrorContext {
            env: env.clone(),
            node_id: cluster.node_id,
            replicas,
            system_properties,
            cluster,
            images,
            service,
        }
    }

    /// The newest image that the replica manager has applied.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.images.borrow())
    }

    /// Follows [`MirrorContext::image`]. The present image counts as seen.
    pub(crate) fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.images.subscribe()
    }

    pub(super) fn publish(&self, image: &Arc<MetadataImage>) {
        self.images.send_replace(Arc::clone(image));
    }

    /// Commits a change, in as many metadata batches as it needs. This broker's image may not show it yet on return.
    pub(crate) async fn alter(
        &self,
        mirror: &str,
        change: BrokerChange,
    ) -> Result<MirrorCommandResult, String> {
        let change = MirrorChange::Broker(change);
        let command = Arc::new(MirrorCommand { mirror: mirror.to_owned(), validate_only: false, change });
        let mut total = MirrorCommandResult::default();
        loop {
            // A cancelled call would close a connection that also carries the admin requests of clients.
            let (reply, result) = oneshot::channel();
            let submitted =
                submit(self.cluster.controller.clone(), self.cluster.audit.clone(), Arc::clone(&command));
            self.env.tasks.spawn("mirror change", async move { drop(reply.send(submitted.await)) });
            let mut part = result.await.map_err(|_| STOPPING)??;
            total.changed.append(&mut part.changed);
            if !part.has_more {
                return Ok(MirrorCommandResult { rejected: part.rejected, ..total });
            }
        }
    }

    /// Sends MirrorGroups to a broker, which may be this one.
    pub(crate) async fn call_broker(
        &self,
        broker: NodeId,
        lane: &'static str,
        request: &MirrorGroupsRequest,
    ) -> Result<MirrorResponse, String> {
        if broker == self.node_id {
            return Ok((self.cluster.serve_groups)(request.clone()).await);
        }
        let call = self.cluster.brokers.call(broker, lane, 0, request, deadline_in(request.timeout_ms));
        Box::pin(call).await.map_err(|error| error.to_string())
    }

    /// The reports of the unfenced brokers that respond, including this one.
    pub(crate) async fn reports(&self, query: &MirrorQuery) -> Vec<BrokerMirrorReport> {
        let calls: Vec<_> =
            self.image().brokers().unfenced().map(|it| self.report_of(it.id, query)).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    pub(super) async fn report_of(
        &self,
        broker: NodeId,
        query: &MirrorQuery,
    ) -> Result<BrokerMirrorReport, String> {
        if broker == self.node_id {
            return Ok(self.service.upgrade().ok_or(STOPPING)?.leader_report(&self.image(), query));
        }
        let request = DescribeMirrorsRequest::new(query, REPORT_TIMEOUT_MS);
        let call =
            self.cluster.brokers.call(broker, "mirror-reports", 0, &request, deadline_in(REPORT_TIMEOUT_MS));
        Box::pin(call).await.map_err(|error| error.to_string())?.result().map_err(|(_, why)| why)
    }
}

fn deadline_in(timeout_ms: i32) -> Instant {
    Instant::now() + Duration::from_millis(timeout_ms.unsigned_abs().into())
}

async fn submit(
    controller: ActiveController,
    audit: AuditLog,
    command: Arc<MirrorCommand>,
) -> Result<MirrorCommandResult, String> {
    let deadline = deadline_in(CONTROLLER_TIMEOUT_MS);
    let request = AlterMirrorRequest::new(&*command, CONTROLLER_TIMEOUT_MS);
    let forwarded = Box::pin(controller.call_as_node(0, &request, deadline)).await;
    if let Some(response) = forwarded.map_err(|error| error.to_string())? {
        return response.result().map_err(|(_, why)| why);
    }
    let decided = Arc::clone(&command);
    let (bound, reply) =
        BoundCommand::with_rng(move |facts, now, rng| mirrors::alter(facts, &decided, now, rng));
    controller.submit_bound(bound, deadline).await.map_err(|error| error.to_string())?;
    let result = reply.await.map_err(|_| STOPPING)?;
    audit_in_process(&audit, &command, &result);
    Ok(result)
}

/// Writes the events of the AlterMirror handler for a command that reached the controller without a request.
fn audit_in_process(audit: &AuditLog, command: &MirrorCommand, result: &MirrorCommandResult) {
    let MirrorCommand { mirror, change: MirrorChange::Broker(change), .. } = command else { return };
    let Some(action) = change.audit_action() else { return };
    let principal = Principal::new(format!("Mirror:{mirror}"));
    let context = AuthorizationContext {
        principal: &principal,
        address: Ipv4Addr::LOCALHOST.into(),
        api_key: AlterMirrorRequest::KEY,
        listener: "",
        client_id: "",
    };
    audit.changes(context, result.changed.iter().map(|name| format!("mirror {mirror}: {action} {name}")));
}
