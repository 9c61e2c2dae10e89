//! DeleteGroups: forget groups that nobody is in, with their offsets.

use std::collections::{BTreeMap, BTreeSet};

use super::access::check_group;
use super::{ask_about, kept, mismatched, text};
use crate::api::share::delete_states;
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::state::GroupId;
use crate::coordinator::group::{Command, Reply};
use crate::schema::api::delete_groups_response::DeletableGroupResult;
use crate::schema::api::{DeleteGroupsRequest, DeleteGroupsResponse};
use crate::security::acl::Operation;
use crate::types::ErrorCode;

/// Key 42.
pub struct DeleteGroups;

impl Api for DeleteGroups {
    type Request = DeleteGroupsRequest;
    type Response = DeleteGroupsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=3;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
        let mut done: BTreeMap<GroupId, ErrorCode> = BTreeMap::new();
        let mut ready = BTreeSet::new();
        for group in request.groups_names.iter().map(|group| kept(group)) {
            if let Err(denied) = check_group(cx, Operation::Delete, &group) {
                done.insert(group, denied);
                continue;
            }
            // What is kept elsewhere for a share group goes first: who would know of it once the group is gone?
            match delete_states(cx, &group).await {
                Ok(()) => {
                    ready.insert(group);
                }
                Err(error) => {
                    done.insert(group, error);
                }
            }
        }
        let said = |reply| match reply {
            Reply::Delete(deleted) => Ok(deleted),
            other => Err(mismatched(&other)),
        };
        for (id, error) in ask_about(cx, ready, Command::Delete, said, |error| error).await {
            // The first answer counts for a group that is named twice.
            done.entry(id).or_insert(error);
        }
        let results = done.iter().map(|(id, &error)| DeletableGroupResult {
            group_id: text(id).into(),
            error_code: error.code(),
            error_message: message(id, error).as_deref().map(text),
        });
        DeleteGroupsResponse { results: results.collect(), ..DeleteGroupsResponse::default() }
    }
}

fn message(id: &str, error: ErrorCode) -> Option<String> {
    match error {
        ErrorCode::None | ErrorCode::GroupAuthorizationFailed => None,
        ErrorCode::GroupIdNotFound => Some(format!("Group {id} not found.")),
        ErrorCode::NonEmptyGroup => Some("The group is not empty.".to_owned()),
        other => Some(other.name().to_owned()),
    }
}
