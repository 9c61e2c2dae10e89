//! Plans the changes to the lists of users in groups.

use std::collections::BTreeSet;

use super::change::Request;
use super::manifest::Section;
use super::scope::Scope;
use super::{Change, Plan, Position};
use crate::admin::acls::Acl;
use crate::admin::user_groups::{MembershipChange, UserGroups, is_listed, memberships};
use crate::security::principal::{GROUP_PREFIX, USER_PREFIX};
use crate::types::CollectBTree;

/// The members of each group.
pub(super) type WantedGroups = Section<String, Section<String, ()>>;

pub(super) struct GroupPlanner<'a> {
    pub(super) existing: &'a UserGroups,
    /// The ACLs before the plan.
    pub(super) acls: &'a BTreeSet<Acl>,
    pub(super) scope: &'a Scope,
    pub(super) prune: bool,
    /// The principal that runs the command, if it is known.
    pub(super) caller: Option<&'a str>,
    /// The groups in `super.users`, among those that `--prune` would empty.
    pub(super) super_groups: &'a BTreeSet<&'a str>,
}

impl GroupPlanner<'_> {
    /// The plan must already have its ACLs. What restricts access comes before what widens it, so that none opens in between.
    pub(super) fn plan(&self, plan: &mut Plan, wanted: &WantedGroups) {
        let created = plan.changes.iter().filter_map(|it| match &it.request {
            Request::CreateAcl(acl) => Some(acl),
            _ => None,
        });
        let denials = self.acls.iter().chain(created).filter(|it| it.permission == "DENY");
        let denied = groups_of(denials.clone());
        let deleted: BTreeSet<&Acl> = plan
            .changes
            .iter()
            .filter_map(|it| match &it.request {
                Request::DeleteAcl(acl) => Some(acl),
                _ => None,
            })
            .collect_btree();
        let still_denied = groups_of(denials.filter(|it| !deleted.contains(it)));
        let (mut joins, mut leaves) = (Vec::new(), Vec::new());
        for (group, (_, users)) in wanted {
            let missing = users.iter().filter(|it| !is_listed(self.existing, it.0, group));
            joins.extend(
                missing.map(|(user, (at, ()))| (!denied.contains(group), change(user, group, Some(*at)))),
            );
        }
        for (user, group) in memberships(self.existing) {
            let is_omitted = match wanted.get(group) {
                Some((_, users)) => !users.contains_key(user),
                None => self.prune && self.scope.owns_user_group(group),
            };
            let why = if !is_omitted {
                continue;
            } else if !self.prune {
                "it stays a member until --prune removes it"
            } else if self.caller.and_then(|it| it.strip_prefix(USER_PREFIX)) == Some(user) {
                "this command runs as that user. To remove it, use `ottla users leave`"
            } else if !wanted.contains_key(group) && still_denied.contains(group) {
                "a DENY for the group stays. To remove it, use `ottla users leave`"
            } else if self.super_groups.contains(group.as_str()) {
                "the group is in super.users. To remove it, use `ottla users leave`"
            } else {
                leaves.push((denied.contains(group), change(user, group, None)));
                continue;
            };
            plan.notes.push(format!("Keeping user {user} in Group:{group}: {why}"));
        }
        let is_new_denial =
            |it: &Change| matches!(&it.request, Request::CreateAcl(acl) if acl.permission == "DENY");
        let is_acl = |it: &Change| matches!(it.request, Request::CreateAcl(_) | Request::DeleteAcl(_));
        let at = plan.changes.iter().rposition(is_new_denial).map(|at| at + 1);
        insert(plan, at.or_else(|| plan.changes.iter().position(is_acl)), joins);
        let is_old_denial =
            |it: &Change| matches!(&it.request, Request::DeleteAcl(acl) if acl.permission == "DENY");
        insert(plan, plan.changes.iter().position(is_old_denial), leaves);
    }
}

fn groups_of<'a>(acls: impl Iterator<Item = &'a Acl>) -> BTreeSet<String> {
    acls.filter_map(|it| it.principal.strip_prefix(GROUP_PREFIX)).map(str::to_owned).collect_btree()
}

/// A membership that the files have at `at` is created, and any other is deleted.
fn change(user: &str, group: &str, at: Option<Position>) -> Change {
    let membership =
        MembershipChange { user: user.to_owned(), group: group.to_owned(), is_member: at.is_some() };
    let action = if at.is_some() { "create" } else { "delete" };
    Change { action, at, differences: Vec::new(), request: Request::AlterMembership(membership) }
}

/// Inserts the changes at `at` or at the end. Those with a true flag come last.
fn insert(plan: &mut Plan, at: Option<usize>, mut changes: Vec<(bool, Change)>) {
    changes.sort_by_key(|it| it.0);
    let at = at.unwrap_or(plan.changes.len());
    plan.changes.splice(at..at, changes.into_iter().map(|it| it.1));
}
