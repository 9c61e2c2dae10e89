//! `ottla backup`.

mod create;
mod inspect;
mod metrics;
mod restore;
mod service;

use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use super::output::{Confirmation, Output};
use super::{CommonArgs, Context, values};
use crate::admin::record::time::{parse_time, time_warning};
use crate::admin::{AdminError, text};
use crate::backup::prune::PruneOptions;
use crate::backup::{BackupError, BackupStore, Progress};
use crate::cli::{Environment, read_properties};
use crate::config::{broker, mistakes};
use crate::env::Env;
use crate::schema::mirror::NameFilter;
use crate::types::{CollectBTree, Ms, TimeSpec};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
const STORE_KEY_PREFIX: &str = "remote.storage.";
/// More threads would only add memory: the checksums and TLS of one process do not keep them busy.
const THREADS_MAX: usize = 8;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  ottla backup create s3://backups/prod --store-config store.properties --every 1m --keep 30d
  ottla backup list /var/backups/kafka
  ottla backup restore /var/backups/kafka --topics orders --at 2026-03-01T14:30:00Z --rename orders=orders-restored")]
pub(in crate::cli) struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum BackupCommand {
    /// Add a restore point, with what is new since the last one
    Create(create::CreateArgs),
    /// List the restore points
    List {
        #[command(flatten)]
        store: StoreArgs,
        /// Show only this many of the newest points, or all with 0
        #[arg(long, value_name = "COUNT", default_value_t = 100)]
        limit: usize,
    },
    /// Read the backup and check every checksum; with -b, --command-config or --profile, also compare it with that cluster
    Verify {
        #[command(flatten)]
        store: StoreArgs,
        /// Check only what a restore at this time reads, such as 2026-03-01T14:30:00Z (UTC unless it has an offset), or 0s for now [default: all points]
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
    },
    /// Delete old points, and the objects that only they need
    Prune {
        #[command(flatten)]
        store: StoreArgs,
        /// Keep the points of this long a time, such as 30d; the last point always stays
        #[arg(long, value_name = "DURATION", value_parser = age)]
        keep: Ms,
        /// Also delete the last points of earlier or other --topics selections, if they are older than that
        #[arg(long)]
        drop_old_selections: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Create the topics of a point in a running cluster, with the same offsets
    Restore(restore::RestoreArgs),
}

#[derive(clap::Args)]
struct StoreArgs {
    /// A directory, or s3://bucket/prefix, gs://bucket/prefix or az://container/prefix
    url: String,
    /// A properties file with the remote.storage.* settings of tiered storage, such as a broker's; its URL is ignored
    #[arg(long, value_name = "FILE")]
    store_config: Option<PathBuf>,
    /// A setting such as remote.storage.region=eu-west-1, which overrides the file
    #[arg(long, value_name = "KEY=VALUE")]
    store_option: Vec<String>,
}

impl StoreArgs {
    fn open(&self, cx: &Context<'_>, may_create: bool) -> Result<BackupStore, AdminError> {
        self.open_with(cx, &self.options(cx)?, may_create)
    }

    /// Reads `--store-config`, and what its values refer to.
    fn options(&self, cx: &Context<'_>) -> Result<Vec<(String, String)>, AdminError> {
        let given = values::key_values(&self.store_option)?;
        let overrides = given.iter().cloned().collect_btree();
        let mut props = read_properties(cx.env, self.store_config.as_deref(), overrides, cx.environment)
            .map_err(|error| AdminError::Usage(error.to_string()))?;
        // A broker's file has many other keys. The store rejects those that remain and that it does not know.
        props.retain(|key, _| {
            let is_misspelled = key.starts_with(STORE_KEY_PREFIX) && broker::property(key).is_none();
            BackupStore::is_option(key) || is_misspelled || given.iter().any(|it| it.0 == *key)
        });
        if let Some(path) = self.store_config.as_ref().filter(|_| props.is_empty()) {
            cx.out.warn_once(&format!("{} has no {STORE_KEY_PREFIX}* setting that applies", path.display()));
        }
        for (key, value) in &props {
            if let Some(mistake) = mistakes::in_value(value) {
                cx.out.warn_once(&format!("Check {key}: {mistake}"));
            }
        }
        Ok(props.into_iter().collect())
    }

    fn open_with(
        &self,
        cx: &Context<'_>,
        options: &[(String, String)],
        may_create: bool,
    ) -> Result<BackupStore, AdminError> {
        let store = BackupStore::open_with_variables(cx.env, &self.url, options, cx.environment, may_create);
        let store = store.map_err(|error| match error {
            BackupError::Rejected(why) => AdminError::Usage(why),
            other => failure(other),
        })?;
        store.credentials_warning().inspect(|it| cx.out.warn_once(it));
        Ok(store)
    }
}

#[derive(clap::Args)]
struct TopicArgs {
    /// Only the topics whose whole name matches one of these regular expressions, separated by commas
    #[arg(long, value_name = "PATTERN")]
    topics: Vec<String>,
    /// Leave these topics out
    #[arg(long, value_name = "PATTERN")]
    exclude_topics: Vec<String>,
}

impl TopicArgs {
    fn filter(&self) -> Result<NameFilter, AdminError> {
        let [include, exclude] = [&self.topics, &self.exclude_topics]
            .map(|flags| values::patterns(flags).into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>());
        // An unset variable in a script must not select every topic.
        if include.is_empty() && !self.topics.is_empty() {
            return Err(AdminError::Usage("--topics is empty. Omit it to select all topics".to_owned()));
        }
        let filter = NameFilter { include, exclude };
        filter.compile().map_err(AdminError::Usage)?;
        Ok(filter)
    }
}

/// Stricter than other durations: `6M`, read as six minutes, would delete half a year of points.
fn age(text: &str) -> Result<Ms, &'static str> {
    match TimeSpec::parse(text) {
        Some(TimeSpec::Ago(ms)) => Ok(ms),
        _ => Err("use a duration in d, h, m or s, such as 30d"),
    }
}

fn time(cx: &Context<'_>, text: Option<&str>) -> Result<Option<Ms>, AdminError> {
    if let Some(warning) = text.and_then(|it| time_warning(it, cx.env.clock.now())) {
        cx.out.warn_once(&warning);
    }
    text.map(|it| parse_time(it, cx.env.clock.now())).transpose()
}

fn size(bytes: u64) -> String {
    text::bytes(bytes.try_into().unwrap_or(i64::MAX))
}

fn failure(error: BackupError) -> AdminError {
    match error {
        BackupError::Cluster(error) => error,
        other => AdminError::Other(other.to_string()),
    }
}

/// Displays `progress` while `work` runs.
async fn watched<T>(
    out: &Output,
    progress: &Progress,
    work: impl Future<Output = Result<T, BackupError>>,
) -> Result<T, AdminError> {
    let (mut work, mut shown) = (pin!(work), None);
    loop {
        let result = tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await;
        let now = progress.snapshot();
        now.notice.as_ref().inspect(|it| out.warn_once(it));
        if let Ok(result) = result {
            return result.map_err(failure);
        }
        shown.take_if(|(phase, _)| *phase != now.phase);
        if !now.phase.is_empty() {
            let (_, bar) = shown.get_or_insert_with(|| (now.phase, out.detailed_progress(now.phase)));
            bar.set_detail(&size(now.bytes));
            bar.set(now.done.min(now.total), now.total.max(1));
        }
    }
}

pub(in crate::cli) fn run(env: &Env, environment: &Environment, args: &BackupArgs) -> ExitCode {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(std::thread::available_parallelism().map_or(1, |it| it.get().min(THREADS_MAX)));
    let runtime = crate::cli::runtime::build_runtime(runtime.enable_all());
    super::run_on(runtime, env, environment, &args.common, async |cx| match &args.command {
        BackupCommand::Create(args) => Box::pin(create::run(cx, args)).await,
        BackupCommand::List { store, limit } => inspect::list(cx, &store.open(cx, false)?, *limit).await,
        BackupCommand::Verify { store, at } => {
            Box::pin(inspect::verify(cx, &store.open(cx, false)?, time(cx, at.as_deref())?)).await
        }
        BackupCommand::Prune { store, keep, drop_old_selections, confirmation } => {
            let options = PruneOptions {
                keep_ms: *keep,
                drops_old_selections: *drop_old_selections,
                is_dry_run: confirmation.dry_run,
                ..PruneOptions::default()
            };
            Box::pin(inspect::prune(cx, &store.open(cx, false)?, options, *confirmation)).await
        }
        BackupCommand::Restore(args) => Box::pin(restore::run(cx, args)).await,
    })
}
