//! Plans ACL changes so that the caller keeps Alter on the cluster, with which it can undo any of them.

use std::collections::{BTreeMap, BTreeSet};

use super::change::{Request, acl_name};
use super::{ApplyError, Plan, Position};
use crate::admin::AdminError;
use crate::admin::acls::{Acl, Pattern};
use crate::security::principal::may_overlap;

/// The principal that runs the command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller<'a> {
    SuperUser,
    /// With its groups, as `Group:name`.
    Principal(&'a str, &'a [String]),
    Unknown,
}

impl Caller<'_> {
    fn may_match(self, acl: &Acl) -> bool {
        match self {
            Caller::SuperUser => false,
            Caller::Principal(name, groups) => {
                acl.principal == name || acl.principal == "User:*" || groups.contains(&acl.principal)
            }
            Caller::Unknown => true,
        }
    }

    /// The address that the broker sees is unknown, so only an ACL for every host counts.
    fn is_admitted_by(self, acl: &Acl) -> bool {
        self != Caller::Unknown && self.may_match(acl) && allows_alter(acl) && acl.host == "*"
    }

    fn error(self, at: Option<Position>, verb: &str, acl: &Acl) -> ApplyError {
        let advice = match self {
            Caller::Principal(name, _) if acl.permission == "DENY" && self.may_match(acl) => {
                format!("It runs as {name}")
            }
            Caller::Principal(name, _) => format!("Add an ACL that allows {name} to Alter the cluster"),
            _ => "Name the principal that it runs as with --principal".to_owned(),
        };
        let why = format!("{verb} the ACL `{}` could lock this command out. {advice}", acl_name(acl));
        ApplyError { at, cause: AdminError::Usage(why) }
    }
}

fn is_on_cluster(acl: &Acl) -> bool {
    acl.pattern.resource_type == "CLUSTER"
}

fn allows_alter(acl: &Acl) -> bool {
    is_on_cluster(acl) && acl.permission == "ALLOW" && matches!(acl.operation, "ALL" | "ALTER")
}

/// A node that is no super user cannot replicate or send heartbeats without such an ACL.
pub(super) fn admits_node(acl: &Acl) -> bool {
    is_on_cluster(acl) && acl.permission == "ALLOW" && matches!(acl.operation, "ALL" | "CLUSTER_ACTION")
}

pub(super) fn plan_acls(
    plan: &mut Plan,
    wanted: &BTreeMap<Acl, Position>,
    existing: &BTreeSet<Acl>,
    caller: Caller<'_>,
    is_prunable: &dyn Fn(&Acl) -> bool,
) -> Result<(), ApplyError> {
    let is_admitted = caller == Caller::SuperUser || wanted.keys().any(|acl| caller.is_admitted_by(acl));
    // Without an ACL on the cluster, the caller's access comes from allow.everyone.if.no.acl.found.
    let needs_default = !is_admitted && !existing.iter().any(is_on_cluster);
    let mut added: Vec<_> = wanted.iter().filter(|(acl, _)| !existing.contains(*acl)).collect();
    // A DENY is added before an ALLOW and deleted after it, so that no access opens in between.
    added.sort_by_key(|(acl, _)| (!caller.is_admitted_by(acl), acl.permission == "ALLOW"));
    for (acl, at) in added {
        let denies = acl.permission == "DENY"
            && matches!(acl.operation, "ALL" | "ALTER" | "DESCRIBE")
            && caller.may_match(acl);
        if is_on_cluster(acl) && (denies || needs_default) {
            return Err(caller.error(Some(*at), "Adding", acl));
        }
        plan.add("create", Some(*at), Request::CreateAcl(acl.clone()), Vec::new());
    }
    let (mut omitted, mut kept): (Vec<&Acl>, Vec<&Acl>) =
        existing.iter().filter(|acl| !wanted.contains_key(*acl)).partition(|acl| is_prunable(acl));
    kept.extend(wanted.keys());
    omitted.sort_by_key(|acl| acl.permission == "DENY");
    for acl in omitted {
        let is_needed = !is_admitted && allows_alter(acl) && caller.may_match(acl);
        if is_needed && caller == Caller::Unknown {
            return Err(caller.error(None, "Deleting", acl));
        }
        let replaces = |it: &Acl| {
            admits_node(it) && it.principal == acl.principal && (it.host == "*" || it.host == acl.host)
        };
        let why = if is_needed
            || (acl.permission == "ALLOW"
                && matches!(caller, Caller::Principal(name, groups) if acl.principal == name || groups.contains(&acl.principal)))
        {
            "it applies to this command"
        } else if admits_node(acl) && !wanted.keys().any(replaces) {
            "nodes may need it. If none does, use `ottla acls remove`"
        } else if acl.permission == "DENY" && kept.iter().any(|allow| may_limit(acl, allow)) {
            "it limits an ACL that stays. To lift it, use `ottla acls remove`"
        } else {
            plan.add("delete", None, Request::DeleteAcl(acl.clone()), Vec::new());
            continue;
        };
        plan.notes.push(format!("Keeping the ACL `{}`: {why}", acl_name(acl)));
        kept.push(acl);
    }
    Ok(())
}

/// The omitted ACLs whose deletion could leave a resource without any ACL.
pub(super) fn last_on_resource(
    wanted: &BTreeMap<Acl, Position>,
    existing: &BTreeSet<Acl>,
    is_prunable: &dyn Fn(&Acl) -> bool,
) -> BTreeSet<Acl> {
    let (omitted, kept): (Vec<&Acl>, Vec<&Acl>) =
        existing.iter().filter(|acl| !wanted.contains_key(*acl)).partition(|acl| is_prunable(acl));
    let staying: BTreeSet<&Pattern> = kept.into_iter().chain(wanted.keys()).map(|acl| &acl.pattern).collect();
    omitted.into_iter().filter(|acl| !staying.iter().any(|it| includes(it, &acl.pattern))).cloned().collect()
}

/// True if `outer` matches every resource that `inner` matches.
fn includes(outer: &Pattern, inner: &Pattern) -> bool {
    let is_wildcard = |it: &Pattern| it.pattern_type == "LITERAL" && it.name == "*";
    let has_prefix = outer.pattern_type == "PREFIXED" && !is_wildcard(inner) && covers(outer, &inner.name);
    outer.resource_type == inner.resource_type && (outer == inner || is_wildcard(outer) || has_prefix)
}

/// True if deleting `deny` could widen the access that `allow` grants.
fn may_limit(deny: &Acl, allow: &Acl) -> bool {
    (deny.permission, allow.permission) == ("DENY", "ALLOW")
        && deny.pattern.resource_type == allow.pattern.resource_type
        && (covers(&deny.pattern, &allow.pattern.name) || covers(&allow.pattern, &deny.pattern.name))
        && may_overlap(&deny.principal, &allow.principal)
}

fn covers(pattern: &Pattern, name: &str) -> bool {
    match pattern.pattern_type {
        "PREFIXED" => name.starts_with(&pattern.name),
        _ => pattern.name == "*" || pattern.name == name,
    }
}
