//! Gathers the evidence about the cluster as a node, for `/health/cluster`, the console and the log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, join4};
use tokio::time::{Instant, sleep_until, timeout};

use super::{Monitor, NodeState};
use crate::admin::explain::Severity;
use crate::admin::health::{
    BrokerEvidence, CHECK_TIMEOUT, Code, Conditions, ControllerState, Diagnosis, Evidence, MetadataProblems,
    QuorumProblem, ReportQuery, VOTER_LAG_MAX_MS,
};
use crate::api::cluster::quorum_sample::sample_quorum_within;
use crate::api::cluster::{controller_report, node_report, warnings};
use crate::api::{Broker, Services};
use crate::types::{NodeId, Offset};

const WATCH_INTERVAL: Duration = Duration::from_secs(5);
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);
/// The least time between the starts of two diagnoses. Each one opens connections to every broker.
const START_INTERVAL: Duration = Duration::from_millis(200);

/// It is locked while the next diagnosis runs.
pub(super) type LastDiagnosis = tokio::sync::Mutex<DiagnosisHistory>;

#[derive(Default)]
pub(super) struct DiagnosisHistory {
    /// A diagnosis counts even if its caller has disconnected, because the brokers still serve its requests.
    started_at: Option<Instant>,
    /// The last diagnosis that finished, and when it ended.
    finished: Option<(Instant, Arc<Diagnosis>)>,
}

impl DiagnosisHistory {
    async fn wait_to_start(&mut self) {
        if let Some(at) = self.started_at {
            sleep_until(at + START_INTERVAL).await;
        }
        self.started_at = Some(Instant::now());
    }
}

impl Monitor {
    /// Concurrent callers share one diagnosis, which bounds both their wait and the load on the brokers.
    pub(crate) async fn cluster_health(&self) -> Arc<Diagnosis> {
        let Some(broker) = self.broker().filter(|_| self.state() != NodeState::Starting) else {
            let without_leader = self.broker().filter(|broker| broker.quorum.status().leader.is_none());
            let mut diagnosis = without_leader
                .map(|broker| Diagnosis::of_controller(no_controller(broker)))
                .unwrap_or_default();
            if let Some(broker) = without_leader {
                let causes = Box::pin(controller_report::check(broker, &QuorumProblem::NoLeader)).await;
                diagnosis.add_report(None, causes);
            }
            diagnosis.add(Code::NodeStarting, "No broker or partition was checked".to_owned());
            return Arc::new(diagnosis);
        };
        let called_at = Instant::now();
        let mut last = self.diagnosis.lock().await;
        if let Some((ended_at, diagnosis)) = &last.finished
            && *ended_at > called_at
        {
            return Arc::clone(diagnosis);
        }
        last.wait_to_start().await;
        let diagnosis = Arc::new(Box::pin(diagnose(broker, self, Scope::Cluster)).await);
        last.finished = Some((Instant::now(), Arc::clone(&diagnosis)));
        diagnosis
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Cluster,
    /// The metadata, the quorum and this node's own state, with no request to another broker.
    Node,
}

pub(super) async fn diagnose(broker: &Broker, monitor: &Monitor, scope: Scope) -> Diagnosis {
    let (me, image) = (broker.config.node_id, broker.image());
    // Other brokers do not serve the requests of one that has left the cluster.
    let is_unregistered = node_report::is_unregistered(broker);
    let scope = if is_unregistered { Scope::Node } else { scope };
    let mut checks = vec![check_broker(broker, monitor, me)];
    for other in image.brokers().unfenced().filter(|it| it.id != me && scope == Scope::Cluster) {
        checks.push(check_broker(broker, monitor, other.id));
    }
    let metadata = timeout(CHECK_TIMEOUT, node_report::metadata_problems(broker));
    let warnings = async {
        match scope {
            Scope::Cluster => warnings::of_cluster(broker).await,
            Scope::Node => warnings::only_silences(broker),
        }
    };
    let ((controller, causes), metadata, mut brokers, warnings) =
        join4(check_quorum(broker), metadata, join_all(checks), warnings).await;
    brokers.sort_by_key(|(id, _)| *id);
    let metadata = metadata.ok().flatten();
    let failed_checks =
        Vec::from_iter(metadata.is_none().then(|| "the scan of the metadata did not finish".to_owned()));
    let mut diagnosis = Diagnosis::of(Evidence {
        controller,
        metadata: metadata.unwrap_or_default(),
        brokers,
        failed_checks,
    });
    diagnosis.add_report(None, causes);
    if is_unregistered {
        diagnosis.add(Code::BrokerUnregistered, format!("broker {me}"));
    }
    if let Some(trial) = monitor.trial.get().filter(|_| scope == Scope::Cluster) {
        Box::pin(trial.run(&mut diagnosis)).await;
        // The trial's own connection may be the first that waits.
        if !diagnosis.has(Code::ConnectionLimitReached) {
            for id in image.brokers().iter().map(|it| it.id) {
                if let Some(cause) = monitor.services.connection_waits.cause_at(broker, id) {
                    diagnosis.add(Code::ConnectionLimitReached, format!("broker {id}: {cause}"));
                }
            }
        }
    }
    diagnosis.add_warnings(warnings);
    diagnosis
}

async fn check_quorum(broker: &Broker) -> (ControllerState, Conditions) {
    let state = controller_state(broker).await;
    let Some(problem) = state.problem() else { return (state, Conditions::default()) };
    (state, controller_report::check(broker, &problem).await)
}

async fn check_broker(broker: &Broker, monitor: &Monitor, id: NodeId) -> (NodeId, BrokerEvidence) {
    if id == broker.config.node_id {
        return (
            id,
            Ok(node_report::conditions(broker, &monitor.services, &monitor.security, &monitor.requests)
                .await),
        );
    }
    if !warnings::has_credentials_for(broker, id) {
        let why = "this node is only a controller, and has no credentials for it";
        return (id, Err((Code::LimitedEvidence, why.to_owned())));
    }
    // Controllers do not otherwise connect to brokers, so a firewall may prevent it in a healthy cluster.
    let failure = if broker.config.is_broker { Code::BrokersUnreachable } else { Code::LimitedEvidence };
    let request = ReportQuery::Conditions.request();
    let response = broker.brokers.call(id, "health", 0, &request, Instant::now() + CHECK_TIMEOUT).await;
    let evidence = response.map(|response| Conditions::of(&response)).map_err(|error| {
        let limit = monitor.services.connection_waits.cause_at(broker, id);
        limit.map_or_else(|| (failure, error.to_string()), |cause| (Code::ConnectionLimitReached, cause))
    });
    (id, evidence)
}

async fn controller_state(broker: &Broker) -> ControllerState {
    if !node_report::has_controller(broker) {
        return no_controller(broker);
    }
    let Some(sample) = sample_quorum_within(broker, CHECK_TIMEOUT).await else {
        return no_controller(broker);
    };
    let lagging =
        sample.voters.iter().filter(|(id, at)| *id != sample.leader && sample.now - *at > VOTER_LAG_MAX_MS);
    ControllerState::Active { lagging: lagging.map(|(id, _)| *id).collect() }
}

/// Names the voters' addresses, which shows the operator if they are outdated.
fn no_controller(broker: &Broker) -> ControllerState {
    let mut voters = Vec::new();
    for voter in broker.quorum.describe().voters {
        voters.extend(voter.endpoints.first().map(|(_, host, port)| format!("{}@{host}:{port}", voter.id)));
    }
    let voters = if voters.is_empty() { String::new() } else { format!(" (voters {})", voters.join(",")) };
    ControllerState::Missing(format!("Node {} has no contact with one{voters}", broker.config.node_id))
}

/// What this node knows without a request or a scan of its logs. `healthy_at` is the metadata offset at which an earlier call found no
/// problem in the metadata, so that an idle node does not scan all partitions of the cluster again.
async fn local_evidence(broker: &Broker, services: &Services, healthy_at: &mut Option<Offset>) -> Evidence {
    let (offset, mut metadata) = (broker.image().offset(), MetadataProblems::default());
    if *healthy_at != Some(offset) {
        metadata = node_report::metadata_problems(broker).await.unwrap_or_default();
        *healthy_at = (metadata == MetadataProblems::default()).then_some(offset);
    }
    let controller = match node_report::has_controller(broker) {
        true => ControllerState::Active { lagging: Vec::new() },
        false => no_controller(broker),
    };
    let mut conditions = Conditions::default();
    broker.replicas.add_known_conditions(&mut conditions);
    if let Some(report) = node_report::mirror_report(services).await {
        crate::admin::health::add_mirrors(&mut conditions, report, broker.clock.now());
    }
    Evidence {
        controller,
        metadata,
        brokers: vec![(broker.config.node_id, Ok(conditions))],
        failed_checks: Vec::new(),
    }
}

/// Logs problems of the cluster that last for two checks, repeats them every minute, and logs their end. Never returns.
pub async fn log_changes(broker: &Broker, services: &Services) {
    let (mut was_unhealthy, mut logged) = (false, None::<(Vec<Code>, Instant)>);
    let mut healthy_at = None;
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        let diagnosis = Diagnosis::of(local_evidence(broker, services, &mut healthy_at).await);
        let codes = diagnosis.codes(Severity::Problem);
        let is_unhealthy = !codes.is_empty();
        let is_due =
            logged.as_ref().is_none_or(|(last, at)| *last != codes || at.elapsed() >= REMINDER_INTERVAL);
        if !is_unhealthy && logged.take().is_some() {
            tracing::info!("The cluster is healthy again, as far as the metadata and this node's disks show");
        } else if is_unhealthy && was_unhealthy && is_due {
            let messages: Vec<String> = codes.iter().map(|code| diagnosis.message(*code)).collect();
            tracing::warn!("The cluster is unhealthy. {}", messages.join(". "));
            logged = Some((codes, Instant::now()));
        }
        was_unhealthy = is_unhealthy;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn diagnoses_that_never_finish_are_paced_too() {
        let (mut history, began) = (DiagnosisHistory::default(), Instant::now());
        history.wait_to_start().await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        for _ in 0..10 {
            history.wait_to_start().await;
        }
        assert!(began.elapsed() >= START_INTERVAL * 10);
    }
}
