//! A member's next step towards its target.
//!
//! A member first gives up what is not in its target, and keeps its epoch until it has; then it comes to the target's
//! epoch and gets what is free of its target; then it waits for the rest. So a task is processed by one member at all
//! times, and a process, whose threads share a directory, has each task's state open once.
//!
//! State is not moved where it is already: who processes a task and is to keep a copy follows it from the moment it gives
//! it up, and who has a copy keeps it until the task is free for it.

use super::member::{Current, Member};
use super::state::StreamsGroup;
use super::tasks::{Assignment, Role, TaskId};
use crate::coordinator::group::modern::MemberState;
use crate::types::{CollectBTree, ErrorCode};

/// The others in a group, whose tasks a member cannot have.
pub(super) struct Others<'a> {
    pub(super) group: &'a StreamsGroup,
    /// The member.
    pub(super) id: &'a str,
    /// The member's process.
    pub(super) process_id: &'a str,
}

impl Others<'_> {
    /// True if the member can have a task: nobody else processes it, and none in its own process has its state open.
    fn leave(&self, task: &TaskId, role: Role) -> bool {
        let mut others = self.group.holders(task).filter(|(id, _)| ***id != *self.id);
        others.all(|(_, other)| {
            let is_near = *other.metadata.process_id == *self.process_id;
            let has = |of: &Assignment| match of.role(task) {
                None => false,
                Some(has) => is_near || has == Role::Active && role == Role::Active,
            };
            !has(&other.current.assigned) && !has(&other.current.revoking)
        })
    }
}

/// Where a member is led to.
pub(super) struct Goal<'a> {
    /// The epoch of the target.
    pub(super) epoch: i32,
    /// The target.
    pub(super) target: &'a Assignment,
    /// Who else is there.
    pub(super) others: Others<'a>,
    /// What the member says it has; `None` if it does not say.
    pub(super) owned: Option<&'a Assignment>,
}

/// What `member` has next. An error fences it.
pub(super) fn next(member: &Member, goal: &Goal<'_>) -> Result<Current, ErrorCode> {
    let current = &member.current;
    let epoch = current.epochs.current;
    let next = match current.state {
        MemberState::Stable if epoch == goal.epoch => return Ok(current.clone()),
        MemberState::UnrevokedPartitions if goal.still_has(&current.revoking, &current.assigned) => {
            return Ok(current.clone());
        }
        // It must come back with nothing.
        MemberState::Unknown if goal.owned.is_none_or(|owned| !owned.is_empty()) => {
            return Err(ErrorCode::FencedMemberEpoch);
        }
        MemberState::Stable
        | MemberState::UnreleasedPartitions
        | MemberState::UnrevokedPartitions
        | MemberState::Unknown => towards(current, goal),
    };
    // The epoch before is kept as long as nothing else changes: the answer with this one may have been lost.
    let same = next.epochs.current == epoch && Current { epochs: current.epochs, ..next.clone() } == *current;
    Ok(if same { current.clone() } else { next })
}

/// Who has something to give up keeps its epoch, also the second time: if the answer that says so is lost, the member comes again in that
/// epoch, with all that it has.
fn towards(current: &Current, goal: &Goal<'_>) -> Current {
    let (mut keeps, mut gives_up, mut gets) =
        (Assignment::default(), Assignment::default(), Assignment::default());
    let mut waits = false;
    for (task, has) in current.assigned.iter() {
        let wants = goal.target.role(task);
        // Who stops processing a task says so, also if it keeps a copy from then on.
        if wants.is_none() || has == Role::Active && wants != Some(Role::Active) {
            gives_up.of_mut(has).insert(task.clone());
        }
        let Some(wants) = wants else { continue };
        let mut keeps_as = wants;
        if wants == Role::Active && has != Role::Active {
            keeps_as = has;
            match goal.others.leave(task, Role::Active) {
                true => drop(gets.active.insert(task.clone())),
                false => waits = true,
            }
        }
        keeps.of_mut(keeps_as).insert(task.clone());
    }
    if goal.still_has(&gives_up, &keeps) {
        let state = MemberState::UnrevokedPartitions;
        return Current {
            epochs: current.epochs.then(current.epochs.current),
            state,
            ..current.with(keeps, gives_up, goal.epoch)
        };
    }
    for (task, role) in goal.target.iter().filter(|(task, _)| current.assigned.role(task).is_none()) {
        match goal.others.leave(task, role) {
            true => drop(gets.of_mut(role).insert(task.clone())),
            false => waits = true,
        }
    }
    for (task, role) in gets.iter() {
        for had in Role::ALL {
            keeps.of_mut(had).remove(task);
        }
        keeps.of_mut(role).insert(task.clone());
    }
    let state = if waits { MemberState::UnreleasedPartitions } else { MemberState::Stable };
    let next = current.with(keeps, Assignment::default(), goal.epoch);
    Current { epochs: current.epochs.then(goal.epoch), state, ..next }
}

impl Current {
    /// The same member with other tasks; those that it begins to process it has since `epoch`.
    fn with(&self, assigned: Assignment, revoking: Assignment, epoch: i32) -> Current {
        let had_since = |task| self.since(task).filter(|_| self.assigned.active.contains(task));
        let active = assigned.active.iter().chain(&revoking.active);
        let active_since =
            active.map(|task| (task.clone(), had_since(task).unwrap_or(epoch))).collect_btree();
        Current { epochs: self.epochs, state: self.state, assigned, revoking, active_since }
    }
}

impl Goal<'_> {
    /// True if the member may still have any of these: it says so, or does not say. Who has not heard that its copy had become the
    /// task has the copy, which it is to give up too unless it `keeps` that.
    fn still_has(&self, given_up: &Assignment, keeps: &Assignment) -> bool {
        let has_any = |owned: &Assignment| {
            let mut tasks = given_up.iter();
            tasks.any(|(task, role)| {
                owned.of(role).contains(task) || owned.role(task).is_some() && keeps.role(task).is_none()
            })
        };
        !given_up.is_empty() && self.owned.is_none_or(has_any)
    }
}
