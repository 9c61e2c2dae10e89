//! `kafka-features`.

use std::ffi::OsString;
use std::process::ExitCode;

use super::cluster::Bootstrap;
use crate::admin::cluster::{self, EndpointType};
use crate::admin::features::{self, FeatureLevels, UpgradeType};
use crate::admin::{AdminClient, AdminError, Target};
use crate::cli::commands::Context;
use crate::cli::commands::feature_levels::{self, level_name, parse_feature};
use crate::cli::commands::output::Output;
use crate::cli::{Environment, releases};
use crate::env::Env;
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::supported::supported;
use crate::metadata::versions::{ELIGIBLE_LEADER_REPLICAS, METADATA_VERSION_MAX};
use crate::types::{CollectBTree, NodeId};

/// Describe and change feature levels
#[derive(clap::Parser)]
#[command(name = "kafka-features", subcommand_negates_reqs = true)]
struct Args {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Print the finalized and supported levels
    Describe {
        /// The node to query
        #[arg(long, value_name = "ID")]
        node_id: Option<NodeId>,
    },
    /// Raise levels
    Upgrade {
        #[command(flatten)]
        levels: LevelArgs,
        /// Only validate the change
        #[arg(long)]
        dry_run: bool,
    },
    /// Lower levels
    Downgrade {
        #[command(flatten)]
        levels: LevelArgs,
        #[command(flatten)]
        options: DowngradeArgs,
    },
    /// Lower levels to 0
    Disable {
        /// A feature
        #[arg(long)]
        feature: Vec<String>,
        #[command(flatten)]
        options: DowngradeArgs,
    },
    /// Print the levels of a release
    VersionMapping {
        /// The release [default: the newest]
        #[arg(long, value_name = "RELEASE", value_parser = releases::level_of)]
        release_version: Option<i16>,
    },
    /// Print what levels depend on
    FeatureDependencies {
        /// A level
        #[arg(long, required = true, value_name = "FEATURE=LEVEL", value_parser = parse_feature)]
        feature: Vec<(String, i16)>,
    },
}

#[derive(clap::Args)]
struct LevelArgs {
    /// The new metadata.version, such as 4.3-IV0
    #[arg(long, value_name = "RELEASE", value_parser = releases::level_of)]
    metadata: Option<i16>,
    /// Use the levels of this release for all features
    #[arg(long, value_name = "RELEASE", value_parser = releases::level_of, conflicts_with_all = ["metadata", "feature"])]
    release_version: Option<i16>,
    /// A new level
    #[arg(long, value_name = "FEATURE=LEVEL", value_parser = parse_feature)]
    feature: Vec<(String, i16)>,
}

impl LevelArgs {
    fn resolve(&self) -> Result<FeatureLevels, AdminError> {
        if let Some(release) = self.release_version {
            return feature_levels::of_release(release);
        }
        let mut named = self.feature.clone();
        named.extend(self.metadata.map(|level| (METADATA_VERSION.to_owned(), level)));
        feature_levels::distinct(&named)
    }
}

#[derive(clap::Args)]
struct DowngradeArgs {
    /// Request the change even if it loses metadata
    #[arg(long = "unsafe")]
    is_unsafe: bool,
    /// Only validate the change
    #[arg(long)]
    dry_run: bool,
}

impl DowngradeArgs {
    fn upgrade_type(&self) -> UpgradeType {
        if self.is_unsafe { UpgradeType::UnsafeDowngrade } else { UpgradeType::SafeDowngrade }
    }
}

pub(super) fn run(env: &Env, environment: &Environment, args: Vec<OsString>) -> ExitCode {
    match super::parse::<Args>(args) {
        Ok(args) => super::run(env, environment, args.bootstrap.connection(), async |context| {
            execute(context, &args).await
        }),
        Err(status) => status,
    }
}

async fn execute(context: &Context<'_>, args: &Args) -> Result<(), AdminError> {
    let Args { bootstrap, action } = args;
    match action {
        Action::VersionMapping { release_version } => {
            print_mapping(context.out, release_version.unwrap_or(METADATA_VERSION_MAX))
        }
        Action::FeatureDependencies { feature } => {
            feature.iter().try_for_each(|(name, level)| print_dependencies(context.out, name, *level))
        }
        _ if bootstrap.connection().bootstrap_server.is_none() => {
            Err(AdminError::Usage("Pass --bootstrap-server or --bootstrap-controller".to_owned()))
        }
        Action::Describe { node_id } => describe(context, bootstrap, *node_id).await,
        Action::Upgrade { levels, dry_run } => {
            let mut resolved = levels.resolve()?;
            // An upgrade to a release does not disable the features that the release lacks.
            resolved.retain(|_, level| *level > 0 || levels.release_version.is_none());
            update(context, bootstrap, "upgrade", &resolved, UpgradeType::Upgrade, *dry_run).await
        }
        Action::Downgrade { levels, options } => {
            update(
                context,
                bootstrap,
                "downgrade",
                &levels.resolve()?,
                options.upgrade_type(),
                options.dry_run,
            )
            .await
        }
        Action::Disable { feature, options } => {
            let levels: FeatureLevels = feature.iter().map(|name| (name.clone(), 0)).collect_btree();
            update(context, bootstrap, "disable", &levels, options.upgrade_type(), options.dry_run).await
        }
    }
}

async fn describe(
    context: &Context<'_>,
    bootstrap: &Bootstrap,
    node: Option<NodeId>,
) -> Result<(), AdminError> {
    let (mut client, mut target) = (context.connect().await?, node.map_or(Target::Any, Target::Broker));
    if let Some(id) = node.filter(|_| bootstrap.endpoint_type() == EndpointType::Controller) {
        let nodes = cluster::describe(&client, EndpointType::Controller).await?.nodes;
        let node = nodes
            .iter()
            .find(|it| it.id == id)
            .ok_or_else(|| AdminError::Other(format!("Controller {id} is not registered")))?;
        let mut settings = context.settings()?;
        settings.props.insert("bootstrap.servers".to_owned(), node.address.to_string());
        (client, target) = (AdminClient::connect(context.env, &settings).await?, Target::Any);
    }
    let (described, epoch) = features::describe(&client, target).await?;
    let epoch = if epoch < 0 { "-".to_owned() } else { epoch.to_string() };
    for it in &described {
        let [min, max, level] = [it.min, it.max, it.level].map(|level| level_name(&it.name, level));
        context.out.line(&format!(
            "Feature: {:<40}  SupportedMinVersion: {min:<15}  SupportedMaxVersion: {max:<15}  FinalizedVersionLevel: {level:<15}  Epoch: {epoch}",
            it.name
        ));
    }
    Ok(())
}

async fn update(
    context: &Context<'_>,
    bootstrap: &Bootstrap,
    verb: &str,
    levels: &FeatureLevels,
    upgrade_type: UpgradeType,
    dry_run: bool,
) -> Result<(), AdminError> {
    if levels.is_empty() {
        return Err(AdminError::Usage(format!("You must specify at least one feature to {verb}")));
    }
    let client = bootstrap.connect_to_active(context).await?;
    let failure = match features::update(&client, levels, upgrade_type, dry_run).await {
        Ok(()) => None,
        Err(AdminError::Kafka(error)) => Some(error.message.clone().unwrap_or_else(|| error.to_string())),
        Err(error) => return Err(error),
    };
    let (was, could) = if dry_run { ("can be", "Can") } else { ("was", "Could") };
    for (name, level) in levels {
        let to = if verb == "disable" { String::new() } else { format!(" to {level}") };
        context.out.line(&match &failure {
            None => format!("{name} {was} {verb}d{to}."),
            Some(why) => format!("{could} not {verb} {name}{to}. {why}"),
        });
    }
    if failure.is_some() {
        return Err(AdminError::Other(format!("{0} out of {0} operation(s) failed.", levels.len())));
    }
    Ok(())
}

fn level_text(name: &str, level: i16) -> String {
    if name == METADATA_VERSION {
        format!("{name}={level} ({})", releases::name_of(level))
    } else {
        format!("{name}={level}")
    }
}

fn print_mapping(out: &Output, release: i16) -> Result<(), AdminError> {
    out.line(&level_text(METADATA_VERSION, release));
    for (name, level) in feature_levels::of_release(release)? {
        if name != METADATA_VERSION {
            out.line(&level_text(&name, level));
        }
    }
    Ok(())
}

fn print_dependencies(out: &Output, name: &str, level: i16) -> Result<(), AdminError> {
    if !supported(name).is_some_and(|known| (known.min..=known.max).contains(&level)) {
        return Err(AdminError::Usage(format!("Unknown feature or level: {name}={level}")));
    }
    if name == "eligible.leader.replicas.version" && level > 0 {
        out.line(&format!("{name}={level} requires:"));
        out.line(&format!("    {}", level_text(METADATA_VERSION, ELIGIBLE_LEADER_REPLICAS)));
    } else {
        out.line(&format!("{} has no dependencies.", level_text(name, level)));
    }
    Ok(())
}
