//! Tiered storage for the partitions of this broker (KIP-405). See docs/architecture/tiered-storage.md.
//!
//! At each `remote.log.manager.task.interval.ms`, a tiered partition gets two tasks: `copy` uploads closed segments, and `cleanup` evicts
//! local segments and deletes remote ones. `reads` serves fetches from the remote tier, `lookup` serves ListOffsets, and `bootstrap`
//! starts a follower at the local log start offset. `remote_log` is the state that they share, and `status` what operators see of it.
//! `adoption`, `verify` and `strays` gather the evidence for using a store, for an eviction and for a deletion. `coverage` finds
//! offsets that are in neither tier.
//!
//! No request to the object store or to `__remote_log_metadata` runs under a partition's lock or in a produce.

mod adoption;
pub(super) mod bootstrap;
mod cleanup;
mod copy;
mod coverage;
mod holds;
mod lookup;
mod reads;
mod remote_log;
mod status;
mod strays;
mod verify;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::sleep;

use super::manager::ReplicaManager;
use super::partition::{Partition, Role};
use super::throttle::Quota;
use crate::config::Layers;
use crate::config::internal_topics::is_always_false;
use crate::config::remote_storage::TopicTiering;
use crate::env::net::BoxFuture;
use crate::env::{Clock, Env, Seeds, Tasks};
use crate::metadata::{ConfigResource, MetadataImage};
use crate::schema::messages::remote_log::{RemoteLogRequest, RemoteLogResponse};
use crate::storage::StorageError;
use crate::tiered::{Limit, PartitionKey, RemoteError, RemoteReader, RemoteStore};
use crate::types::{ErrorCode, Ms, Offset};

pub use lookup::TierOffset;
pub(crate) use reads::PendingRead;
pub(super) use reads::RemoteRead;
pub(super) use remote_log::RemoteLog;
pub use status::{Activity, TopicTieringStatus};

/// The cache releases what has not been read for so long.
const CACHE_IDLE: Duration = Duration::from_secs(300);

/// The way to the leaders of `__remote_log_metadata`.
pub trait RemoteLogMetadata: Send + Sync {
    /// Sends a request to the responsible leader, and retries for some seconds while there is none.
    fn call<'a>(&'a self, request: &'a RemoteLogRequest) -> BoxFuture<'a, Result<RemoteLogResponse, String>>;
    /// Serves a request that another broker has sent here.
    fn serve(&self, request: RemoteLogRequest) -> BoxFuture<'_, RemoteLogResponse>;
    /// The partitions of the whole cluster that can have recorded segments.
    fn tiered_partitions(&self) -> Vec<Arc<PartitionKey>>;
}

#[derive(Debug, thiserror::Error)]
pub enum TieringError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("__remote_log_metadata is unavailable: {0}")]
    Metadata(String),
    #[error("__remote_log_metadata has no segment with offset {0}, which is not on the local disk either")]
    Gap(i64),
    #[error(
        "the mirrored segment at offset {0} stays on the local disk, because its batches have no leader epoch"
    )]
    NoEpochs(i64),
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The leadership or the log changed under the task. The next one starts from the new state.
    #[error("the partition has changed")]
    Superseded,
}

impl TieringError {
    /// What a client receives. Both errors are retriable, and neither resets a consumer's position.
    fn code(&self) -> ErrorCode {
        match self {
            TieringError::Metadata(_) | TieringError::Superseded => ErrorCode::ReplicaNotAvailable,
            TieringError::Remote(_)
            | TieringError::Gap(_)
            | TieringError::NoEpochs(_)
            | TieringError::Storage(_) => ErrorCode::KafkaStorageError,
        }
    }
}

/// The broker's settings that tasks read each time.
#[derive(Clone, Copy, Debug)]
pub struct TieringSettings {
    pub interval: Duration,
    pub fetch_wait: Duration,
    pub list_offsets_timeout: Duration,
    pub(crate) pending_reads_max: usize,
    pub(crate) orphan_grace_ms: Ms,
    /// `follower.fetch.last.tiered.offset.enable`.
    pub(crate) skips_uploaded: bool,
}

impl From<&Layers> for TieringSettings {
    fn from(layers: &Layers) -> TieringSettings {
        // A year is as good as forever, and can be added to an instant.
        let duration = |key| Duration::from_millis(layers.number(key).min(365 * 86_400_000).unsigned_abs());
        TieringSettings {
            interval: duration("remote.log.manager.task.interval.ms"),
            fetch_wait: duration("remote.fetch.max.wait.ms"),
            list_offsets_timeout: duration("remote.list.offsets.request.timeout.ms"),
            pending_reads_max: layers.number("remote.log.reader.max.pending.tasks") as usize,
            orphan_grace_ms: layers.number("remote.storage.orphan.grace.ms"),
            skips_uploaded: layers.boolean("follower.fetch.last.tiered.offset.enable"),
        }
    }
}

/// An object store that this broker can use.
struct Backend {
    store: Arc<RemoteStore>,
    reader: Arc<RemoteReader>,
    /// Reads what the store has now, and only the requested bytes.
    uncached_reader: Arc<RemoteReader>,
}

/// The limits of one log directory. Their permits are held across disk calls, so a hung directory must not share them.
struct DirPools {
    copiers: Limit,
    /// Bounds the memory of the uploads.
    upload_buffers: Limit,
    cleaners: Limit,
}

/// What the tiered partitions of a broker share. It exists also while tiered storage is off, because topics may still have it on.
pub struct Tiering {
    /// The reason if there is none.
    backend: Result<Backend, String>,
    is_enabled: bool,
    metadata: Arc<dyn RemoteLogMetadata>,
    layers: Arc<ArcSwap<Layers>>,
    settings: ArcSwap<TieringSettings>,
    tasks: Tasks,
    clock: Arc<dyn Clock>,
    seeds: Seeds,
    /// In the order of `log.dirs`.
    pools: Vec<DirPools>,
    copy_quota: Quota,
    fetch_quota: Quota,
    read_budget: reads::ReadBudget,
    monitor: status::Monitor,
    /// Whether any topic has been tiered on this broker since it started.
    has_topics: AtomicBool,
}

impl Tiering {
    /// `store` is the reason if this broker has no usable store.
    pub fn new(
        env: &Env,
        layers: Arc<ArcSwap<Layers>>,
        store: Result<Arc<RemoteStore>, String>,
        metadata: Arc<dyn RemoteLogMetadata>,
    ) -> Tiering {
        let current = layers.load_full();
        let batch_bytes_max = current.number("socket.request.max.bytes") as usize;
        let backend = store.map(|store| Backend {
            reader: Arc::new(RemoteReader::new(Arc::clone(&store), batch_bytes_max)),
            uncached_reader: Arc::new(RemoteReader::new(Arc::clone(&store), batch_bytes_max)),
            store,
        });
        let tiering = Tiering {
            backend,
            is_enabled: current.boolean("remote.log.storage.system.enable"),
            metadata,
            layers,
            settings: ArcSwap::from_pointee(TieringSettings::from(&*current)),
            tasks: env.tasks.clone(),
            clock: Arc::clone(&env.clock),
            seeds: env.seeds.clone(),
            pools: Vec::new(),
            copy_quota: Quota::default(),
            fetch_quota: Quota::default(),
            read_budget: reads::ReadBudget::default(),
            monitor: status::Monitor::default(),
            has_topics: AtomicBool::new(false),
        };
        tiering.configure(&current, 0);
        tiering
    }

    /// Applies the broker's dynamic settings.
    pub fn configure(&self, layers: &Layers, now: Ms) {
        let count = |key| layers.number(key) as usize;
        self.settings.store(Arc::new(TieringSettings::from(layers)));
        let copiers = count("remote.log.manager.copier.thread.pool.size");
        let cleaners = count("remote.log.manager.expiration.thread.pool.size");
        for pools in &self.pools {
            pools.copiers.resize(copiers);
            pools.upload_buffers.resize(copiers);
            pools.cleaners.resize(cleaners);
        }
        self.copy_quota.set(layers.number("remote.log.manager.copy.max.bytes.per.second"), now);
        self.fetch_quota.set(layers.number("remote.log.manager.fetch.max.bytes.per.second"), now);
        if let Ok(backend) = &self.backend {
            backend.uncached_reader.downloads.resize(cleaners);
            backend.reader.downloads.resize(count("remote.log.reader.threads"));
            backend.reader.set_cache_bytes(layers.number("remote.storage.cache.bytes").unsigned_abs());
        }
    }

    pub fn settings(&self) -> TieringSettings {
        **self.settings.load()
    }

    pub fn metadata(&self) -> &dyn RemoteLogMetadata {
        &*self.metadata
    }

    pub fn store(&self) -> Option<&Arc<RemoteStore>> {
        self.backend.as_ref().ok().map(|backend| &backend.store)
    }

    fn pools_of(&self, partition: &Partition) -> &DirPools {
        &self.pools[partition.dir_work().index]
    }

    fn backend(&self) -> Result<&Backend, TieringError> {
        self.backend.as_ref().map_err(|why| RemoteError::Unavailable(why.clone()).into())
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, TieringError> + Send + 'static,
    ) -> Result<T, TieringError> {
        self.tasks.run_blocking(work).await.unwrap_or(Err(TieringError::Superseded))
    }

    /// Probes the store at every interval, so that a wrong setting or an outage shows before a segment is due.
    async fn watch_store(self: Arc<Self>) {
        let Ok(backend) = &self.backend else { return };
        loop {
            self.report(Activity::Probe, None, self.probe(&backend.store).await);
            self.log_slow_requests();
            backend.reader.evict_idle(CACHE_IDLE);
            sleep(self.settings().interval).await;
        }
    }
}

/// Waits until `quota` allows more bytes.
async fn wait_for_quota(quota: &Quota, partition: &Partition) {
    while let Some(ms) = quota.holds_back_for(partition.shared.now()) {
        sleep(Duration::from_millis(ms.unsigned_abs())).await;
    }
}

impl ReplicaManager {
    /// Call this before any metadata is applied.
    #[doc(hidden)]
    pub fn set_tiering(&self, mut tiering: Tiering) {
        let pools =
            || DirPools { copiers: Limit::new(1), upload_buffers: Limit::new(1), cleaners: Limit::new(1) };
        tiering.pools.resize_with(self.shared.dirs.len(), pools);
        tiering.configure(&tiering.layers.load(), 0);
        self.shared.tiering.get_or_init(|| Arc::new(tiering));
    }

    #[doc(hidden)]
    pub fn tiering(&self) -> Option<&Arc<Tiering>> {
        self.shared.tiering.get()
    }

    pub(super) fn topic_tiering(&self, image: &MetadataImage, topic: &str) -> TopicTiering {
        let own = || image.configs().props(&ConfigResource::topic(topic));
        let tiering = self.tiering().filter(|_| !is_always_false(topic, "remote.storage.enable"));
        tiering.map(|tiering| TopicTiering::new(&tiering.layers.load(), &own())).unwrap_or_default()
    }

    /// Starts the periodic tasks, if the broker has a store.
    #[doc(hidden)]
    pub fn start_tiering(self: &Arc<Self>) {
        let Some(tiering) = self.tiering().filter(|it| it.backend.is_ok()).cloned() else { return };
        self.env.tasks.spawn("remote storage probe", Arc::clone(&tiering).watch_store());
        for dir in 0..self.shared.dirs.len() {
            self.env
                .tasks
                .spawn("remote log coverage", Arc::clone(self).watch_coverage(Arc::clone(&tiering), dir));
        }
        let replicas = Arc::clone(self);
        self.env.tasks.spawn("remote log manager", async move {
            loop {
                sleep(tiering.settings().interval).await;
                for topic in replicas.topics() {
                    topic.iter().for_each(Partition::start_tiering_tasks);
                }
                tiering.monitor.retain_topics(|id| replicas.topic_by_id(id).is_some());
            }
        });
    }
}

impl Partition {
    /// Applies the topic's tiering settings.
    pub(super) fn set_tiering(&self, config: TopicTiering) {
        let Some(tiering) = self.shared.tiering.get() else { return };
        if config.is_enabled && !tiering.has_topics.swap(true, Ordering::Relaxed) && !tiering.is_enabled {
            tracing::error!(
                "Topic {} has remote.storage.enable=true, but this broker has remote.log.storage.system.enable=false. It uploads nothing \
                 and cannot serve remote records",
                self.topic()
            );
        }
        let was_turned_off = self.remote.get().is_some_and(|remote| remote.config().is_turned_off);
        if config.is_enabled || config.deletes_on_disable || self.remote.get().is_some() {
            self.remote.get_or_init(|| Arc::new(RemoteLog::new(tiering, self))).set_config(config);
        }
        let mut state = self.lock();
        let Some(log) = state.log_if_any().filter(|log| log.is_tiered() != config.is_enabled) else { return };
        if let Some(remote) = self.remote.get().filter(|_| config.is_enabled && !was_turned_off) {
            remote.state.lock().strays.enabled_at = log.log_start_offset();
        }
        match log.set_tiered(config.is_enabled) {
            Ok(()) => {
                let log_start = log.log_start_offset();
                state.commit.clamp_to(log_start..Offset::MAX);
                state.wake_fetches();
            }
            Err(fault) => {
                tracing::error!("Failed to apply remote.storage.enable to {}: {fault}", self.name())
            }
        }
    }

    /// Whether records exist only in remote storage, so that `cleanup` enforces the retention of both tiers together.
    pub(super) fn has_remote_retention(&self) -> bool {
        let has_backend = self.remote.get().is_some_and(|remote| remote.tiering.backend.is_ok());
        has_backend
            && self
                .lock()
                .log_if_any()
                .is_some_and(|log| log.is_remote(log.log_start_offset()).unwrap_or(false))
    }

    /// A slow upload must not delay the eviction of earlier segments, so the two tasks are independent.
    fn start_tiering_tasks(self: &Arc<Self>) {
        let Some(remote) = self.remote.get() else { return };
        let config = remote.config();
        let is_leader =
            || self.lock_unless_stalled().is_some_and(|state| matches!(state.role, Role::Leader(_)));
        if config.is_enabled && !config.is_copy_disabled && is_leader() {
            remote.spawn_once(self, Activity::Copy, copy::run);
        }
        if config.is_enabled || remote.may_have_segments() {
            remote.spawn_once(self, Activity::Cleanup, cleanup::run);
        }
    }
}

#[cfg(any(test, feature = "sim"))]
#[allow(clippy::unwrap_used)] // Only tests use it.
impl Partition {
    /// The dynamic settings of tiered storage that are in effect.
    #[doc(hidden)]
    pub fn describe_tiering(&self) -> String {
        let remote = self.remote.get().unwrap();
        let (tiering, reader) = (&remote.tiering, &remote.tiering.backend().unwrap().reader);
        let pools = tiering.pools_of(self);
        let pools = [pools.copiers.size(), pools.cleaners.size(), reader.downloads.size()];
        let rates = [tiering.copy_quota.limited(), tiering.fetch_quota.limited()];
        format!("{:?}", (remote.config(), tiering.settings(), pools, rates, reader.cache_capacity()))
    }
}
