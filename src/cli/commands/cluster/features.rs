//! `ottla cluster features`.

use crate::admin::features::{self, Feature, UpgradeType};
use crate::admin::{AdminClient, AdminError, Target};
use crate::cli::commands::feature_levels::{self, level_name, parse_feature};
use crate::cli::commands::json;
use crate::cli::commands::output::{Confirmation, Output};
use crate::cli::commands::report::cell;
use crate::cli::releases;
use crate::metadata::supported::KRAFT_VERSION;
use crate::metadata::versions::METADATA_VERSION_MAX;
use crate::telemetry::text::json_value;

#[derive(clap::Args)]
pub(super) struct FeaturesArgs {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List the finalized and supported levels (the default)
    List,
    /// Raise levels; without arguments, to those of the newest release
    Upgrade(ChangeArgs),
    /// Lower levels, if no metadata is lost
    Downgrade(ChangeArgs),
}

#[derive(clap::Args)]
struct ChangeArgs {
    /// The new levels, as in group.version=1 or metadata.version=4.3-IV0
    #[arg(value_name = "FEATURE=LEVEL", value_parser = parse_feature)]
    features: Vec<(String, i16)>,
    /// Use the levels of this Kafka release, such as 4.3
    #[arg(long, value_name = "RELEASE", conflicts_with = "features", value_parser = releases::level_of)]
    release_version: Option<i16>,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn run(out: &Output, client: &AdminClient, args: &FeaturesArgs) -> Result<(), AdminError> {
    let (current, _) = features::describe(client, Target::Any).await?;
    match &args.action {
        Some(Action::Upgrade(args)) => change(out, client, &current, args, UpgradeType::Upgrade).await,
        Some(Action::Downgrade(args)) => {
            change(out, client, &current, args, UpgradeType::SafeDowngrade).await
        }
        None | Some(Action::List) => {
            list(out, &current);
            Ok(())
        }
    }
}

fn list(out: &Output, features: &[Feature]) {
    let items: Vec<_> = features
        .iter()
        .map(|it| json_value(&json::Feature { name: &it.name, level: it.level, min: it.min, max: it.max }))
        .collect();
    out.result(&json::Listing::new("features", &items), |out| {
        let rows = features.iter().map(|it| {
            let [level, min, max] = [it.level, it.min, it.max].map(|level| level_name(&it.name, level));
            vec![it.name.clone(), level, min, max]
        });
        out.table(&["FEATURE", "LEVEL", "MIN", "MAX"], rows);
    });
}

async fn change(
    out: &Output,
    client: &AdminClient,
    current: &[Feature],
    args: &ChangeArgs,
    upgrade_type: UpgradeType,
) -> Result<(), AdminError> {
    let is_upgrade = upgrade_type == UpgradeType::Upgrade;
    let level_of = |name: &str| current.iter().find(|it| it.name == name).map_or(0, |it| it.level);
    let mut levels = feature_levels::distinct(&args.features)?;
    if levels.is_empty() {
        let release = args.release_version.or(is_upgrade.then_some(METADATA_VERSION_MAX));
        let release =
            release.ok_or_else(|| AdminError::Usage("Pass FEATURE=LEVEL or --release-version".to_owned()))?;
        levels = feature_levels::of_release(release)?;
        // kraft.version cannot be lowered again, so it changes only when it is named.
        levels.remove(KRAFT_VERSION);
        levels
            .retain(|name, level| if is_upgrade { *level > level_of(name) } else { *level < level_of(name) });
    }
    if !levels.is_empty() {
        let changes: Vec<String> =
            levels.iter().map(|(name, level)| format!("{name}={}", level_name(name, *level))).collect();
        let warning = if is_upgrade { "An upgrade can prevent a rollback to an older release. " } else { "" };
        out.confirm(args.confirmation, &format!("{warning}Set {}?", changes.join(", ")))?;
        features::update(client, &levels, upgrade_type, args.confirmation.dry_run).await?;
    }
    let items: Vec<_> = levels
        .iter()
        .map(|(name, level)| json_value(&json::FeatureChange { name, from: level_of(name), to: *level }))
        .collect();
    let verbs = if is_upgrade { ["upgrade", "Upgraded"] } else { ["downgrade", "Downgraded"] };
    out.changes("features", &items, args.confirmation.dry_run, verbs, &|item| {
        format!("{} from level {} to {}", cell(&item["name"]), item["from"], item["to"])
    });
    Ok(())
}
