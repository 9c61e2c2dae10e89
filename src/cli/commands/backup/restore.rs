//! `ottla backup restore`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::create::gap_lines;
use super::{StoreArgs, TopicArgs, failure, size, time, watched};
use crate::admin::AdminError;
use crate::backup::Progress;
use crate::backup::format::Gap;
use crate::backup::restore::{self, RestoreOptions, RestorePlan, RestoreReport};
use crate::backup::schemas::SchemaPlan;
use crate::cli::commands::output::{Confirmation, Output};
use crate::cli::commands::{Context, values};
use crate::telemetry::text::counted;
use crate::types::CollectBTree;

const NAMED_MAX: usize = 10;

#[derive(clap::Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Restore the last point at or before this time or age, such as 2026-03-01T14:30:00Z (UTC unless it has an offset) or 2h [default: the last point]
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    #[command(flatten)]
    topics: TopicArgs,
    /// Restore a topic under another name; may be repeated
    #[arg(long, value_name = "OLD=NEW", value_delimiter = ',')]
    rename: Vec<String>,
    /// A setting for every restored topic, such as retention.ms=-1; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE")]
    config: Vec<String>,
    /// For every restored topic [default: the higher of the backup's and the cluster's default, up to the number of brokers]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Restore no group offsets
    #[arg(long, conflicts_with = "reset_group")]
    no_groups: bool,
    /// Set this group's offsets even if it has committed others on the restored topics; may be repeated
    #[arg(long, value_name = "GROUP")]
    reset_group: Vec<String>,
    /// Also restore all ACLs and groups of users of the point, including rights that were revoked after the point
    #[arg(long)]
    acls: bool,
    /// Neither compare nor restore schemas
    #[arg(long)]
    no_schemas: bool,
    /// Bytes per second, such as 50MB, or none
    #[arg(long, value_name = "RATE", value_parser = values::rate)]
    throttle: Option<u64>,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Serialize)]
struct Restored<'a> {
    dry_run: bool,
    topics: Vec<Topic<'a>>,
    groups: &'a [String],
    schemas: &'a SchemaPlan,
    acl_count: usize,
    membership_count: usize,
    quota_count: usize,
    gaps: &'a [Gap],
    warnings: &'a [String],
    restored: Option<&'a RestoreReport>,
}

#[derive(Serialize)]
struct Topic<'a> {
    name: &'a str,
    source: &'a str,
    point: String,
    partition_count: usize,
    replication_factor: i16,
    bytes: u64,
    status: &'a str,
}

fn renames(flags: &[String]) -> Result<BTreeMap<String, String>, AdminError> {
    let mut renames = BTreeMap::new();
    for flag in flags {
        let names = flag.split_once('=').map(|(old, new)| (old.trim(), new.trim()));
        let Some((old, new)) = names.filter(|(old, new)| !old.is_empty() && !new.is_empty()) else {
            return Err(AdminError::Usage(format!("Invalid --rename {flag}: use OLD=NEW")));
        };
        if renames.insert(old.to_owned(), new.to_owned()).is_some_and(|other| other != new) {
            return Err(AdminError::Usage(format!("--rename gives topic {old} two names")));
        }
    }
    Ok(renames)
}

pub(super) async fn run(cx: &Context<'_>, args: &RestoreArgs) -> Result<(), AdminError> {
    let options = RestoreOptions {
        at: time(cx, args.at.as_deref())?,
        topics: args.topics.filter()?,
        renames: renames(&args.rename)?,
        configs: values::settings(cx.out, &args.config)?.into_iter().collect_btree(),
        replication_factor: args.replication_factor,
        skips_groups: args.no_groups,
        reset_groups: args.reset_group.iter().cloned().collect(),
        acls: args.acls,
        schemas: !args.no_schemas,
        throttle: args.throttle.filter(|it| *it > 0),
    };
    let (store, client) = (args.store.open(cx, false)?, cx.connect().await?);
    let plan = restore::plan(&store, &client, options).await.map_err(failure)?;
    let mut fields = Restored::new(&plan, args.confirmation.dry_run);
    fields.warn(cx.out);
    if !cx.out.is_json() {
        fields.print_plan(cx.out);
    }
    let bytes = size(plan.topics.iter().map(|it| it.bytes).sum());
    cx.out.confirm(
        args.confirmation,
        &format!("Restore {} with {bytes}?", counted(plan.topics.len(), "topic")),
    )?;
    if fields.dry_run {
        cx.out.result(&fields, |out| out.line("Nothing was changed"));
        return Ok(());
    }
    let progress = Progress::default();
    let report = watched(cx.out, &progress, restore::run(&store, &client, &plan, &progress)).await?;
    for (group, why) in &report.skipped_groups {
        cx.out.set_failed();
        cx.out.note(&format!("ottla: The offsets of group {group} are not restored: {why}"));
    }
    for (group, why) in &report.skipped_settings {
        cx.out.set_failed();
        cx.out.note(&format!(
            "ottla: Settings of share group {group} are not restored: {why}. Set them with `ottla configs set --group`"
        ));
    }
    for (group, why) in &report.unchanged_groups {
        cx.out.warn_once(&format!("Group {group} keeps its offsets: {why}"));
    }
    fields.restored = Some(&report);
    cx.out.result(&fields, |out| {
        let (topics, groups) = (counted(report.topics.len(), "topic"), counted(report.groups.len(), "group"));
        out.line(&format!("Restored {topics} with {}, and the offsets of {groups}", size(report.bytes)));
        if report.memberships > 0 {
            out.line(&format!("Restored {} of users in groups", counted(report.memberships, "membership")));
        }
        if report.acls + report.quotas > 0 {
            out.line(&format!(
                "Restored {} and {}",
                counted(report.acls, "ACL"),
                counted(report.quotas, "quota")
            ));
        }
    });
    Ok(())
}

impl Restored<'_> {
    fn new(plan: &RestorePlan, dry_run: bool) -> Restored<'_> {
        let topics = plan.topics.iter().map(|it| Topic {
            name: &it.name,
            source: &it.source,
            point: it.point.to_string(),
            partition_count: it.partitions,
            replication_factor: it.replication_factor,
            bytes: it.bytes,
            status: it.status.name(),
        });
        Restored {
            dry_run,
            topics: topics.collect(),
            groups: &plan.groups,
            schemas: &plan.schemas,
            acl_count: plan.acls.len(),
            membership_count: plan.memberships.len(),
            quota_count: plan.quotas.len(),
            gaps: &plan.gaps,
            warnings: &plan.warnings,
            restored: None,
        }
    }

    fn warn(&self, out: &Output) {
        let gaps = gap_lines(self.gaps.iter().filter(|it| it.is_loss));
        self.warnings.iter().chain(&gaps).for_each(|it| out.warn_once(it));
        if let SchemaPlan::Import(import) = self.schemas
            && let deleted @ [_, ..] = import.changes.deleted.as_slice()
        {
            let named = deleted.iter().take(NAMED_MAX);
            let named: Vec<_> =
                named.map(|it| format!("version {} of {} (id {})", it.version, it.subject, it.id)).collect();
            out.warn_once(&format!(
                "Leaving out {} of the backup, because of permanent deletions in the registry: {}. Records with these ids may not be decodable",
                counted(deleted.len(), "schema version"),
                named.join(", ")
            ));
        }
    }

    fn print_plan(&self, out: &Output) {
        let rows = self.topics.iter().map(|it| {
            let [name, source, point, status] = [it.name, it.source, &it.point, it.status].map(str::to_owned);
            vec![
                name,
                source,
                point,
                it.partition_count.to_string(),
                it.replication_factor.to_string(),
                size(it.bytes),
                status,
            ]
        });
        out.table(&["TOPIC", "SOURCE", "POINT", "PARTITIONS", "REPLICAS", "SIZE", "STATUS"], rows);
        if !self.groups.is_empty() {
            let (named, others) = self.groups.split_at(self.groups.len().min(NAMED_MAX));
            let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            out.line(&format!("Groups: {}{more}", named.join(", ")));
        }
        if let SchemaPlan::Import(import) = self.schemas {
            let (versions, configs) = (import.changes.versions.len(), import.changes.configs.len());
            out.line(&format!(
                "Schemas to import: {} and {}",
                counted(versions, "version"),
                counted(configs, "subject config")
            ));
        }
        if self.membership_count > 0 {
            out.line(&format!("Memberships of users in groups to add: {}", self.membership_count));
        }
        if self.acl_count + self.quota_count > 0 {
            out.line(&format!(
                "Access: {} and {}",
                counted(self.acl_count, "ACL"),
                counted(self.quota_count, "quota")
            ));
        }
    }
}
