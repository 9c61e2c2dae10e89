//! ListGroups: the groups that this broker coordinates.

use super::{mismatched, text};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::{ListGroups as List, ListedGroup as Listed};
use crate::coordinator::group::{Command, Reply};
use crate::schema::api::list_groups_response::ListedGroup;
use crate::schema::api::{ListGroupsRequest, ListGroupsResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

/// States, or types, that one request may name: each is compared with those of all groups. There are about ten.
const NAMES_MAX: usize = 1000;

/// Key 16.
pub struct ListGroups;

impl Api for ListGroups {
    type Request = ListGroupsRequest;
    type Response = ListGroupsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: ListGroupsRequest) -> ListGroupsResponse {
        let list = match filters(&request) {
            Ok(list) => list,
            Err(error) => return ListGroupsResponse::default().with_error_code(error.code()),
        };
        let sees_all = cx.is_allowed(Operation::Describe, Resource::Cluster);
        let is_visible =
            |listed: &&Listed| sees_all || cx.is_allowed(Operation::Describe, Resource::Group(&listed.id));
        let mut groups = Vec::new();
        for partition in cx.broker.groups.partitions() {
            match cx.broker.groups.request_if_led(partition, Command::List(list.clone())).await {
                Ok(Some(Reply::List(listed))) => groups.extend(listed.iter().filter(is_visible).map(group)),
                Ok(Some(other)) => {
                    return ListGroupsResponse::default().with_error_code(mismatched(&other).code());
                }
                // Lost on the way: its groups are another broker's now.
                Ok(None) => {}
                Err(refused) => {
                    return ListGroupsResponse::default().with_error_code(refused.error_code().code());
                }
            }
        }
        cx.listed(ListGroupsResponse::default().with_groups(groups))
    }
}

fn filters(request: &ListGroupsRequest) -> Result<List, ErrorCode> {
    if request.states_filter.len().max(request.types_filter.len()) > NAMES_MAX {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(List {
        states: request.states_filter.iter().map(|s| s.to_string()).collect(),
        types: request.types_filter.iter().map(|t| t.to_string()).collect(),
    })
}

fn group(listed: &Listed) -> ListedGroup {
    ListedGroup::default()
        .with_group_id(text(&listed.id).into())
        .with_protocol_type(text(&listed.protocol_type))
        .with_group_state(text(listed.state))
        .with_group_type(text(listed.kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two million fit in a request, and the groups' coordinator does nothing else while it compares them.
    #[test]
    fn so_many_states_as_there_cannot_be_are_refused() {
        let request = |count| ListGroupsRequest::default().with_states_filter(vec!["Stable".into(); count]);
        assert_eq!(filters(&request(2)).unwrap().states, ["Stable", "Stable"]);
        assert_eq!(filters(&request(NAMES_MAX + 1)).unwrap_err(), ErrorCode::InvalidRequest);
    }
}
