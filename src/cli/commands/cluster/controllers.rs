//! `ottla cluster controllers`.

use std::path::PathBuf;

use uuid::Uuid;

use crate::admin::cluster::{self, QuorumRole};
use crate::admin::voters::{self, NewVoter};
use crate::admin::{AdminClient, AdminError};
use crate::cli::commands::output::{Confirmation, Output};
use crate::cli::commands::{Context, json};
use crate::cli::read_properties;
use crate::config::Props;
use crate::telemetry::text::json_value;
use crate::types::{NodeId, uuid_to_base64};

#[derive(clap::Args)]
pub(super) struct ControllersArgs {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List the voters and observers of the metadata quorum (the default)
    List,
    /// Make a running controller a voter; run this on its machine
    Add {
        /// The server.properties of the controller
        #[arg(short, long, value_name = "FILE")]
        config: PathBuf,
        /// Show what would change, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a controller from the voters
    Remove {
        /// The node id of the controller
        id: NodeId,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(super) async fn run(
    context: &Context<'_>,
    client: &AdminClient,
    args: &ControllersArgs,
) -> Result<(), AdminError> {
    match &args.action {
        None | Some(Action::List) => list(context.out, client).await,
        Some(Action::Add { config, dry_run }) => {
            let props =
                read_properties(context.env, Some(config.as_path()), Props::new(), context.environment)
                    .map_err(|error| AdminError::Usage(error.to_string()))?;
            let voter = NewVoter::read(context.env, &props).map_err(AdminError::Usage)?;
            if !*dry_run {
                voters::add(client, &voter).await?;
            }
            report(context.out, voter.id, voter.directory_id, *dry_run, ["add", "Added"]);
            Ok(())
        }
        Some(Action::Remove { id, confirmation }) => remove(context.out, client, *id, *confirmation).await,
    }
}

async fn list(out: &Output, client: &AdminClient) -> Result<(), AdminError> {
    let quorum = client.retrying(async || cluster::quorum(client).await).await?;
    let items = quorum.replicas.iter().map(|it| {
        json_value(&json::QuorumMember {
            id: it.id,
            role: it.role.name().to_lowercase(),
            directory_id: uuid_to_base64(it.directory_id),
            endpoints: &it.endpoints,
            lag: it.lag,
            lag_ms: quorum.lag_ms(it),
        })
    });
    out.listing(
        "controllers",
        &items.collect::<Vec<_>>(),
        &["id", "role", "directory_id", "endpoints", "lag", "lag_ms"],
    );
    Ok(())
}

async fn remove(
    out: &Output,
    client: &AdminClient,
    id: NodeId,
    confirmation: Confirmation,
) -> Result<(), AdminError> {
    let quorum = client.retrying(async || cluster::quorum(client).await).await?;
    let Some(voter) = quorum.replicas.iter().find(|it| it.id == id && it.role != QuorumRole::Observer) else {
        return Err(AdminError::Other(format!(
            "Node {id} is not a voter. List the voters with `ottla cluster controllers list`"
        )));
    };
    if voter.directory_id.is_nil() {
        return Err(AdminError::Other(format!(
            "Controller {id} cannot be removed: the quorum has not recorded its directory id"
        )));
    }
    out.confirm(confirmation, &format!("Remove controller {id} from the voters?"))?;
    voters::check_majority_without(client, id).await?;
    if !confirmation.dry_run {
        voters::remove(client, id, voter.directory_id).await?;
    }
    report(out, id, voter.directory_id, confirmation.dry_run, ["remove", "Removed"]);
    Ok(())
}

fn report(out: &Output, id: NodeId, directory_id: Uuid, dry_run: bool, verbs: [&str; 2]) {
    let directory_id = uuid_to_base64(directory_id);
    let item = json_value(&json::VoterChange { id, directory_id: &directory_id });
    out.changes("controllers", &[item], dry_run, verbs, &|_| {
        format!("controller {id} with directory id {directory_id}")
    });
}
