//! Keeps a failback from saving records under a name that more principals may read than their topic.

use std::collections::BTreeSet;

use super::diverged::Saved;
use super::waiting::summary;
use crate::admin::acls::{self, Acl};
use crate::admin::items::has_code;
use crate::admin::{AdminClient, AdminError};
use crate::types::{CollectBTree, ErrorCode};

/// Fails if the ACLs let a principal read a topic of `saved` records, but not `topic`.
pub(super) async fn check(client: &AdminClient, topic: &str, saved: &[Saved]) -> Result<(), AdminError> {
    if saved.iter().all(|it| it.records == 0) {
        return Ok(());
    }
    let listed = acls::list(client, &[]).await;
    if has_code(&listed, ErrorCode::SecurityDisabled) {
        return Ok(());
    }
    let acls = listed?;
    let original = read_rules(&acls, topic);
    for Saved { topic: name, .. } in saved.iter().filter(|it| it.records > 0) {
        let readers = new_readers(&original, &read_rules(&acls, name));
        if let Some(first) = readers.first() {
            return Err(AdminError::Other(format!(
                "{} may not read {topic}, but could read its saved records in {name}. Add a denial for each, such as \
                 `ottla acls add --deny-principal '{first}' --operation Read --topic {name}`, and run the failback again",
                summary(&readers)
            )));
        }
    }
    Ok(())
}

/// The ACLs that allow or deny Read on `topic`.
fn read_rules<'a>(acls: &'a BTreeSet<Acl>, topic: &str) -> Vec<&'a Acl> {
    let covers = |it: &Acl| match (it.pattern.pattern_type, it.pattern.name.as_str()) {
        ("PREFIXED", prefix) => topic.starts_with(prefix),
        (_, name) => name == "*" || name == topic,
    };
    let is_read = |it: &Acl| it.pattern.resource_type == "TOPIC" && matches!(it.operation, "READ" | "ALL");
    acls.iter().filter(|it| is_read(it) && covers(it)).collect()
}

fn allows(rules: &[&Acl], principal: &str, host: &str) -> bool {
    let has = |permission: &str| {
        rules.iter().any(|it| {
            it.permission == permission
                && [principal, "User:*"].contains(&it.principal.as_str())
                && [host, "*"].contains(&it.host.as_str())
        })
    };
    has("ALLOW") && !has("DENY")
}

/// The principals that `saved` allows from a host from which `original` does not.
fn new_readers(original: &[&Acl], saved: &[&Acl]) -> Vec<String> {
    let rules = || original.iter().chain(saved);
    let hosts: BTreeSet<&str> = rules().map(|it| it.host.as_str()).collect_btree();
    let principals: BTreeSet<&str> = rules().map(|it| it.principal.as_str()).collect_btree();
    let gains = |name: &&str| hosts.iter().any(|it| allows(saved, name, it) && !allows(original, name, it));
    principals.into_iter().filter(gains).map(str::to_owned).collect()
}
