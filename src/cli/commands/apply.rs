//! `ottla apply`.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::output::Confirmation;
use super::{CommonArgs, Context, acl_args, json, values};
use crate::admin::apply::{ApplyError, Change, Difference, Manifest, Plan, Planner, Position, Secrets};
use crate::admin::items::{ItemResult, item_error};
use crate::admin::{AdminClient, AdminError, ClientSettings, KafkaError};
use crate::env::disk::read_file;
use crate::telemetry::text::counted;
use crate::types::{ErrorCode, Ms};

const FILE_BYTES_MAX: u64 = 4 << 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(in crate::cli) struct ApplyArgs {
    /// A YAML or JSON file, or - for standard input
    file: PathBuf,
    /// Also delete what the file's sections omit
    #[arg(long)]
    prune: bool,
    /// Wait this long for a cluster that is starting, such as 5m
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    wait: Option<Ms>,
    /// The principal that the command runs as, if it logs in with a certificate, Kerberos or a token
    #[arg(long, value_parser = acl_args::principal)]
    principal: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

impl ApplyArgs {
    /// `None` stands for standard input.
    fn path(&self) -> Option<&Path> {
        (!matches!(self.file.to_str(), Some("-" | "/dev/stdin"))).then_some(self.file.as_path())
    }

    fn source(&self) -> String {
        self.path().map_or_else(|| "standard input".to_owned(), |path| path.display().to_string())
    }

    fn locate(&self, error: ApplyError) -> AdminError {
        let ApplyError { at, cause } = error;
        let Some(Position { line, column }) = at else { return cause };
        AdminError::Usage(format!(
            "{}, line {line}, column {column}: {cause}. Nothing was changed",
            self.source()
        ))
    }
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &ApplyArgs) -> Result<(), AdminError> {
    let content = match args.path() {
        Some(path) => read_file(&*cx.env.disk, path, FILE_BYTES_MAX),
        None => read_stdin(),
    };
    let content =
        content.map_err(|error| AdminError::Usage(format!("Cannot read {}: {error}", args.source())))?;
    let directory = args.path().and_then(Path::parent).unwrap_or(Path::new(""));
    let secrets = Secrets { environment: cx.environment, disk: &*cx.env.disk, directory };
    let manifest = Manifest::parse(&content, &secrets).map_err(|error| args.locate(error))?;
    let (client, plan) = plan_when_ready(cx, args, &manifest).await.map_err(|error| args.locate(error))?;
    plan.notes.iter().for_each(|note| cx.out.note(note));

    let dry_run = args.confirmation.dry_run;
    let deletions: Vec<&Change> = plan.changes.iter().filter(|it| it.deletes()).collect();
    if !deletions.is_empty() && !dry_run && !args.confirmation.yes {
        deletions.iter().flat_map(|it| lines(it, true)).for_each(|line| cx.out.note(&line));
        cx.out.confirm(
            args.confirmation,
            &format!("Apply the file with {}?", counted(deletions.len(), "deletion")),
        )?;
    }

    let (mut items, mut has_failed) = (Vec::new(), false);
    for change in &plan.changes {
        // The order of the changes protects data and access only if none is left out.
        let result: ItemResult = if has_failed {
            Err(KafkaError::new(ErrorCode::OperationNotAttempted, "An earlier change failed"))
        } else if dry_run {
            Ok(())
        } else {
            change.execute(&client, cx.env).await.map_err(item_error)
        };
        has_failed = result.is_err();
        let (kind, name) = change.subject();
        match &result {
            _ if cx.out.is_json() => {}
            Ok(()) => lines(change, dry_run).iter().for_each(|line| cx.out.line(line)),
            Err(why) => cx.out.note(&format!("ottla: Cannot {} {kind} {name}: {why}", change.action)),
        }
        let differences = change.differences.iter().map(|it| json::AppliedDifference {
            key: &it.key,
            from: it.from.as_deref(),
            to: it.to.as_deref(),
            data_loss: it.data_loss,
        });
        let fields = json::AppliedChange {
            action: change.action,
            kind,
            name: &name,
            line: change.at.map(|at| at.line),
            differences: differences.collect(),
        };
        items.push(cx.out.item(fields, &result));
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
) -> Result<(AdminClient, Plan), ApplyError> {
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
        || matches!(error, AdminError::Kafka(it) if it.code == ErrorCode::InvalidReplicationFactor)
}

async fn connect_and_plan(
    cx: &Context<'_>,
    args: &ApplyArgs,
    settings: &ClientSettings,
    manifest: &Manifest,
) -> Result<(AdminClient, Plan), ApplyError> {
    let client = AdminClient::connect(cx.env, settings).await?;
    let planner = Planner {
        env: cx.env,
        client: &client,
        settings,
        principal: args.principal.as_deref(),
        prune: args.prune,
    };
    let plan = planner.plan(manifest).await?;
    Ok((client, plan))
}

fn lines(change: &Change, dry_run: bool) -> Vec<String> {
    let [planned, done] = match change.action {
        "create" => ["Would create", "Created"],
        "update" => ["Would update", "Updated"],
        "delete" => ["Would delete", "Deleted"],
        _ => ["Would set the password of", "Set the password of"],
    };
    let (kind, name) = change.subject();
    let mut text = vec![format!("{} {kind} {name}", if dry_run { planned } else { done })];
    for Difference { key, from, to, data_loss, .. } in &change.differences {
        let to = to.as_deref().unwrap_or("(not set)");
        text.push(if change.action == "create" {
            format!("  {key}: {to}")
        } else {
            format!("  {key}: {} -> {to}", from.as_deref().unwrap_or("(not set)"))
        });
        text.extend(data_loss.map(|loss| format!("    Can delete data: {loss}")));
    }
    text
}
