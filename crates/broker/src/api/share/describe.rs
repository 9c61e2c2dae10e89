//! ShareGroupDescribe: share groups in detail.

use std::collections::BTreeMap;

use super::{ask, kept, share_groups_enabled, text};
use crate::api::groups::access::{check_assignments, check_group};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::modern::Partitions;
use crate::coordinator::group::share::ShareGroup;
use crate::coordinator::group::{Command, Reply};
use crate::metadata::MetadataImage;
use crate::schema::api::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use crate::schema::api::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

/// Key 77.
pub struct ShareGroupDescribe;

impl Api for ShareGroupDescribe {
    type Request = ShareGroupDescribeRequest;
    type Response = ShareGroupDescribeResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=1;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse {
        let mut groups = Vec::with_capacity(request.group_ids.len());
        // A denial takes little of the response budget, so a repeated id must not repeat the work.
        let mut denied: BTreeMap<&str, Refusal> = BTreeMap::new();
        for id in &request.group_ids {
            let described = match denied.get(&***id) {
                Some(denial) => Err(denial.clone()),
                None => describe(cx, id, request.include_authorized_operations).await,
            };
            if let Err(denial @ Refusal { error: ErrorCode::TopicAuthorizationFailed, .. }) = &described {
                denied.insert(id, denial.clone());
            }
            let described = described.unwrap_or_else(|Refusal { error, message }| {
                let message = message.map(|why| text(&why));
                DescribedGroup::default().with_error_code(error.code()).with_error_message(message)
            });
            groups.push(cx.said(described.with_group_id(id.clone())));
        }
        ShareGroupDescribeResponse::default().with_groups(groups)
    }
}

async fn describe(cx: &RequestContext, id: &str, with_operations: bool) -> Result<DescribedGroup, Refusal> {
    cx.check_room().map_err(|full| Refusal::new(full, "Too many groups for one answer."))?;
    if !share_groups_enabled(cx) {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    check_group(cx, Operation::Describe, id)?;
    if id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let reply = ask(cx, id, Command::ShareDescribe(vec![kept(&text(id))])).await;
    match reply.map_err(|refused| refused.error_code())? {
        Reply::ShareDescribe(groups) => match groups.into_iter().next() {
            Some((_, Some(group))) => {
                let image = cx.broker.image();
                check_assignments(cx, &image, group.members.iter().map(|(_, member)| &member.assigned))?;
                Ok(described(
                    &group,
                    &image,
                    with_operations.then(|| cx.authorized_operations(Resource::Group(id))),
                ))
            }
            Some((_, None)) | None => {
                Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {id} not found.")))
            }
        },
        _ => Err(ErrorCode::UnknownServerError.into()),
    }
}

fn described(group: &ShareGroup, image: &MetadataImage, operations: Option<i32>) -> DescribedGroup {
    let members = group.members.iter().map(|(id, member)| {
        let wants = &member.subscription;
        Member::default()
            .with_member_id(text(id))
            .with_rack_id(wants.rack_id.as_deref().map(text))
            .with_member_epoch(member.epochs.current)
            .with_client_id(text(&wants.client_id))
            .with_client_host(text(&wants.client_host))
            .with_subscribed_topic_names(wants.names.iter().map(|name| text(name).into()).collect())
            .with_assignment(assignment(&member.assigned, image))
    });
    DescribedGroup::default()
        .with_authorized_operations(operations.unwrap_or(i32::MIN))
        .with_group_state(text(group.state()))
        .with_group_epoch(group.epochs.group)
        .with_assignment_epoch(group.epochs.target)
        .with_assignor_name(text("simple"))
        .with_members(members.collect())
}

/// What is assigned, of topics that are still there.
fn assignment(of: &Partitions, image: &MetadataImage) -> Assignment {
    let topics = of.by_topic().filter_map(|(id, indexes)| {
        let topic = image.topics().get_by_id(id)?;
        let topic = TopicPartitions::default()
            .with_topic_id(id.0)
            .with_topic_name(text(&topic.name).into())
            .with_partitions(indexes.collect());
        Some(topic)
    });
    Assignment::default().with_topic_partitions(topics.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_told_to_who_asks_for_them() {
        let told =
            |asked| described(&ShareGroup::default(), &MetadataImage::empty(), asked).authorized_operations;
        assert_eq!((told(Some(8)), told(None)), (8, i32::MIN));
    }
}
