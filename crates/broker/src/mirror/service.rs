//! Starts and stops the mirroring tasks of a broker, and reports their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::copy::Copier;
use super::forward::Forwarder;
use super::relay::SourceRelay;
use super::sync::MirrorCoordinator;
use super::{LocalCluster, MirrorContext, check};
use crate::env::Env;
use crate::metadata::MetadataImage;
use crate::replica::ReplicaManager;
use crate::schema::mirror::{
    BrokerMirrorReport, MirrorQuery, MirrorReport, SourceCheck, SourceCheckResult, TopicReport,
};
use crate::types::{CollectBTree, Ms};

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Mirroring {
    context: Arc<MirrorContext>,
    copier: Arc<Copier>,
    forwarder: Arc<Forwarder>,
    pub(crate) relay: Arc<SourceRelay>,
    /// `None` after the stop.
    running: Mutex<Option<Running>>,
    /// Held by the thread that reports, so that a hung disk blocks one thread instead of one for each scrape.
    reporting: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Running {
    /// Empty until the cluster has its first mirror.
    leader_tasks: Vec<JoinHandle<()>>,
    coordinated: BTreeMap<String, Coordinated>,
}

struct Coordinated {
    /// Tells the mirror from a later one with the same name.
    created_at: Ms,
    coordinator: Arc<MirrorCoordinator>,
    tasks: Vec<JoinHandle<()>>,
}

impl Drop for Coordinated {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl Mirroring {
    pub fn new(env: &Env, replicas: Arc<ReplicaManager>, cluster: LocalCluster) -> Arc<Mirroring> {
        Arc::new_cyclic(|service| {
            let context = Arc::new(MirrorContext::new(env, replicas, cluster, Weak::clone(service)));
            let forwarder = Forwarder::new(Arc::clone(&context));
            let copier = Copier::new(Arc::clone(&context), Arc::clone(&forwarder));
            Mirroring {
                relay: SourceRelay::new(Arc::clone(&context)),
                context,
                copier,
                forwarder,
                running: Mutex::new(Some(Running::default())),
                reporting: Arc::default(),
            }
        })
    }

    /// Follows an image that the replica manager has applied.
    pub fn apply(&self, image: &Arc<MetadataImage>) {
        self.context.publish(image);
        let mut running = self.running.lock();
        let Some(Running { leader_tasks, coordinated }) = &mut *running else { return };
        if leader_tasks.is_empty() && image.has_mirrors() {
            let tasks = &self.context.env.tasks;
            leader_tasks.push(tasks.spawn("mirror copier", Arc::clone(&self.copier).run()));
            leader_tasks.push(tasks.spawn("mirror forwarder", Arc::clone(&self.forwarder).run()));
        }
        let is_own = |name: &str| image.mirror_coordinator(name) == Some(self.context.node_id);
        coordinated.retain(|name, it| {
            is_own(name) && image.mirror(name).is_some_and(|now| now.created_at == it.created_at)
        });
        for mirror in image.mirrors().filter(|it| is_own(&it.name)) {
            coordinated.entry(mirror.name.clone()).or_insert_with(|| {
                tracing::info!(
                    "Broker {} is the coordinator of mirror {}",
                    self.context.node_id,
                    mirror.name
                );
                let coordinator = MirrorCoordinator::new(&self.context, &mirror);
                Coordinated { created_at: mirror.created_at, tasks: coordinator.start(), coordinator }
            });
        }
    }

    /// Ends the tasks for good. Call it after the last response to a client, because a forwarded produce waits for the copier.
    pub async fn stop(&self) {
        let Running { leader_tasks, coordinated } = self.running.lock().take().unwrap_or_default();
        drop(coordinated);
        for task in leader_tasks {
            task.abort();
            drop(task.await);
        }
    }

    pub fn forwarder(&self) -> &Arc<Forwarder> {
        &self.forwarder
    }

    pub fn report(&self, query: &MirrorQuery) -> BrokerMirrorReport {
        let image = self.context.image();
        let selected = image.mirrors().filter(|it| query.mirror.as_ref().is_none_or(|name| *name == it.name));
        let mirrors = selected.map(|mirror| MirrorReport {
            coordinator: image.mirror_coordinator(&mirror.name),
            sync: self.coordinator(&mirror.name).map(|it| it.status()),
            mirror: Arc::unwrap_or_clone(mirror),
        });
        BrokerMirrorReport { mirrors: mirrors.collect(), ..self.leader_report(&image, query) }
    }

    /// This broker's part of all mirrors, for metrics and health checks. Returns `None` if a partition stays locked.
    pub(crate) async fn report_in_time(self: &Arc<Self>) -> Option<BrokerMirrorReport> {
        if !self.context.image().has_mirrors() {
            return Some(BrokerMirrorReport::default());
        }
        self.query_in_time(MirrorQuery::default()).await
    }

    /// [`Mirroring::report`] for a request. A hung disk blocks one thread, however often clients poll.
    pub(crate) async fn query_in_time(self: &Arc<Self>, query: MirrorQuery) -> Option<BrokerMirrorReport> {
        let reporting = async {
            let turn = Arc::clone(&self.reporting).lock_owned().await;
            let service = Arc::clone(self);
            let report = move || {
                let _turn = turn;
                service.report(&query)
            };
            self.context.env.tasks.run_blocking(report).await
        };
        tokio::time::timeout(REPORT_TIMEOUT, Box::pin(reporting)).await.ok().flatten()
    }

    /// The report without its mirrors, whose status lists every group.
    pub(super) fn leader_report(&self, image: &MetadataImage, query: &MirrorQuery) -> BrokerMirrorReport {
        let names: Option<BTreeSet<&str>> =
            query.topics.as_ref().map(|it| it.iter().map(String::as_str).collect_btree());
        let entries =
            image.mirrored_topics().filter(|it| query.mirror.as_ref().is_none_or(|name| *name == it.mirror));
        let topics = entries.filter_map(|entry| {
            let topic = image.topics().get_by_id(entry.id)?;
            names.as_ref().is_none_or(|names| names.contains(&*topic.name)).then(|| TopicReport {
                name: topic.name.to_string(),
                partition_count: topic.partitions.len() as i32,
                partitions: self.copier.status(topic.id),
                topic: Arc::unwrap_or_clone(entry),
            })
        });
        BrokerMirrorReport {
            metadata_offset: image.offset(),
            mirrors: Vec::new(),
            topics: topics.collect(),
            supports_verification: true,
            supports_opposite_mirrors: true,
        }
    }

    fn coordinator(&self, mirror: &str) -> Option<Arc<MirrorCoordinator>> {
        Some(Arc::clone(&self.running.lock().as_ref()?.coordinated.get(mirror)?.coordinator))
    }

    /// Fails if the source cannot be reached. The result lists all other findings.
    pub async fn check_source(&self, check: SourceCheck) -> Result<SourceCheckResult, String> {
        check::run(&self.context, &check).await
    }
}
