//! `ottla mirror verify`.

use std::time::Duration;

use super::settings::{SourceArgs, TopicsArg};
use crate::admin::mirrors::{self, Progress, Verification, VerifyRequest};
use crate::admin::text::bytes;
use crate::admin::{AdminClient, AdminError};
use crate::cli::commands::output::Output;
use crate::cli::commands::{Context, values};
use crate::telemetry::text::counted;
use crate::types::Ms;

/// Applies if neither the command nor the mirror has a throttle.
const DEFAULT_BYTES_PER_SECOND: u64 = 100_000_000;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
pub(super) struct VerifyArgs {
    /// The name of the mirror
    name: String,
    #[command(flatten)]
    topics: TopicsArg,
    /// Of the records, compare only the gaps in the copy and the ends
    #[arg(long)]
    quick: bool,
    /// Also compare what the ACLs allow each principal
    #[arg(long)]
    acls: bool,
    /// Bytes per second from each cluster, or none [default: the mirror's throttle, or else 100MB]
    #[arg(long, value_name = "RATE", value_parser = values::rate)]
    throttle: Option<u64>,
    /// How long the mirror gets to copy what the source has just changed
    #[arg(long, value_name = "DURATION", default_value = "12s", value_parser = values::duration)]
    wait: Ms,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(serde::Serialize)]
struct Verified<'a> {
    mirror: &'a str,
    quick: bool,
    equal: bool,
    #[serde(flatten)]
    result: &'a Verification,
}

pub(super) async fn verify(
    cx: &Context<'_>,
    client: &AdminClient,
    args: &VerifyArgs,
) -> Result<(), AdminError> {
    let view = mirrors::describe_one(client, &args.name, None).await?;
    let skipped = view.sync.iter().flat_map(|it| it.skipped_topics.keys());
    let throttle = args.throttle.or(view.mirror.options.throttle).unwrap_or(DEFAULT_BYTES_PER_SECOND);
    let request = VerifyRequest {
        mirror: args.name.clone(),
        topics: args.topics.select_names(&mut view.topics.iter().map(|it| &it.name).chain(skipped))?,
        is_quick: args.quick,
        compares_access: args.acls,
        bytes_per_second: Some(throttle).filter(|it| *it > 0),
        wait: Duration::from_millis(args.wait.unsigned_abs()),
    };
    let source = match args.source.is_set() {
        true => Some(args.source.connect(cx, &view.mirror.bootstrap_servers).await?.1),
        false => None,
    };
    let (progress, bar) = (Progress::default(), cx.out.progress("Verifying", 1));
    let mut verifying = Box::pin(mirrors::verify(client, source.as_ref(), &request, &progress));
    let result = loop {
        match tokio::time::timeout(PROGRESS_INTERVAL, &mut verifying).await {
            Ok(result) => break result?,
            Err(_) => bar.set(progress.get().0, progress.get().1.max(1)),
        }
    };
    drop(bar);
    if !result.is_equal() {
        cx.out.set_failed();
    }
    let fields =
        Verified { mirror: &args.name, quick: args.quick, equal: result.is_equal(), result: &result };
    cx.out.result(&fields, |out| print(out, &fields));
    Ok(())
}

fn print(out: &Output, Verified { mirror, quick, equal, result }: &Verified<'_>) {
    result.differences.iter().for_each(|it| out.line(&format!("Difference: {}", it.message)));
    result.unchecked.iter().for_each(|it| out.line(&format!("Not checked: {}", it.message)));
    if result.omitted_findings > 0 {
        out.line(&format!("{} more findings are omitted", result.omitted_findings));
    }
    let outcome = match (equal, quick) {
        (true, false) => "matches its source".to_owned(),
        (true, true) => "passes the quick check".to_owned(),
        (false, _) => format!(
            "has {} and {}",
            counted(result.differences.len(), "difference"),
            counted(result.unchecked.len(), "unchecked part")
        ),
    };
    out.line(&format!(
        "Mirror {mirror} {outcome} ({}, {}, {}; {} read from the source)",
        counted(result.topic_count, "topic"),
        counted(result.partition_count, "partition"),
        counted(result.group_count, "group"),
        bytes(result.source_bytes.try_into().unwrap_or(i64::MAX)),
    ));
}
