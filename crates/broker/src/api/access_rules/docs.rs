//! Generates the table in `docs/reference/acls.md`. `UPDATE_EXPECT=1` rewrites it.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

use super::table::RULES;
use super::{AccessRule, Check, Denial};
use crate::api::On;
use crate::api::registry::{APIS, PRIVATE};
use crate::security::acl::ResourceType;
use crate::types::ErrorCode;

const BEGIN: &str = "<!-- access-rules -->\n";
const END: &str = "<!-- /access-rules -->";

fn outcome(check: &Check) -> String {
    let error = match check.kind {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::DelegationToken | ResourceType::User => ErrorCode::DelegationTokenAuthorizationFailed,
    };
    match check.denial {
        Denial::Whole => error.name().to_owned(),
        Denial::Each => format!("{} for the resource", error.name()),
        Denial::Omitted => "the resource is omitted".to_owned(),
        Denial::Next => "the next check decides".to_owned(),
        Denial::Other(text) => text.to_owned(),
    }
}

fn rows(rule: &AccessRule) -> Vec<String> {
    let api = format!("| {} | {} |", rule.key, crate::wire::versions::known(rule.key).unwrap().name);
    if rule.checks.is_empty() {
        return vec![format!("{api} none | | |\n")];
    }
    let row = |(at, check): (usize, &Check)| {
        let api = if at == 0 { &api } else { "| | |" };
        let (operation, kind) = (check.operation.name(), check.kind.title());
        format!("{api} {operation} on {kind} | {} | {} |\n", check.condition, outcome(check))
    };
    rule.checks.iter().enumerate().map(row).collect()
}

/// CVE-2026-41115: the documentation named another operation than the one that the broker checked.
#[test]
fn the_acl_page_lists_the_enforced_rules() {
    // Cargo runs tests in the root of the package.
    let path = "../../docs/reference/acls.md";
    let page = std::fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_once(BEGIN).unwrap();
    let (found, after) = rest.split_once(END).unwrap();
    let mut table = "| Key | API | Check | Applies to | If denied |\n|---:|---|---|---|---|\n".to_owned();
    table.extend(RULES.iter().flat_map(rows));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(path, format!("{before}{BEGIN}{table}{END}{after}")).unwrap();
    } else {
        assert!(found == table, "docs/reference/acls.md is stale: `cargo dev regen acl_page` rewrites it");
    }
}

#[test]
fn every_rule_belongs_to_one_served_api() {
    let served: Vec<i16> = APIS.iter().chain(PRIVATE).map(|entry| entry.key).collect();
    assert_eq!(RULES.iter().map(|rule| rule.key).collect::<Vec<_>>(), served);
    let mut between_nodes =
        PRIVATE.iter().filter(|entry| matches!(entry.on, On::InterBroker | On::Controller));
    assert!(between_nodes.all(|entry| AccessRule::of(entry.key).rejection.is_some()));
}
