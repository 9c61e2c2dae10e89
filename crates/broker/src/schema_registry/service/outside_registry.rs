//! Detects another registry, which would give out the same ids. Confluent's and Karapace elect their writer in a group of type `sr`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::SchemaRegistry;
use super::topic::read_only;
use crate::coordinator::group::command::ListGroups;
use crate::coordinator::group::{Command, Reply};
use crate::coordinator::routing::CONSUMER_OFFSETS;
use crate::schema::messages::schema_registry::SchemaLogRequest;
use crate::schema_registry::state::RegistryError;
use crate::types::{CollectBTree, NodeId};

pub(crate) const OUTSIDE_PROTOCOL_TYPE: &str = "sr";
const STATES_WITH_MEMBERS: [&str; 3] = ["PreparingRebalance", "CompletingRebalance", "Stable"];
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(1);
const GROUP_ID_BYTES_MAX: usize = 200;

impl SchemaRegistry {
    /// The group of an outside registry. Ignores a coordinator that does not respond, so that the failure of any broker does not stop writes.
    pub(super) async fn find_outside_registry(&self) -> Option<Vec<u8>> {
        let image = self.cluster.metadata.image();
        let offsets = image.topics().get(CONSUMER_OFFSETS)?;
        let coordinators: BTreeSet<NodeId> = offsets.partitions.iter().map(|it| it.leader).collect_btree();
        let groups = join_all(coordinators.into_iter().map(|node| self.registry_group_on(node))).await;
        groups.into_iter().find(|it| !it.is_empty())
    }

    /// Only the log names the group, because the client may lack the right to describe it.
    pub(super) fn outside_registry_error(&self) -> RegistryError {
        let node = self.cluster.config.node_id;
        read_only(&format!(
            "another registry is active. Write to that one, or stop it. The log of broker {node} names its group"
        ))
    }

    async fn registry_group_on(&self, node: NodeId) -> Vec<u8> {
        let deadline = Instant::now() + COORDINATOR_TIMEOUT;
        if node == self.cluster.config.node_id {
            return timeout_at(deadline, self.local_registry_group()).await.unwrap_or_default();
        }
        let request = SchemaLogRequest {
            operation: SchemaLogRequest::FIND_REGISTRY_GROUP,
            ..SchemaLogRequest::default()
        };
        let response = self.cluster.brokers.call(node, "schema-groups", 0, &request, deadline).await;
        response.map(|it| it.data.to_vec()).unwrap_or_default()
    }

    /// The id of such a group that has members and that this broker coordinates. It is empty if there is none.
    pub(super) async fn local_registry_group(&self) -> Vec<u8> {
        let filter = ListGroups {
            states: STATES_WITH_MEMBERS.map(String::from).into(),
            types: vec!["classic".to_owned()],
        };
        let is_trusted = |group: &str| !self.cluster.has_authorizer || self.trusted_groups.contains(group);
        for partition in self.cluster.groups.partitions() {
            if let Ok(Some(Reply::List(groups))) =
                self.cluster.groups.request_if_led(partition, Command::List(filter.clone())).await
                && let Some(group) =
                    groups.iter().find(|it| *it.protocol_type == *OUTSIDE_PROTOCOL_TYPE && is_trusted(&it.id))
            {
                return group.id.bytes().take(GROUP_ID_BYTES_MAX).collect();
            }
        }
        Vec::new()
    }
}
