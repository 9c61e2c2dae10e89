//! The registry of one broker: its copy of the state, and its way to the leader of `_schemas`.
//!
//! # Invariants
//!
//! * The state changes only in the reader task, which replays committed records. That task starts with the first use.
//! * A published state is the result of the log up to a high watermark. A shorter prefix of a compacted log may lack any key.
//! * Only the leader of `_schemas` appends, and only what it has decided on the state of its whole log.

mod cache;
mod catch_up;
mod cluster;
mod compute;
mod log_read;
mod memory_release;
mod outside_registry;
mod quotas;
mod reader;
mod replay;
mod submit;
mod topic;
mod trusted_groups;
mod writer;

use std::sync::{Arc, Weak};

use arc_swap::{ArcSwapOption, Guard};

pub(crate) use self::cache::SchemaCache;
use self::catch_up::ReaderHandle;
pub use self::cluster::RegistryCluster;
use self::compute::{ComputeQueue, SharedQueue};
use self::memory_release::MemoryReleaser;
pub(crate) use self::outside_registry::OUTSIDE_PROTOCOL_TYPE;
pub(crate) use self::quotas::Tenant;
use self::quotas::{QuotaTurn, WriteThrottles};
use self::submit::Submissions;
pub(crate) use self::submit::{Admission, ShareCheck};
pub use self::topic::SCHEMAS_TOPIC;
use self::trusted_groups::TrustedGroups;
use self::writer::Writer;
use super::state::{RegistryError, RegistryState};
use super::validation::ValidationState;
use crate::env::{Allocator, Env};
use crate::schema::messages::schema_registry::{SchemaLogRequest, SchemaLogResponse};
use crate::types::{ErrorCode, Offset};

pub struct SchemaRegistry {
    pub(crate) env: Env,
    pub(crate) validation: ValidationState,
    pub(crate) trusted_groups: TrustedGroups,
    this: Weak<SchemaRegistry>,
    cluster: RegistryCluster,
    state: ArcSwapOption<RegistryState>,
    reader: ReaderHandle,
    submissions: Submissions,
    writer: Writer,
    cache: Arc<SchemaCache>,
    write_throttles: WriteThrottles,
    request_queue: SharedQueue,
    lookup_queue: SharedQueue,
    produce_queue: ComputeQueue,
    releaser: Arc<MemoryReleaser>,
}

/// The source of the registry's metrics and health.
pub struct RegistryStatus {
    pub is_started: bool,
    pub is_leader: bool,
    pub next_offset: Offset,
    /// Why the reader fails, once that has lasted longer than a failover, or that `_schemas` awaits a restore.
    pub error: Option<String>,
    /// Commands that clients sent to this broker, and that succeeded.
    pub writes: u64,
    /// Commands that failed with a server error.
    pub failed_writes: u64,
    pub reloads: u64,
    /// The records of the loaded log that replay has skipped.
    pub skipped_records: u64,
    pub cache_bytes: usize,
}

impl SchemaRegistry {
    pub fn new(env: &Env, cluster: RegistryCluster) -> Arc<SchemaRegistry> {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let releaser = MemoryReleaser::new(&env.tasks, Allocator::release_now);
        Arc::new_cyclic(|this| SchemaRegistry {
            env: env.clone(),
            validation: ValidationState::new(workers.max(2)),
            trusted_groups: TrustedGroups::default(),
            this: Weak::clone(this),
            cache: Arc::new(SchemaCache::new(cluster.cache_bytes)),
            cluster,
            state: ArcSwapOption::empty(),
            reader: ReaderHandle::default(),
            submissions: Submissions::new(),
            writer: Writer::new(&env.tasks),
            write_throttles: WriteThrottles::new(),
            request_queue: SharedQueue::new(&env.tasks, (workers / 4).max(2), &releaser),
            lookup_queue: SharedQueue::new(&env.tasks, (workers / 4).max(2), &releaser),
            // No principal gets the last thread.
            produce_queue: ComputeQueue::new(&env.tasks, workers.max(2) + 1),
            releaser,
        })
    }

    /// The newest state on this broker, which may be behind the leader's. It takes no lock, and is `None` until the log is loaded.
    pub fn snapshot(&self) -> Option<Arc<RegistryState>> {
        self.state.load_full()
    }

    /// [`SchemaRegistry::snapshot`] without a change to its reference count. Do not hold it across an await.
    pub(super) fn borrow_snapshot(&self) -> Guard<Option<Arc<RegistryState>>> {
        self.state.load()
    }

    pub(crate) fn cache(&self) -> &Arc<SchemaCache> {
        &self.cache
    }

    /// Runs the expensive part of an API request off the async threads.
    pub(crate) async fn compute<R: Send + 'static>(
        &self,
        tenant: &Tenant,
        job: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, RegistryError> {
        self.request_queue.run(tenant, job).await
    }

    /// The same for a consumer's look-up, which must not wait behind compatibility checks.
    pub(crate) async fn compute_for_lookup<R: Send + 'static>(
        &self,
        tenant: &Tenant,
        job: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, RegistryError> {
        self.lookup_queue.run(tenant, job).await
    }

    /// The same for a produce, which must not wait behind API requests.
    pub(crate) async fn compute_for_produce<R: Send + 'static>(
        &self,
        job: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, RegistryError> {
        self.produce_queue.run(job).await
    }

    /// Waits until the client's `producer_byte_rate` allows a write. Returns `None` if it has no such quota.
    pub(crate) async fn wait_for_quota(&self, tenant: &Tenant) -> Result<Option<QuotaTurn>, RegistryError> {
        if !tenant.has_write_quota() {
            return Ok(None);
        }
        self.write_throttles.wait(tenant).await.map(Some)
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.cluster.cluster_id
    }

    pub fn status(&self) -> RegistryStatus {
        let progress = self.reader.progress.borrow();
        RegistryStatus {
            is_started: self.reader.is_started(),
            is_leader: self.cluster.leader().is_some_and(|it| it.node == self.cluster.config.node_id),
            next_offset: progress.next_offset,
            error: progress.lasting_error().map(ToString::to_string).or_else(|| self.unread_deletion()),
            writes: self.submissions.succeeded.get(),
            failed_writes: self.submissions.failed.get(),
            reloads: progress.reloads,
            skipped_records: progress.skipped_records,
            cache_bytes: self.cache.bytes(),
        }
    }

    /// Serves the registry of a broker, which may be this one.
    pub(crate) async fn serve_peer(&self, request: &SchemaLogRequest) -> SchemaLogResponse {
        let with_data =
            |data: Vec<u8>| SchemaLogResponse { data: data.into(), ..SchemaLogResponse::default() };
        let response = match request.operation {
            SchemaLogRequest::READ => self.serve_read(request).await,
            SchemaLogRequest::WRITE => self.serve_write(request).await,
            SchemaLogRequest::FIND_REGISTRY_GROUP => Ok(with_data(self.local_registry_group().await)),
            _ => Err(ErrorCode::InvalidRequest),
        };
        response.unwrap_or_else(|code| SchemaLogResponse {
            error_code: code.code(),
            ..SchemaLogResponse::default()
        })
    }
}
