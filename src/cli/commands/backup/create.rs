//! `ottla backup create`, which adds one point. With `--every`, [`super::service`] keeps adding them.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::{StoreArgs, TopicArgs, age, failure, inspect, metrics, service, size, watched};
use crate::admin::source_config::BACKUP_CLIENT_ID;
use crate::admin::{AdminClient, AdminError};
use crate::backup::create::{Backup, CreateOptions};
use crate::backup::format::{Gap, Manifest};
use crate::backup::prune::{PruneReport, prune};
use crate::backup::{BackupError, BackupStore, Progress, clocks};
use crate::cli::commands::{Context, values};
use crate::cli::logging;
use crate::telemetry::text::counted;
use crate::types::Ms;

const PRINTED_TOPICS_MAX: usize = 20;

#[derive(clap::Args)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
    #[command(flatten)]
    topics: TopicArgs,
    /// Keep running, and begin a point at this interval, such as 1m
    #[arg(long, value_name = "DURATION", value_parser = interval)]
    every: Option<Duration>,
    /// Bytes per second, such as 50MB, or none
    #[arg(long, value_name = "RATE", value_parser = values::rate)]
    throttle: Option<u64>,
    /// Copy all records again, so that the point needs no object of earlier ones
    #[arg(long)]
    full: bool,
    /// After a point or a failure of the store, and at most once an hour, delete the points that are older than this, such as 30d
    #[arg(long, value_name = "DURATION", value_parser = age)]
    keep: Option<Ms>,
    /// Within this time, new points drop what the cluster has deleted, or erased with a tombstone; it leaves the store --keep later.
    /// Compacted topics are copied again this often, and each copy stays for --keep [default: --keep, or 30d]
    #[arg(long, value_name = "DURATION", value_parser = age)]
    erase_within: Option<Ms>,
    /// Fail if the URL has no backup yet, as when a store is not mounted
    #[arg(long)]
    existing: bool,
    /// Serve Prometheus metrics at /metrics, without TLS or a login
    #[arg(long, value_name = "HOST:PORT", value_parser = metrics::address, requires = "every")]
    pub(super) metrics: Option<(String, u16)>,
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let ms = Some(values::duration(text)?).filter(|ms| (1..=366 * 86_400_000).contains(ms));
    Ok(Duration::from_millis(ms.ok_or("use a duration between 1ms and 366d")?.unsigned_abs()))
}

#[derive(Serialize)]
pub(super) struct Created<'a> {
    point: String,
    time_ms: Ms,
    topic_count: usize,
    partition_count: usize,
    group_count: usize,
    added_bytes: u64,
    pub(super) lost_offsets: u64,
    gaps: &'a [Gap],
    warnings: &'a [String],
    pruned: Option<&'a PruneReport>,
}

impl Created<'_> {
    pub(super) fn new(point: &Manifest) -> Created<'_> {
        Created {
            point: point.id.to_string(),
            time_ms: point.id.time,
            topic_count: point.topics.len(),
            partition_count: point.topics.iter().map(|it| it.partitions.len()).sum(),
            group_count: point.groups.len() + point.share_groups.len(),
            added_bytes: point.added_bytes,
            lost_offsets: point.gaps.iter().filter(|it| it.is_loss).map(|it| it.to.abs_diff(it.from)).sum(),
            gaps: &point.gaps,
            warnings: &point.warnings,
            pruned: None,
        }
    }

    pub(super) fn summary(&self) -> String {
        format!(
            "Created point {} with {}, {} and {}, and added {}",
            self.point,
            counted(self.topic_count, "topic"),
            counted(self.partition_count, "partition"),
            counted(self.group_count, "group"),
            size(self.added_bytes)
        )
    }

    pub(super) fn loss(&self) -> Option<String> {
        self.gaps.iter().any(|it| it.is_loss).then(|| {
            format!(
                "The backup has lost records: point {} lacks {} offsets. {}. See docs/runbooks/backup-failing.md",
                self.point,
                self.lost_offsets,
                gap_lines(self.gaps.iter().filter(|it| it.is_loss)).join(". ")
            )
        })
    }
}

/// One line for each topic.
pub(super) fn gap_lines<'a>(gaps: impl Iterator<Item = &'a Gap>) -> Vec<String> {
    let line = |gaps: &[&Gap]| {
        let Gap { topic, partition, from, to, cause, .. } = gaps[0];
        let others = if gaps.len() > 1 {
            format!(", and that topic has {}", counted(gaps.len() - 1, "more gap"))
        } else {
            String::new()
        };
        format!(
            "Offsets {from} to {} of {topic}-{partition} are missing{others}: {}",
            to - 1,
            cause.trim_end_matches('.')
        )
    };
    let gaps = Vec::from_iter(gaps);
    let mut topics = gaps.chunk_by(|one, next| one.topic == next.topic);
    let mut lines: Vec<_> = topics.by_ref().take(PRINTED_TOPICS_MAX).map(line).collect();
    lines.extend(
        Some(topics.count())
            .filter(|it| *it > 0)
            .map(|it| format!("There are gaps in {}", counted(it, "more topic"))),
    );
    lines
}

pub(super) async fn run(cx: &Context<'_>, args: &CreateArgs) -> Result<(), AdminError> {
    let usual = CreateOptions::default();
    let options = CreateOptions {
        selection: args.topics.filter()?,
        throttle: args.throttle.filter(|it| *it > 0),
        full: args.full,
        erase_within_ms: args.erase_within.or(args.keep).unwrap_or(usual.erase_within_ms),
        requires_backup: args.existing,
        keep_ms: args.keep,
        ..usual
    };
    let store_options = args.store.options(cx)?;
    let store = Arc::new(args.store.open_with(cx, &store_options, !args.existing)?);
    match args.every {
        None => once(cx, store, options).await,
        Some(interval) => {
            let result = Box::pin(service::run(cx, args, (store, store_options), options, interval)).await;
            logging::flush();
            result
        }
    }
}

/// A store that fails may be full, and then only a prune lets the next point succeed.
pub(super) fn is_prune_due<T>(added: &Result<T, BackupError>) -> bool {
    matches!(added, Ok(_) | Err(BackupError::Store(_)))
}

pub(super) async fn connect(cx: &Context<'_>) -> Result<Arc<AdminClient>, AdminError> {
    let mut settings = cx.settings()?;
    settings.props.entry("client.id".to_owned()).or_insert_with(|| BACKUP_CLIENT_ID.to_owned());
    Ok(Arc::new(cx.connect_with(&settings).await?))
}

pub(super) fn clock_warning(ahead_of_cluster_ms: Ms) -> Option<String> {
    (ahead_of_cluster_ms != 0).then(|| {
        let offset = clocks::describe_offset(ahead_of_cluster_ms, "the active controller's");
        format!("{offset}, and dates the points. Correct the one that is wrong")
    })
}

async fn once(cx: &Context<'_>, store: Arc<BackupStore>, options: CreateOptions) -> Result<(), AdminError> {
    let client = connect(cx).await?;
    let ahead_of_cluster_ms = clocks::ahead_of_cluster(&client).await;
    clock_warning(ahead_of_cluster_ms).inspect(|it| cx.out.warn_once(it));
    let pruning = options.pruning(ahead_of_cluster_ms);
    let (mut backup, progress) = (Backup::new(Arc::clone(&store), client, options), Progress::default());
    backup.set_clock_offset(ahead_of_cluster_ms);
    let added = watched(cx.out, &progress, async { Ok(backup.add_point(&progress).await) }).await?;
    let pruned = match pruning.filter(|_| is_prune_due(&added)) {
        Some(options) => {
            let progress = Progress::default();
            watched(cx.out, &progress, prune(&store, options, &progress)).await.map(Some)
        }
        None => Ok(None),
    };
    let point = added.map_err(failure).inspect_err(|_| {
        pruned.iter().flatten().for_each(|it| cx.out.note(&inspect::pruned(it)));
    })?;
    let mut created = Created::new(&point);
    created.pruned = pruned.as_ref().ok().and_then(Option::as_ref);
    point.warnings.iter().for_each(|it| cx.out.warn_once(it));
    created
        .pruned
        .iter()
        .flat_map(|it| inspect::prune_warnings(it, false))
        .for_each(|it| cx.out.warn_once(&it));
    cx.out.result(&created, |out| {
        out.line(&created.summary());
        created.pruned.inspect(|it| out.line(&inspect::pruned(it)));
    });
    if let Some(loss) = created.loss() {
        return Err(AdminError::Other(loss));
    }
    pruned?.as_ref().map_or(Ok(()), inspect::check_deletions)
}
