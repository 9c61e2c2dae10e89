//! `ottla schemas`. Scripts depend on its `--json` output: a field may be added, but not renamed, removed or given another type.

mod change;
pub(super) mod connect;
mod file;
mod show;
mod takeover;

use std::path::PathBuf;

use self::file::FileArgs;
use super::conversion::RegistryArgs;
use super::output::Confirmation;
use super::{CommonArgs, Context};
use crate::admin::AdminError;
use crate::admin::schemas::{Setting, subject};
use crate::schema_format::framing::SchemaRef;

/// The API's number for the latest version.
const LATEST: i32 = -1;

#[derive(clap::Args)]
pub(in crate::cli) struct SchemasArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List subjects
    List {
        /// Only the subjects that start with this
        prefix: Option<String>,
        /// Include soft-deleted subjects
        #[arg(long)]
        deleted: bool,
    },
    /// Show the versions and the settings of a subject
    Describe {
        /// The subject, such as orders-value
        subject: String,
    },
    /// Print a schema
    Get {
        /// The subject
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// The version [default: latest]
        #[arg(long, value_parser = parse_version)]
        version: Option<i32>,
        /// The id or GUID of the schema
        #[arg(long, conflicts_with_all = ["subject", "version"], value_parser = parse_id)]
        id: Option<SchemaRef>,
    },
    /// Register a file as the next version of a subject, unless the subject has it already
    #[command(alias = "create")]
    Register {
        /// The subject; TOPIC-value for the values of a topic
        subject: String,
        /// The schema file, or - for stdin
        file: PathBuf,
        #[command(flatten)]
        source: FileArgs,
        /// Normalize the schema, so that its order and spelling do not create a new version
        #[arg(long)]
        normalize: bool,
        /// In the mode IMPORT: the id to keep
        #[arg(long, requires = "version")]
        id: Option<i32>,
        /// In the mode IMPORT: the version to keep
        #[arg(long, requires = "id")]
        version: Option<i32>,
    },
    /// Check whether a file is compatible with a subject; exits with 1 if it is not
    Check {
        /// The subject
        subject: String,
        /// The schema file, or - for stdin
        file: PathBuf,
        #[command(flatten)]
        source: FileArgs,
        /// Check against this version [default: those that the compatibility level covers]
        #[arg(long, value_parser = parse_version)]
        version: Option<i32>,
    },
    /// Compare two versions, or a version and a file
    Diff {
        /// The subject
        subject: String,
        /// The old version [default: the one before the latest; with --file, the latest]
        #[arg(value_parser = parse_version)]
        from: Option<i32>,
        /// The new version [default: latest]
        #[arg(value_parser = parse_version, conflicts_with = "file")]
        to: Option<i32>,
        /// Compare with this schema file
        #[arg(long)]
        file: Option<PathBuf>,
        #[command(flatten)]
        source: FileArgs,
    },
    /// Soft-delete a subject or one version. Its records stay readable
    Delete {
        /// The subject
        subject: String,
        /// Delete only this version
        #[arg(long, value_parser = parse_version)]
        version: Option<i32>,
        /// Also remove the schemas, so that their records can no longer be decoded
        #[arg(long)]
        permanent: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Show or set the compatibility level: NONE, or BACKWARD, FORWARD or FULL, each also with _TRANSITIVE
    Compatibility(SettingArgs),
    /// Show or set the mode: READWRITE, READONLY or IMPORT
    Mode {
        #[command(flatten)]
        args: SettingArgs,
        /// Enter IMPORT although schemas exist
        #[arg(long, requires = "set")]
        force: bool,
    },
    /// Compare another registry with this cluster's before a move; exits with 1 if they differ, or if a part cannot be checked
    CheckTakeover {
        /// The URL of the registry that the clients use now
        url: String,
    },
}

#[derive(clap::Args)]
struct SettingArgs {
    /// The subject [default: the whole registry]
    subject: Option<String>,
    /// The new value
    #[arg(long, value_name = "VALUE")]
    set: Option<String>,
    /// Return to the default
    #[arg(long, conflicts_with = "set")]
    reset: bool,
}

fn parse_version(text: &str) -> Result<i32, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "latest" | "-1" => Ok(LATEST),
        text => text
            .trim_start_matches('v')
            .parse()
            .ok()
            .filter(|it| *it > 0)
            .ok_or("use a number from 1, or latest"),
    }
}

fn parse_id(text: &str) -> Result<SchemaRef, &'static str> {
    text.parse()
        .map(SchemaRef::Id)
        .or_else(|_| text.parse().map(SchemaRef::Guid))
        .or(Err("use a number or a GUID"))
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &SchemasArgs) -> Result<(), AdminError> {
    let client = match args.action {
        // The property schema.registry.url probably names the old registry, which would then agree with itself.
        Action::CheckTakeover { .. } if args.registry.schema_registry.is_none() => {
            connect::cluster_client(cx).await?
        }
        _ => connect::client(cx, &args.registry).await?,
    };
    let (client, out) = (&client, cx.out);
    let context = subject::qualified(&args.registry.schema_context, "");
    // An empty name stays invalid, instead of turning into that of the context.
    let full = |name: &str| if name.is_empty() { String::new() } else { subject::qualified(&context, name) };
    let scope =
        |name: &Option<String>| name.as_deref().map(full).or((!context.is_empty()).then(|| context.clone()));
    match &args.action {
        Action::List { prefix, deleted } => {
            show::list(out, client, &scope(prefix).unwrap_or_default(), *deleted).await
        }
        Action::Describe { subject } => show::describe(out, client, &full(subject)).await,
        Action::Get { subject, version, id } => {
            let entry = match id {
                Some(id) => client.schema(*id, &context).await?,
                None => client.version(&scope(subject).unwrap_or_default(), *version).await?,
            };
            show::schema(out, &entry);
            Ok(())
        }
        Action::Register { subject, file, source, normalize, id, version } => {
            let document = source.read(cx, client, &full(subject), file).await?;
            change::register(out, client, &full(subject), &document, *normalize, id.zip(*version)).await
        }
        Action::Check { subject, file, source, version } => {
            let document = source.read(cx, client, &full(subject), file).await?;
            show::check(out, client, &full(subject), &document, *version).await
        }
        Action::Diff { subject, from, file: Some(file), source, .. } => {
            let document = source.read(cx, client, &full(subject), file).await?;
            show::diff_file(out, client, &full(subject), *from, document).await
        }
        Action::Diff { subject, from, to, .. } => {
            show::diff_versions(out, client, &full(subject), *from, *to).await
        }
        Action::Delete { subject, version, permanent, confirmation } => {
            change::delete(out, client, &full(subject), *version, *permanent, *confirmation).await
        }
        Action::Compatibility(args) => {
            change::setting(out, client, Setting::Compatibility, scope(&args.subject).as_deref(), args, false)
                .await
        }
        Action::Mode { args, force } => {
            change::setting(out, client, Setting::Mode, scope(&args.subject).as_deref(), args, *force).await
        }
        Action::CheckTakeover { url } => {
            let old = connect::client_at(cx, Some(url.as_str())).await?;
            Box::pin(takeover::check(out, &old, client, &context)).await
        }
    }
}
