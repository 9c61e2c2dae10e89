#![allow(clippy::unwrap_used)]

use super::*;
use crate::security::acl::Permission::{self, Allow, Deny};

fn acl(permission: Permission, host: &str, operation: Operation) -> Arc<Acl> {
    Arc::new(Acl {
        resource_type: ResourceType::Group as i8,
        resource_name: "a b".into(),
        pattern_type: PATTERN_TYPES.code("PREFIXED"),
        principal: "User:*".into(),
        host: host.into(),
        operation: operation as i8,
        permission_type: permission as i8,
    })
}

fn findings(acls: &[Arc<Acl>], host: Option<&str>) -> Vec<Finding> {
    let question = AccessQuestion::parse("User:alice", "describe", "group:a b:c", host).unwrap();
    let response = Authorizer::explain_with(acls, &question.query()).unwrap();
    decision::findings(&question, Basis::from_code(response.basis).unwrap(), &response)
}

#[test]
fn a_malformed_question_names_its_wrong_part() {
    let long = format!("group:{}", "x".repeat(NAME_BYTES_MAX));
    for (principal, operation, resource, host, expected) in [
        ("alice", "Read", "topic:t", "", "Invalid principal alice"),
        ("User:", "Read", "topic:t", "", "Invalid principal"),
        ("User:a", "Read", "orders", "", "Invalid resource orders"),
        ("User:a", "Read", "topic:", "", "Invalid resource"),
        ("User:a", "Read", "any:t", "", "Invalid resource"),
        ("User:a", "Alter", "cluster:other", "", "Invalid resource"),
        ("User:a", "All", "topic:t", "", "Invalid operation All"),
        ("User:a", "Write", "group:g", "", "for a GROUP resource, use one of READ,"),
        ("User:a", "Read", "topic:t", "localhost", "Invalid host localhost"),
        ("User:a", "Read", &long, "", "at most 32767 bytes"),
    ] {
        let error = AccessQuestion::parse(principal, operation, resource, Some(host)).unwrap_err();
        assert!(matches!(&error, AdminError::Usage(why) if why.contains(expected)), "{error}");
    }
    let cluster = |resource| AccessQuestion::parse("User:a", "cluster-action", resource, None).unwrap();
    assert_eq!(cluster("cluster"), cluster("Cluster:kafka-cluster"));
}

#[test]
fn the_evidence_says_how_a_wider_acl_matches() {
    let [allowed] = &findings(&[acl(Allow, "10.0.0.0/8", Operation::Read)], Some("10.1.2.3"))[..] else {
        panic!()
    };
    assert_eq!(
        allowed.evidence,
        [
            "Deciding ACL: ALLOW User:* from host 10.0.0.0/8 to READ on Group:PREFIXED:a b",
            "The name starts with the prefix a b",
            "The wildcard User:* matches every principal",
            "READ implies DESCRIBE",
            "10.1.2.3 is in the range 10.0.0.0/8",
        ]
    );
}

#[test]
fn every_matching_deny_must_go_and_an_allow_must_exist() {
    let mut acls = vec![acl(Deny, "*", Operation::All), acl(Deny, "*", Operation::Describe)];
    let commands = |acls: &[Arc<Acl>]| {
        let next_step = findings(acls, None).remove(0).next_step;
        ["`ottla acls remove --deny-principal 'User:*'", "`ottla acls add"]
            .map(|command| next_step.matches(command).count())
    };
    assert_eq!(commands(&acls), [2, 1]);
    acls.push(acl(Allow, "*", Operation::Read));
    assert_eq!(commands(&acls), [2, 0]);
}

#[test]
fn many_allows_do_not_hide_a_deny_for_one_host() {
    let mut acls: Vec<_> =
        (1..50).map(|host| acl(Allow, &format!("10.0.0.{host}"), Operation::Read)).collect();
    acls.extend([acl(Allow, "*", Operation::Read), acl(Deny, "10.0.0.99", Operation::All)]);
    let codes = |host| findings(&acls, host).iter().map(|it| it.code).collect::<Vec<_>>();
    assert_eq!(codes(None), ["ALLOWED_BY_ACL", "HOST_DEPENDENT"]);
    assert_eq!(codes(Some("10.0.0.99")), ["DENIED_BY_ACL"]);
}
