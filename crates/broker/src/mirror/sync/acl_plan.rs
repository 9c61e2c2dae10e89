//! Decides which ACLs a mirror should have (pure). The source controls access only to the names that the mirror selects.
//!
//! No ACL on the cluster is copied. One could grant administration, and even a harmless one would end
//! `allow.everyone.if.no.acl.found` for the brokers.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::schema::mirror::{NameMatcher, SourceAcl};
use crate::security::acl::{Operation, PatternType, Permission, ResourceType};
use crate::security::principal::{GROUP_PREFIX, is_collective, is_group, may_overlap};
use crate::types::CollectBTree;

pub(super) const ACLS_MAX: usize = 100_000;

/// The topics or the groups of a mirror.
pub(super) struct Scope {
    pub(super) filter: NameMatcher,
    pub(super) mirrored: BTreeSet<String>,
    /// The names whose access no longer follows the source.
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
        let is_reserved = match prefix(acl) {
            Some(prefix) => prefix == "_" || prefix.starts_with("__"),
            None => {
                name.starts_with("__") && !self.filter.selects_topic(name) && !self.mirrored.contains(name)
            }
        };
        if is_on(acl, ResourceType::Topic) && is_reserved {
            return false;
        }
        match prefix(acl) {
            Some(prefix) => {
                self.filter.matches_all_with_prefix(prefix)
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
    ) -> Result<Vec<SourceAcl>, String> {
        let mut wanted = Vec::new();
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
            let on = |pattern: PatternType, name: &String| with_pattern(acl, pattern, name);
            // A denial must hold wherever a copied ACL allows something.
            let name = prefix(acl).unwrap_or(&acl.resource_name);
            if !is_allow(acl)
                && (0..=name.len()).filter_map(|end| name.get(..end)).any(|it| allowed_prefixes.contains(it))
            {
                wanted.push(acl.clone());
            } else if let Some(prefix) = prefix(acl) {
                wanted.extend(narrowed(acl, &self.mirrored).filter(|it| !self.is_switched(it)));
                if !is_allow(acl) {
                    let names =
                        starting_with(&allowed_names, prefix).filter(|it| !self.mirrored.contains(*it));
                    wanted.extend(names.map(|it| on(PatternType::Literal, it)));
                    wanted.extend(
                        starting_with(&allowed_prefixes, prefix).map(|it| on(PatternType::Prefixed, it)),
                    );
                }
            }
            check_count(&wanted)?;
        }
        let mut wanted = self.without_new_access(wanted, owned, &allowed_names)?;
        // A pattern that is about to go leaves its effect on the switched names.
        let kept: BTreeSet<&SourceAcl> = wanted.iter().collect_btree();
        let obsolete: Vec<_> = owned.iter().filter(|it| is_on(it, kind) && !kept.contains(it)).collect();
        for acl in obsolete {
            wanted.extend(narrowed(acl, &self.switched));
            check_count(&wanted)?;
        }
        Ok(wanted)
    }

    /// Narrows the patterns that would newly reach a switched name, and the grants that such a denial must limit.
    fn without_new_access(
        &self,
        wanted: Vec<SourceAcl>,
        owned: &BTreeSet<SourceAcl>,
        allowed_names: &BTreeSet<String>,
    ) -> Result<Vec<SourceAcl>, String> {
        let is_new = |acl: &SourceAcl| !owned.contains(acl) && narrowed(acl, &self.switched).next().is_some();
        let denials: Vec<_> = wanted.iter().filter(|it| !is_allow(it) && is_new(it)).cloned().collect();
        let mut result = Vec::new();
        for acl in wanted {
            if is_new(&acl) || is_allow(&acl) && denials.iter().any(|it| overlap(it, &acl)) {
                let upcoming = narrowed(&acl, allowed_names).filter(|_| !is_allow(&acl));
                result.extend(
                    narrowed(&acl, &self.mirrored).chain(upcoming).filter(|it| !self.is_switched(it)),
                );
                check_count(&result)?;
            } else {
                result.push(acl);
            }
        }
        Ok(result)
    }
}

/// This cluster's ACLs, and the names that decide which of them its clients keep.
#[derive(Default)]
pub(super) struct Local {
    pub(super) acls: BTreeSet<SourceAcl>,
    /// The ACLs that the mirror has added.
    pub(super) owned: BTreeSet<SourceAcl>,
    /// The switched topics of all mirrors, also of deleted ones.
    pub(super) switched_topics: BTreeSet<String>,
    /// The groups that still follow the source.
    pub(super) held_groups: BTreeSet<String>,
}

impl Local {
    /// The principals with a grant for `operation` on a switched topic.
    fn switched_users(&self, operation: Operation) -> BTreeSet<String> {
        let grants = self.acls.iter().filter(|it| is_on(it, ResourceType::Topic) && is_allow(it));
        grants
            .filter(|it| [operation as i8, Operation::All as i8].contains(&it.operation))
            .filter(|it| covers_any(it, &self.switched_topics))
            .map(|it| it.principal.clone())
            .collect_btree()
    }

    fn is_held(&self, acl: &SourceAcl) -> bool {
        is_on(acl, ResourceType::Group)
            && prefix(acl).is_none()
            && self.held_groups.contains(&acl.resource_name)
    }

    /// The grants that let the clients of switched topics use their transactional ids and groups. They are found by principal,
    /// because a client may start a new group at any time.
    fn kept_grants(&self) -> BTreeSet<&SourceAcl> {
        let [writers, readers] = [Operation::Write, Operation::Read].map(|it| self.switched_users(it));
        let is_kept = |acl: &&SourceAcl| {
            is_on(acl, ResourceType::TransactionalId) && is_for(acl, &writers)
                || is_on(acl, ResourceType::Group) && is_for(acl, &readers) && !self.is_held(acl)
        };
        self.acls.iter().filter(|it| is_allow(it)).filter(is_kept).collect_btree()
    }

    /// Changes `wanted` so that the kept grants stay, with the denials that limit them now and no others.
    fn protect_switched_clients(&self, wanted: &mut Vec<SourceAcl>) -> Result<(), String> {
        let kept = self.kept_grants();
        let limits_kept = |acl: &&SourceAcl| {
            !is_allow(acl)
                && !is_on(acl, ResourceType::Topic)
                && !self.is_held(acl)
                && kept.iter().any(|grant| limits(acl, grant))
        };
        let new = wanted.iter().filter(|it| !self.acls.contains(*it));
        let withheld: BTreeSet<SourceAcl> = new.filter(limits_kept).cloned().collect_btree();
        // Without its denial, a new grant would allow more than it does at the source.
        let is_unlimited = |acl: &SourceAcl| {
            is_allow(acl)
                && !self.acls.contains(acl)
                && !self.is_held(acl)
                && withheld.iter().any(|it| limits(it, acl))
        };
        wanted.retain(|it| !withheld.contains(it) && !is_unlimited(it));
        for denial in withheld.iter().filter(|it| is_on(it, ResourceType::Group)) {
            wanted.extend(narrowed(denial, &self.held_groups));
            check_count(wanted)?;
        }
        wanted.extend(self.owned.iter().filter(|it| kept.contains(*it) || limits_kept(it)).cloned());
        Ok(())
    }
}

pub(super) fn wanted(
    source: &[SourceAcl],
    local: &Local,
    topics: &Scope,
    groups: &Scope,
) -> Result<BTreeSet<SourceAcl>, String> {
    let mut wanted = topics.select(ResourceType::Topic, source, &local.owned)?;
    // A mirror has no filter for transactional ids, so it takes those of the principals that use its topics.
    let grants = wanted.iter().filter(|it| is_allow(it));
    let users: BTreeSet<String> = grants.map(|it| it.principal.clone()).collect_btree();
    let transactional = source.iter().filter(|it| is_on(it, ResourceType::TransactionalId));
    let allows_several = transactional.clone().any(|it| is_allow(it) && is_collective(&it.principal));
    wanted.extend(
        transactional
            .filter(|it| {
                is_collective(&it.principal) || is_for(it, &users) || (allows_several && !is_allow(it))
            })
            .cloned(),
    );
    wanted.extend(groups.select(ResourceType::Group, source, &local.owned)?);
    local.protect_switched_clients(&mut wanted)?;
    // An operation of a later Kafka has no effect here.
    Ok(wanted.into_iter().filter(|it| Operation::from_code(it.operation).is_some()).collect_btree())
}

/// The copied grants on patterns that now reach beyond the mirror, and the narrower ACLs that replace them. This needs no source.
pub(super) fn too_wide(
    local: &Local,
    topics: &Scope,
    groups: &Scope,
) -> Result<(Vec<SourceAcl>, Vec<SourceAcl>), String> {
    let (mut wide, mut replacements, kept) = (Vec::new(), Vec::new(), local.kept_grants());
    for (kind, scope) in [(ResourceType::Topic, topics), (ResourceType::Group, groups)] {
        let names = &scope.mirrored | &scope.switched;
        let grants = local.owned.iter().filter(|it| is_on(it, kind) && is_allow(it));
        for acl in grants.filter(|it| !scope.contains(it) && !scope.is_switched(it) && !kept.contains(*it)) {
            wide.push(acl.clone());
            replacements.extend(narrowed(acl, &names).filter(|it| !local.acls.contains(it)));
            check_count(&replacements)?;
        }
    }
    Ok((wide, replacements))
}

/// True if `acl` grants access to one of `topics`.
pub(super) fn opens_any(acl: &SourceAcl, topics: &BTreeSet<String>) -> bool {
    is_allow(acl) && is_on(acl, ResourceType::Topic) && covers_any(acl, topics)
}

fn covers_any(acl: &SourceAcl, names: &BTreeSet<String>) -> bool {
    match prefix(acl) {
        Some(prefix) => starting_with(names, prefix).next().is_some(),
        None => names.contains(&acl.resource_name),
    }
}

/// True if `denial` can take away something that `grant` allows.
fn limits(denial: &SourceAcl, grant: &SourceAcl) -> bool {
    let covers = |one: &SourceAcl, other: &SourceAcl| match prefix(one) {
        Some(start) => prefix(other).unwrap_or(&other.resource_name).starts_with(start),
        None => one.resource_name == other.resource_name,
    };
    let (all, describe) = (Operation::All as i8, Operation::Describe as i8);
    denial.resource_type == grant.resource_type
        && share_principal(denial, grant)
        && (grant.operation == all || [grant.operation, all, describe].contains(&denial.operation))
        && (covers(denial, grant) || covers(grant, denial))
}

fn share_principal(one: &SourceAcl, other: &SourceAcl) -> bool {
    may_overlap(&one.principal, &other.principal)
}

fn check_count(acls: &[SourceAcl]) -> Result<(), String> {
    if acls.len() > ACLS_MAX {
        return Err(format!(
            "the source's patterns amount to more than {ACLS_MAX} ACLs on the mirrored names"
        ));
    }
    Ok(())
}

fn with_pattern(acl: &SourceAcl, pattern: PatternType, name: &str) -> SourceAcl {
    SourceAcl { pattern_type: pattern as i8, resource_name: name.to_owned(), ..acl.clone() }
}

/// One ACL for each of the `names` that a pattern covers. There is none for an ACL on one name.
fn narrowed<'a>(acl: &'a SourceAcl, names: &'a BTreeSet<String>) -> impl Iterator<Item = SourceAcl> {
    // A group can be named `*`, which would be a wildcard again.
    let covered = prefix(acl).into_iter().flat_map(|it| starting_with(names, it)).filter(|it| *it != "*");
    covered.map(|it| with_pattern(acl, PatternType::Literal, it))
}

/// True if both ACLs are on patterns, and can apply to the same name and principal.
fn overlap(one: &SourceAcl, other: &SourceAcl) -> bool {
    share_principal(one, other)
        && prefix(one).zip(prefix(other)).is_some_and(|(a, b)| a.starts_with(b) || b.starts_with(a))
}

fn is_for(acl: &SourceAcl, principals: &BTreeSet<String>) -> bool {
    let mut groups = principals.range::<str, _>((Bound::Included(GROUP_PREFIX), Bound::Unbounded));
    principals.contains(&acl.principal)
        || principals.contains("User:*")
        || groups.next().is_some_and(|it| is_group(it))
        || is_collective(&acl.principal) && !principals.is_empty()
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
        let switched_topics = topics.switched.clone();
        let local = Local { acls: acls(owned), owned: acls(owned), switched_topics, ..Local::default() };
        wanted(&Vec::from_iter(acls(source)), &local, topics, &scope("g.*", ["g1 *", "", ""])).unwrap()
    }

    #[test]
    fn a_new_denial_does_not_stop_the_clients_of_a_switched_topic() {
        let (topics, owned) = (scope(".*", ["moved", "moved", ""]), "+Ta:moved +Xa:tx +Ga:g>");
        let fenced = plan(&topics, "+Xa:tx -Xa:tx -Xa:other -G*:g> +Gb:g2", owned);
        assert_eq!(fenced, acls("+Ta:moved +Xa:tx -Xa:other +Ga:g>"));
    }

    #[test]
    fn the_readers_of_another_mirrors_switched_topic_keep_their_groups_despite_the_filter() {
        let local = Local {
            acls: acls("+Ta:moved +Ga:g> +Ga:held +Gb:g>"),
            owned: acls("+Ga:g> +Ga:held +Gb:g>"),
            switched_topics: ["moved".to_owned()].into(),
            held_groups: ["held".to_owned()].into(),
        };
        let (topics, groups) = (scope("other", ["", "", "moved"]), scope("held", ["held", "", "g1"]));
        assert_eq!(wanted(&[], &local, &topics, &groups).unwrap(), acls("+Ga:g>"));
        assert_eq!(too_wide(&local, &topics, &groups).unwrap().0, Vec::from_iter(acls("+Gb:g>")));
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

    #[test]
    fn a_switched_topic_keeps_the_access_that_patterns_gave_it() {
        let topics = scope(".*", ["app1 app2", "app1", ""]);
        let owned = "+Ta:app> -Tb:app> +Xa:tx +Tc:app2 +Xc:tx";
        assert_eq!(plan(&topics, owned, owned), acls(owned));
        assert_eq!(plan(&topics, "", owned), acls("+Ta:app1 -Tb:app1 +Xa:tx"));
    }

    #[test]
    fn a_new_pattern_does_not_reach_a_switched_topic() {
        let topics = scope(".*", ["app1 app2", "app1", ""]);
        assert_eq!(plan(&topics, "+Tb:* +Tb:web>", ""), acls("+Tb:app2 +Tb:web>"));
        // The grant is narrowed too, or it would open the next topic that the denial covers.
        let fenced = plan(&topics, "+Ta:app> +Tc:app> +Ta:app3 -Ta:*", "+Ta:app> +Tc:app>");
        assert_eq!(fenced, acls("+Ta:app1 +Ta:app2 +Ta:app3 -Ta:app2 -Ta:app3 +Tc:app>"));
        assert_eq!(plan(&topics, "+Ta:app> +Tc:app> +Ta:app3 -Ta:*", "+Ta:app1 +Tc:app>"), fenced);
    }

    #[test]
    fn a_pattern_is_narrowed_before_an_excluded_topic_exists() {
        let mut topics = scope(".*", ["one", "", ""]);
        topics.filter =
            NameFilter { include: Vec::new(), exclude: vec!["hr.*".to_owned()] }.compile().unwrap();
        assert_eq!(plan(&topics, "+Ta:* +Tb:h> +Tb:app>", ""), acls("+Ta:one +Tb:app>"));
    }

    #[test]
    fn no_filter_selects_an_internal_topic() {
        let topics = scope("__.*", ["", "", ""]);
        for name in crate::config::internal_topics::INTERNAL_TOPICS {
            assert!(!topics.filter.selects_topic(name), "{name}");
        }
    }

    #[test]
    fn a_reserved_topic_gets_its_acls_if_it_is_named() {
        let topics = scope("__connect.*", ["__connect-a", "", ""]);
        assert_eq!(
            plan(&topics, "+Ta:__> +Tb:__connect-b +Tb:__c", ""),
            acls("+Ta:__connect-a +Tb:__connect-b")
        );
    }
}
