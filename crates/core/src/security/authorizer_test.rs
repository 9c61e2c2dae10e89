#![allow(clippy::unwrap_used)]

use uuid::Uuid;

use super::*;
use crate::config::Props;
use crate::metadata::MetadataDelta;
use crate::metadata::user_groups::{membership_record, user_resource};
use crate::schema::messages::explain_access::{Basis, Relation};
use crate::schema::metadata::{AccessControlEntryRecord, MetadataRecord, RemoveAccessControlEntryRecord};
use crate::security::acl::Operation::{
    All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use crate::security::acl::Permission::{Allow, Deny};
use crate::security::acl::{AccessQuery, PatternType, Permission};
use crate::types::Rng;

fn configured(settings: &[(&str, &str)]) -> Result<Option<Arc<Authorizer>>, SecurityConfigError> {
    let settings = [(CLASS_KEY, STANDARD_AUTHORIZER)].iter().chain(settings);
    let file: Props = settings.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Authorizer::from_config(&Layers::new(file), AuditLog::default())
}

/// A topic ACL. A name that ends with `~` is a prefix.
fn acl(
    permission: Permission,
    principal: &str,
    host: &str,
    operation: Operation,
    name: &str,
) -> AccessControlEntryRecord {
    let pattern = if name.ends_with('~') { PatternType::Prefixed } else { PatternType::Literal };
    AccessControlEntryRecord {
        id: Uuid::nil(),
        resource_type: ResourceType::Topic as i8,
        resource_name: name.trim_end_matches('~').to_owned(),
        pattern_type: pattern as i8,
        principal: principal.to_owned(),
        host: host.to_owned(),
        operation: operation as i8,
        permission_type: permission as i8,
    }
}

fn apply(image: &mut MetadataImage, record: &MetadataRecord) {
    image.apply(record, &mut MetadataDelta::default()).unwrap();
}

fn image_of(acls: &[AccessControlEntryRecord]) -> MetadataImage {
    let mut image = MetadataImage::empty();
    for (number, acl) in (1..).zip(acls) {
        let id = if acl.id.is_nil() { Uuid::from_u128(number) } else { acl.id };
        apply(
            &mut image,
            &MetadataRecord::AccessControlEntry(AccessControlEntryRecord { id, ..acl.clone() }),
        );
    }
    image
}

fn loaded(settings: &[(&str, &str)], acls: &[AccessControlEntryRecord]) -> Arc<Authorizer> {
    let authorizer = configured(settings).unwrap().unwrap();
    authorizer.update(&image_of(acls));
    authorizer.set_loaded();
    authorizer
}

fn context<'a>(principal: &'a Principal, address: &str) -> AuthorizationContext<'a> {
    AuthorizationContext {
        principal,
        address: address.parse().unwrap(),
        api_key: 3,
        listener: "CLIENT",
        client_id: "",
    }
}

fn may(authorizer: &Authorizer, user: &str, operation: Operation, topic: &str) -> bool {
    authorizer.authorize(
        context(&Principal::user(user), "::1"),
        operation,
        Resource::Topic(topic),
        Purpose::Enforce,
    )
}

#[test]
fn invalid_settings_are_rejected_by_name() {
    assert!(configured(&[(CLASS_KEY, " ")]).unwrap().is_none());
    for (key, value, named) in [
        (CLASS_KEY, "com.example.RangerAuthorizer", "com.example.RangerAuthorizer"),
        (SUPER_USERS_KEY, "User:admin;bob", "bob"),
        (ALLOW_EVERYONE_KEY, "yes", "true or false"),
    ] {
        let error = configured(&[(key, value)]).err().unwrap();
        assert!(error.key == key && error.why.contains(named), "{error}");
    }
}

#[test]
fn only_super_users_are_allowed_before_the_acls_are_loaded_and_no_deny_applies_to_them() {
    let settings = [(SUPER_USERS_KEY, "User:root ; User:CN=a,O=b;"), (ALLOW_EVERYONE_KEY, "TRUE")];
    let authorizer = configured(&settings).unwrap().unwrap();
    authorizer.update(&image_of(&[acl(Deny, "User:*", "*", All, "closed")]));
    let may_write_any =
        || authorizer.authorize_any(context(&Principal::user("alice"), "::1"), Write, ResourceType::Topic);
    assert!(may(&authorizer, "CN=a,O=b", Read, "closed"));
    assert!(!may(&authorizer, "alice", Read, "open") && !may_write_any());
    authorizer.set_loaded();
    assert!(may(&authorizer, "root", Read, "closed"));
    assert!(may(&authorizer, "alice", Read, "open") && may_write_any());
}

#[test]
fn an_acl_for_any_principal_closes_a_resource_that_is_open_by_default() {
    let open = [(ALLOW_EVERYONE_KEY, "true")];
    let authorizer = loaded(&open, &[acl(Allow, "User:bob", "a.host.name", Write, "orders~")]);
    assert!(!may(&authorizer, "alice", Read, "orders-eu"));
    assert!(may(&authorizer, "alice", Read, "order"));
    assert!(!may(&loaded(&open, &[acl(Deny, "User:bob", "*", Write, "*")]), "alice", Read, "order"));
}

#[test]
fn only_an_allow_implies_operations() {
    for (granted, implied) in [Read, Write, Delete, Alter]
        .map(|granted| (granted, Describe))
        .into_iter()
        .chain([(AlterConfigs, DescribeConfigs)])
    {
        let allow = |operation| acl(Allow, "User:alice", "*", operation, "t");
        let deny = |operation| acl(Deny, "User:alice", "*", operation, "t");
        assert!(may(&loaded(&[], &[allow(granted), deny(granted)]), "alice", implied, "t"));
        assert!(may(&loaded(&[], &[allow(granted), deny(implied)]), "alice", granted, "t"));
        assert!(!may(&loaded(&[], &[allow(granted), deny(implied)]), "alice", implied, "t"));
        assert!(!may(&loaded(&[], &[allow(Create)]), "alice", implied, "t"));
    }
}

#[test]
fn writing_any_topic_needs_an_allow_that_no_deny_covers() {
    for (allowed, denied, expected) in [
        ("orders", "other", true),
        ("orders", "orders", false),
        ("orders", "ord~", false),
        ("ord~", "ord", true),
        ("ord~", "orders~", true),
        ("ord~", "ord~", false),
        ("ord~", "*", false),
        ("*", "h~", true),
        ("*", "*", false),
    ] {
        let acls = [acl(Allow, "User:alice", "*", Write, allowed), acl(Deny, "User:*", "::/0", All, denied)];
        let alice = Principal::user("alice");
        let found = loaded(&[], &acls).authorize_any(context(&alice, "::1"), Write, ResourceType::Topic);
        assert_eq!(found, expected, "ALLOW {allowed}, DENY {denied}");
    }
}

/// Each host with the addresses of [`ADDRESSES`] that it matches.
const HOSTS: [(&str, [bool; 3]); 7] = [
    ("*", [true, true, true]),
    ("*", [true, true, true]),
    ("10.0.0.1", [true, false, false]),
    ("10.0.0.0/8", [true, true, false]),
    ("10.0.0.128/25", [false, true, false]),
    ("0:0:0:0:0:0:0:1", [false, false, true]),
    ("localhost", [false, false, false]),
];
const ADDRESSES: [&str; 3] = ["10.0.0.1", "10.0.0.200", "::1"];

/// Scans every ACL.
fn naive_decision(
    acls: &[AccessControlEntryRecord],
    is_open: bool,
    (principal, address): (&str, usize),
    operation: Operation,
    resource: Resource<'_>,
) -> bool {
    let of_resource = acls.iter().filter(|acl| {
        acl.resource_type == resource.kind() as i8
            && match PatternType::from_code(acl.pattern_type).unwrap() {
                PatternType::Literal => acl.resource_name == "*" || acl.resource_name == resource.name(),
                PatternType::Prefixed => resource.name().starts_with(&acl.resource_name),
            }
    });
    let has = |permission: Permission, operations: &[Operation]| {
        of_resource.clone().any(|acl| {
            acl.permission_type == permission as i8
                && (acl.principal == principal || acl.principal == "User:*")
                && HOSTS.iter().any(|(host, matched)| *host == acl.host && matched[address])
                && operations.iter().any(|operation| *operation as i8 == acl.operation)
        })
    };
    let implying = if operation == Describe { &[Read, Write][..] } else { &[] };
    !has(Deny, &[operation, All])
        && (has(Allow, &[operation, All])
            || has(Allow, implying)
            || (is_open && of_resource.clone().count() == 0))
}

/// The explanation has the same decision, and the ACLs that it calls matching justify that decision.
fn check_explanation(
    authorizer: &Authorizer,
    context: AuthorizationContext<'_>,
    operation: Operation,
    resource: Resource<'_>,
    is_allowed: bool,
) {
    let query = AccessQuery { principal: context.principal, address: context.address, operation, resource };
    let explained = authorizer.explain(&query).unwrap();
    let basis = Basis::from_code(explained.basis).unwrap();
    assert_eq!(basis.allows(), is_allowed, "{query:?}");
    let permissions =
        |relation| explained.acls.iter().filter(move |it| it.is(relation)).map(|it| it.permission_type);
    let expected = match basis {
        Basis::DenyAcl => Some(Deny as i8),
        Basis::AllowAcl => Some(Allow as i8),
        _ => None,
    };
    assert_eq!(permissions(Relation::Decides).next(), expected, "{query:?}");
    let acls = authorizer.indexed.lock();
    let matching =
        acls.iter().filter(|(_, acl)| query.relation(acl, &BTreeSet::new()) == Some(Relation::AlsoMatches));
    assert_eq!(matching.map(|(_, acl)| acl.permission_type).min(), expected, "{query:?}");
}

/// CVE-2024-27309: removing one ACL of several hid the others.
#[test]
fn decisions_equal_those_of_a_list_after_random_changes() {
    fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
        items[rng.below(items.len() as u64) as usize]
    }
    const NAMES: [&str; 9] = ["a", "ab", "abc", "abd", "abcd", "b", "ba", "*", "é"];
    const PRINCIPALS: [&str; 4] = ["User:a", "User:ab", "Group:a", "User:*"];
    const KINDS: [ResourceType; 3] = [ResourceType::Topic, ResourceType::Topic, ResourceType::Group];
    let mut outcomes = [0; 2];
    for seed in 0..24 {
        let rng = &mut Rng::new(seed);
        let is_open = rng.chance(2);
        let settings = [(ALLOW_EVERYONE_KEY, if is_open { "true" } else { "false" })];
        let (mut acls, mut image) = (Vec::<AccessControlEntryRecord>::new(), MetadataImage::empty());
        let mut authorizer = loaded(&settings, &[]);
        for step in 0..150 {
            if rng.below(4 + 4 * seed) < acls.len() as u64 {
                let id = acls.swap_remove(rng.below(acls.len() as u64) as usize).id;
                apply(
                    &mut image,
                    &MetadataRecord::RemoveAccessControlEntry(RemoveAccessControlEntryRecord { id }),
                );
            } else {
                let name = format!("{}{}", pick(rng, &NAMES), pick(rng, &["", "~"]));
                let (permission, operation) =
                    (pick(rng, &[Allow, Allow, Deny]), pick(rng, &[All, Read, Write, Describe]));
                let mut new = acl(permission, pick(rng, &PRINCIPALS), pick(rng, &HOSTS).0, operation, &name);
                // A record with an id that is in use replaces that ACL.
                let replaced = if rng.chance(10) { acls.pop() } else { None };
                new.id = replaced.map_or_else(|| rng.uuid(), |old| old.id);
                new.resource_type = pick(rng, &KINDS) as i8;
                apply(&mut image, &MetadataRecord::AccessControlEntry(new.clone()));
                acls.push(new);
            }
            match rng.below(20) {
                // A snapshot shares nothing with the image before it.
                0 => image = image_of(&acls),
                1 => authorizer = loaded(&settings, &acls),
                // Several records arrive in one batch.
                2..8 => continue,
                _ => {}
            }
            authorizer.update(&image);
            for _ in 0..6 {
                let (name, address) = (pick(rng, &PRINCIPALS), pick(rng, &[0, 1, 2]));
                let (principal, kind) = (Principal::new(name), pick(rng, &KINDS));
                let context = context(&principal, ADDRESSES[address]);
                let naive = |operation, resource: &str| {
                    naive_decision(&acls, is_open, (name, address), operation, Resource::of(kind, resource))
                };
                let (operation, resource) = (pick(rng, &[Read, Write, Describe]), pick(rng, &NAMES));
                let found =
                    authorizer.authorize(context, operation, Resource::of(kind, resource), Purpose::Filter);
                assert_eq!(found, naive(operation, resource), "seed {seed}, step {step}");
                outcomes[usize::from(found)] += 1;
                check_explanation(&authorizer, context, operation, Resource::of(kind, resource), found);
                // No ACL names a resource with a z, so these names stand for all that share their prefix.
                let mut names = NAMES.iter().flat_map(|name| [(*name).to_owned(), format!("{name}z")]);
                let expected = naive(Write, "z") || names.any(|name| naive(Write, &name));
                assert_eq!(
                    authorizer.authorize_any(context, Write, kind),
                    expected,
                    "seed {seed}, step {step}"
                );
            }
        }
    }
    assert!(outcomes.iter().all(|count| *count > 1000), "{outcomes:?}");
}

fn list(image: &mut MetadataImage, user: &str, group: &str, is_member: bool) {
    apply(image, &membership_record(&user_resource(user), group, is_member));
}

#[test]
fn a_denial_for_the_user_or_any_of_its_claimed_or_listed_groups_wins() {
    let mut image = image_of(&[
        acl(Allow, "Group:dev", "*", Write, "dev.~"),
        acl(Deny, "Group:guests", "*", All, "dev.secret"),
        acl(Deny, "User:carol", "*", Write, "dev.~"),
        acl(Allow, "User:dave", "*", Write, "dev.secret"),
    ]);
    list(&mut image, "bob", "Group:dev", true);
    list(&mut image, "dave", "Group:guests", true);
    let authorizer = loaded(&[], &[]);
    authorizer.update(&image);
    let may_write = |user: &str, claimed: &[&str]| {
        let principal = Principal::user(user).with_claimed_groups(claimed.iter().copied()).unwrap();
        let context = context(&principal, "::1");
        let may = |topic| authorizer.authorize(context, Write, Resource::Topic(topic), Purpose::Enforce);
        (may("dev.a"), may("dev.secret"), authorizer.authorize_any(context, Write, ResourceType::Topic))
    };
    assert_eq!(may_write("alice", &["dev"]), (true, true, true));
    assert_eq!(may_write("alice", &["Dev", "dev,guests"]), (false, false, false));
    assert_eq!(may_write("dev", &[]), (false, false, false));
    assert_eq!(may_write("bob", &[]), (true, true, true));
    assert_eq!(may_write("bob", &["guests"]), (true, false, true));
    assert_eq!(may_write("carol", &["dev"]), (false, false, false));
    assert_eq!(may_write("dave", &[]), (false, false, false));
    list(&mut image, "bob", "Group:dev", false);
    authorizer.update(&image);
    assert_eq!(may_write("bob", &[]), (false, false, false));
}

#[test]
fn a_list_makes_a_super_user_only_once_it_is_loaded_and_the_explanation_names_the_group() {
    let authorizer = configured(&[(SUPER_USERS_KEY, "Group:ops")]).unwrap().unwrap();
    let mut image = image_of(&[acl(Deny, "User:*", "*", All, "*")]);
    list(&mut image, "bob", "Group:ops", true);
    authorizer.update(&image);
    let claimed = Principal::user("alice").with_claimed_groups(["ops"]).unwrap();
    assert!(authorizer.authorize(context(&claimed, "::1"), Read, Resource::Cluster, Purpose::Enforce));
    assert!(!may(&authorizer, "bob", Read, "t"));
    authorizer.set_loaded();
    assert!(may(&authorizer, "bob", Read, "t") && !may(&authorizer, "ops", Read, "t"));
    let (principal, address) = (&Principal::user("bob"), "::1".parse().unwrap());
    let explained = authorizer.explain(&AccessQuery {
        principal,
        address,
        operation: Read,
        resource: Resource::Topic("t"),
    });
    assert_eq!(explained.unwrap().super_group, "Group:ops");
}
