//! Starts the tasks that keep a broker's leaderships valid without the controller, and that give them up when its disk hangs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::isr_changes::IsrChanges;
use crate::api::Broker;
use crate::client::{ConnectionSettings, Pool, ToBrokers};
use crate::config::Layers;
use crate::controller::{ApiError, ControllerError};
use crate::env::Env;
use crate::metadata::MetadataImage;
use crate::metadata::racks::{self, MIN_RACKS};
use crate::replica::{DiskWatchdog, FollowerIdentity, ProbeTiming, Prober};
use crate::types::{BrokerEpoch, ErrorCode};

/// How long a broker that may shut down waits for the metadata that says so.
const METADATA_WAIT: Duration = Duration::from_secs(1);

/// Waits, at the end of a controlled shutdown, until the new leaders have fetched the last records of this broker.
pub(super) async fn until_handed_over(broker: &Broker) {
    let publisher = broker.quorum.publisher();
    let until_fenced = async {
        let mut image = publisher.image();
        while image.brokers().get(broker.config.node_id).is_some_and(|me| !me.fenced) {
            image = publisher.wait_for(image.offset() + 1).await;
        }
    };
    // The elections precede the fencing in the metadata log.
    let _best_effort = timeout(METADATA_WAIT, until_fenced).await;
    broker.replicas.until_handed_over().await;
}

/// Returns `min.insync.racks` of the node's file. Fails if it would apply while a node of an earlier release is registered, which would
/// acknowledge records in one rack as a leader, and never waive the setting as a controller.
pub(super) fn static_min_racks(file: &Layers, image: &MetadataImage) -> Result<i32, ControllerError> {
    let min_racks = i32::try_from(file.number(MIN_RACKS)).unwrap_or(i32::MAX);
    let controllers = image.controllers().iter().map(|it| (it.id, &it.features));
    let mut nodes = image.brokers().iter().map(|it| (it.id, &it.features)).chain(controllers);
    match nodes.find(|(_, features)| features.iter().all(|it| &*it.name != racks::FEATURE)) {
        Some((id, _)) if min_racks > 1 && image.default_min_racks().is_none() => {
            let why = format!(
                "Cannot set {MIN_RACKS}: node {id} runs an earlier release. Remove it from this node's file until every node is upgraded"
            );
            Err(ApiError::new(ErrorCode::InvalidConfig, why).into())
        }
        _ => Ok(min_racks),
    }
}

/// To be called before any metadata is applied to the partitions. `epoch` is that of the broker's registration.
pub(super) fn start(env: &Env, broker: &Broker, epoch: BrokerEpoch, static_min_racks: i32) {
    let (config, replicas, publisher) = (&broker.config, &broker.replicas, broker.quorum.publisher());
    let (vital, timing) = (env.vital(), ProbeTiming::from(&**config));
    replicas.inherit_promises(timing);
    replicas.set_static_min_racks(static_min_racks.unsigned_abs() as usize);
    let watchdog = DiskWatchdog {
        replicas: Arc::clone(replicas),
        publisher: publisher.clone(),
        controller: Arc::new(IsrChanges::new(config.node_id, epoch, broker.controller.clone())),
        tasks: vital.tasks.clone(),
    };
    vital.tasks.spawn("disk watchdog", watchdog.run());
    let settings = ConnectionSettings::for_controllers(format!("node-{}", config.node_id));
    let pool = Pool::in_cluster(&vital, settings, &broker.cluster_id);
    let brokers = ToBrokers::new(pool, publisher.shared(), config.inter_broker_listener_name.as_str().into());
    let notices = Arc::clone(replicas).send_hang_notices(brokers.clone(), publisher.clone());
    vital.tasks.spawn("hung disk notices", notices);
    let latencies = Arc::clone(replicas).report_slow_syncs(brokers.clone());
    vital.tasks.spawn("sync latency reports", latencies);
    if config.is_alone() {
        // The only controller is in this process, so the lease never expires.
        return;
    }
    let prober = || Prober {
        replicas: Arc::clone(replicas),
        publisher: publisher.clone(),
        brokers: brokers.clone(),
        me: FollowerIdentity {
            node_id: config.node_id,
            broker_epoch: Arc::new(epoch.into()),
            cluster_id: Arc::clone(&broker.cluster_id),
        },
        timing,
    };
    vital.tasks.spawn("leadership probes", prober().run(vital.tasks.clone()));
    let controller = broker.controller.clone();
    let report = Box::new(move |report| controller.report_racks(report));
    vital.tasks.spawn("rack probes", prober().watch_racks(static_min_racks, report));
    env.tasks.spawn("cut-off produces", Arc::clone(replicas).fail_produces_when_cut_off());
}
