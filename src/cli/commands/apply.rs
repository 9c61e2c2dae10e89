//! `ottla apply`.

mod replication;

use std::io::{self, Read as _};
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use self::replication::FactorChanges;
use super::configs::warn_of_broker_keys;
use super::moves::MoveArgs;
use super::output::{Confirmation, error_info};
use super::{CommonArgs, Context, acl_args, json, values};
use crate::admin::apply::{
    ApplyError, Change, Difference, FILE_BYTES_MAX, Manifest, Plan, Planner, Secrets, Sources,
};
use crate::admin::configs::ConfigKind;
use crate::admin::{AdminClient, AdminError, ClientSettings, KafkaError};
use crate::telemetry::text::{counted, json_value};
use crate::types::{CollectBTree, ErrorCode, Ms};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(in crate::cli) struct ApplyArgs {
    /// YAML or JSON files, folders of them, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Also delete what the files own and omit
    #[arg(long)]
    prune: bool,
    /// With --dry-run, exit with status 3 if the cluster differs from the files
    #[arg(long, requires = "dry_run")]
    exit_code: bool,
    /// Wait this long for a cluster that is starting, such as 5m
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    wait: Option<Ms>,
    /// The principal that the command runs as, if it logs in with a certificate, Kerberos or a token
    #[arg(long, value_parser = acl_args::principal)]
    principal: Option<String>,
    #[command(flatten)]
    moves: MoveArgs,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

fn read_sources(cx: &Context<'_>, args: &ApplyArgs) -> Result<Sources, AdminError> {
    let mut sources = Sources::default();
    for path in &args.files {
        if matches!(path.to_str(), Some("-" | "/dev/stdin")) {
            let content = read_stdin()
                .map_err(|error| AdminError::Usage(format!("Cannot read standard input: {error}")))?;
            sources.add_text("standard input", content);
        } else {
            sources.add_path(&*cx.env.disk, path)?;
        }
    }
    Ok(sources)
}

fn locate(sources: &Sources, error: ApplyError) -> AdminError {
    let ApplyError { at, cause } = error;
    let Some(at) = at else { return cause };
    AdminError::Usage(format!("{}: {cause}. Nothing was changed", sources.place(at)))
}

fn is_risky(change: &Change, factors: &FactorChanges) -> bool {
    change.needs_confirmation() && !(change.replication_factor().is_some() && factors.are_running())
}

/// Returns true if the user was asked, and agreed.
fn confirm(
    cx: &Context<'_>,
    confirmation: Confirmation,
    plan: &Plan,
    factors: &FactorChanges,
) -> Result<bool, AdminError> {
    let risky: Vec<&Change> = plan.changes.iter().filter(|it| is_risky(it, factors)).collect();
    if risky.is_empty() || confirmation.dry_run || confirmation.yes {
        return Ok(false);
    }
    risky.iter().flat_map(|it| lines(it, true)).for_each(|line| cx.out.note(&line));
    let noun = match () {
        () if risky.iter().any(|it| it.replication_factor().is_some()) => "risky change",
        () if risky.iter().all(|it| it.deletes()) => "deletion",
        () => "irreversible change",
    };
    cx.out.confirm(confirmation, &format!("Apply the file with {}?", counted(risky.len(), noun)))?;
    Ok(true)
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &ApplyArgs) -> Result<(), AdminError> {
    let sources = read_sources(cx, args)?;
    if let Some(overlay) = sources.overlay() {
        let why = format!(
            "{} changes resources or takes them from elsewhere, and this command does not run kustomize. \
             Use `kubectl kustomize FOLDER | ottla apply -`",
            overlay.display()
        );
        if args.prune {
            return Err(AdminError::Usage(format!("{why}. Nothing was changed")));
        }
        cx.out.warn_once(&why);
    }
    let located = |error| locate(&sources, error);
    let secrets = Secrets { environment: cx.environment, disk: &*cx.env.disk };
    let manifest = Manifest::parse(&sources, &secrets).map_err(located)?;
    for (at, warning) in &manifest.warnings {
        cx.out.warn_once(&format!("{}: {warning}", sources.place(*at)));
    }
    warn_of_broker_keys(cx, ConfigKind::Broker, manifest.broker_defaults().collect_btree());
    let (mut client, mut plan, mut factors) = plan_when_ready(cx, args, &manifest).await.map_err(located)?;
    if let Some(gap) = sources.gap()
        && let Some(change) = plan.changes.iter().find(|it| it.action == "delete")
    {
        return Err(AdminError::Usage(format!(
            "--prune would delete {change}, but files may be missing: {} is an empty folder or a broken link. \
             Restore or remove it. Nothing was changed",
            gap.display()
        )));
    }
    plan.warnings.iter().for_each(|warning| cx.out.warn_once(warning));
    plan.notes.iter().for_each(|note| cx.out.note(note));
    if args.exit_code {
        report_drift(cx, &plan);
    }

    if confirm(cx, args.moves.confirmation, &plan, &factors)? {
        // While the question was open, the SASL session may have expired and the cluster may have changed.
        let confirmed = plan.changes;
        (client, plan, factors) = plan_when_ready(cx, args, &manifest).await.map_err(located)?;
        let is_confirmed = |change: &Change| confirmed.iter().any(|it| change.is_same_as(it));
        if let Some(change) = plan.changes.iter().find(|it| is_risky(it, &factors) && !is_confirmed(it)) {
            return Err(AdminError::Other(format!(
                "The {change} changed while the question was open. Nothing was changed; run the command again"
            )));
        }
    }

    let dry_run = args.moves.confirmation.dry_run;
    let (mut items, mut has_failed, mut factors) = (Vec::new(), false, Some(factors));
    for change in &plan.changes {
        // The order of the changes protects data and access only if none is left out.
        let result: Result<(), AdminError> = if has_failed {
            Err(KafkaError::new(ErrorCode::OperationNotAttempted, "An earlier change failed").into())
        } else if dry_run {
            Ok(())
        } else if change.replication_factor().is_some() {
            // The first of these changes carries out all of them.
            match factors.take() {
                Some(all) => Box::pin(all.execute(cx.out, &client, &args.moves)).await,
                None => Ok(()),
            }
        } else {
            change.execute(&client, cx.env).await
        };
        has_failed = result.is_err();
        if has_failed {
            cx.out.set_failed();
        }
        let (kind, name) = change.subject();
        match &result {
            _ if cx.out.is_json() => {}
            Ok(()) => lines(change, dry_run).iter().for_each(|line| cx.out.line(line)),
            Err(why) => cx.out.note(&format!("ottla: Cannot {} {change}: {why}", change.action)),
        }
        let differences = change.differences.iter().map(|it| json::AppliedDifference {
            key: &it.key,
            from: it.from.as_deref(),
            to: it.to.as_deref(),
            data_loss: it.data_loss,
            warning: it.warning,
        });
        let fields = json::AppliedChange {
            action: change.action,
            kind,
            name: &name,
            file: change.at.map(|at| sources.name(at)),
            line: change.at.map(|at| at.line),
            differences: differences.collect(),
        };
        items.push(json_value(&json::Item { fields, error: result.as_ref().err().map(error_info) }));
    }
    cx.out.result(
        &json::Listing { dry_run: Some(dry_run), ..json::Listing::new("changes", &items) },
        |out| {
            if items.is_empty() {
                out.line("Nothing to change");
            }
        },
    );
    Ok(())
}

fn report_drift(cx: &Context<'_>, plan: &Plan) {
    for change in plan.changes.iter().filter(|it| it.is_unverified()) {
        cx.out.warn_once(&format!("Cannot compare the secret of {change}, so it does not count as drift"));
    }
    if plan.has_drift() {
        cx.out.set_finding();
    }
}

fn read_stdin() -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    io::stdin().take(FILE_BYTES_MAX + 1).read_to_end(&mut content)?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it exceeds the limit of {FILE_BYTES_MAX} bytes")));
    }
    Ok(content)
}

async fn plan_when_ready(
    cx: &Context<'_>,
    args: &ApplyArgs,
    manifest: &Manifest,
) -> Result<(AdminClient, Plan, FactorChanges), ApplyError> {
    let settings = cx.settings()?;
    let wait = Duration::from_millis(args.wait.unwrap_or(0).max(0).unsigned_abs());
    let (started, mut reported) = (Instant::now(), String::new());
    loop {
        match connect_and_plan(cx, args, &settings, manifest).await {
            Err(error) if is_starting(&error.cause) && started.elapsed() < wait => {
                let why = error.cause.to_string();
                if why != reported {
                    cx.out.note(&format!("Waiting for the cluster: {why}"));
                    reported = why;
                }
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

fn is_starting(error: &AdminError) -> bool {
    error.is_retriable()
        || matches!(error, AdminError::Kafka(it) if matches!(it.code, ErrorCode::InvalidReplicationFactor | ErrorCode::InvalidReplicaAssignment))
}

async fn connect_and_plan(
    cx: &Context<'_>,
    args: &ApplyArgs,
    settings: &ClientSettings,
    manifest: &Manifest,
) -> Result<(AdminClient, Plan, FactorChanges), ApplyError> {
    let client = AdminClient::connect(cx.env, settings).await?;
    // A plan from stale metadata could find nothing to change, or prune the wrong objects.
    client.require_current_metadata().await?;
    let planner = Planner {
        env: cx.env,
        client: &client,
        settings,
        principal: args.principal.as_deref(),
        prune: args.prune,
        is_drift_check: args.exit_code,
    };
    let plan = planner.plan(manifest).await?;
    let factors = match Box::pin(FactorChanges::new(cx.out, &client, &plan, &args.moves)).await {
        Err(error) if args.exit_code && error.cause.is_denial() => FactorChanges::default(),
        factors => factors?,
    };
    Ok((client, plan, factors))
}

fn lines(change: &Change, dry_run: bool) -> Vec<String> {
    let [planned, done] = match change.action {
        "create" => ["Would create", "Created"],
        "update" => ["Would update", "Updated"],
        "delete" => ["Would delete", "Deleted"],
        _ => ["Would set the password of", "Set the password of"],
    };
    let mut text = vec![format!("{} {change}", if dry_run { planned } else { done })];
    for Difference { key, from, to, data_loss, warning, .. } in &change.differences {
        let to = to.as_deref().unwrap_or("(not set)");
        text.push(if change.action == "create" {
            format!("  {key}: {to}")
        } else {
            format!("  {key}: {} -> {to}", from.as_deref().unwrap_or("(not set)"))
        });
        text.extend(data_loss.map(|loss| format!("    Can delete data: {loss}")));
        text.extend(warning.map(|why| format!("    Warning: {why}")));
    }
    text
}
