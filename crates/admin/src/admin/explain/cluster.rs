//! The diagnosis of the cluster as an explanation, and its effect on the explanations of groups, partitions and topics.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::timeout;

use super::{Explanation, Finding, Severity};
use crate::admin::health::{ControllerState, Diagnosis, Status, controller_state, diagnose};
use crate::admin::{AdminClient, AdminError};

/// Without a controller, retries wait for an election that cannot happen.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(10);
const ALL_CLEAR_CODES: [&str; 2] = ["HEALTHY", "NO_PROBLEM_FOUND"];

pub async fn explain_cluster(client: &AdminClient) -> Result<Explanation, AdminError> {
    let diagnosis = diagnose(client).await?;
    let mut findings = diagnosis.findings();
    if diagnosis.status() == Status::Healthy {
        let evidence = [
            "A controller is active, and all voters are caught up",
            "Every partition has a leader and a complete ISR",
            "Every broker has checked its disks, logs and transactions",
        ];
        let next_step = "If a client has a problem, run `ottla explain` for its group or topic.";
        let evidence = evidence.map(str::to_owned).to_vec();
        findings.push(Finding::new(
            "HEALTHY",
            Severity::Info,
            "The cluster is healthy.",
            evidence,
            next_step,
        ));
    }
    Ok(Explanation::new("Cluster".to_owned(), findings))
}

/// Runs `explaining`, which trusts the metadata, and adds the findings that say why the metadata may be stale.
pub async fn with_controller_check(
    client: &AdminClient,
    subject: String,
    explaining: Pin<Box<dyn Future<Output = Result<Explanation, AdminError>> + '_>>,
) -> Result<Explanation, AdminError> {
    let controller = controller_state(client).await;
    let own = match controller {
        ControllerState::Active { .. } => return explaining.await,
        ControllerState::Unknown(_) => explaining.await?.findings,
        ControllerState::Missing(_) => match timeout(OUTAGE_TIMEOUT, explaining).await {
            Ok(Ok(explanation)) => explanation.findings,
            Ok(Err(error)) if !error.is_retriable() => return Err(error),
            _ => vec![Finding::incomplete(vec![format!(
                "{subject} needs a leader or coordinator that is unavailable"
            )])],
        },
    };
    let mut findings = Diagnosis::of_controller(controller).findings();
    findings.extend(own.into_iter().filter(|finding| !ALL_CLEAR_CODES.contains(&finding.code)));
    Ok(Explanation::new(subject, findings))
}
