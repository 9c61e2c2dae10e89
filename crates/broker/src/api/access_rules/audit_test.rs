//! Every API in the registry leaves an audit event, unless it is listed here with the reason.

use super::AccessRule;
use crate::api::registry::{APIS, PRIVATE};
use crate::security::acl::Operation;
use crate::security::audit::is_administrative;

/// These change nothing, like the APIs whose names start with `Describe` or `List`.
const READ_ONLY: &str =
    "ApiVersions ConsumerGroupDescribe ExplainAccess Fetch FindCoordinator OffsetFetch OffsetForLeaderEpoch
    ShareGroupDescribe StreamsGroupDescribe";
/// Applications send these all the time. `audit.log.all.grants` records those that need an ACL.
const APPLICATION_TRAFFIC: &str = "AddOffsetsToTxn AddPartitionsToTxn ConsumerGroupHeartbeat EndTxn GetTelemetrySubscriptions Heartbeat
    InitProducerId JoinGroup LeaveGroup OffsetCommit Produce PushTelemetry ShareAcknowledge ShareFetch ShareGroupHeartbeat
    StreamsGroupTopologyDescriptionUpdate SyncGroup TxnOffsetCommit";
/// These end in an `authentication` event.
const LOGIN: &str = "SaslAuthenticate SaslHandshake";
/// These can change something without an administrative grant, so the given code writes a `change` event.
const WITH_CHANGE_EVENTS: [(&str, &str); 11] = [
    ("AlterBalance", include_str!("../operations/balance.rs")),
    ("AlterMirror", include_str!("../operations/alter_mirror.rs")),
    ("AlterRestore", include_str!("../operations/restore_backup.rs")),
    ("AlterShareGroupOffsets", include_str!("../share/offsets.rs")),
    ("ControlGroup", include_str!("../operations/control_group.rs")),
    (
        "CreateDelegationToken ExpireDelegationToken RenewDelegationToken",
        include_str!("../access/delegation_tokens.rs"),
    ),
    ("Metadata StreamsGroupHeartbeat", include_str!("../auto_create.rs")),
    ("RedeliverShareRecords", include_str!("../share/redeliver.rs")),
    ("RestoreTopic", include_str!("../operations/restore_topic.rs")),
    ("SchemaRegistryCall", include_str!("../../schema_registry/rest/mod.rs")),
    ("WriteTxnMarkers", include_str!("../transactions/write_txn_markers.rs")),
];

fn is_covered(key: i16, name: &str) -> bool {
    let is_in = |names: &str| names.split_whitespace().any(|it| it == name);
    if let Some((_, source)) = WITH_CHANGE_EVENTS.iter().find(|(names, _)| is_in(names)) {
        return source.contains(".audit_changes(") || source.contains(".audit_change(");
    }
    let checks = AccessRule::of(key).checks;
    let is_between_nodes =
        !checks.is_empty() && checks.iter().all(|it| it.operation == Operation::ClusterAction);
    is_between_nodes
        || checks.iter().any(|it| it.condition.is_empty() && is_administrative(key, it.operation))
        || ["Describe", "List"].iter().any(|verb| name.starts_with(verb))
        || [READ_ONLY, APPLICATION_TRAFFIC, LOGIN].into_iter().any(is_in)
}

#[test]
fn every_api_that_changes_state_is_audited() {
    let apis = APIS.iter().chain(PRIVATE).map(|it| crate::wire::versions::known(it.key).unwrap());
    let unaudited: Vec<_> = apis.filter(|api| !is_covered(api.key, api.name)).map(|api| api.name).collect();
    assert!(unaudited.is_empty(), "{unaudited:?} must call audit_changes, or be listed with the reason");
}
