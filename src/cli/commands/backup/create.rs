//! `ottla backup create`, which adds one point, or keeps running and adds one at each interval.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::metrics::{self, Metrics};
use super::{StoreArgs, TopicArgs, age, failure, inspect, size, watched};
use crate::admin::source_config::BACKUP_CLIENT_ID;
use crate::admin::{AdminClient, AdminError, text};
use crate::backup::create::{Backup, CreateOptions};
use crate::backup::format::{Gap, Manifest};
use crate::backup::prune::{PruneOptions, PruneReport, prune};
use crate::backup::{BackupError, BackupStore, Progress, series_of};
use crate::cli::commands::interrupt::interrupted;
use crate::cli::commands::{Context, values};
use crate::cli::logging;
use crate::telemetry::text::{counted, escaped};
use crate::types::Ms;

const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);
/// A failed point is tried again after this time, if the interval is longer.
const RETRY_DELAY: Duration = Duration::from_secs(30);
const PRINTED_TOPICS_MAX: usize = 20;

#[derive(clap::Args)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    store: StoreArgs,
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
    /// Serve Prometheus metrics at /metrics, without TLS or a login
    #[arg(long, value_name = "HOST:PORT", value_parser = metrics::address, requires = "every")]
    metrics: Option<(String, u16)>,
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let ms = Some(values::duration(text)?).filter(|ms| (1..=366 * 86_400_000).contains(ms));
    Ok(Duration::from_millis(ms.ok_or("use a duration between 1ms and 366d")?.unsigned_abs()))
}

#[derive(Serialize)]
struct Created<'a> {
    point: String,
    time_ms: Ms,
    topic_count: usize,
    partition_count: usize,
    group_count: usize,
    added_bytes: u64,
    lost_offsets: u64,
    gaps: &'a [Gap],
    warnings: &'a [String],
    pruned: Option<&'a PruneReport>,
}

impl Created<'_> {
    fn new(point: &Manifest) -> Created<'_> {
        Created {
            point: point.id.to_string(),
            time_ms: point.id.time,
            topic_count: point.topics.len(),
            partition_count: point.topics.iter().map(|it| it.partitions.len()).sum(),
            group_count: point.groups.len(),
            added_bytes: point.added_bytes,
            lost_offsets: point.gaps.iter().filter(|it| it.is_loss).map(|it| it.to.abs_diff(it.from)).sum(),
            gaps: &point.gaps,
            warnings: &point.warnings,
            pruned: None,
        }
    }

    fn summary(&self) -> String {
        format!(
            "Created point {} with {}, {} and {}, and added {}",
            self.point,
            counted(self.topic_count, "topic"),
            counted(self.partition_count, "partition"),
            counted(self.group_count, "group"),
            size(self.added_bytes)
        )
    }

    fn loss(&self) -> Option<String> {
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
    let options = CreateOptions {
        selection: args.topics.filter()?,
        throttle: args.throttle.filter(|it| *it > 0),
        full: args.full,
        ..CreateOptions::default()
    };
    let store = Arc::new(args.store.open(cx, true)?);
    match args.every {
        None => once(cx, store, options, args.keep).await,
        Some(interval) => {
            let result = Box::pin(repeatedly(cx, args, &store, options, interval)).await;
            logging::flush();
            result
        }
    }
}

/// A store that fails may be full, and then only a prune lets the next point succeed.
fn is_prune_due<T>(added: &Result<T, BackupError>) -> bool {
    matches!(added, Ok(_) | Err(BackupError::Store(_)))
}

async fn connect(cx: &Context<'_>) -> Result<Arc<AdminClient>, AdminError> {
    let mut settings = cx.settings()?;
    settings.props.entry("client.id".to_owned()).or_insert_with(|| BACKUP_CLIENT_ID.to_owned());
    Ok(Arc::new(cx.connect_with(&settings).await?))
}

async fn once(
    cx: &Context<'_>,
    store: Arc<BackupStore>,
    options: CreateOptions,
    keep: Option<Ms>,
) -> Result<(), AdminError> {
    let (mut backup, progress) =
        (Backup::new(Arc::clone(&store), connect(cx).await?, options), Progress::default());
    let added = watched(cx.out, &progress, async { Ok(backup.add_point(&progress).await) }).await?;
    let pruned = match keep.filter(|_| is_prune_due(&added)) {
        Some(keep_ms) => {
            let (options, progress) =
                (PruneOptions { keep_ms, ..PruneOptions::default() }, Progress::default());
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
        .and_then(|it| inspect::old_selections_warning(it, false))
        .inspect(|it| cx.out.warn_once(it));
    cx.out.result(&created, |out| {
        out.line(&created.summary());
        created.pruned.inspect(|it| out.line(&inspect::pruned(it)));
    });
    if let Some(loss) = created.loss() {
        return Err(AdminError::Other(loss));
    }
    pruned?.as_ref().map_or(Ok(()), inspect::check_deletions)
}

/// Runs until a signal arrives. The point that is then in progress is abandoned, which leaves the backup as it was.
async fn repeatedly(
    cx: &Context<'_>,
    args: &CreateArgs,
    store: &Arc<BackupStore>,
    options: CreateOptions,
    interval: Duration,
) -> Result<(), AdminError> {
    if cx.out.is_json() {
        return Err(AdminError::Usage(
            "--every prints a log. For JSON, set OTTLA_LOG_FORMAT=json".to_owned(),
        ));
    }
    let stop = interrupted()?;
    logging::init(None, cx.environment, Arc::clone(&cx.env.clock)).map_err(AdminError::Usage)?;
    let metrics = Arc::new(Metrics { interval, ..Metrics::default() });
    if let Some(address) = &args.metrics {
        metrics::serve(cx.env, address, Arc::clone(&metrics)).await?;
    }
    tracing::info!("Backing up to {} every {}", escaped(store.url()), duration(interval));
    let prune_due = Notify::new();
    tokio::select! {
        biased;
        () = stop => tracing::info!("Stopping the backup"),
        error = add_points(cx, store, options, &metrics, &prune_due) => return Err(error),
        () = prune_hourly(store, args.keep, &metrics, &prune_due) => {}
        () = logging::flush_periodically() => {}
    }
    Ok(())
}

/// Returns only if the client settings are wrong from the start.
async fn add_points(
    cx: &Context<'_>,
    store: &Arc<BackupStore>,
    mut options: CreateOptions,
    metrics: &Metrics,
    prune_due: &Notify,
) -> AdminError {
    let (mut backup, mut warnings, mut is_first) = (None, Vec::new(), true);
    loop {
        let began = Instant::now();
        let attempt = async {
            if metrics.counts.lock().last_point.is_none() {
                load_last_point(store, series_of(&options.selection), metrics).await.map_err(failure)?;
            }
            let backup = match &mut backup {
                Some(backup) => backup,
                none => none.insert(Backup::new(Arc::clone(store), connect(cx).await?, options.clone())),
            };
            let result = backup.add_point(&metrics.progress).await;
            // A prune fails for a URL without a backup.
            if is_prune_due(&result) && (result.is_ok() || metrics.counts.lock().last_point != Some(0)) {
                prune_due.notify_one();
            }
            result.map_err(failure)
        };
        let next = match attempt.await {
            Ok(point) => {
                options.full = false;
                record(cx, &point, began.elapsed(), metrics);
                let new = point.warnings.iter().filter(|it| !warnings.contains(*it));
                new.for_each(|it| tracing::warn!("{}", escaped(it)));
                warnings.clone_from(&point.warnings);
                began + metrics.interval
            }
            Err(error @ AdminError::Usage(_)) if is_first => return error,
            Err(error) => {
                metrics.counts.lock().failures += 1;
                tracing::error!(
                    "Failed to add a restore point: {}. See docs/runbooks/backup-failing.md",
                    escaped(error.to_string().trim_end_matches('.'))
                );
                // A new client reads its password and certificate again. A full copy would then start over.
                backup.take_if(|_| !options.full);
                Instant::now() + metrics.interval.clamp(Duration::from_secs(1), RETRY_DELAY)
            }
        };
        is_first = false;
        sleep_until(next).await;
    }
}

/// Makes the age of the last point known after a restart, also while the cluster is unreachable.
async fn load_last_point(store: &BackupStore, series: u32, metrics: &Metrics) -> Result<(), BackupError> {
    let last = store.points().await?.into_iter().rfind(|it| it.series == series && !it.is_partial);
    metrics.counts.lock().last_point = Some(last.map_or(0, |it| it.time));
    // The next point reports a manifest that cannot be read.
    if let Some(id) = last
        && store.manifest(id).await.is_ok_and(|it| it.gaps.iter().any(|gap| gap.is_loss))
    {
        metrics.counts.lock().last_loss = id.time;
    }
    Ok(())
}

fn record(cx: &Context<'_>, point: &Manifest, elapsed: Duration, metrics: &Metrics) {
    let created = Created::new(point);
    let loss = created.loss();
    {
        let mut counts = metrics.counts.lock();
        (counts.last_point, counts.last_duration) = (Some(point.id.time), elapsed);
        counts.points += 1;
        counts.lost_offsets += created.lost_offsets;
        counts.last_loss = if loss.is_some() { point.id.time } else { counts.last_loss };
    }
    tracing::info!("{} in {}", created.summary(), duration(elapsed));
    if let Some(loss) = loss {
        cx.out.set_failed();
        tracing::error!("{}", escaped(&loss));
    }
}

/// Runs beside the points, so that a long prune does not delay them. It never returns.
async fn prune_hourly(store: &BackupStore, keep: Option<Ms>, metrics: &Metrics, prune_due: &Notify) {
    loop {
        prune_due.notified().await;
        let Some(keep_ms) = keep else { continue };
        let report =
            prune(store, PruneOptions { keep_ms, ..PruneOptions::default() }, &Progress::default()).await;
        let report = report.map_err(failure).inspect(|it| tracing::info!("{}", inspect::pruned(it)));
        if let Some(warning) = report.as_ref().ok().and_then(|it| inspect::old_selections_warning(it, false))
        {
            tracing::warn!("{}", escaped(&warning));
        }
        if let Err(error) = report.and_then(|it| inspect::check_deletions(&it)) {
            metrics.counts.lock().prune_failures += 1;
            tracing::warn!("Failed to prune the backup: {}", escaped(&error.to_string()));
        }
        sleep(PRUNE_INTERVAL).await;
    }
}

fn duration(duration: Duration) -> String {
    text::duration(duration.as_millis().try_into().unwrap_or(Ms::MAX))
}
