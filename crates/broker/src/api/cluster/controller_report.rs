//! Reports why each controller is not usable, as seen from this node.

use futures_util::future::join_all;

use crate::admin::health::{Code, Conditions, QuorumProblem};
use crate::api::Broker;
use crate::quorum::ControllerProbe;
use crate::types::{NodeId, uuid_to_base64};

/// Which logs are known to have metadata.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KnownMetadata {
    Here,
    Elsewhere,
    /// The cluster may be new, and then empty logs are no failure.
    Nowhere,
}

/// Probes the controllers that `problem` concerns. Takes at most 2 s.
pub async fn check(broker: &Broker, problem: &QuorumProblem) -> Conditions {
    let (config, mut conditions) = (&broker.config, Conditions::default());
    let Some(listener) = config.controller_listener_names.first().filter(|_| broker.controller.has_remote())
    else {
        return conditions;
    };
    let mut addresses = broker.quorum.controller_addresses(listener);
    if let QuorumProblem::Lagging(ids) = problem {
        addresses.retain(|id, _| ids.contains(id));
    }
    let mut probes = Vec::new();
    for (id, address) in &addresses {
        probes.push(broker.quorum.probe_controller(*id, address.clone()));
    }
    let probes = join_all(probes).await;
    let own = addresses.keys().position(|id| *id == config.node_id).map(|index| &probes[index]);
    let metadata = if own == Some(&ControllerProbe::HasLog) || !broker.image().brokers().is_empty() {
        KnownMetadata::Here
    } else if probes.iter().any(|it| matches!(it, ControllerProbe::HasLog | ControllerProbe::OtherCluster(_)))
    {
        KnownMetadata::Elsewhere
    } else {
        KnownMetadata::Nowhere
    };
    for ((id, (host, port)), probe) in addresses.into_iter().zip(&probes) {
        let (code, detail) = match (probe, new_address(broker, id, &host, port)) {
            (ControllerProbe::Unreachable(_), Some(address)) => {
                (Code::ControllerAddressWrong, format!("it now listens at {address}"))
            }
            _ => describe(probe, metadata),
        };
        if let Some(code) = code_during(problem, code) {
            conditions.add(code, &format!("controller {id} ({host}:{port}): {detail}"));
        }
    }
    conditions
}

/// This node's address, if it is controller `id` of a dynamic quorum that has recorded another one.
fn new_address(broker: &Broker, id: NodeId, recorded_host: &str, recorded_port: u16) -> Option<String> {
    let config = &broker.config;
    if id != config.node_id || !config.is_controller || !config.controller_quorum_voters.is_empty() {
        return None;
    }
    let (host, port) = config.advertised_controller();
    (host != recorded_host || port != recorded_port).then(|| format!("{host}:{port}"))
}

/// A result that proves no cause is evidence under `NO_ACTIVE_CONTROLLER`.
fn describe(probe: &ControllerProbe, metadata: KnownMetadata) -> (Code, String) {
    let proven_if = |is_proven: bool, code: Code| if is_proven { code } else { Code::NoActiveController };
    match probe {
        ControllerProbe::Unreachable(why) => (Code::ControllersUnreachable, why.clone()),
        ControllerProbe::OtherNode => {
            (Code::ControllerAddressWrong, "another node responds there".to_owned())
        }
        // If this node has no metadata, its own cluster id may be the wrong one.
        ControllerProbe::OtherCluster(id) if metadata != KnownMetadata::Here => (
            Code::NoActiveController,
            format!(
                "the node there has the metadata of another cluster, {id}. If this node belongs to that cluster, start it with empty \
                 directories and --cluster-id {id}"
            ),
        ),
        ControllerProbe::OtherCluster(id) => (
            Code::ControllerAddressWrong,
            format!("the node there has the metadata of another cluster, {id}"),
        ),
        ControllerProbe::OtherDirectory { found, recorded } => {
            let (found, recorded) = (uuid_to_base64(*found), uuid_to_base64(*recorded));
            (
                Code::ControllersEmpty,
                format!("it has directory id {found}, but the voter set records {recorded}"),
            )
        }
        ControllerProbe::EmptyLog => (
            proven_if(metadata != KnownMetadata::Nowhere, Code::ControllersEmpty),
            "its metadata log is empty".to_owned(),
        ),
        ControllerProbe::HasLog => {
            (Code::NoActiveController, "it responds and has a metadata log".to_owned())
        }
    }
}

/// While there is a leader, `CONTROLLERS_LAGGING` already covers a voter that is down, and an empty one needs another runbook.
fn code_during(problem: &QuorumProblem, code: Code) -> Option<Code> {
    match (problem, code) {
        (QuorumProblem::NoLeader, _) | (_, Code::ControllerAddressWrong) => Some(code),
        (_, Code::ControllersEmpty) => Some(Code::ControllerDiskLost),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_needs_positive_evidence() {
        let foreign = || ControllerProbe::OtherCluster("other".to_owned());
        let refused = ControllerProbe::Unreachable("connection refused".to_owned());
        let wrong = Code::ControllerAddressWrong;
        for (probe, metadata, without_leader, with_leader) in [
            (refused, KnownMetadata::Here, Code::ControllersUnreachable, None),
            (
                ControllerProbe::EmptyLog,
                KnownMetadata::Here,
                Code::ControllersEmpty,
                Some(Code::ControllerDiskLost),
            ),
            (ControllerProbe::EmptyLog, KnownMetadata::Nowhere, Code::NoActiveController, None),
            (foreign(), KnownMetadata::Here, wrong, Some(wrong)),
            (foreign(), KnownMetadata::Elsewhere, Code::NoActiveController, None),
        ] {
            let (code, _) = describe(&probe, metadata);
            assert_eq!(code_during(&QuorumProblem::NoLeader, code), Some(without_leader), "{probe:?}");
            assert_eq!(code_during(&QuorumProblem::Lagging(vec![1]), code), with_leader, "{probe:?}");
        }
    }
}
