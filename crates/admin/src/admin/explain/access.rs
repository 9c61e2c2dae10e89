//! Which ACL allows or denies an operation. The broker's authorizer decides; this module asks it and puts the result into words.

mod decision;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use super::probe::call_if_supported;
use super::{Explanation, Finding};
use crate::admin::acls::{
    self, OPERATIONS, PATTERN_TYPES, PERMISSIONS, Pattern, RESOURCE_TYPES, supported_operations,
};
use crate::admin::items::has_code;
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::metadata::acls::Acl;
use crate::schema::messages::explain_access::{
    Basis, ExplainAccessRequest, ExplainAccessResponse, NAME_BYTES_MAX,
};
use crate::security::Principal;
use crate::security::acl::{AccessQuery, Operation, Resource, ResourceType};
use crate::security::authorizer::Authorizer;
use crate::security::principal::GROUP_PREFIX;
use crate::types::ErrorCode;

/// Stands for a client whose address no ACL names.
const ANY_OTHER_HOST: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// May a principal carry out an operation on a resource?
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessQuestion {
    principal: Principal,
    operation: Operation,
    kind: ResourceType,
    name: String,
    host: Option<IpAddr>,
}

impl AccessQuestion {
    /// Parses words such as `User:alice`, `Read` and `topic:orders`. An empty host counts as none.
    pub fn parse(
        principal: &str,
        operation: &str,
        resource: &str,
        host: Option<&str>,
    ) -> Result<AccessQuestion, AdminError> {
        if principal.len().max(operation.len()).max(resource.len()) > NAME_BYTES_MAX {
            return Err(AdminError::Usage(format!(
                "A principal or a resource has at most {NAME_BYTES_MAX} bytes"
            )));
        }
        let invalid = |what: &str, text: &str, advice: &str| {
            AdminError::Usage(format!("Invalid {what} {text}: {advice}"))
        };
        let principal = principal.trim();
        if principal.split_once(':').is_none_or(|(kind, name)| kind.is_empty() || name.is_empty()) {
            return Err(invalid("principal", principal, "use TYPE:NAME, as in User:alice"));
        }
        let (kind, name) = resource.split_once(':').unwrap_or((resource, ""));
        let kind = RESOURCE_TYPES
            .parse(kind)
            .ok()
            .and_then(|kind| ResourceType::from_code(RESOURCE_TYPES.code(kind)));
        let named = kind.map(|kind| Resource::of(kind, name));
        let Some(named) = named.filter(|it| !it.name().is_empty() && (name.is_empty() || name == it.name()))
        else {
            let advice = "use topic:NAME, group:NAME, transactional-id:NAME, delegation-token:ID, user:PRINCIPAL or cluster";
            return Err(invalid("resource", resource, advice));
        };
        let supported: Vec<_> =
            supported_operations(named.kind().name()).iter().copied().filter(|it| *it != "ALL").collect();
        let known = OPERATIONS.parse(operation).ok().filter(|it| supported.contains(it));
        let Some(operation) = known.and_then(|it| Operation::from_code(OPERATIONS.code(it))) else {
            let advice =
                format!("for a {} resource, use one of {}", named.kind().name(), supported.join(", "));
            return Err(invalid("operation", operation, &advice));
        };
        let host = host.map(str::trim).filter(|host| !host.is_empty());
        let host =
            host.map(|host| host.parse().map_err(|_| invalid("host", host, "use the client's IP address")));
        Ok(AccessQuestion {
            principal: Principal::new(principal),
            operation,
            kind: named.kind(),
            name: named.name().to_owned(),
            host: host.transpose()?,
        })
    }

    /// Assumes that the principal's token claims these groups, each with or without `Group:`.
    pub fn with_claimed_groups<'a>(
        self,
        groups: impl IntoIterator<Item = &'a str>,
    ) -> Result<AccessQuestion, AdminError> {
        let names = groups.into_iter().map(|it| it.strip_prefix(GROUP_PREFIX).unwrap_or(it));
        let principal = self.principal.clone().with_claimed_groups(names);
        let principal = principal.map_err(|why| AdminError::Usage(format!("Invalid groups: {why}")))?;
        Ok(AccessQuestion { principal, ..self })
    }

    /// The principal's groups as `Group:name`. Those of a token are included if the principal is the client's own.
    pub(crate) async fn groups(&self, client: &AdminClient) -> Result<Vec<String>, AdminError> {
        Ok(decide(client, self).await?.1.groups)
    }

    /// True if the broker reports the principal as one of its `super.users`. Apache Kafka never does.
    pub(crate) async fn is_about_super_user(&self, client: &AdminClient) -> Result<bool, AdminError> {
        Ok(decide(client, self).await?.0 == Basis::SuperUser)
    }

    /// True if the broker allows the access, as it always does without an authorizer.
    pub(crate) async fn is_allowed(&self, client: &AdminClient) -> Result<bool, AdminError> {
        Ok(decide(client, self).await?.0.allows())
    }

    /// True if access decisions are incomplete. Apache Kafka does not reveal `super.users`, so there any user may be allowed anything.
    pub(crate) async fn hides_super_users(client: &AdminClient) -> Result<bool, AdminError> {
        let question = AccessQuestion::parse("User:ANONYMOUS", "Describe", "cluster", None)?;
        Ok(!decide(client, &question).await?.2)
    }

    /// True if the broker reports `allow.everyone.if.no.acl.found=true`. Apache Kafka never does.
    pub(crate) async fn allows_without_acls(client: &AdminClient) -> Result<bool, AdminError> {
        let question = AccessQuestion::parse("User:ANONYMOUS", "Describe", "cluster", None)?;
        Ok(decide(client, &question).await?.1.allows_without_acls)
    }

    fn query(&self) -> AccessQuery<'_> {
        AccessQuery {
            principal: &self.principal,
            address: self.host.unwrap_or(ANY_OTHER_HOST),
            operation: self.operation,
            resource: Resource::of(self.kind, &self.name),
        }
    }

    /// Such as `READ on topic orders`.
    fn action(&self) -> String {
        let resource = match self.kind {
            ResourceType::Cluster => "the cluster".to_owned(),
            kind => format!("{} {}", kind.name().to_lowercase().replace('_', " "), self.name),
        };
        format!("{} on {resource}", self.operation.name())
    }
}

/// Needs Describe on the cluster.
pub async fn explain_access(
    client: &AdminClient,
    question: &AccessQuestion,
) -> Result<Explanation, AdminError> {
    let (basis, response, is_complete) = decide(client, question).await?;
    let mut findings = decision::findings(question, basis, &response);
    // Requests that create topics accept either permission.
    if !basis.allows() && (question.operation, question.kind) == (Operation::Create, ResourceType::Topic) {
        let name = Resource::Cluster.name().to_owned();
        let on_cluster = AccessQuestion { kind: ResourceType::Cluster, name, ..question.clone() };
        let (basis, response, _) = decide(client, &on_cluster).await?;
        if basis.allows() {
            findings = decision::findings(&on_cluster, basis, &response);
            findings[0].evidence.push(format!(
                "{} is denied, but CREATE on the cluster allows creating any topic",
                question.action()
            ));
        }
    }
    if !is_complete {
        findings.push(Finding::incomplete(vec![
            "The broker is Apache Kafka or an older ottla release, so the decision is computed from the ACLs that it lists".to_owned(),
            "It assumes that super.users lacks the principal, and that allow.everyone.if.no.acl.found is false".to_owned(),
        ]));
    }
    let from = question.host.map(|host| format!(" from {host}")).unwrap_or_default();
    Ok(Explanation::new(format!("Access of {}{from}: {}", question.principal, question.action()), findings))
}

/// The flag is false if the broker's own authorizer could not be asked.
async fn decide(
    client: &AdminClient,
    question: &AccessQuestion,
) -> Result<(Basis, ExplainAccessResponse, bool), AdminError> {
    let request = ExplainAccessRequest {
        principal: question.principal.to_string(),
        claimed_groups: question.principal.claimed_group_names().map(str::to_owned).collect(),
        host: question.query().address.to_string(),
        operation: question.operation as i8,
        resource_type: question.kind as i8,
        resource_name: question.name.clone(),
    };
    let (response, is_complete) = match call_if_supported(client, Target::Any, &request).await? {
        Some(response) => (response, true),
        None => (from_listed_acls(client, question).await?, false),
    };
    let is_denied = response.error_code == ErrorCode::ClusterAuthorizationFailed.code();
    KafkaError::check(response.error_code, is_denied.then_some("This needs Describe on the cluster"))?;
    let unknown = || {
        AdminError::Other("The broker's reason is unknown to this release. Upgrade the command".to_owned())
    };
    let basis = Basis::from_code(response.basis).ok_or_else(unknown)?;
    Ok((basis, response, is_complete || basis == Basis::NoAuthorizer))
}

async fn from_listed_acls(
    client: &AdminClient,
    question: &AccessQuestion,
) -> Result<ExplainAccessResponse, AdminError> {
    let pattern =
        Pattern { resource_type: question.kind.name(), name: question.name.clone(), pattern_type: "MATCH" };
    let listed = acls::list(client, &[pattern]).await;
    if has_code(&listed, ErrorCode::SecurityDisabled) {
        return Ok(ExplainAccessResponse { basis: Basis::NoAuthorizer as i8, ..Default::default() });
    }
    let stored = |acl: acls::Acl| Acl {
        resource_type: RESOURCE_TYPES.code(acl.pattern.resource_type),
        resource_name: acl.pattern.name.into(),
        pattern_type: PATTERN_TYPES.code(acl.pattern.pattern_type),
        principal: acl.principal.into(),
        host: acl.host.into(),
        operation: OPERATIONS.code(acl.operation),
        permission_type: PERMISSIONS.code(acl.permission),
    };
    let acls: Vec<_> = listed?.into_iter().map(stored).map(Arc::new).collect();
    // Such a broker knows no groups.
    let principal = Principal::new(Arc::clone(question.principal.text()));
    Authorizer::explain_with(&acls, &AccessQuery { principal: &principal, ..question.query() })
        .ok_or_else(|| ErrorCode::BrokerNotAvailable.into())
}

#[cfg(test)]
#[path = "access_test.rs"]
mod tests;
