//! `ottla cluster`.

mod balance;
mod controllers;
mod decommission;
mod elect;
mod features;
mod log_dirs;

use std::path::PathBuf;
use std::process::ExitCode;

use super::interrupt::interrupted;
use super::moves::MoveArgs;
use super::output::Output;
use super::{CommonArgs, Context, goals, json};
use crate::admin::cluster::{self, ClusterNode, EndpointType, QuorumRole};
use crate::admin::explain::{Finding, Severity};
use crate::admin::partition_states::partition_states;
use crate::admin::reassignment::PlanGoal;
use crate::admin::{AdminClient, AdminError, health};
use crate::cli::Environment;
use crate::env::Env;
use crate::telemetry::text::counted;
use crate::types::NodeId;

/// A finding with more evidence gets a line for each item.
const INLINE_EVIDENCE_BYTES_MAX: usize = 120;

#[derive(clap::Args)]
pub(in crate::cli) struct ClusterArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show the brokers and the controllers
    #[command(visible_alias = "info")]
    Describe,
    /// Try what clients do, and list the problems; the exit status is 1 if there are any
    Health {
        /// Also produce and consume through every broker, on a temporary topic
        #[arg(long)]
        probe: bool,
    },
    /// Spread each topic's replicas and leaders evenly over the brokers and racks, or show or cancel the cluster's goals
    Balance(balance::BalanceArgs),
    /// Move all replicas off brokers, which may be offline, or out of one of their log directories
    Drain {
        /// The ids of the brokers
        #[arg(required = true, value_delimiter = ',')]
        brokers: Vec<NodeId>,
        /// Cordon and empty only this log directory; repeat the option for several
        #[arg(long, value_name = "PATH")]
        log_dir: Vec<PathBuf>,
        #[command(flatten)]
        args: MoveArgs,
    },
    /// Cordon, drain and unregister brokers, which may be offline
    Decommission(decommission::DecommissionArgs),
    /// Elect the preferred leaders, or with --unclean any leader for offline partitions
    Elect(elect::ElectArgs),
    /// List, add and remove the voters of the metadata quorum
    Controllers(controllers::ControllersArgs),
    /// List, upgrade and downgrade feature levels
    Features(features::FeaturesArgs),
    /// Show the log directories, and move replicas between them; `drain --log-dir` empties one
    LogDirs(log_dirs::LogDirsArgs),
}

pub(in crate::cli) fn run(env: &Env, environment: &Environment, args: &ClusterArgs) -> ExitCode {
    super::run(env, environment, &args.common, async |context| {
        let client = context.connect().await?;
        match &args.action {
            Action::Describe => describe(context.out, &client).await,
            Action::Health { probe } => check_health(context, &client, *probe).await,
            Action::Balance(args) => balance::run(context, &client, args).await,
            Action::Drain { brokers, log_dir, args } if !log_dir.is_empty() => {
                log_dirs::drain(context.out, &client, &goals::distinct(brokers), log_dir, args).await
            }
            Action::Drain { brokers, args, .. } => {
                goals::rearrange(context, &client, PlanGoal::Drain(&goals::distinct(brokers)), args).await
            }
            Action::Decommission(args) => decommission::run(context.out, &client, args).await,
            Action::Elect(args) => elect::run(context.out, &client, args).await,
            Action::Controllers(args) => controllers::run(context, &client, args).await,
            Action::Features(args) => features::run(context.out, &client, args).await,
            Action::LogDirs(args) => log_dirs::run(context.out, &client, args).await,
        }
    })
}

async fn describe(out: &Output, client: &AdminClient) -> Result<(), AdminError> {
    let (cluster, states) =
        (cluster::describe(client, EndpointType::Broker).await?, partition_states(client).await?);
    let quorum = cluster::quorum(client).await;
    // Without a controller, a dead broker stays unfenced.
    let unfenced = if quorum.as_ref().is_err_and(AdminError::is_retriable) { "unknown" } else { "online" };
    let quorum =
        quorum.inspect_err(|error| out.note(&format!("Cannot describe the controllers: {error}"))).ok();
    let voters: Vec<_> = quorum
        .iter()
        .flat_map(|quorum| &quorum.replicas)
        .filter(|it| it.role != QuorumRole::Observer)
        .collect();
    let replicas =
        |node: &ClusterNode| states.values().filter(|state| state.replicas.contains(&node.id)).count();
    let leaders = |node: &ClusterNode| states.values().filter(|state| state.leader == node.id).count();
    let brokers = cluster.nodes.iter().map(|it| json::Broker {
        id: it.id,
        host: &it.address.host,
        port: it.address.port,
        rack: it.rack.as_deref(),
        fenced: it.is_fenced,
        replicas: replicas(it),
        leaders: leaders(it),
    });
    let controllers =
        voters.iter().map(|it| json::Controller { id: it.id, endpoints: &it.endpoints, lag: it.lag });
    let json = json::Cluster {
        cluster_id: &cluster.id,
        active_controller: quorum.as_ref().map(|quorum| quorum.leader),
        brokers: brokers.collect(),
        controllers: controllers.collect(),
    };
    out.result(&json, |out| {
        out.line(&format!("Cluster {}", cluster.id));
        out.line("");
        let rows = cluster.nodes.iter().map(|it| {
            let (rack, state) =
                (it.rack.as_deref().unwrap_or("-"), if it.is_fenced { "fenced" } else { unfenced });
            vec![
                it.id.to_string(),
                it.address.to_string(),
                rack.into(),
                state.into(),
                replicas(it).to_string(),
                leaders(it).to_string(),
            ]
        });
        out.table(&["BROKER", "ADDRESS", "RACK", "STATE", "REPLICAS", "LEADERS"], rows);
        out.line("");
        let rows = voters.iter().map(|it| {
            vec![it.id.to_string(), it.endpoints.join(","), it.role.name().to_lowercase(), it.lag.to_string()]
        });
        out.table(&["CONTROLLER", "ENDPOINTS", "ROLE", "LAG"], rows);
    });
    Ok(())
}

async fn check_health(context: &Context<'_>, client: &AdminClient, probes: bool) -> Result<(), AdminError> {
    let (out, mut diagnosis) = (context.out, health::diagnose(client).await?);
    if probes {
        let passed = Box::pin(health::probe(context.env, client, &mut diagnosis, interrupted()?)).await?;
        out.note(&format!("The probe produced and consumed a record through {}.", counted(passed, "broker")));
    }
    let (status, findings) = (diagnosis.status(), diagnosis.findings());
    let problems: Vec<_> = (diagnosis.items.iter())
        .filter(|(code, _)| code.info().severity == Severity::Problem || **code == health::Code::Incomplete)
        .map(|(code, _)| json::HealthProblem {
            kind: code.problem_kind(),
            message: code.info().cause,
            items: diagnosis.texts(*code),
        })
        .collect();
    if !problems.is_empty() {
        out.set_failed();
    }
    let json = json::ClusterHealth {
        healthy: problems.is_empty(),
        problems,
        status: status.name(),
        findings: findings.iter().map(Finding::json).collect(),
    };
    out.result(&json, |out| {
        out.line(match status {
            health::Status::Healthy => "The cluster is healthy.",
            health::Status::Unknown => {
                "The cluster's health is unknown: the checks that could run found no problem."
            }
            health::Status::Unhealthy => "The cluster is unhealthy.",
        });
        for it in &findings {
            let (cause, evidence) = (it.cause.trim_end_matches('.'), it.evidence.join(", "));
            let heading = format!("- [{}] {}: {cause}:", it.severity.name(), it.code);
            if it.evidence.len() > 1 && evidence.len() > INLINE_EVIDENCE_BYTES_MAX {
                out.line(&heading);
                it.evidence.iter().for_each(|item| out.line(&format!("    - {item}")));
            } else {
                out.line(&format!("{heading} {evidence}"));
            }
            out.line(&format!("  Next: {}", it.next_step));
            super::runbook::print_commands(out, it);
        }
    });
    Ok(())
}
