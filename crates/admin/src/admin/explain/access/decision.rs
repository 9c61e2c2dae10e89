//! The findings about an access decision (pure).

use super::AccessQuestion;
use crate::admin::acls::{OPERATIONS, PATTERN_TYPES, PERMISSIONS};
use crate::admin::explain::{Finding, Severity};
use crate::admin::text::option;
use crate::schema::messages::explain_access::{Basis, ExplainAccessResponse, RelatedAcl, Relation};
use crate::security::acl::{Operation, PatternType, Permission, ResourceType};
use crate::security::principal::is_group;

const NEAR_MISSES: [(Relation, &str); 6] = [
    (Relation::OtherHost, "Near miss, for another host"),
    (Relation::OtherOperation, "Near miss, for another operation"),
    (Relation::PrincipalCase, "Near miss, the principal differs in case"),
    (Relation::NameCase, "Near miss, the name differs in case"),
    (Relation::LiteralStar, "Near miss, * is a wildcard only on its own (use a prefixed pattern)"),
    (Relation::SameResource, "On this resource"),
];

/// The decision comes first.
pub(super) fn findings(
    question: &AccessQuestion,
    basis: Basis,
    response: &ExplainAccessResponse,
) -> Vec<Finding> {
    let (principal, action) = (&question.principal, question.action());
    let related = |relation| response.acls.iter().filter(move |acl| acl.is(relation));
    let line = |label: &str, acl: &RelatedAcl| format!("{label}: {}", describe(question.kind, acl));
    let mut evidence = Vec::new();
    for acl in related(Relation::Decides) {
        evidence.push(line("Deciding ACL", acl));
        evidence.extend(how_it_matches(question, acl));
    }
    evidence.extend(related(Relation::AlsoMatches).map(|acl| match (basis, is_allow(acl)) {
        (Basis::DenyAcl, true) => line("Overridden, because a DENY wins", acl),
        (Basis::SuperUser, false) => line("Ignored for a super user", acl),
        _ => line("Also matches", acl),
    }));
    let matching = || related(Relation::Decides).chain(related(Relation::AlsoMatches));
    let remove = |allows: bool| {
        let acls = matching().filter(|acl| is_allow(acl) == allows);
        acls.map(|acl| command("remove", question.kind, acl)).collect::<Vec<_>>().join(" and ")
    };
    let group = related(Relation::Decides).map(|acl| &acl.principal).find(|it| is_group(it));
    let as_member = group.map(|it| format!(" as a member of {it}")).unwrap_or_default();
    let grant = command("add", question.kind, &wanted(question));
    let (code, cause, next_step) = match basis {
        Basis::NoAuthorizer => {
            evidence.push("authorizer.class.name is not set".to_owned());
            (
                "NO_AUTHORIZER",
                "Allowed: the broker has no authorizer, so every client may do everything.".to_owned(),
                "To enforce ACLs, set authorizer.class.name on every node. See docs/reference/acls.md."
                    .to_owned(),
            )
        }
        Basis::SuperUser if !response.super_group.is_empty() => {
            let group = &response.super_group;
            evidence.insert(0, format!("super.users contains {group}"));
            (
                "SUPER_USER",
                format!("Allowed: {principal} is a super user as a member of {group}, so no ACL applies."),
                "To restrict the principal, remove it from that group.".to_owned(),
            )
        }
        Basis::SuperUser => {
            evidence.insert(0, format!("super.users contains {principal}"));
            (
                "SUPER_USER",
                format!("Allowed: {principal} is a super user, to whom no ACL applies."),
                "To restrict the principal, remove it from super.users on every node and restart them."
                    .to_owned(),
            )
        }
        Basis::AllowAcl => (
            "ALLOWED_BY_ACL",
            format!("Allowed: an ACL grants {principal} {action}{as_member}."),
            format!(
                "Nothing to do. To revoke everything that the matching ACLs grant, run {}.",
                remove(true)
            ),
        ),
        Basis::DefaultAllow => {
            evidence.push("allow.everyone.if.no.acl.found=true".to_owned());
            (
                "ALLOWED_WITHOUT_ACLS",
                "Allowed: no ACL matches the resource, and such a resource is open to everyone.".to_owned(),
                format!(
                    "Its first ACL closes it to all other principals. To keep this access then, run {grant}."
                ),
            )
        }
        Basis::DenyAcl => {
            let then = if matching().any(is_allow) { String::new() } else { format!(" Then run {grant}.") };
            (
                "DENIED_BY_ACL",
                format!(
                    "Denied: an ACL denies {principal} {action}{as_member}, and no ALLOW can override it."
                ),
                format!("To lift everything that the matching ACLs deny, run {}.{then}", remove(false)),
            )
        }
        Basis::DefaultDeny => {
            evidence.push(match response.allows_without_acls {
                true => "allow.everyone.if.no.acl.found=true does not apply, because the resource has ACLs"
                    .to_owned(),
                false => "allow.everyone.if.no.acl.found=false".to_owned(),
            });
            for (relation, label) in NEAR_MISSES {
                let label = |acl| if is_allow(acl) { label } else { "On this resource" };
                evidence.extend(related(relation).map(|acl| line(label(acl), acl)));
            }
            (
                "NO_MATCHING_ACL",
                format!("Denied: no ACL grants {principal} {action}."),
                format!("To grant it, run {grant}."),
            )
        }
    };
    if !response.groups.is_empty() {
        evidence.push(format!("The groups of {principal}: {}", response.groups.join(", ")));
    }
    if basis == Basis::DefaultDeny && related(Relation::SameResource).any(|acl| is_group(&acl.principal)) {
        evidence.push(
            "The groups of another user's token are unknown here. Name them with --member-of".to_owned(),
        );
    }
    if response.omitted > 0 {
        evidence.push(format!("Further related ACLs: {}. `ottla acls list` shows all", response.omitted));
    }
    if !basis.allows() && question.operation == Operation::IdempotentWrite {
        evidence.push("An idempotent producer does not need it if it has WRITE on any topic".to_owned());
    }
    let severity = if basis.allows() { Severity::Info } else { Severity::Problem };
    let mut findings = vec![Finding::new(code, severity, cause, evidence, next_step)];
    // An ALLOW for some hosts cannot lift a DENY for all.
    let opposite =
        related(Relation::OtherHost).filter(|acl| is_allow(acl) != basis.allows() && basis != Basis::DenyAcl);
    let opposite: Vec<_> = opposite.map(|acl| line("For some hosts", acl)).collect();
    if question.host.is_none() && !opposite.is_empty() {
        findings.push(Finding::new(
            "HOST_DEPENDENT",
            Severity::Warning,
            "The decision depends on the client's address. This answer holds for an address that no ACL names.",
            opposite,
            "Ask again with the client's address as the host (--host).",
        ));
    }
    findings
}

fn is_allow(acl: &RelatedAcl) -> bool {
    acl.permission_type == Permission::Allow as i8
}

fn is_prefixed(acl: &RelatedAcl) -> bool {
    acl.pattern_type == PatternType::Prefixed as i8
}

/// The narrowest ACL that grants the access.
fn wanted(question: &AccessQuestion) -> RelatedAcl {
    RelatedAcl {
        relation: Relation::Decides as i8,
        resource_name: question.name.clone(),
        pattern_type: PatternType::Literal as i8,
        principal: question.principal.to_string(),
        host: question.host.map_or_else(|| "*".to_owned(), |host| host.to_string()),
        operation: question.operation as i8,
        permission_type: Permission::Allow as i8,
    }
}

fn describe(kind: ResourceType, acl: &RelatedAcl) -> String {
    format!(
        "{} {} from host {} to {} on {}:{}:{}",
        PERMISSIONS.name(acl.permission_type),
        acl.principal,
        acl.host,
        OPERATIONS.name(acl.operation),
        kind.title(),
        PATTERN_TYPES.name(acl.pattern_type),
        acl.resource_name
    )
}

/// Each way in which the ACL is wider than the question.
fn how_it_matches(question: &AccessQuestion, acl: &RelatedAcl) -> impl Iterator<Item = String> {
    let (name, operation) = (&acl.resource_name, question.operation.name());
    let by_name = match is_prefixed(acl) {
        true => Some(format!("The name starts with the prefix {name}")),
        false => (*name != question.name).then(|| "The wildcard * matches every name".to_owned()),
    };
    let by_principal = (acl.principal != **question.principal.text() && !is_group(&acl.principal))
        .then(|| "The wildcard User:* matches every principal".to_owned());
    let by_operation = (acl.operation != question.operation as i8)
        .then(|| format!("{} implies {operation}", OPERATIONS.name(acl.operation)));
    let by_host = question
        .host
        .filter(|_| acl.host.contains('/'))
        .map(|host| format!("{host} is in the range {}", acl.host));
    [by_name, by_principal, by_operation, by_host].into_iter().flatten()
}

/// The `ottla acls` command that adds or removes exactly this ACL.
fn command(verb: &str, kind: ResourceType, acl: &RelatedAcl) -> String {
    let permission = if is_allow(acl) { "allow" } else { "deny" };
    let mut words = vec![option(&format!("--{permission}-principal"), &acl.principal)];
    words.extend((acl.host != "*").then(|| option(&format!("--{permission}-host"), &acl.host)));
    words.push(option("--operation", OPERATIONS.name(acl.operation)));
    words.push(match kind {
        ResourceType::Cluster => "--cluster".to_owned(),
        ResourceType::Topic => option("--topic", &acl.resource_name),
        ResourceType::Group => option("--group", &acl.resource_name),
        ResourceType::TransactionalId => option("--transactional-id", &acl.resource_name),
        ResourceType::DelegationToken => option("--delegation-token", &acl.resource_name),
        ResourceType::User => option("--user-principal", &acl.resource_name),
    });
    words.extend(is_prefixed(acl).then(|| "--resource-pattern-type prefixed".to_owned()));
    format!("`ottla acls {verb} {}`", words.join(" "))
}
