//! Generates the table in `docs/reference/acls.md`. `UPDATE_EXPECT=1` rewrites it.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

use super::table::RULES;
use super::{AccessRule, Check, Denial};
use crate::api::On;
use crate::api::registry::{APIS, PRIVATE};

const BEGIN: &str = "<!-- access-rules -->\n";
const END: &str = "<!-- /access-rules -->";

/// The keys of ottla's own RPCs begin here. No other page lists them.
const FIRST_PRIVATE_KEY: i16 = 10_000;

/// The last three cells of each of a rule's rows.
fn cells(rule: &AccessRule) -> Vec<String> {
    if rule.checks.is_empty() {
        return vec!["none | | |".to_owned()];
    }
    let named = |check: &Check| format!("{} on {}", check.operation.name(), check.kind.title());
    let is_alternative =
        |a: &Check, b: &Check| matches!(a.denial, Denial::Next) && a.condition == b.condition;
    let row = |alternatives: &[Check]| {
        let last = alternatives.last().unwrap();
        let outcome = match last.denial {
            Denial::Whole => "",
            Denial::Each => "per resource",
            Denial::Omitted => "omitted",
            Denial::Next => "next check",
            Denial::Other(text) => text,
        };
        let names: Vec<String> = alternatives.iter().map(named).collect();
        format!("{} | {} | {outcome} |", names.join(" or "), last.condition)
    };
    rule.checks.chunk_by(is_alternative).map(row).collect()
}

/// APIs with the same checks share their rows.
fn table() -> String {
    let mut groups: Vec<(Vec<String>, Vec<String>)> = Vec::new();
    for rule in RULES {
        let name = crate::wire::versions::known(rule.key).unwrap().name;
        let api =
            if rule.key < FIRST_PRIVATE_KEY { name.to_owned() } else { format!("{name} ({})", rule.key) };
        let rows = cells(rule);
        match groups.iter().position(|(_, others)| *others == rows) {
            Some(at) => groups[at].0.push(api),
            None => groups.push((vec![api], rows)),
        }
    }
    let mut table = "| APIs | Check | Applies to | If denied |\n|---|---|---|---|\n".to_owned();
    for (apis, rows) in groups {
        let mut first_cell = apis.join(", ");
        table.extend(rows.iter().map(|row| format!("| {} | {row}\n", std::mem::take(&mut first_cell))));
    }
    table
}

/// CVE-2026-41115: the documentation named another operation than the one that the broker checked.
#[test]
fn the_acl_page_lists_the_enforced_rules() {
    // Cargo runs tests in the root of the package.
    let path = "../../docs/reference/acls.md";
    let page = std::fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_once(BEGIN).unwrap();
    let (found, after) = rest.split_once(END).unwrap();
    let table = table();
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
