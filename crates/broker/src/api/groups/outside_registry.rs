//! Tells the schema registry who is active in a classic group, so that a tenant cannot pose as an outside registry and stop all writes.

use crate::api::RequestContext;
use crate::schema_registry::{OUTSIDE_PROTOCOL_TYPE, SCHEMAS_TOPIC};
use crate::security::acl::{Operation, Resource};

/// Call it before the member joins: it is in the group while it waits for the others.
pub(super) fn on_join(cx: &RequestContext, group: &str, protocol_type: &str) {
    if protocol_type == OUTSIDE_PROTOCOL_TYPE
        && cx.has_authorizer()
        && let Some(registry) = cx.services().schema_registry()
    {
        let groups = &registry.trusted_groups;
        if may_stop_writes(cx) { groups.trust(group) } else { groups.distrust(group) }
    }
}

/// Call it after a heartbeat of a known member. A heartbeat has no protocol type.
pub(super) fn on_heartbeat(cx: &RequestContext, group: &str) {
    if cx.has_authorizer()
        && let Some(registry) = cx.services().schema_registry()
        && may_stop_writes(cx)
    {
        registry.trusted_groups.trust(group);
    }
}

/// Either right lets a principal set the mode READONLY.
fn may_stop_writes(cx: &RequestContext) -> bool {
    cx.has_right(Operation::Write, Resource::Topic(SCHEMAS_TOPIC))
        || cx.has_right(Operation::AlterConfigs, Resource::Cluster)
}
