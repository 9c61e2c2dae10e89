//! Compares what the ACLs of two clusters allow each principal.
//!
//! A mirror rewrites patterns, so the ACLs themselves may differ. `super.users` and `allow.everyone.if.no.acl.found` are not considered.

use std::collections::{BTreeMap, BTreeSet};

use super::report::{AclIssue, Finding, FindingKind};
use super::site::Site;
use crate::admin::acls::{self, Acl, supported_operations};
use crate::admin::user_groups::{self, UserGroups};
use crate::admin::{AdminError, Target};
use crate::schema::api::DescribeAclsResponse;
use crate::schema::mirror::NameMatcher;
use crate::security::principal::{GROUP_PREFIX, USER_PREFIX, is_collective};
use crate::types::CollectBTree;

const EVERYONE: &str = "User:*";
/// Each further resource that differs is likely to have the same cause.
const DIFFERENCES_MAX: usize = 10_000;

/// The ACLs of one cluster, by resource type and name. The wildcard is the empty prefix.
#[derive(Default)]
pub(in crate::admin::mirrors) struct AclIndex {
    literal: BTreeMap<&'static str, BTreeMap<String, Vec<Acl>>>,
    prefixed: BTreeMap<&'static str, BTreeMap<String, Vec<Acl>>>,
    /// The listed members of each group, both with their type. A mirror does not copy the lists.
    members: BTreeMap<String, Vec<String>>,
}

/// The host, the operation and whether it is allowed, by principal.
type Rules<'a> = BTreeMap<&'a str, BTreeSet<(&'a str, &'static str, bool)>>;

impl AclIndex {
    pub(in crate::admin::mirrors) async fn read(site: &Site) -> Result<AclIndex, AdminError> {
        let (mut retry, request) = (site.retry(), user_groups::with_lists(acls::request_for_all()));
        loop {
            match Box::pin(site.call(Target::Any, 1..=3, &request)).await {
                Ok(response) => return AclIndex::of(response),
                Err(error) => error.await_retry(&mut retry).await?,
            }
        }
    }

    fn of(response: DescribeAclsResponse) -> Result<AclIndex, AdminError> {
        let groups = user_groups::lists_of(&response)?.unwrap_or_default();
        Ok(AclIndex::new(acls::listed(response)?, &groups))
    }

    fn new(acls: Vec<Acl>, groups: &UserGroups) -> AclIndex {
        let mut index = AclIndex::default();
        for (user, group) in user_groups::memberships(groups) {
            index
                .members
                .entry(format!("{GROUP_PREFIX}{group}"))
                .or_default()
                .push(format!("{USER_PREFIX}{user}"));
        }
        for acl in acls {
            let (patterns, name) = match (acl.pattern.pattern_type, acl.pattern.name.as_str()) {
                ("PREFIXED", prefix) => (&mut index.prefixed, prefix),
                (_, "*") => (&mut index.prefixed, ""),
                (_, name) => (&mut index.literal, name),
            };
            patterns
                .entry(acl.pattern.resource_type)
                .or_default()
                .entry(name.to_owned())
                .or_default()
                .push(acl);
        }
        index
    }

    /// The principals that may read `topic` from a host from which they may not read `other`.
    pub(in crate::admin::mirrors) fn further_readers(&self, topic: &str, other: &str) -> Vec<String> {
        let (wider, narrower) = (self.rules("TOPIC", topic), self.rules("TOPIC", other));
        let both = || wider.iter().chain(&narrower);
        let hosts: BTreeSet<&str> = both().flat_map(|it| it.1).map(|it| it.0).collect_btree();
        let principals: BTreeSet<&str> = both().map(|it| *it.0).collect_btree();
        let gains = |name: &&str| {
            hosts.iter().any(|it| allows(&wider, name, it, "READ") && !allows(&narrower, name, it, "READ"))
        };
        principals.into_iter().filter(gains).map(str::to_owned).collect()
    }

    fn lists(&self, group: &str, user: &str) -> bool {
        self.members.get(group).is_some_and(|users| users.iter().any(|it| it == user))
    }

    fn literal_names(&self, kind: &str) -> impl Iterator<Item = &String> {
        self.literal.get(kind).into_iter().flat_map(BTreeMap::keys)
    }

    fn prefixes(&self, kind: &str) -> impl Iterator<Item = &String> {
        self.prefixed.get(kind).into_iter().flat_map(BTreeMap::keys)
    }

    fn covering(&self, kind: &str, name: &str) -> Vec<&Acl> {
        let prefixes = (0..=name.len()).filter_map(|end| self.prefixed.get(kind)?.get(name.get(..end)?));
        prefixes.chain(self.literal.get(kind).and_then(|it| it.get(name))).flatten().collect()
    }

    fn rules(&self, kind: &str, name: &str) -> Rules<'_> {
        let mut rules = Rules::new();
        for it in self.covering(kind, name) {
            for principal in self.members.get(&it.principal).into_iter().flatten().chain([&it.principal]) {
                rules.entry(principal).or_default().insert((
                    &it.host,
                    it.operation,
                    it.permission == "ALLOW",
                ));
            }
        }
        rules
    }
}

fn rules_of<'a>(
    rules: &'a Rules<'a>,
    principal: &str,
) -> impl Iterator<Item = &'a (&'a str, &'static str, bool)> + use<'a> {
    rules.get(principal).into_iter().chain(rules.get(EVERYONE)).flatten()
}

fn allows(rules: &Rules<'_>, principal: &str, host: &str, operation: &str) -> bool {
    let mut is_allowed = false;
    for &(_, named, is_allow) in rules_of(rules, principal).filter(|it| it.0 == host || it.0 == "*") {
        let is_named = named == operation || named == "ALL";
        if is_named && !is_allow {
            return false;
        }
        let is_implied = matches!(
            (named, operation),
            ("READ" | "WRITE" | "DELETE" | "ALTER", "DESCRIBE") | ("ALTER_CONFIGS", "DESCRIBE_CONFIGS")
        );
        is_allowed |= is_allow && (is_named || is_implied);
    }
    is_allowed
}

/// What a comparison covers, besides the transactional ids of the principals that may use the topics.
pub(in crate::admin::mirrors) struct Resources<'a> {
    pub(in crate::admin::mirrors) topics: Vec<&'a str>,
    pub(in crate::admin::mirrors) groups: Vec<&'a str>,
    /// The groups that an ACL names are covered if this selects them.
    pub(in crate::admin::mirrors) selected_groups: &'a NameMatcher,
}

/// The `selected` topics that the ACLs cover, whether they exist or not. `PREFIX*` stands for the future topics with a prefix.
pub(in crate::admin::mirrors) fn possible_topics(
    both: [&AclIndex; 2],
    selected: &NameMatcher,
    existing: &BTreeSet<String>,
) -> BTreeSet<String> {
    let named = both.iter().flat_map(|it| it.literal_names("TOPIC")).filter(|it| selected.selects_topic(it));
    let future = both.iter().flat_map(|it| it.prefixes("TOPIC")).filter_map(|prefix| {
        // The filter may select only a part of the prefix, which an existing name leads to.
        let longer = existing.range(prefix.clone()..).take_while(|it| it.starts_with(prefix.as_str()));
        std::iter::once(prefix).chain(longer).map(|it| format!("{it}*")).find(|it| selected.selects_topic(it))
    });
    named.cloned().chain(future).collect_btree()
}

/// Compares the access at the `source` with the `local` one. With `only_wider`, it leaves out the access that only the source grants.
pub(in crate::admin::mirrors) fn differences(
    source: &AclIndex,
    local: &AclIndex,
    resources: &Resources<'_>,
    only_wider: bool,
) -> Vec<Finding> {
    let both = [source, local];
    let named = both.iter().flat_map(|it| it.literal_names("GROUP")).map(String::as_str);
    let groups: BTreeSet<&str> = named
        .filter(|it| resources.selected_groups.matches(it))
        .chain(resources.groups.iter().copied())
        .collect_btree();
    let group_prefixes = both.iter().flat_map(|it| it.prefixes("GROUP"));
    let future_groups: BTreeSet<String> = group_prefixes
        .filter(|it| resources.selected_groups.matches_all_with_prefix(it))
        .map(|it| format!("{it}*"))
        .filter(|it| !groups.contains(it.as_str()))
        .collect_btree();
    let prefixes = both.iter().flat_map(|it| it.prefixes("TRANSACTIONAL_ID"));
    let ids = both.iter().flat_map(|it| it.literal_names("TRANSACTIONAL_ID")).cloned();
    let ids: BTreeSet<String> = ids.chain(prefixes.map(|it| format!("{it}*"))).collect_btree();
    let all = (resources.topics.iter().map(|it| ("TOPIC", *it)))
        .chain(groups.into_iter().map(|it| ("GROUP", it)))
        .chain(future_groups.iter().map(|it| ("GROUP", it.as_str())))
        .chain(ids.iter().map(|it| ("TRANSACTIONAL_ID", it.as_str())));
    let cluster = local.rules("CLUSTER", "kafka-cluster");
    let (mut found, mut users) = (Vec::new(), BTreeSet::new());
    for (kind, name) in all {
        let rules = both.map(|it| it.rules(kind, name));
        if kind == "TOPIC" {
            users.extend(rules[0].iter().filter(|it| it.1.iter().any(|rule| rule.2)).map(|it| *it.0));
        }
        if rules[0] == rules[1] || found.len() >= DIFFERENCES_MAX {
            continue;
        }
        let principals: BTreeSet<&str> = rules.iter().flat_map(BTreeMap::keys).copied().collect_btree();
        let is_user = |it: &&str| {
            kind != "TRANSACTIONAL_ID" || is_collective(it) || users.contains(it) || users.contains(EVERYONE)
        };
        // A mirror may have narrowed a pattern to the groups that exist.
        let only_wider = only_wider || (kind == "GROUP" && future_groups.contains(name));
        for principal in principals.into_iter().filter(is_user) {
            let is_administrator =
                rules_of(&cluster, principal).any(|it| allows(&cluster, principal, it.0, "ALTER"));
            for (issue, message) in compare(both, &rules, principal, (kind, name), only_wider) {
                let finding = Finding::new(FindingKind::Access, (kind == "TOPIC").then_some(name), message)
                    .about_acls(if is_administrator { AclIssue::Administrator } else { issue });
                found.push(Finding { group: (kind == "GROUP").then(|| name.to_owned()), ..finding });
            }
        }
    }
    found
}

fn compare(
    both: [&AclIndex; 2],
    [source, local]: &[Rules<'_>; 2],
    principal: &str,
    (kind, name): (&'static str, &str),
    only_wider: bool,
) -> Vec<(AclIssue, String)> {
    let hosts: BTreeSet<&str> =
        rules_of(source, principal).chain(rules_of(local, principal)).map(|it| it.0).collect_btree();
    let mut lines = Vec::new();
    let directions = [(local, source, AclIssue::Wider), (source, local, AclIssue::Narrower)];
    for (granting, other, issue) in directions.into_iter().take(if only_wider { 1 } else { 2 }) {
        for host in &hosts {
            let operations = supported_operations(kind).iter().copied().filter(|it| *it != "ALL");
            let only: Vec<_> = operations
                .filter(|it| allows(granting, principal, host, it) && !allows(other, principal, host, it))
                .collect();
            if !only.is_empty() {
                let from = if *host == "*" { String::new() } else { format!(" from host {host}") };
                let place = if issue == AclIssue::Wider {
                    let is_relevant = |index: &AclIndex, it: &Acl| {
                        ([principal, EVERYONE].contains(&it.principal.as_str())
                            || index.lists(&it.principal, principal))
                            && [*host, "*"].contains(&it.host.as_str())
                            && (it.operation == "ALL" || only.contains(&it.operation))
                    };
                    let cause = cause(both, kind, name, &is_relevant).unwrap_or_default();
                    format!("here, but not at the source{cause}{}", list_hint(both, kind, name, principal))
                } else {
                    format!("at the source, but not here{}", list_hint(both, kind, name, principal))
                };
                let kind = kind.to_ascii_lowercase().replace('_', " ");
                lines.push((
                    issue,
                    format!("{principal} has {} on {kind} {name}{from} {place}", only.join(", ")),
                ));
            }
        }
    }
    lines
}

/// Names a group with an ACL on the resource in which only one cluster lists `principal`.
fn list_hint([source, local]: [&AclIndex; 2], kind: &str, name: &str, principal: &str) -> String {
    let mut groups = source.covering(kind, name).into_iter().map(|it| &it.principal);
    let group = groups.find(|it| source.lists(it, principal) != local.lists(it, principal));
    let lister = |group| if source.lists(group, principal) { "the source" } else { "this cluster" };
    group.map(|it| format!(" (only {} lists it in {it})", lister(it))).unwrap_or_default()
}

/// Names an ACL that makes the local access wider: a denial at the source, or else a local grant.
fn cause(
    [source, local]: [&AclIndex; 2],
    kind: &str,
    name: &str,
    is_relevant: &dyn Fn(&AclIndex, &Acl) -> bool,
) -> Option<String> {
    [(source, "DENY", "ACL at the source"), (local, "ALLOW", "local ACL")].into_iter().find_map(
        |(index, permission, label)| {
            let acl = index
                .covering(kind, name)
                .into_iter()
                .find(|it| it.permission == permission && is_relevant(index, it))?;
            let Acl { principal, operation, pattern, .. } = acl;
            Some(format!(
                " ({label}: {principal} {permission} {operation} {} {})",
                pattern.pattern_type, pattern.name
            ))
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::mirror::NameFilter;

    /// Each word is `+` or `-`, a user's initial, a colon, and a topic or `prefix>`. It concerns READ.
    fn index(words: &str) -> AclIndex {
        let acl = |word: &str| Acl {
            pattern: acls::Pattern {
                resource_type: "TOPIC",
                name: word[3..].trim_end_matches('>').to_owned(),
                pattern_type: if word.ends_with('>') { "PREFIXED" } else { "LITERAL" },
            },
            principal: format!("User:{}", &word[1..2]),
            host: "*".to_owned(),
            operation: "READ",
            permission: if word.starts_with('+') { "ALLOW" } else { "DENY" },
        };
        AclIndex::new(words.split_whitespace().map(acl).collect(), &UserGroups::new())
    }

    fn messages(source: &str, local: &str, only_wider: bool) -> Vec<String> {
        let selected_groups = &NameFilter::default().compile().unwrap();
        let resources = Resources { topics: vec!["pay"], groups: Vec::new(), selected_groups };
        differences(&index(source), &index(local), &resources, only_wider)
            .into_iter()
            .map(|it| it.message)
            .collect()
    }

    #[test]
    fn a_prefix_stands_for_the_topics_that_the_filter_may_select_later() {
        let include = ["app.*", "hr.*", "one"].map(str::to_owned).to_vec();
        let selected = NameFilter { include, exclude: Vec::new() }.compile().unwrap();
        let both = [&index("+a:* +a:hr> +a:web>"), &index("+a:one +a:two")];
        let found = possible_topics(both, &selected, &["app1".to_owned()].into());
        assert_eq!(Vec::from_iter(found), ["app1*", "hr*", "one"]);
    }

    #[test]
    fn access_is_compared_and_not_the_patterns_that_grant_it() {
        assert_eq!(messages("+a:* +b:p> +c:other", "+a:pay +b:pay", false), [""; 0]);
        assert_eq!(
            messages("+*:pay -b:p>", "+*:pay", true),
            [
                "User:b has READ on topic pay here, but not at the source (ACL at the source: User:b DENY READ PREFIXED p)"
            ]
        );
        assert_eq!(messages("+a:pay", "", true), [""; 0]);
        assert_eq!(
            messages("+a:pay", "", false),
            ["User:a has READ, DESCRIBE on topic pay at the source, but not here"]
        );
    }
}
