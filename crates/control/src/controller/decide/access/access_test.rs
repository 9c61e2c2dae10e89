//! Decisions about ACLs, quotas, SCRAM credentials and tokens, applied to an image.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::acl_filter::{ANY, AclFilter, MATCH};
use super::quotas::QuotaAlteration;
use super::scram::{ScramAlteration, ScramUpsertion};
use super::tokens::NewToken;
use super::*;
use crate::config::Props;
use crate::metadata::MetadataDelta;
use crate::metadata::acls::Acl;
use crate::metadata::quotas::QuotaEntity;
use crate::metadata::scram::{SHA_256, SHA_512};
use crate::metadata::test_image::image_of;
use crate::metadata::versions::{CIDR_ACLS, DELEGATION_TOKENS, METADATA_VERSION_MAX, SCRAM_CREDENTIALS};
use crate::schema::messages::user_groups::MembershipChange;
use crate::schema::metadata::FeatureLevelRecord;
use crate::security::acl::{Operation, PatternType, Permission, ResourceType};
use crate::types::ErrorCode::{
    DelegationTokenExpired, DelegationTokenNotFound, DelegationTokenOwnerMismatch, DuplicateResource,
    InvalidRequest, PolicyViolation, ResourceNotFound, UnacceptableCredential, UnsupportedSaslMechanism,
    UnsupportedVersion,
};

const OK: ErrorCode = ErrorCode::None;
const LITERAL: i8 = PatternType::Literal as i8;
const PREFIXED: i8 = PatternType::Prefixed as i8;
const DAY: Ms = 86_400_000;

struct Controller {
    image: MetadataImage,
    rng: Rng,
    now_ms: Ms,
    /// The number of records of the last decision.
    written: usize,
    has_old_node: bool,
}

impl Controller {
    fn new() -> Controller {
        Controller::at(METADATA_VERSION_MAX)
    }

    fn at(feature_level: i16) -> Controller {
        let image = image_of(&[FeatureLevelRecord { name: "metadata.version".into(), feature_level }.into()]);
        Controller { image, rng: Rng::new(1), now_ms: 0, written: 0, has_old_node: false }
    }

    fn run<T>(
        &mut self,
        decide: impl FnOnce(&mut AccessFacts<'_>) -> Result<AccessDecision<T>, ApiError>,
    ) -> Result<T, ErrorCode> {
        let (layers, entropy) = (Layers::new(Props::default()), self.rng.uuid().into_bytes());
        let mut facts = AccessFacts {
            image: &self.image,
            layers: &layers,
            now_ms: self.now_ms,
            rng: &mut self.rng,
            entropy,
            groups_unsupported: self.has_old_node.then(|| ErrorCode::UnsupportedVersion.into()),
        };
        let mut decision = decide(&mut facts).map_err(|error| error.code)?;
        decision.records = user_groups::with_level(&self.image, decision.records);
        self.written = decision.records.len();
        for record in &decision.records {
            self.image.apply(record, &mut MetadataDelta::default()).unwrap();
        }
        Ok(decision.reply)
    }

    fn create_acls(&mut self, new: &[Acl]) -> Vec<ErrorCode> {
        codes(self.run(|facts| acls::create(facts, new)).unwrap().iter())
    }

    fn alter_quotas(&mut self, alterations: &[QuotaAlteration]) -> Vec<ErrorCode> {
        codes(self.run(|facts| quotas::alter(facts, alterations, false)).unwrap().values())
    }

    fn alter_scram(&mut self, alterations: &[ScramAlteration]) -> Vec<ErrorCode> {
        codes(self.run(|facts| scram::alter(facts, alterations)).unwrap().values())
    }

    fn create_token(&mut self, max_lifetime_ms: Ms) -> String {
        self.run(|facts| tokens::create(facts, new_token(max_lifetime_ms))).unwrap().0
    }
}

fn codes<'a>(results: impl Iterator<Item = &'a Result<(), ApiError>>) -> Vec<ErrorCode> {
    results.map(|result| result.as_ref().err().map_or(ErrorCode::None, |error| error.code)).collect()
}

fn acl(name: &str, pattern_type: i8) -> Acl {
    Acl {
        resource_type: ResourceType::Topic as i8,
        resource_name: name.into(),
        pattern_type,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: Operation::Read as i8,
        permission_type: Permission::Allow as i8,
    }
}

fn filter(name: Option<&str>, pattern_type: i8) -> AclFilter {
    AclFilter {
        resource_type: ResourceType::Topic as i8,
        resource_name: name.map(str::to_owned),
        pattern_type,
        principal: None,
        host: None,
        operation: ANY,
        permission_type: ANY,
    }
}

#[test]
fn an_acl_is_stored_once_and_an_invalid_one_fails_alone() {
    let (mut controller, valid) = (Controller::new(), || acl("orders", LITERAL));
    assert_eq!(controller.create_acls(&[valid(), valid()]), [OK, OK]);
    assert_eq!(controller.written, 1);
    for invalid in [
        acl("", LITERAL),
        acl("orders", MATCH),
        acl(&"x".repeat(STRING_BYTES_MAX + 1), LITERAL),
        Acl { resource_type: ANY, ..valid() },
        Acl { resource_type: ResourceType::Cluster as i8, ..valid() },
        Acl { operation: 99, ..valid() },
        Acl { permission_type: ANY, ..valid() },
        Acl { principal: "alice".into(), ..valid() },
        Acl { host: "".into(), ..valid() },
        Acl { host: "10.0.0.0/33".into(), ..valid() },
    ] {
        assert_eq!(controller.create_acls(&[invalid, valid()]), [InvalidRequest, OK]);
        assert_eq!(controller.written, 0);
    }
}

#[test]
fn filters_select_by_pattern_type_as_in_kafka() {
    let mut controller = Controller::new();
    let group = Acl { resource_type: ResourceType::Group as i8, ..acl("orders", LITERAL) };
    let literals = ["*", "ord", "orders", "orders2"].map(|name| acl(name, LITERAL));
    let prefixes = ["*", "ord", "orders", "orders2"].map(|name| acl(name, PREFIXED));
    controller.create_acls(&[&literals[..], &prefixes, &[group]].concat());
    let select = |filter: AclFilter| -> Vec<String> {
        let matching = filter.candidates(controller.image.acls()).filter(|(acl, _)| filter.matches(acl));
        let suffix = |acl: &Acl| if acl.pattern_type == PREFIXED { ".." } else { "" };
        matching.map(|(acl, _)| format!("{}{}", acl.resource_name, suffix(acl))).collect()
    };
    assert_eq!(select(filter(Some("orders"), LITERAL)), ["orders"]);
    assert_eq!(select(filter(Some("orders"), PREFIXED)), ["orders.."]);
    assert_eq!(select(filter(Some("orders"), ANY)), ["orders", "orders.."]);
    assert_eq!(select(filter(Some("orders"), MATCH)), ["*", "ord..", "orders", "orders.."]);
    assert_eq!(select(filter(None, MATCH)).len(), 8);
    assert_eq!(select(AclFilter { resource_type: ANY, ..filter(Some("orders"), LITERAL) }).len(), 2);
    for narrower in [
        AclFilter { principal: Some("User:*".into()), ..filter(None, ANY) },
        AclFilter { host: Some("10.0.0.1".into()), ..filter(None, ANY) },
        AclFilter { operation: Operation::All as i8, ..filter(None, ANY) },
        AclFilter { permission_type: Permission::Deny as i8, ..filter(None, ANY) },
    ] {
        assert_eq!(select(narrower), [""; 0]);
    }
}

#[test]
fn overlapping_filters_each_report_an_acl_that_is_deleted_once() {
    let mut controller = Controller::new();
    controller.create_acls(&[acl("a", LITERAL), acl("a", PREFIXED), acl("b", LITERAL)]);
    let filters = [filter(Some("a"), ANY), filter(Some("ab"), MATCH), filter(None, 0)];
    let results = controller.run(|facts| acls::delete(facts, &filters)).unwrap();
    let counts: Vec<_> = results.into_iter().map(|r| r.map(|acls| acls.len()).map_err(|e| e.code)).collect();
    assert_eq!(counts, [Ok(2), Ok(1), Err(InvalidRequest)]);
    assert_eq!(controller.written, 2);
    // The index forgot the deleted ACL, so it can be created again.
    controller.create_acls(&[acl("a", LITERAL), acl("b", LITERAL)]);
    assert_eq!(controller.written, 1);
}

#[test]
fn an_oversized_acl_request_changes_nothing() {
    let mut controller = Controller::new();
    let many: Vec<Acl> = (0..=RECORDS_PER_COMMAND_MAX).map(|n| acl(&format!("t{n}"), LITERAL)).collect();
    assert_eq!(controller.run(|facts| acls::create(facts, &many)).err(), Some(PolicyViolation));
    controller.create_acls(&many[1..]);
    let repeated = vec![filter(None, ANY); 20];
    assert_eq!(controller.run(|facts| acls::delete(facts, &repeated)).err(), Some(InvalidRequest));
    controller.create_acls(&many[..1]);
    assert_eq!(controller.run(|facts| acls::delete(facts, &repeated[..1])).err(), Some(InvalidRequest));
    assert_eq!(controller.image.acls().iter().count(), many.len());
}

fn entity(parts: &[(&str, Option<&str>)]) -> QuotaEntity {
    parts.iter().map(|(kind, name)| (Arc::from(*kind), name.map(Arc::from))).collect()
}

fn quota(parts: &[(&str, Option<&str>)], ops: &[(&str, Option<f64>)]) -> QuotaAlteration {
    let ops = ops.iter().map(|(key, value)| ((*key).to_owned(), *value)).collect();
    QuotaAlteration { entity: entity(parts), ops }
}

#[test]
fn quotas_are_set_validated_and_removed() {
    let (mut controller, parts) = (Controller::new(), [("client-id", None), ("user", Some("alice"))]);
    let set = [quota(&parts, &[("producer_byte_rate", Some(1024.0)), ("request_percentage", Some(12.5))])];
    assert!(controller.run(|facts| quotas::alter(facts, &set, true)).unwrap()[&entity(&parts)].is_ok());
    assert_eq!(controller.written, 0);
    assert_eq!((controller.alter_quotas(&set), controller.written), (vec![OK], 2));
    assert_eq!((controller.alter_quotas(&set), controller.written), (vec![OK], 0));
    assert_eq!(controller.image.quotas().get(&entity(&parts)).unwrap()["request_percentage"], 12.5);
    let keys = ["producer_byte_rate", "consumer_byte_rate", "request_percentage"];
    assert_eq!(controller.alter_quotas(&[quota(&parts, &keys.map(|key| (key, None)))]), [OK]);
    assert_eq!((controller.written, controller.image.quotas().iter().count()), (2, 0));
}

#[test]
fn an_invalid_quota_leaves_its_whole_entity_unchanged() {
    let (user, ip) = ([("user", Some("alice"))], [("ip", Some("::1"))]);
    let (rate, connections) = (("producer_byte_rate", Some(1.0)), ("connection_creation_rate", Some(1.0)));
    let mut controller = Controller::new();
    for invalid in [
        quota(&[], &[rate]),
        quota(&[("group", Some("g"))], &[rate]),
        quota(&[("user", Some(""))], &[rate]),
        quota(&[("user", None), ("user", Some("a"))], &[rate]),
        quota(&[("ip", None), ("user", None)], &[connections]),
        quota(&[("ip", Some("example.invalid"))], &[connections]),
        quota(&ip, &[rate]),
        quota(&ip, &[("connection_creation_rate", Some(3e9))]),
        quota(&user, &[rate, connections]),
        quota(&user, &[rate, rate]),
        quota(&user, &[rate, ("consumer_byte_rate", Some(1.5))]),
        quota(&user, &[rate, ("request_percentage", Some(0.0))]),
        quota(&user, &[rate, ("request_percentage", Some(f64::NAN))]),
    ] {
        assert_eq!((controller.alter_quotas(&[invalid]), controller.written), (vec![InvalidRequest], 0));
    }
    let twice = [quota(&user, &[rate]), quota(&ip, &[connections]), quota(&user, &[rate])];
    assert_eq!((controller.alter_quotas(&twice), controller.written), (vec![OK, InvalidRequest], 1));
}

fn upsertion(user: &str, mechanism: i8, iterations: i32, salted_password: &[u8]) -> ScramAlteration {
    let (salt, salted_password) = (Bytes::from_static(b"salt"), Bytes::copy_from_slice(salted_password));
    let upsertion = Some(ScramUpsertion { iterations, salt, salted_password });
    ScramAlteration { user: user.to_owned(), mechanism, upsertion }
}

fn deletion(user: &str, mechanism: i8) -> ScramAlteration {
    ScramAlteration { user: user.to_owned(), mechanism, upsertion: None }
}

/// The password and the salt are those of the example in RFC 7677.
#[test]
fn scram_keys_are_derived_from_the_salted_password() {
    let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let salted = pbkdf2::pbkdf2_hmac_array::<sha2::Sha256, 32>(b"pencil", &salt, 4096);
    let mut controller = Controller::new();
    assert_eq!(controller.alter_scram(&[upsertion("user", SHA_256, 4096, &salted)]), [OK]);
    let stored = controller.image.scram().get("user", SHA_256).unwrap();
    assert_eq!(STANDARD.encode(&stored.stored_key), "WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=");
    assert_eq!(STANDARD.encode(&stored.server_key), "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=");
}

#[test]
fn scram_alterations_fail_per_user() {
    let mut controller = Controller::new();
    let alterations = [
        deletion("a", SHA_256),
        upsertion("", SHA_256, 4096, b"p"),
        upsertion("b", 3, 4096, b"p"),
        upsertion("c", SHA_256, 4095, b"p"),
        upsertion("d", SHA_256, 16385, b"p"),
        upsertion("e", SHA_256, 4096, b""),
        upsertion("f", SHA_256, 4096, &[0; 1025]),
        upsertion("g", SHA_256, 4096, b"p"),
        upsertion("g", SHA_512, 4096, b"p"),
        upsertion("h", SHA_512, 16384, b"p"),
    ];
    let bad = UnacceptableCredential;
    let expected =
        [bad, ResourceNotFound, UnsupportedSaslMechanism, bad, bad, bad, bad, DuplicateResource, OK];
    assert_eq!((controller.alter_scram(&alterations), controller.written), (expected.to_vec(), 1));
    assert_eq!(controller.alter_scram(&[deletion("h", SHA_256)]), [ResourceNotFound]);
    assert_eq!(controller.alter_scram(&[deletion("h", SHA_512)]), [OK]);
    assert_eq!(controller.image.scram().iter().count(), 0);
}

fn new_token(max_lifetime_ms: Ms) -> NewToken {
    let (owner, requester) = ("User:owner".into(), "User:requester".into());
    NewToken { owner, requester, renewers: vec!["User:renewer".into()], max_lifetime_ms, groups: Vec::new() }
}

#[test]
fn token_lifetimes_are_capped_by_the_configuration() {
    let mut controller = Controller::new();
    for (requested, expires, max) in [(-1, DAY, 7 * DAY), (i64::MAX, DAY, 7 * DAY), (1000, 1000, 1000)] {
        let (_, token) = controller.run(|facts| tokens::create(facts, new_token(requested))).unwrap();
        assert_eq!((token.expires, token.max_timestamp), (expires, max));
    }
    let id = controller.create_token(2 * DAY);
    assert_eq!(controller.run(|facts| tokens::renew(facts, &id, "User:owner", 500)), Ok(500));
    assert_eq!(controller.run(|facts| tokens::renew(facts, &id, "User:renewer", i64::MAX)), Ok(DAY));
    assert_eq!(controller.run(|facts| tokens::expire(facts, &id, "User:owner", i64::MAX)), Ok(2 * DAY));
    controller.now_ms = DAY + DAY / 2;
    assert_eq!(controller.run(|facts| tokens::renew(facts, &id, "User:owner", -1)), Ok(2 * DAY));
}

#[test]
fn only_owners_and_renewers_change_a_token_and_never_revive_it() {
    let mut controller = Controller::new();
    let id = controller.create_token(-1);
    for decide in [tokens::renew, tokens::expire] {
        controller.now_ms = 0;
        assert_eq!(
            controller.run(|facts| decide(facts, "other", "User:owner", 1)),
            Err(DelegationTokenNotFound)
        );
        assert_eq!(
            controller.run(|facts| decide(facts, &id, "User:requester", 1)),
            Err(DelegationTokenOwnerMismatch)
        );
        controller.now_ms = DAY + 1;
        assert_eq!(controller.run(|facts| decide(facts, &id, "User:owner", 1)), Err(DelegationTokenExpired));
    }
    assert_eq!(controller.run(|facts| tokens::expire(facts, &id, "User:renewer", -1)), Ok(DAY + 1));
    assert!(controller.image.tokens().get(&id).is_none());
}

#[test]
fn the_sweep_removes_only_expired_tokens() {
    let mut controller = Controller::new();
    let (_short, long) = (controller.create_token(1000), controller.create_token(1001));
    controller.now_ms = 1001;
    assert_eq!(controller.run(|facts| tokens::remove_expired(facts)), Ok(1));
    assert!(controller.image.tokens().iter().map(|(id, _)| &**id).eq([long.as_str()]));
}

#[test]
fn one_requester_cannot_fill_the_metadata_log_with_tokens() {
    let mut controller = Controller::new();
    let renewers = vec![Arc::from(format!("User:{}", "x".repeat(30_000))); 200];
    let mut create = |requester: &str| {
        let new = NewToken { requester: requester.into(), renewers: renewers.clone(), ..new_token(-1) };
        controller.run(|facts| tokens::create(facts, new)).err()
    };
    assert_eq!(
        ["User:a", "User:a", "User:a", "User:b"].map(&mut create),
        [None, None, Some(PolicyViolation), None]
    );
}

#[test]
fn records_need_a_metadata_version_that_has_them() {
    let cidr = [Acl { host: "10.0.0.0/8".into(), ..acl("orders", LITERAL) }];
    let user = [upsertion("alice", SHA_256, 4096, b"p")];
    for (below, expected) in [(1, UnsupportedVersion), (0, OK)] {
        assert_eq!(Controller::at(CIDR_ACLS - below).create_acls(&cidr), [expected]);
        assert_eq!(Controller::at(SCRAM_CREDENTIALS - below).alter_scram(&user), [expected]);
        let created =
            Controller::at(DELEGATION_TOKENS - below).run(|facts| tokens::create(facts, new_token(-1)));
        assert_eq!(created.err().unwrap_or(OK), expected);
    }
}

fn membership(user: &str, group: &str, is_member: bool) -> MembershipChange {
    MembershipChange { user: user.to_owned(), group: group.to_owned(), is_member }
}

fn group_acl() -> Acl {
    Acl { principal: "Group:ops".into(), ..acl("orders", LITERAL) }
}

fn group_token() -> NewToken {
    NewToken { groups: vec!["Group:ops".into()], ..new_token(-1) }
}

#[test]
fn the_feature_level_of_groups_is_raised_by_each_use_and_lowered_after_the_last() {
    for last in 0..3 {
        let mut controller = Controller::new();
        for step in (0..3).map(|it| (last + it) % 3) {
            match step {
                0 => assert_eq!(controller.create_acls(&[group_acl()]), [OK]),
                1 => assert_eq!(
                    controller.run(|it| user_groups::alter(it, &[membership("a", "ops", true)], false)),
                    Ok(1)
                ),
                _ => drop(controller.run(|it| tokens::create(it, group_token())).unwrap()),
            }
            assert!(controller.image.uses_user_groups());
        }
        for step in (1..=3).map(|it| (last + it) % 3) {
            assert!(controller.image.uses_user_groups());
            match step {
                0 => drop(controller.run(|it| acls::delete(it, &[filter(None, LITERAL)])).unwrap()),
                1 => assert_eq!(
                    controller.run(|it| user_groups::alter(it, &[membership("a", "ops", false)], false)),
                    Ok(1)
                ),
                _ => {
                    controller.now_ms += 8 * DAY;
                    assert_eq!(controller.run(|it| tokens::remove_expired(it)), Ok(1));
                }
            }
        }
        assert!(!controller.image.uses_user_groups() && controller.image.memberships().next().is_none());
    }
}

#[test]
fn a_node_of_an_earlier_release_prevents_every_use_of_groups() {
    let mut controller = Controller { has_old_node: true, ..Controller::new() };
    let unsupported = ErrorCode::UnsupportedVersion;
    assert_eq!(controller.create_acls(&[group_acl(), acl("orders", LITERAL)]), [unsupported, OK]);
    assert_eq!(
        controller.run(|it| user_groups::alter(it, &[membership("a", "ops", true)], false)),
        Err(unsupported)
    );
    assert_eq!(controller.run(|it| tokens::create(it, group_token())).err(), Some(unsupported));
    assert!(!controller.image.uses_user_groups());
}

#[test]
fn an_invalid_or_oversized_change_of_the_lists_changes_nothing() {
    let mut controller = Controller::new();
    let mut alter =
        |changes: &[MembershipChange]| controller.run(|it| user_groups::alter(it, changes, false));
    let long = "g".repeat(1025);
    for (user, group) in
        [("", "g"), ("a", " g"), ("a\n", "g"), ("*", "g"), ("User:a", "g"), ("a", "Group:g"), ("a", &long)]
    {
        assert_eq!(
            alter(&[membership("b", "g", true), membership(user, group, true)]),
            Err(ErrorCode::InvalidRequest)
        );
    }
    let many = Vec::from_iter((0..1001).map(|it| membership("a", &it.to_string(), true)));
    assert_eq!(alter(&many), Err(ErrorCode::PolicyViolation));
    assert_eq!(alter(&[membership("CN=a,O=b", "/x;<y>", true), membership("b", "g", false)]), Ok(1));
    assert_eq!(
        controller.image.user_groups(),
        [("/x;<y>".to_owned(), ["CN=a,O=b".to_owned()].into())].into()
    );
}
