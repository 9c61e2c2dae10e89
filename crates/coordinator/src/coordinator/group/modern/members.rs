//! Who a request speaks for, and what it is told if that is nobody.

use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::command::Refusal;
use crate::types::ErrorCode;

/// Who a static member is that joins.
pub(in super::super) enum Joins<'g, M> {
    /// Nobody who was here before.
    New,
    /// The member that it was: the answer to its last join was lost, or it was fenced.
    Again(&'g M),
    /// The next under its instance id, with all that belonged to the one before.
    After(&'g MemberId, &'g M),
}

/// Takes in a static member that joins. `known` is who has its id, with that one's instance id; `holder` is who has its
/// instance id, and gives way if `has_left` says so.
///
/// # Errors
///
/// If either is somebody else's.
pub(in super::super) fn join<'g, M>(
    (member, instance_id): (&str, &str),
    known: Option<(&'g M, Option<&str>)>,
    holder: Option<(&'g MemberId, &'g M)>,
    has_left: impl Fn(&M) -> bool,
) -> Result<Joins<'g, M>, Refusal> {
    match (known, holder) {
        (Some((_, other)), _) if other != Some(instance_id) => {
            let who = match other {
                Some(other) => format!("a static member with instance id {other}"),
                None => "a dynamic member".to_owned(),
            };
            let why = format!(
                "Member {member} with instance id {instance_id} cannot join the group because the member id is already \
                 used by {who}."
            );
            Err(Refusal::new(ErrorCode::InvalidRequest, why))
        }
        (Some((known, _)), _) if !has_left(known) => Ok(Joins::Again(known)),
        (_, Some((id, holder))) if has_left(holder) => Ok(Joins::After(id, holder)),
        (_, Some((id, _))) => {
            let why = format!(
                "Static member {member} with instance id {instance_id} cannot join the group because the instance id is \
                 owned by {id} member."
            );
            Err(Refusal::new(ErrorCode::UnreleasedInstanceId, why))
        }
        (_, None) => Ok(Joins::New),
    }
}

/// The `holder` of an instance id, if `member` is it.
///
/// # Errors
///
/// If it is not: then a later one has taken its place, or there is none.
pub(in super::super) fn static_member<'g, M>(
    holder: Option<(&'g MemberId, &'g M)>,
    instance_id: &str,
    member: &str,
) -> Result<(&'g MemberId, &'g M), Refusal> {
    let (id, found) = holder.ok_or_else(|| {
        Refusal::new(ErrorCode::UnknownMemberId, format!("Instance id {instance_id} is unknown."))
    })?;
    if **id != *member {
        let why = format!("Static member {member} with instance id {instance_id} was fenced by member {id}.");
        return Err(Refusal::new(ErrorCode::FencedInstanceId, why));
    }
    Ok((id, found))
}

/// There is no such member.
pub(in super::super) fn unknown(group: &str, member: &str) -> Refusal {
    let why = format!("Member {member} is not a member of group {group}.");
    Refusal::new(ErrorCode::UnknownMemberId, why)
}
