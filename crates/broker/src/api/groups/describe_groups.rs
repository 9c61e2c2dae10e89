//! DescribeGroups: classic groups in detail.

use super::access::take_denied;
use super::{ask_about, kept, mismatched, text, text_option};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::{DescribedGroup as Described, DescribedMember};
use crate::coordinator::group::{Command, Reply};
use crate::schema::api::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use crate::schema::api::{DescribeGroupsRequest, DescribeGroupsResponse};
use crate::security::acl::Resource;
use crate::types::{CollectBTree, ErrorCode};

/// From this version on a group that is not there is an error; before, it is `Dead` (KIP-1043).
const NOT_FOUND_FROM: i16 = 6;

/// Key 15.
pub struct DescribeGroups;

impl Api for DescribeGroups {
    type Request = DescribeGroupsRequest;
    type Response = DescribeGroupsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=6;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
        let mut ids = request.groups.iter().map(|group| kept(group)).collect_btree();
        let denied = take_denied(cx, &mut ids);
        let said = |reply| match reply {
            Reply::Describe(all) => Ok(all.into_iter().map(|one| (one.id.clone(), Ok(one))).collect()),
            other => Err(mismatched(&other)),
        };
        let mut found = ask_about(cx, ids, Command::Describe, said, Err).await;
        found.extend(denied.into_iter().map(|id| (id, Err(ErrorCode::GroupAuthorizationFailed))));
        let answer = |group: &kafka_protocol::messages::GroupId| {
            let mut answer = match (cx.check_room(), found.get(&***group)) {
                (Ok(()), Some(Ok(described))) => describe(cx, described),
                (Err(error), _) | (_, Some(&Err(error))) => {
                    DescribedGroup::default().with_error_code(error.code())
                }
                (_, None) => DescribedGroup::default().with_error_code(ErrorCode::UnknownServerError.code()),
            };
            if request.include_authorized_operations && answer.error_code == 0 {
                answer.authorized_operations = cx.authorized_operations(Resource::Group(group));
            }
            cx.said(answer.with_group_id(group.clone()))
        };
        DescribeGroupsResponse::default().with_groups(request.groups.iter().map(answer).collect())
    }
}

fn describe(cx: &RequestContext, described: &Described) -> DescribedGroup {
    let says_error = cx.version >= NOT_FOUND_FROM && described.error.is_err();
    let error = if says_error { described.error } else { ErrorCode::None };
    let message = described.error_message.as_deref().filter(|_| says_error).map(text);
    DescribedGroup::default()
        .with_error_code(error.code())
        .with_error_message(message)
        .with_group_state(text(described.state))
        .with_protocol_type(text(&described.protocol_type))
        .with_protocol_data(text(&described.protocol))
        .with_members(described.members.iter().map(member).collect())
}

fn member(m: &DescribedMember) -> DescribedGroupMember {
    DescribedGroupMember::default()
        .with_member_id(text(&m.id))
        .with_group_instance_id(text_option(m.instance_id.as_ref()))
        .with_client_id(text(&m.client_id))
        .with_client_host(text(&m.client_host))
        .with_member_metadata(m.metadata.clone())
        .with_member_assignment(m.assignment.clone())
}
