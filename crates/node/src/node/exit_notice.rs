//! Sends a node's fatal error to its peers, so that the diagnosis of the cluster names it.
//!
//! The node has stopped or never started, so this opens its own connections. It finds brokers in the stored metadata, which may be
//! corrupt, and through the controllers, which may be down. Kafka and older releases ignore the tagged field.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::{Instant, timeout};

use super::{pool, quorum_part, security};
use crate::admin::health::ExitNotice;
use crate::client::{Peer, Pool};
use crate::config::Setup;
use crate::env::Env;
use crate::metadata::MetadataImage;
use crate::quorum::StoredMetadata;
use crate::schema::EXIT_NOTICE_TAG;
use crate::schema::api::DescribeClusterRequest;
use crate::telemetry::text::shortened;

const EXIT_DELAY_MAX: Duration = Duration::from_millis(1500);
const METADATA_TIMEOUT: Duration = Duration::from_millis(500);

type Address = (String, u16);

/// Takes at most [`EXIT_DELAY_MAX`], and ignores failures.
pub async fn send(env: &Env, setup: &Setup, cause: &str) {
    let notice = ExitNotice {
        node: setup.config.node_id,
        is_broker: setup.config.is_broker,
        listener: setup.config.inter_broker_listener_name.clone(),
        cause: shortened(cause, ExitNotice::CAUSE_BYTES_MAX).into_owned(),
    };
    let _best_effort = timeout(EXIT_DELAY_MAX, Box::pin(notify_peers(env, setup, &notice))).await;
}

async fn notify_peers(env: &Env, setup: &Setup, notice: &ExitNotice) {
    let image = Arc::new(stored_image(env, setup).await.unwrap_or_default());
    let (controllers, brokers) = (other_controllers(setup), notice.recipients(&image));
    if controllers.is_empty() && brokers.is_empty() {
        return;
    }
    let Some((to_controllers, to_brokers)) = security::connectors(env, setup, image).await else { return };
    let json = serde_json::to_vec(notice).unwrap_or_default();
    let sender = NoticeSender {
        controllers: pool(&to_controllers, &setup.config, &setup.cluster_id),
        brokers: pool(&to_brokers, &setup.config, &setup.cluster_id),
        request: DescribeClusterRequest::default().with_unknown_tagged_field(EXIT_NOTICE_TAG, json.into()),
    };
    let through_controllers = join_all(controllers.into_iter().map(|it| sender.notify_controller(it)));
    join(through_controllers, sender.notify_brokers(brokers)).await;
}

async fn stored_image(env: &Env, setup: &Setup) -> Option<MetadataImage> {
    let (disk, dir) = (Arc::clone(&env.disk), setup.metadata_directory.path.clone());
    let read = move || StoredMetadata::read(&*disk, &dir).ok().flatten().map(|stored| stored.image);
    timeout(METADATA_TIMEOUT, env.tasks.run_blocking(read)).await.ok()?.flatten()
}

fn other_controllers(setup: &Setup) -> Vec<Address> {
    let config = &setup.config;
    let voters = config.controller_quorum_voters.iter().filter(|it| it.id != config.node_id);
    voters
        .map(|it| (it.host.clone(), it.port))
        .chain(quorum_part::bootstrap_servers(setup).unwrap_or_default())
        .filter(|it| !config.is_controller || *it != config.advertised_controller())
        .take(ExitNotice::RECIPIENTS_MAX)
        .collect()
}

struct NoticeSender {
    controllers: Pool,
    brokers: Pool,
    request: DescribeClusterRequest,
}

impl NoticeSender {
    /// Also notifies the brokers that the controller returns.
    async fn notify_controller(&self, address: Address) {
        let brokers = self.notify(&self.controllers, address).await;
        self.notify_brokers(brokers.unwrap_or_default()).await;
    }

    async fn notify_brokers(&self, addresses: Vec<Address>) {
        let addresses = addresses.into_iter().take(ExitNotice::RECIPIENTS_MAX);
        join_all(addresses.map(|it| self.notify(&self.brokers, it))).await;
    }

    async fn notify(&self, connections: &Pool, (host, port): Address) -> Option<Vec<Address>> {
        let peer = Peer { host: host.into(), port, lane: "exit" };
        let response =
            connections.call(&peer, 0, &self.request, Instant::now() + EXIT_DELAY_MAX).await.ok()?;
        serde_json::from_slice(response.unknown_tagged_fields.get(&EXIT_NOTICE_TAG)?).ok()
    }
}
