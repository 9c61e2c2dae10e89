//! The admin APIs for ACLs, quotas, SCRAM credentials and delegation tokens, on a node with SASL and an authorizer.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use bytes::Bytes;

use super::test_node::on_a_node_with;
use crate::schema::api::alter_client_quotas_request::{EntityData, EntryData, OpData};
use crate::schema::api::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use crate::schema::api::create_acls_request::AclCreation;
use crate::schema::api::create_delegation_token_request::CreatableRenewers;
use crate::schema::api::delete_acls_request::DeleteAclsFilter;
use crate::schema::api::describe_client_quotas_request::ComponentData;
use crate::schema::api::describe_delegation_token_request::DescribeDelegationTokenOwner;
use crate::schema::api::describe_user_scram_credentials_request::UserName;
use crate::schema::api::*;
use crate::schema::text;
use crate::security::acl::{Operation, PatternType, Permission, ResourceType};
use crate::sim::client::Client;
use crate::sim::node::{Machine, PORT};
use crate::types::ErrorCode;

const SASL_PORT: u16 = 9094;
const ANY: i8 = 1;
const DENIED: i16 = ErrorCode::ClusterAuthorizationFailed as i16;

/// The client of the PLAINTEXT listener is a super user.
const SECURED: &[&str] = &[
    "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093,SASL://127.0.0.1:9094",
    "advertised.listeners=PLAINTEXT://localhost:9092,SASL://localhost:9094",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN",
    "listener.name.sasl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
     user_alice=\"secret\" user_bob=\"secret\" user_carol=\"secret\";",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "delegation.token.expiry.check.interval.ms=1000",
    "delegation.token.secret.key=token key",
];

async fn log_in(machine: &Machine, user: &str) -> Client {
    let mut client = Client::connect(&machine.net, SASL_PORT).await.unwrap();
    client.call(1, &SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))).await.unwrap();
    let login = SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0secret").into());
    assert_eq!(client.call(2, &login).await.unwrap().error_code, 0);
    client
}

/// Returns the error code.
async fn allow(client: &mut Client, user: &str, operation: Operation, kind: ResourceType, name: &str) -> i16 {
    let creation = AclCreation::default()
        .with_resource_type(kind as i8)
        .with_resource_name(text(name))
        .with_resource_pattern_type(PatternType::Literal as i8)
        .with_principal(text(&format!("User:{user}")))
        .with_host(text("*"))
        .with_operation(operation as i8)
        .with_permission_type(Permission::Allow as i8);
    client.call(3, &CreateAclsRequest::default().with_creations(vec![creation])).await.unwrap().results[0]
        .error_code
}

fn describe_all_acls() -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

fn delete_acls_of(principal: &str) -> DeleteAclsRequest {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(Some(text(principal)))
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    DeleteAclsRequest::default().with_filters(vec![filter])
}

async fn set_quota(client: &mut Client, entity: &[(&str, Option<&str>)], rate: f64) -> i16 {
    let parts = entity.iter().map(|(kind, name)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    });
    let op = OpData::default().with_key(text("producer_byte_rate")).with_value(rate);
    let entry = EntryData::default().with_entity(parts.collect()).with_ops(vec![op]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    client.call(1, &request).await.unwrap().entries[0].error_code
}

/// The sorted rates of the entities that match components of type, match type and name.
async fn quotas(
    client: &mut Client,
    components: &[(&str, i8, Option<&str>)],
    strict: bool,
) -> Result<Vec<i64>, i16> {
    let components = components.iter().map(|(kind, match_type, name)| {
        ComponentData::default()
            .with_entity_type(text(kind))
            .with_match_type(*match_type)
            .with_match(name.map(text))
    });
    let request =
        DescribeClientQuotasRequest::default().with_components(components.collect()).with_strict(strict);
    let response = client.call(1, &request).await.unwrap();
    let entries = response.entries.ok_or(response.error_code)?;
    let mut rates: Vec<i64> = entries.iter().map(|entry| entry.values[0].value as i64).collect();
    rates.sort_unstable();
    Ok(rates)
}

async fn add_scram_user(client: &mut Client, user: &str) -> i16 {
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(2)
        .with_iterations(8192)
        .with_salt(Bytes::from_static(b"salt"))
        .with_salted_password(Bytes::from_static(&[7; 64]));
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
    client.call(0, &request).await.unwrap().results[0].error_code
}

fn renewable_by(kind: &str, name: &str) -> CreateDelegationTokenRequest {
    let renewer =
        CreatableRenewers::default().with_principal_type(text(kind)).with_principal_name(text(name));
    CreateDelegationTokenRequest::default().with_renewers(vec![renewer])
}

async fn visible_tokens(client: &mut Client) -> usize {
    let response =
        client.call(3, &DescribeDelegationTokenRequest::default().with_owners(None)).await.unwrap();
    assert_eq!(response.error_code, 0);
    response.tokens.len()
}

#[test]
fn acls_take_effect_before_their_response_and_are_grouped_by_resource() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let mut alice = log_in(&machine, "alice").await;
        assert_eq!(alice.call(3, &describe_all_acls()).await.unwrap().error_code, DENIED);
        assert_eq!(
            allow(&mut admin, "alice", Operation::Describe, ResourceType::Cluster, "kafka-cluster").await,
            0
        );
        for user in ["alice", "bob"] {
            assert_eq!(allow(&mut admin, user, Operation::Read, ResourceType::Topic, "t").await, 0);
        }
        for version in 1..=3 {
            let resources = alice.call(version, &describe_all_acls()).await.unwrap().resources;
            let counts: Vec<_> =
                resources.iter().map(|it| (it.resource_name.as_str(), it.acls.len())).collect();
            assert_eq!(counts, [("t", 2), ("kafka-cluster", 1)]);
        }
        // DESCRIBE on the cluster allows no change.
        assert_eq!(allow(&mut alice, "alice", Operation::All, ResourceType::Topic, "t").await, DENIED);
        assert_eq!(
            alice.call(3, &delete_acls_of("User:bob")).await.unwrap().filter_results[0].error_code,
            DENIED
        );
        assert_eq!(set_quota(&mut alice, &[("user", None)], 1.0).await, DENIED);
        assert_eq!(quotas(&mut alice, &[], false).await, Err(DENIED));
        assert_eq!(add_scram_user(&mut alice, "mallory").await, DENIED);

        let deleted = admin.call(1, &delete_acls_of("User:alice")).await.unwrap();
        assert_eq!(deleted.filter_results[0].matching_acls.len(), 2);
        assert_eq!(alice.call(3, &describe_all_acls()).await.unwrap().error_code, DENIED);
        let users = alice.call(0, &DescribeUserScramCredentialsRequest::default()).await.unwrap();
        assert_eq!(users.error_code, DENIED);
    });
}

#[test]
fn without_an_authorizer_or_a_token_key_those_apis_are_disabled() {
    on_a_node_with(&SECURED[..5], |machine, _client| async move {
        let mut alice = log_in(&machine, "alice").await;
        let disabled = ErrorCode::SecurityDisabled.code();
        assert_eq!(alice.call(3, &describe_all_acls()).await.unwrap().error_code, disabled);
        assert_eq!(allow(&mut alice, "alice", Operation::Read, ResourceType::Topic, "t").await, disabled);
        assert_eq!(
            alice.call(3, &delete_acls_of("User:a")).await.unwrap().filter_results[0].error_code,
            disabled
        );
        let codes = [
            alice.call(3, &CreateDelegationTokenRequest::default()).await.unwrap().error_code,
            alice.call(2, &RenewDelegationTokenRequest::default()).await.unwrap().error_code,
            alice.call(2, &ExpireDelegationTokenRequest::default()).await.unwrap().error_code,
            alice.call(3, &DescribeDelegationTokenRequest::default()).await.unwrap().error_code,
        ];
        assert_eq!(codes, [ErrorCode::DelegationTokenAuthDisabled.code(); 4]);
    });
}

#[test]
fn quota_filters_match_exact_default_and_any_names() {
    const EXACT: i8 = 0;
    const DEFAULT: i8 = 1;
    const SPECIFIED: i8 = 2;
    on_a_node_with(&[], |_machine, mut admin| async move {
        let admin = &mut admin;
        assert_eq!(set_quota(admin, &[("user", Some("alice"))], 1.0).await, 0);
        assert_eq!(set_quota(admin, &[("user", Some("alice")), ("client-id", Some("app"))], 2.0).await, 0);
        assert_eq!(set_quota(admin, &[("user", None)], 3.0).await, 0);
        assert_eq!(set_quota(admin, &[("client-id", Some("app"))], 4.0).await, 0);
        let (alice, any_client) = (("user", EXACT, Some("alice")), ("client-id", SPECIFIED, None));
        assert_eq!(quotas(admin, &[], false).await, Ok(vec![1, 2, 3, 4]));
        assert_eq!(quotas(admin, &[], true).await, Ok(vec![]));
        assert_eq!(quotas(admin, &[alice], false).await, Ok(vec![1, 2]));
        assert_eq!(quotas(admin, &[alice], true).await, Ok(vec![1]));
        assert_eq!(quotas(admin, &[alice, any_client], true).await, Ok(vec![2]));
        assert_eq!(quotas(admin, &[("user", DEFAULT, None)], false).await, Ok(vec![3]));
        assert_eq!(quotas(admin, &[("user", SPECIFIED, None)], true).await, Ok(vec![1, 3]));
        let invalid = Err(ErrorCode::InvalidRequest.code());
        assert_eq!(quotas(admin, &[alice, alice], false).await, invalid);
        assert_eq!(quotas(admin, &[alice, ("ip", DEFAULT, None)], false).await, invalid);
        assert_eq!(quotas(admin, &[("user", EXACT, None)], false).await, invalid);
        let unsupported = Err(ErrorCode::UnsupportedVersion.code());
        assert_eq!(quotas(admin, &[("group", DEFAULT, None)], false).await, unsupported);
    });
}

#[test]
fn scram_users_are_described_with_an_error_each() {
    on_a_node_with(&[], |_machine, mut admin| async move {
        assert_eq!(add_scram_user(&mut admin, "alice").await, 0);
        let users = ["alice", "bob", "carol", "carol"].map(|name| UserName::default().with_name(text(name)));
        let request = DescribeUserScramCredentialsRequest::default().with_users(Some(users.to_vec()));
        let results = admin.call(0, &request).await.unwrap().results;
        let codes: Vec<i16> = results.iter().map(|result| result.error_code).collect();
        assert_eq!(codes, [0, ErrorCode::ResourceNotFound.code(), ErrorCode::DuplicateResource.code()]);
        let info = &results[0].credential_infos[0];
        assert_eq!((info.mechanism, info.iterations), (2, 8192));
        assert_eq!(admin.call(0, &request.with_users(None)).await.unwrap().results, results[..1]);
    });
}

#[test]
fn a_token_is_visible_to_its_principals_and_through_acls() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let (mut alice, mut bob) = (log_in(&machine, "alice").await, log_in(&machine, "bob").await);
        let mut carol = log_in(&machine, "carol").await;
        let not_allowed = ErrorCode::DelegationTokenRequestNotAllowed.code();
        assert_eq!(admin.call(3, &renewable_by("User", "bob")).await.unwrap().error_code, not_allowed);
        assert_eq!(
            admin.call(3, &DescribeDelegationTokenRequest::default()).await.unwrap().error_code,
            not_allowed
        );
        let for_a_group = alice.call(3, &renewable_by("Group", "ops")).await.unwrap();
        assert_eq!(for_a_group.error_code, ErrorCode::InvalidPrincipalType.code());

        let token = alice.call(1, &renewable_by("User", "bob")).await.unwrap();
        assert_eq!((token.error_code, token.principal_name.as_str()), (0, "alice"));
        assert_eq!((visible_tokens(&mut bob).await, visible_tokens(&mut carol).await), (1, 0));
        assert_eq!(
            allow(&mut admin, "carol", Operation::Describe, ResourceType::DelegationToken, &token.token_id)
                .await,
            0
        );
        assert_eq!(visible_tokens(&mut carol).await, 1);

        let for_dave = CreateDelegationTokenRequest::default()
            .with_owner_principal_type(Some(text("User")))
            .with_owner_principal_name(Some(text("dave")));
        let denied = alice.call(3, &for_dave).await.unwrap();
        assert_eq!(
            (denied.error_code, denied.hmac.len()),
            (ErrorCode::DelegationTokenAuthorizationFailed.code(), 0)
        );
        assert_eq!(
            allow(&mut admin, "alice", Operation::CreateTokens, ResourceType::User, "User:dave").await,
            0
        );
        let daves = alice.call(3, &for_dave).await.unwrap();
        assert_eq!([daves.principal_name.as_str(), &daves.token_requester_principal_name], ["dave", "alice"]);
        assert_eq!((visible_tokens(&mut alice).await, visible_tokens(&mut bob).await), (2, 1));
        assert_eq!(
            allow(&mut admin, "bob", Operation::DescribeTokens, ResourceType::User, "User:dave").await,
            0
        );
        let dave = DescribeDelegationTokenOwner::default()
            .with_principal_type(text("User"))
            .with_principal_name(text("dave"));
        let request = DescribeDelegationTokenRequest::default().with_owners(Some(vec![dave]));
        let described = bob.call(1, &request).await.unwrap().tokens;
        assert_eq!(described.iter().map(|token| &token.hmac).collect::<Vec<_>>(), [&daves.hmac]);
    });
}

#[test]
fn a_token_is_renewed_by_its_hmac_and_removed_after_it_expires() {
    on_a_node_with(SECURED, |machine, _admin| async move {
        let (mut alice, mut bob) = (log_in(&machine, "alice").await, log_in(&machine, "bob").await);
        let renewable = alice.call(3, &renewable_by("User", "bob")).await.unwrap();
        let private = alice.call(3, &CreateDelegationTokenRequest::default()).await.unwrap();
        let renewal =
            |hmac: Bytes| RenewDelegationTokenRequest::default().with_hmac(hmac).with_renew_period_ms(5000);
        let foreign = bob.call(2, &renewal(private.hmac.clone())).await.unwrap();
        assert_eq!(foreign.error_code, ErrorCode::DelegationTokenOwnerMismatch.code());
        let truncated = bob.call(2, &renewal(renewable.hmac.slice(..32))).await.unwrap();
        assert_eq!(truncated.error_code, ErrorCode::DelegationTokenNotFound.code());
        let renewed = bob.call(2, &renewal(renewable.hmac)).await.unwrap();
        assert!(renewed.error_code == 0 && renewed.expiry_timestamp_ms < renewable.expiry_timestamp_ms);

        // The node runs in virtual time.
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(visible_tokens(&mut alice).await, 2);
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert_eq!(visible_tokens(&mut alice).await, 1);
        let expiry =
            ExpireDelegationTokenRequest::default().with_hmac(private.hmac).with_expiry_time_period_ms(-1);
        assert_eq!(alice.call(2, &expiry).await.unwrap().error_code, 0);
        assert_eq!(visible_tokens(&mut alice).await, 0);
    });
}

#[test]
fn everything_survives_a_restart_from_the_log_and_from_a_snapshot() {
    on_a_node_with(SECURED, |mut machine, mut admin| async move {
        for user in ["alice", "bob"] {
            assert_eq!(
                allow(&mut admin, user, Operation::Describe, ResourceType::Cluster, "kafka-cluster").await,
                0
            );
        }
        admin.call(3, &delete_acls_of("User:bob")).await.unwrap();
        assert_eq!(set_quota(&mut admin, &[("user", None), ("client-id", Some("app"))], 7.0).await, 0);
        assert_eq!(add_scram_user(&mut admin, "dave").await, 0);
        let token = log_in(&machine, "alice").await.call(3, &renewable_by("User", "bob")).await.unwrap();
        let before = machine.node().unwrap().broker.image();
        for takes_snapshot in [false, true] {
            if takes_snapshot {
                machine.node().unwrap().broker.quorum.snapshot().await.unwrap();
            }
            machine.lose_power().await;
            machine.start().await.unwrap();
            let after = machine.node().unwrap().broker.image();
            assert_eq!((after.acls(), after.scram()), (before.acls(), before.scram()));
            assert_eq!(after.tokens(), before.tokens());
            let mut admin = Client::connect(&machine.net, PORT).await.unwrap();
            assert_eq!(quotas(&mut admin, &[("user", 1, None)], false).await, Ok(vec![7]));
            let (mut alice, mut bob) = (log_in(&machine, "alice").await, log_in(&machine, "bob").await);
            assert_eq!(alice.call(3, &describe_all_acls()).await.unwrap().error_code, 0);
            assert_eq!(bob.call(3, &describe_all_acls()).await.unwrap().error_code, DENIED);
            let described =
                bob.call(3, &DescribeDelegationTokenRequest::default().with_owners(None)).await.unwrap();
            assert_eq!(described.tokens[0].hmac, token.hmac);
        }
    });
}
