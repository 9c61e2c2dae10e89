//! Reports why the authorizer decides as it does. Nothing is granted, so nothing is logged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::{AuthorizationContext, Authorizer, Rule, Rules};
use crate::metadata::acls::Acl;
use crate::schema::messages::explain_access::{
    Basis, ExplainAccessResponse, RELATED_MAX, RelatedAcl, Relation,
};
use crate::security::acl::AccessQuery;
use crate::security::audit::AuditLog;
use crate::security::principal::is_group;
use crate::types::CollectBTree;

impl Authorizer {
    /// `None` until the ACLs are loaded. It scans every ACL.
    pub fn explain(&self, query: &AccessQuery<'_>) -> Option<ExplainAccessResponse> {
        let fixed = self.rule_without_acls(context(query));
        // An update holds this lock while it replaces the rules, so the two agree.
        let indexed = self.indexed.lock();
        let (acls, rules) = (indexed.clone(), self.rules.load_full());
        drop(indexed);
        let rule =
            fixed.unwrap_or_else(|| self.rule(&rules, context(query), query.operation, query.resource));
        self.report(rule, &rules, acls.by_resource().map(|(acl, _)| &**acl), query)
    }

    /// The decision of an authorizer that has only these ACLs, and neither super users nor lists of groups.
    pub fn explain_with(acls: &[Arc<Acl>], query: &AccessQuery<'_>) -> Option<ExplainAccessResponse> {
        let mut rules = Rules::default();
        (1..).zip(acls).for_each(|(id, acl)| rules.index.insert(Uuid::from_u128(id), acl));
        let authorizer = Authorizer::new(BTreeSet::new(), false, AuditLog::default());
        let rule = authorizer.rule(&rules, context(query), query.operation, query.resource);
        authorizer.report(rule, &rules, acls.iter().map(|acl| &**acl), query)
    }

    fn report<'a>(
        &self,
        rule: Rule<'_>,
        rules: &Rules,
        acls: impl Iterator<Item = &'a Acl>,
        query: &AccessQuery<'_>,
    ) -> Option<ExplainAccessResponse> {
        let groups: BTreeSet<&str> = rules.groups_of(query.principal).map(|it| &**it).collect_btree();
        let (basis, deciding) = match rule {
            Rule::NotLoaded => return None,
            Rule::SuperUser | Rule::SuperGroup(_) => (Basis::SuperUser, None),
            Rule::DefaultAllow => (Basis::DefaultAllow, None),
            Rule::DefaultDeny => (Basis::DefaultDeny, None),
            Rule::AllowAcl(acl) => (Basis::AllowAcl, Some(acl)),
            Rule::DenyAcl(acl) => (Basis::DenyAcl, Some(acl)),
        };
        let is_relevant = |relation: &Relation, acl: &Acl| match relation {
            Relation::Decides | Relation::AlsoMatches => true,
            Relation::OtherHost => basis != Basis::SuperUser,
            // The user's token may claim the group.
            Relation::SameResource => {
                basis == Basis::DefaultDeny && (self.allows_without_acls || is_group(&acl.principal))
            }
            _ => basis == Basis::DefaultDeny,
        };
        // Each permission has its own limit, so that many ALLOWs cannot hide a DENY.
        let (mut related, mut omitted) = (BTreeMap::<_, Vec<RelatedAcl>>::new(), 0_i32);
        for acl in acls {
            let relation =
                if deciding == Some(acl) { Some(Relation::Decides) } else { query.relation(acl, &groups) };
            let Some(relation) = relation.filter(|it| is_relevant(it, acl)) else { continue };
            let listed = related.entry((relation, acl.permission_type)).or_default();
            if listed.len() < RELATED_MAX {
                listed.push(related_acl(relation, acl));
            } else {
                omitted = omitted.saturating_add(1);
            }
        }
        Some(ExplainAccessResponse {
            error_code: 0,
            basis: basis as i8,
            allows_without_acls: self.allows_without_acls,
            acls: related.into_values().flatten().collect(),
            omitted,
            groups: groups.into_iter().map(str::to_owned).collect(),
            super_group: rule.group().filter(|_| basis == Basis::SuperUser).unwrap_or_default().to_owned(),
        })
    }
}

fn context<'a>(query: &AccessQuery<'a>) -> AuthorizationContext<'a> {
    AuthorizationContext {
        principal: query.principal,
        address: query.address,
        api_key: -1,
        listener: "",
        client_id: "",
    }
}

fn related_acl(relation: Relation, acl: &Acl) -> RelatedAcl {
    RelatedAcl {
        relation: relation as i8,
        resource_name: acl.resource_name.to_string(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}
