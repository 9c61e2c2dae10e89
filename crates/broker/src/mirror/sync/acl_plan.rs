//! Decides which ACLs a mirror should have (pure). The source controls access only to the names that the mirror selects.
//!
//! No ACL on the cluster is copied. One could grant administration, and even a harmless one would end
//! `allow.everyone.if.no.acl.found` for the brokers.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::schema::mirror::{NameMatcher, SourceAcl};
use crate::security::acl::{Operation, PatternType, Permission, ResourceType};
use crate::types::CollectBTree;

pub(super) const ACLS_MAX: usize = 100_000;
const EVERYONE: &str = "User:*";

/// The topics or the groups of a mirror.
pub(super) struct Scope {
    pub(super) filter: NameMatcher,
    pub(super) mirrored: BTreeSet<String>,
    /// The mirrored topics whose own ACLs no longer follow the source.
    pub(super) switched: BTreeSet<String>,
    /// The names in this cluster that the source must not control.
    pub(super) foreign: BTreeSet<String>,
}

impl Scope {
    pub(super) fn new(filter: NameMatcher) -> Scope {
        Scope { filter, mirrored: BTreeSet::new(), switched: BTreeSet::new(), foreign: BTreeSet::new() }
    }

    /// True if the ACL can be copied unchanged.
    fn contains(&self, acl: &SourceAcl) -> bool {
        let name = &acl.resource_name;
        if is_on(acl, ResourceType::Topic) && (name.starts_with("__") || prefix(acl) == Some("_")) {
            return false;
        }
        match prefix(acl) {
            // No topic name has a tilde, so it matches only where the filter takes any continuation.
            Some(prefix) => {
                self.filter.matches(&format!("{prefix}~"))
                    && starting_with(&self.foreign, prefix).next().is_none()
            }
            None => {
                self.mirrored.contains(name) || (self.filter.matches(name) && !self.foreign.contains(name))
            }
        }
    }

    fn is_switched(&self, acl: &SourceAcl) -> bool {
        prefix(acl).is_none() && self.switched.contains(&acl.resource_name)
    }

    /// Adds the ACLs of one resource type. A pattern that reaches beyond the mirror is narrowed.
    fn select(
        &self,
        kind: ResourceType,
        source: &[SourceAcl],
        owned: &BTreeSet<SourceAcl>,
        wanted: &mut Vec<SourceAcl>,
    ) -> Result<(), String> {
        let (inside, outside): (Vec<_>, Vec<_>) =
            source.iter().filter(|it| is_on(it, kind)).partition(|it| self.contains(it));
        let allows = inside.iter().filter(|it| is_allow(it));
        let allowed_prefixes: BTreeSet<String> =
            allows.clone().filter_map(|it| prefix(it)).map(str::to_owned).collect_btree();
        let allowed_names: BTreeSet<String> =
            allows.filter(|it| prefix(it).is_none()).map(|it| it.resource_name.clone()).collect_btree();
        wanted.extend(inside.into_iter().filter(|it| !self.is_switched(it)).cloned());
        wanted.extend(owned.iter().filter(|it| is_on(it, kind) && self.is_switched(it)).cloned());
        for acl in outside {
            let on = |pattern: PatternType, name: &String| SourceAcl {
                pattern_type: pattern as i8,
                resource_name: name.clone(),
                ..acl.clone()
            };
            // A denial must hold wherever a copied ACL allows something.
            let name = prefix(acl).unwrap_or(&acl.resource_name);
            if !is_allow(acl)
                && (0..=name.len()).filter_map(|end| name.get(..end)).any(|it| allowed_prefixes.contains(it))
            {
                wanted.push(acl.clone());
            } else if let Some(prefix) = prefix(acl) {
                // A group can be named `*`, which would be a wildcard again.
                let names = starting_with(&self.mirrored, prefix).filter(|it| *it != "*");
                let narrowed = names.map(|it| on(PatternType::Literal, it));
                wanted.extend(narrowed.filter(|it| !self.is_switched(it) || owned.contains(acl)));
                if !is_allow(acl) {
                    let names =
                        starting_with(&allowed_names, prefix).filter(|it| !self.mirrored.contains(*it));
                    wanted.extend(names.map(|it| on(PatternType::Literal, it)));
                    wanted.extend(
                        starting_with(&allowed_prefixes, prefix).map(|it| on(PatternType::Prefixed, it)),
                    );
                }
            }
            if wanted.len() > ACLS_MAX {
                return Err(format!(
                    "the source's patterns amount to more than {ACLS_MAX} ACLs on the mirrored names"
                ));
            }
        }
        Ok(())
    }
}

/// `owned` has the ACLs that the mirror has added so far.
pub(super) fn wanted(
    source: &[SourceAcl],
    owned: &BTreeSet<SourceAcl>,
    topics: &Scope,
    groups: &Scope,
) -> Result<BTreeSet<SourceAcl>, String> {
    let mut wanted = Vec::new();
    topics.select(ResourceType::Topic, source, owned, &mut wanted)?;
    // A mirror has no filter for transactional ids, so it takes those of the principals that use its topics.
    let users: BTreeSet<String> =
        wanted.iter().filter(|it| is_allow(it)).map(|it| it.principal.clone()).collect_btree();
    let is_user = |acl: &SourceAcl| {
        acl.principal == EVERYONE || users.contains(EVERYONE) || users.contains(&acl.principal)
    };
    let transactional = source.iter().filter(|it| is_on(it, ResourceType::TransactionalId));
    let allows_everyone = transactional.clone().any(|it| is_allow(it) && it.principal == EVERYONE);
    wanted.extend(transactional.filter(|it| is_user(it) || (allows_everyone && !is_allow(it))).cloned());
    groups.select(ResourceType::Group, source, owned, &mut wanted)?;
    // An operation of a later Kafka has no effect here.
    Ok(wanted.into_iter().filter(|it| Operation::from_code(it.operation).is_some()).collect_btree())
}

pub(super) fn is_allow(acl: &SourceAcl) -> bool {
    acl.permission_type == Permission::Allow as i8
}

fn is_on(acl: &SourceAcl, kind: ResourceType) -> bool {
    acl.resource_type == kind as i8
}

/// `None` for an ACL on one name. The wildcard has the empty prefix.
fn prefix(acl: &SourceAcl) -> Option<&str> {
    if acl.pattern_type == PatternType::Prefixed as i8 {
        Some(&acl.resource_name)
    } else {
        (acl.resource_name == "*").then_some("")
    }
}

fn starting_with<'a>(names: &'a BTreeSet<String>, prefix: &'a str) -> impl Iterator<Item = &'a String> {
    names
        .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
        .take_while(move |it| it.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::mirror::NameFilter;

    /// Each word is `+` or `-`, the initial of the resource type, a user's initial, a colon, and a name or `prefix>`.
    fn acls(words: &str) -> BTreeSet<SourceAcl> {
        let acl = |word: &str| SourceAcl {
            permission_type: if word.starts_with('+') { 3 } else { 2 },
            resource_type: 2 + "TGCXDU".find(&word[1..2]).unwrap() as i8,
            principal: format!("User:{}", &word[2..3]),
            resource_name: word[4..].trim_end_matches('>').to_owned(),
            pattern_type: if word.ends_with('>') { 4 } else { 3 },
            host: "*".to_owned(),
            operation: Operation::All as i8,
        };
        words.split_whitespace().map(acl).collect()
    }

    fn scope(include: &str, [mirrored, switched, foreign]: [&str; 3]) -> Scope {
        let names = |words: &str| words.split_whitespace().map(str::to_owned).collect();
        let filter = NameFilter { include: vec![include.to_owned()], exclude: Vec::new() }.compile().unwrap();
        Scope { filter, mirrored: names(mirrored), switched: names(switched), foreign: names(foreign) }
    }

    fn plan(topics: &Scope, source: &str, owned: &str) -> BTreeSet<SourceAcl> {
        wanted(&Vec::from_iter(acls(source)), &acls(owned), topics, &scope("g.*", ["g1 *", "", ""])).unwrap()
    }

    #[test]
    fn the_cluster_and_its_internal_topics_stay_local() {
        let source = "+Ca:kafka-cluster -C*:kafka-cluster +Ua:admin +Da:* -T*:__consumer_offsets +Ta:_> +Ta:app> +Xa:tx +Xb:tx";
        assert_eq!(
            plan(&scope(".*", ["_schemas", "", ""]), source, ""),
            acls("+Ta:_schemas +Ta:app> +Xa:tx")
        );
    }

    #[test]
    fn patterns_are_narrowed_without_losing_a_denial() {
        let topics = scope("app.*|one", ["app1 one", "", "payroll"]);
        assert_eq!(
            plan(&topics, "+Ta:* +Tb:one> +Tb:payroll +Ga:* +Ga:h", ""),
            acls("+Ta:app1 +Ta:one +Tb:one +Ga:g1")
        );
        assert_eq!(plan(&topics, "+T*:app> -Tb:*", ""), acls("+T*:app> -Tb:app> -Tb:app1 -Tb:one"));
        assert_eq!(plan(&scope(".*", ["one", "", "payroll"]), "+Ta:* +Ta:payroll", ""), acls("+Ta:one"));
        assert_eq!(plan(&scope(".*", ["", "", ""]), "+Ta:* -Ta:__>", ""), acls("+Ta:* -Ta:__>"));
    }

    #[test]
    fn fencing_the_source_does_not_reach_a_switched_topic() {
        let topics = scope(".*", ["moved", "moved", ""]);
        assert_eq!(plan(&topics, "-T*:moved", "+Ta:moved +Ta:other"), acls("+Ta:moved"));
    }
}
