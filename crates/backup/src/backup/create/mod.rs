//! Adds restore points to a backup, through Kafka's protocol alone. See `docs/architecture/backup.md`.
//!
//! A [`run`] continues its [`parent`] manifest. It takes a [`cut`], and a [`pass`] copies each [`stream`] up to it. Any leader change
//! ends the pass, and the next one begins with a new cut. [`erasure`] decides when deleted records leave the point.

mod cut;
mod erasure;
mod failures;
mod fetch;
mod groups;
mod layout;
mod owner;
mod pacing;
mod parent;
mod pass;
mod pending_commits;
mod requests;
mod run;
mod selection;
mod settings;
mod share_groups;
mod stream;
mod transactions;
mod uploads;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use self::parent::{CheckedPages, Parent};
use self::run::Run;
use self::selection::TopicSelection;
use crate::admin::AdminClient;
use crate::backup::format::Manifest;
use crate::backup::prune::PruneOptions;
use crate::backup::{BackupError, BackupStore, DataBuilder, Progress, series_of};
use crate::schema::mirror::NameFilter;
use crate::types::Ms;

/// A run starts again if a prune deletes the manifest that it continues, or if a page of that manifest turns out to be corrupt.
const RUNS_MAX: u32 = 3;

#[derive(Clone, Debug)]
pub struct CreateOptions {
    pub selection: NameFilter,
    /// In bytes per second.
    pub throttle: Option<u64>,
    /// The first point copies everything again, and needs no object of an earlier point.
    pub full: bool,
    /// How long a run retries while partitions or brokers are unavailable.
    pub patience: Duration,
    /// A killed run loses at most this much of its work.
    pub checkpoint_interval: Duration,
    /// The size at which a data object is full.
    pub object_bytes: usize,
    /// A compacted partition is copied again when its stream has four times this size and four times that of its first copy.
    pub recopy_bytes_min: u64,
    /// New points stop needing objects with records that the cluster has deleted or compacted away within this time.
    pub erase_within_ms: Ms,
    /// A URL without a backup fails the run.
    pub requires_backup: bool,
    /// How long the command keeps its points, if it prunes.
    pub keep_ms: Option<Ms>,
}

impl CreateOptions {
    /// The prune that follows a point, if the command prunes.
    pub fn pruning(&self, ahead_of_cluster_ms: Ms) -> Option<PruneOptions> {
        let own_series = Some(series_of(&self.selection));
        Some(PruneOptions {
            keep_ms: self.keep_ms?,
            ahead_of_cluster_ms,
            own_series,
            ..PruneOptions::default()
        })
    }
}

impl Default for CreateOptions {
    fn default() -> CreateOptions {
        CreateOptions {
            selection: NameFilter::default(),
            throttle: None,
            full: false,
            patience: Duration::from_secs(60),
            checkpoint_interval: Duration::from_secs(60),
            object_bytes: DataBuilder::TARGET_BYTES,
            recopy_bytes_min: 4 << 20,
            erase_within_ms: 30 * 86_400_000,
            requires_backup: false,
            keep_ms: None,
        }
    }
}

/// One series of points. All that a run needs of earlier ones is in the store.
pub struct Backup {
    store: Arc<BackupStore>,
    client: Arc<AdminClient>,
    options: CreateOptions,
    checked_pages: CheckedPages,
    /// When a point next looks for objects to rewrite.
    repack_due: Instant,
    ahead_of_cluster_ms: Ms,
}

impl Backup {
    pub fn new(store: Arc<BackupStore>, client: Arc<AdminClient>, options: CreateOptions) -> Backup {
        assert!(!options.checkpoint_interval.is_zero(), "a pass has time between its checkpoints");
        Backup {
            store,
            client,
            options,
            checked_pages: CheckedPages::new(),
            repack_due: Instant::now(),
            ahead_of_cluster_ms: 0,
        }
    }

    /// Tells the next points how far this machine's clock is [ahead of the cluster's](super::clocks::ahead_of_cluster).
    pub fn set_clock_offset(&mut self, ahead_of_cluster_ms: Ms) {
        self.ahead_of_cluster_ms = ahead_of_cluster_ms;
    }

    /// Continues with new credentials for the same URL and cluster.
    pub fn reconnect(&mut self, store: Arc<BackupStore>, client: Arc<AdminClient>) {
        (self.store, self.client) = (store, client);
    }

    /// Adds a point. The caller fails the run if one of its gaps is a loss. It may be called again after any result, or after it was
    /// cancelled.
    pub fn add_point<'a>(
        &'a mut self,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Arc<Manifest>, BackupError>> {
        // A boxed future is compiled in this crate, and not at the optimisation level of its caller.
        Box::pin(self.run_until_written(progress))
    }

    async fn run_until_written(&mut self, progress: &Progress) -> Result<Arc<Manifest>, BackupError> {
        let (selection, mut runs) = (TopicSelection::new(&self.options.selection)?, 1);
        let manifest = loop {
            match self.run(&selection, progress).await {
                Err(error @ (BackupError::Missing { .. } | BackupError::Corrupt { .. }))
                    if runs < RUNS_MAX =>
                {
                    tracing::warn!("Starting the backup run again: {error}");
                    self.checked_pages.clear();
                    runs += 1;
                }
                result => break result?,
            }
        };
        (self.options.full, self.options.requires_backup) = (false, true);
        Ok(Arc::new(manifest))
    }

    async fn run(
        &mut self,
        selection: &TopicSelection,
        progress: &Progress,
    ) -> Result<Manifest, BackupError> {
        progress.begin("Reading the last point", 0);
        let series = series_of(&selection.filter);
        let parent = Parent::find(&self.store, series, self.options.full, &mut self.checked_pages).await?;
        let url = self.store.url();
        // An empty mount point would accept a new backup, which the mount then hides. A prune keeps the newest point.
        if self.options.requires_backup && !parent.has_backup {
            return Err(BackupError::Unavailable(format!(
                "The points of this backup are no longer in {url}. Check that the store is mounted. To begin a new backup there, start \
                 the command again, without --existing"
            )));
        }
        self.options.requires_backup |= !parent.points.is_empty();
        if !parent.has_backup {
            progress.announce(format!(
                "Beginning a new backup, because {url} has no points. If it should have some, check the URL and that the store is mounted"
            ));
        } else if parent.last_time.is_none() {
            progress.announce(format!(
                "Copying all records, because {url} has no point with this selection of topics"
            ));
        }
        let run = Run::new(&self.store, &self.client, &self.options, selection, progress, parent);
        Box::pin(run.run(&mut self.repack_due, self.ahead_of_cluster_ms)).await
    }
}
