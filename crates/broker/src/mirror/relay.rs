//! Sends a client's read-only requests to the source of a mirror, whose credentials only the brokers have.
//!
//! It uses connections of its own, and returns the responses without interpreting them, so a verification shares nothing with the copier.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::scan_turns::ScanTurns;
use super::source::{self, SourceError, in_time};
use super::{MirrorContext, stale_broker};
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::config::memory::Budget;
use crate::schema::api::{ApiVersionsResponse, MetadataRequest};
use crate::schema::mirror::{Mirror, SourceAccess};
use crate::types::ErrorCode;

/// Each call holds one response in memory. The limit is per mirror, so a source that hangs delays no other.
const CALLS_MAX: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(15);
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct SourceRelay {
    context: Arc<MirrorContext>,
    pools: Mutex<BTreeMap<String, Arc<Pool>>>,
    pub(crate) scans: ScanTurns,
}

struct Pool {
    access: SourceAccess,
    cluster_id: String,
    calls: Semaphore,
    /// The idle clients, and the time of the last use.
    idle: Mutex<(Vec<AdminClient>, Instant)>,
}

impl SourceRelay {
    pub(super) fn new(context: Arc<MirrorContext>) -> Arc<SourceRelay> {
        Arc::new(SourceRelay { context, pools: Mutex::default(), scans: ScanTurns::default() })
    }

    /// A response is in memory up to three times on its way, so all calls of a mirror stay below the copier's budget.
    pub(crate) fn fetch_bytes_max(&self) -> i32 {
        let budget = self.context.cluster.layers.load().memory_budgets().bytes(Budget::MirrorFetches);
        i32::try_from(budget / (4 * CALLS_MAX)).unwrap_or(i32::MAX)
    }

    pub(crate) async fn call<R: Request + Sync>(
        self: &Arc<Self>,
        mirror: &Mirror,
        target: Target,
        version: i16,
        request: &R,
    ) -> Result<R::Response, AdminError>
    where
        R::Response: Send,
    {
        let pool = self.pool(mirror)?;
        let call = async {
            let _permit = pool.calls.acquire().await;
            let client = self.client(&pool).await?;
            if R::KEY == MetadataRequest::KEY {
                // The source's leaders confirm what they return, so a failure here need not fail the call.
                drop(timeout(TIMEOUT / 2, stale_broker::avoid(&client)).await);
            }
            let response = Box::pin(client.call(target, version..=version, request)).await?;
            pool.put(client);
            Ok(response)
        };
        in_time(TIMEOUT, Box::pin(call)).await
    }

    pub(crate) async fn versions(
        self: &Arc<Self>,
        mirror: &Mirror,
        target: Target,
    ) -> Result<ApiVersionsResponse, AdminError> {
        let pool = self.pool(mirror)?;
        let call = async {
            let _permit = pool.calls.acquire().await;
            let client = self.client(&pool).await?;
            let versions = Box::pin(client.link(target)).await?.api_versions.clone();
            pool.put(client);
            Ok(versions)
        };
        in_time(TIMEOUT, Box::pin(call)).await
    }

    async fn client(&self, pool: &Pool) -> Result<AdminClient, AdminError> {
        if let Some(client) = pool.take() {
            return Ok(client);
        }
        let connected = source::connect(&self.context, &pool.access, Some(&pool.cluster_id)).await;
        connected.map_err(|error| match error {
            SourceError::Replaced { .. } => AdminError::Other(error.to_string()),
            SourceError::Other(why) => AdminError::Unreachable(why),
        })
    }

    /// New credentials replace the pool.
    fn pool(self: &Arc<Self>, mirror: &Mirror) -> Result<Arc<Pool>, AdminError> {
        let deleted = || KafkaError::new(ErrorCode::ResourceNotFound, "The mirror was deleted");
        let access = self.context.image().mirror_source(&mirror.name).ok_or_else(deleted)?;
        let mut pools = self.pools.lock();
        match pools.get(&mirror.name) {
            Some(pool) if pool.access == access && pool.cluster_id == mirror.source_cluster_id => {
                return Ok(Arc::clone(pool));
            }
            Some(_) => {}
            None => {
                let expiry = Arc::clone(self).expire(mirror.name.clone());
                self.context.env.tasks.spawn("mirror relay expiry", expiry);
            }
        }
        let pool = Arc::new(Pool {
            access,
            cluster_id: mirror.source_cluster_id.clone(),
            calls: Semaphore::new(CALLS_MAX),
            idle: Mutex::new((Vec::new(), Instant::now())),
        });
        pools.insert(mirror.name.clone(), Arc::clone(&pool));
        Ok(pool)
    }

    /// Closes the connections of a mirror once they are idle. Each entry of `pools` has one such task.
    async fn expire(self: Arc<Self>, mirror: String) {
        loop {
            sleep(IDLE_TIMEOUT).await;
            let mut pools = self.pools.lock();
            if pools.get(&mirror).is_none_or(|it| it.idle.lock().1.elapsed() >= IDLE_TIMEOUT) {
                pools.remove(&mirror);
                return;
            }
        }
    }
}

impl Pool {
    fn take(&self) -> Option<AdminClient> {
        let mut idle = self.idle.lock();
        idle.1 = Instant::now();
        idle.0.pop()
    }

    fn put(&self, client: AdminClient) {
        let mut idle = self.idle.lock();
        idle.0.push(client);
        assert!(idle.0.len() <= CALLS_MAX, "only a call that finds no idle client connects");
    }
}
