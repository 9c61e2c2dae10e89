//! `ottla mirror list` and `describe`.

use super::json;
use super::settings::TopicsArg;
use crate::admin::mirrors::{self, Lag, MirrorView, Overview, TopicView};
use crate::admin::text::{bytes, duration};
use crate::admin::{AdminClient, AdminError};
use crate::cli::commands::Context;
use crate::cli::commands::output::Output;
use crate::cli::commands::report::cell;
use crate::schema::mirror::{MirrorOptions, MirrorQuery, NameFilter, SyncStatus};
use crate::telemetry::text::json_value;

const LISTED_WARNINGS_MAX: usize = 5;
const LAG_COLUMNS: [&str; 6] = ["LAG", "BEHIND", "PROGRESS", "RATE", "TIME-LEFT", "LAST-CONTACT"];

#[derive(clap::Args)]
pub(super) struct DescribeArgs {
    /// The name of the mirror
    name: Option<String>,
    #[command(flatten)]
    topics: TopicsArg,
    /// Show a line for each partition
    #[arg(long)]
    partitions: bool,
}

pub(super) async fn list(cx: &Context<'_>, client: &AdminClient) -> Result<(), AdminError> {
    let overview = mirrors::describe(client, &MirrorQuery::default()).await?;
    cx.out.result(&listing(cx.out, &overview, false), |out| {
        let rows = overview.mirrors.iter().map(|it| {
            let (name, source) = (it.mirror.name.clone(), it.mirror.bootstrap_servers.clone());
            (
                vec![
                    name,
                    source,
                    it.state().to_owned(),
                    it.topics.len().to_string(),
                    it.errors().len().to_string(),
                ],
                it.lag(),
            )
        });
        lag_table(out, &["NAME", "SOURCE", "STATE", "TOPICS", "ERRORS"], rows.collect());
        for view in &overview.mirrors {
            let lines = Vec::from_iter(view.schema_clash().into_iter().chain(view.not_copied()));
            let (shown, rest) = lines.split_at(lines.len().min(LISTED_WARNINGS_MAX));
            let more =
                (!rest.is_empty()).then(|| format!("`ottla mirror describe` lists {} more", rest.len()));
            shown
                .iter()
                .chain(&more)
                .for_each(|it| out.line(&format!("Warning: mirror {}: {it}", view.mirror.name)));
        }
    });
    Ok(())
}

pub(super) async fn describe(
    cx: &Context<'_>,
    client: &AdminClient,
    args: &DescribeArgs,
) -> Result<(), AdminError> {
    let mut overview =
        mirrors::describe(client, &MirrorQuery { mirror: args.name.clone(), topics: None }).await?;
    let selected = args.topics.select(&mut overview.topics())?;
    for view in &mut overview.mirrors {
        view.topics.retain(|it| selected.as_ref().is_none_or(|names| names.binary_search(&it.name).is_ok()));
    }
    cx.out.result(&listing(cx.out, &overview, true), |out| {
        if overview.mirrors.is_empty() {
            out.line("This cluster has no mirror");
        }
        for (index, view) in overview.mirrors.iter().enumerate() {
            if index > 0 {
                out.line("");
            }
            print_mirror(out, view, args.partitions);
        }
    });
    Ok(())
}

fn listing(out: &Output, overview: &Overview, has_details: bool) -> json::Mirrors {
    overview.unreachable.values().for_each(|why| out.warn_once(why));
    json::Mirrors {
        mirrors: overview
            .mirrors
            .iter()
            .map(|it| out.item(json::Mirror::new(it, has_details), &Ok(())))
            .collect(),
        unreachable_brokers: overview.unreachable.keys().copied().collect(),
    }
}

fn lag_table(out: &Output, columns: &[&str], rows: Vec<(Vec<String>, Lag)>) {
    let rows = rows.into_iter().map(|(mut cells, lag)| {
        let values = [
            lag.records.map(|it| it.to_string()),
            lag.ms.map(duration),
            lag.progress.map(|it| format!("{}%", (it * 100.0).floor())),
            lag.bytes_per_second.map(|it| format!("{}/s", bytes(it))),
            lag.eta_ms.map(duration),
            lag.contact_age_ms.map(|it| format!("{} ago", duration(it))),
        ];
        cells.extend(values.map(|it| it.unwrap_or_else(|| "-".to_owned())));
        cells
    });
    out.table(&[columns, &LAG_COLUMNS].concat(), rows);
}

fn settings_line(options: &MirrorOptions) -> String {
    let filter = |NameFilter { include, exclude }: &NameFilter| {
        let included = if include.is_empty() { "all".to_owned() } else { include.join(",") };
        if exclude.is_empty() { included } else { format!("{included} except {}", exclude.join(",")) }
    };
    let mut parts =
        vec![format!("Topics: {}", filter(&options.topics)), format!("groups: {}", filter(&options.groups))];
    parts.extend(
        options.throttle.map(|it| format!("throttle: {}/s", bytes(it.try_into().unwrap_or(i64::MAX)))),
    );
    parts.extend(options.copy_acls.then(|| "copies ACLs".to_owned()));
    parts.extend(options.keep_deleted.then(|| "keeps deleted records".to_owned()));
    parts.join("; ")
}

fn print_mirror(out: &Output, view: &MirrorView, has_partitions: bool) {
    let mirror = &view.mirror;
    out.line(&format!(
        "Mirror {} of {} (cluster {}) is {}",
        mirror.name,
        mirror.bootstrap_servers,
        mirror.source_cluster_id,
        view.state()
    ));
    out.line(&settings_line(&mirror.options));
    out.line("");
    let mut rows = Vec::new();
    for topic in &view.topics {
        let cause = topic.topic.failure.as_ref().map(|it| format!(" ({})", cell(&json_value(&it.cause))));
        rows.push((
            vec![topic.name.clone(), format!("{}{}", topic.topic.state.name(), cause.unwrap_or_default())],
            topic.lag(),
        ));
        for (index, status) in topic.partitions.iter().enumerate().filter(|_| has_partitions) {
            rows.push((vec![format!("  {}-{index}", topic.name), String::new()], Lag::of(&[status])));
        }
    }
    if view.topics.len() > 1 {
        rows.push((vec!["(total)".to_owned(), String::new()], view.lag()));
    }
    lag_table(out, &["TOPIC", "STATE"], rows);
    let groups: Vec<_> = view.sync.iter().flat_map(|it| &it.groups).map(json_value).collect();
    if !groups.is_empty() {
        out.line("");
        out.field_table(
            groups.iter().collect(),
            &["group", "location", "source_members", "local_members", "clamped_partitions", "topics"],
        );
    }
    let mut notes: Vec<_> = view.errors().iter().map(|it| format!("Error: {it}")).collect();
    notes.extend(
        view.not_copied()
            .into_iter()
            .chain(view.schema_clash())
            .chain(view.topics.iter().flat_map(TopicView::notes))
            .chain(view.sync.iter().flat_map(warnings))
            .map(|it| format!("Warning: {it}")),
    );
    if !notes.is_empty() {
        out.line("");
        notes.iter().for_each(|it| out.line(it));
    }
}

fn warnings(sync: &SyncStatus) -> Vec<String> {
    let mut lines = Vec::new();
    let groups = sync.groups.iter().filter(|it| !sync.skipped_groups.contains_key(&it.group));
    lines.extend(groups.filter_map(|it| Some(format!("Group {}: {}", it.group, it.error.as_ref()?))));
    lines.extend(
        sync.promotion_blockers
            .iter()
            .map(|(name, why)| format!("The promotion of {name} had to wait: {why}")),
    );
    for (name, count) in sync.written_after_promotion.iter().filter(|it| *it.1 > 0) {
        lines.push(format!("The end offsets of {name} at the source have grown by {count} since the promotion. Those records are not copied"));
    }
    lines.extend(
        sync.schemas
            .error
            .iter()
            .map(|why| format!("Cannot compare the schema ids with the source's: {why}")),
    );
    if !sync.missing_users.is_empty() {
        lines.push(format!(
            "Create these users of the source with `ottla users set`: {}",
            sync.missing_users.join(", ")
        ));
    }
    lines.extend(sync.membership_notes());
    lines
}
