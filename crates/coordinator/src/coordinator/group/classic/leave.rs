//! LeaveGroup.

use std::sync::Arc;

use super::{ClassicGroup, MemberId, State, Step};
use crate::coordinator::group::command::{Leave, Left, Reply};
use crate::coordinator::shard::Ticket;
use crate::schema::messages::describe_group_activity::RebalanceCause;
use crate::types::ErrorCode;

impl Step<'_, '_> {
    /// Takes members out. An administrator names static members by their instance id alone.
    pub(in super::super) fn leave(&mut self, group: &mut ClassicGroup, ticket: Ticket, leave: Leave) {
        let mut left = Vec::with_capacity(leave.members.len());
        let mut gone = None;
        for (member, instance_id) in leave.members {
            let error = self.leave_one(group, &member, instance_id.as_ref()).err().unwrap_or(ErrorCode::None);
            if !error.is_err() {
                gone = Some(instance_id.as_ref().unwrap_or(&member).clone());
            }
            left.push(Left { member, instance_id, error });
        }
        if let Some(gone) = gone {
            match group.state() {
                State::Stable | State::CompletingRebalance => {
                    self.prepare_rebalance(group, &format!("{gone} has left"));
                }
                State::PreparingRebalance => self.complete_join_if_all_came(group),
                State::Empty => {}
            }
        }
        self.out.reply(ticket, Reply::Leave(left));
    }

    fn leave_one(
        &mut self,
        group: &mut ClassicGroup,
        member: &MemberId,
        instance_id: Option<&Arc<str>>,
    ) -> Result<(), ErrorCode> {
        let id = match instance_id {
            Some(instance_id) if member.is_empty() => {
                group.static_member(instance_id).cloned().ok_or(ErrorCode::UnknownMemberId)?
            }
            _ if self.remove_pending(group, member) => return Ok(()),
            Some(_) | None => {
                group.check_member(member, instance_id.map(|i| &**i))?;
                member.clone()
            }
        };
        group.record_cause(RebalanceCause::MemberLeft, Some(&id), self.cx.now);
        self.remove_member(group, &id, ErrorCode::UnknownMemberId);
        Ok(())
    }
}
