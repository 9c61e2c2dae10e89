//! The flags that select or define ACLs. `ottla acls` and `kafka-acls` share them.

use std::collections::BTreeSet;

use crate::admin::acls::{self, Acl, OPERATIONS, PATTERN_TYPES, Pattern, supported_operations};
use crate::admin::{AdminClient, AdminError};
use crate::types::CollectBTree;

const CLUSTER_NAME: &str = "kafka-cluster";

#[derive(clap::Args)]
pub(in crate::cli) struct PatternArgs {
    /// A topic, or * for all; may be repeated
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A group, or * for all; may be repeated
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// The cluster
    #[arg(long, num_args = 0..=1, default_missing_value = CLUSTER_NAME, value_parser = [CLUSTER_NAME], hide_possible_values = true, value_name = CLUSTER_NAME)]
    cluster: Option<String>,
    /// A transactional id, or * for all; may be repeated
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token, or * for all; may be repeated
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// A user for whom delegation tokens are created or described; may be repeated
    #[arg(long, value_name = "PRINCIPAL")]
    user_principal: Vec<String>,
    /// How names match: literal or prefixed. To list or remove, also any, or match for every ACL that affects the resource
    #[arg(long, value_name = "TYPE", default_value = "literal", value_parser = |word: &str| PATTERN_TYPES.parse(word))]
    resource_pattern_type: &'static str,
}

#[derive(clap::Args)]
pub(in crate::cli) struct EntryArgs {
    /// A principal to allow, such as User:alice; may be repeated
    #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
    allow_principal: Vec<String>,
    /// A principal to deny; may be repeated
    #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
    deny_principal: Vec<String>,
    /// An IP address from which the principals are allowed [default: *]
    #[arg(long, value_name = "ADDRESS", requires = "allow_principal")]
    allow_host: Vec<String>,
    /// An IP address from which the principals are denied [default: *]
    #[arg(long, value_name = "ADDRESS", requires = "deny_principal")]
    deny_host: Vec<String>,
    /// An operation, such as Read, Write or Describe; may be repeated [default: All]
    #[arg(long, value_parser = |word: &str| OPERATIONS.parse(word), conflicts_with_all = ["producer", "consumer"])]
    operation: Vec<&'static str>,
    /// Write, Describe and Create on the topics, and Write and Describe on the transactional ids
    #[arg(long, requires_all = ["topic", "allow_principal"], conflicts_with = "deny_principal")]
    producer: bool,
    /// Read and Describe on the topics, and Read on the groups
    #[arg(long, requires_all = ["topic", "group", "allow_principal"], conflicts_with = "deny_principal")]
    consumer: bool,
    /// With --producer, also IdempotentWrite on the cluster
    #[arg(long, requires = "producer")]
    idempotent: bool,
}

pub(in crate::cli) fn principal(text: &str) -> Result<String, &'static str> {
    if text.contains(':') { Ok(text.trim().to_owned()) } else { Err("use TYPE:NAME, as in User:alice") }
}

fn cluster() -> Pattern {
    Pattern { resource_type: "CLUSTER", name: CLUSTER_NAME.to_owned(), pattern_type: "LITERAL" }
}

impl PatternArgs {
    pub(in crate::cli) fn patterns(&self) -> Vec<Pattern> {
        let named = [
            ("TOPIC", &self.topic),
            ("GROUP", &self.group),
            ("TRANSACTIONAL_ID", &self.transactional_id),
            ("DELEGATION_TOKEN", &self.delegation_token),
            ("USER", &self.user_principal),
        ];
        let pattern = |resource_type, name: &String| Pattern {
            resource_type,
            name: name.trim().to_owned(),
            pattern_type: self.resource_pattern_type,
        };
        let named = named
            .into_iter()
            .flat_map(|(resource_type, names)| names.iter().map(move |name| pattern(resource_type, name)));
        named.chain(self.cluster.as_ref().map(|_| cluster())).collect()
    }

    fn required(&self) -> Result<Vec<Pattern>, AdminError> {
        let missing = "Name a resource with --topic, --group, --cluster, --transactional-id, --delegation-token or --user-principal";
        Some(self.patterns()).filter(|it| !it.is_empty()).ok_or_else(|| AdminError::Usage(missing.to_owned()))
    }
}

impl EntryArgs {
    fn has_principals(&self) -> bool {
        !self.allow_principal.is_empty() || !self.deny_principal.is_empty()
    }

    fn operations(&self, resource_type: &str) -> Vec<&'static str> {
        if !self.producer && !self.consumer {
            return if self.operation.is_empty() { vec!["ALL"] } else { self.operation.clone() };
        }
        let roles: [(bool, &str, &[&str]); 5] = [
            (self.producer, "TOPIC", &["WRITE", "DESCRIBE", "CREATE"]),
            (self.producer, "TRANSACTIONAL_ID", &["WRITE", "DESCRIBE"]),
            (self.idempotent, "CLUSTER", &["IDEMPOTENT_WRITE"]),
            (self.consumer, "TOPIC", &["READ", "DESCRIBE"]),
            (self.consumer, "GROUP", &["READ"]),
        ];
        roles
            .iter()
            .filter(|(applies, on, _)| *applies && *on == resource_type)
            .flat_map(|role| role.2)
            .copied()
            .collect()
    }

    fn acls_on(&self, pattern: &Pattern) -> Vec<Acl> {
        let (mut acls, any_host) = (Vec::new(), vec!["*".to_owned()]);
        for (permission, principals, hosts) in [
            ("ALLOW", &self.allow_principal, &self.allow_host),
            ("DENY", &self.deny_principal, &self.deny_host),
        ] {
            for principal in principals {
                for host in if hosts.is_empty() { &any_host } else { hosts } {
                    let acl = |operation| Acl {
                        pattern: pattern.clone(),
                        principal: principal.clone(),
                        host: host.clone(),
                        operation,
                        permission,
                    };
                    acls.extend(self.operations(pattern.resource_type).into_iter().map(acl));
                }
            }
        }
        acls
    }

    fn patterns(&self, resources: &PatternArgs) -> Result<Vec<Pattern>, AdminError> {
        Ok(resources.required()?.into_iter().chain(self.idempotent.then(cluster)).collect())
    }

    pub(in crate::cli) fn to_add(&self, resources: &PatternArgs) -> Result<Vec<Acl>, AdminError> {
        if !["LITERAL", "PREFIXED"].contains(&resources.resource_pattern_type) {
            return Err(AdminError::Usage(
                "To add ACLs, --resource-pattern-type must be literal or prefixed".to_owned(),
            ));
        }
        if !self.has_principals() {
            return Err(AdminError::Usage(
                "Name a principal with --allow-principal or --deny-principal".to_owned(),
            ));
        }
        let acls: BTreeSet<_> =
            self.patterns(resources)?.iter().flat_map(|pattern| self.acls_on(pattern)).collect_btree();
        for Acl { pattern: Pattern { resource_type, .. }, operation, .. } in &acls {
            let supported = supported_operations(resource_type);
            if !supported.contains(operation) {
                return Err(AdminError::Usage(format!(
                    "{operation} does not apply to a {resource_type} resource: use one of {}",
                    supported.join(", ")
                )));
            }
        }
        Ok(acls.into_iter().collect())
    }

    /// The existing ACLs that the flags select. Without a principal, these are all ACLs of the resources.
    pub(in crate::cli) async fn to_remove(
        &self,
        client: &AdminClient,
        resources: &PatternArgs,
    ) -> Result<BTreeSet<Acl>, AdminError> {
        let mut acls = acls::list(client, &self.patterns(resources)?).await?;
        let has_operation =
            |operation| self.operation.contains(&"ANY") || self.operation.contains(&operation);
        acls.retain(|acl| {
            if !self.has_principals() {
                return self.operation.is_empty() || has_operation(acl.operation);
            }
            let wanted = self.acls_on(&acl.pattern);
            wanted.contains(acl) || wanted.contains(&Acl { operation: "ANY", ..acl.clone() })
        });
        Ok(acls)
    }
}
