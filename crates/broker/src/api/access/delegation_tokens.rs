//! CreateDelegationToken, RenewDelegationToken, ExpireDelegationToken and DescribeDelegationToken (KIP-48, KIP-373).
//!
//! A token's HMAC is its password. It appears in responses and never in a log.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;

use super::submit;
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::controller::decide::access::tokens::{self, NewToken};
use crate::controller::decide::access::{AccessDecision, AccessFacts, excerpt};
use crate::metadata::tokens::Token;
use crate::schema::api::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use crate::schema::api::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use crate::schema::text;
use crate::security::acl::{Operation, Resource};
use crate::security::token::TokenKey;
use crate::types::{CollectBTree, ErrorCode, Ms};

/// Kafka's ids of the security protocols that may leave a client unauthenticated.
const PLAINTEXT: i16 = 0;
const SSL: i16 = 1;
/// The timestamps of a failed request.
const NO_TIMESTAMP: Ms = -1;
/// The first version whose responses name the requester.
const REQUESTER_VERSION: i16 = 3;
/// How many HMACs a search computes before it lets other connections run.
const HMACS_PER_YIELD: usize = 256;

/// The channel rule: token requests need a client that authenticated, and not with a token.
///
/// Only the first node knows the client's listener, so it applies the rule before it forwards a request.
pub(in crate::api) fn check_token_channel(cx: &RequestContext) -> Result<(), ErrorCode> {
    let is_authenticated = cx.connection.is_forwarded
        || match cx.connection.listener.security_protocol {
            PLAINTEXT => false,
            SSL => &**cx.principal().text() != "User:ANONYMOUS",
            _ => true,
        };
    if is_authenticated && !cx.principal().is_token_authenticated {
        Ok(())
    } else {
        Err(ErrorCode::DelegationTokenRequestNotAllowed)
    }
}

fn token_key(cx: &RequestContext) -> Result<&TokenKey, ErrorCode> {
    cx.security().token_key.as_ref().ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// Key 38.
pub(crate) struct CreateDelegationToken;

impl Api for CreateDelegationToken {
    type Request = CreateDelegationTokenRequest;
    type Response = CreateDelegationTokenResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=3;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        match create(cx, &request).await {
            Ok((id, token, hmac)) => creation_response(cx, &request)
                .with_issue_timestamp_ms(token.issued)
                .with_expiry_timestamp_ms(token.expires)
                .with_max_timestamp_ms(token.max_timestamp)
                .with_token_id(text(&id))
                .with_hmac(hmac),
            Err(code) => creation_response(cx, &request).with_error_code(code.code()),
        }
    }
}

async fn create(
    cx: &RequestContext,
    request: &CreateDelegationTokenRequest,
) -> Result<(String, Token, Bytes), ErrorCode> {
    let new = authorize_creation(cx, request)?;
    let key = token_key(cx)?;
    let requester = excerpt(cx.principal().text());
    let (id, token) = submit(cx, move |facts| tokens::create(facts, new)).await.map_err(|error| {
        // The response has no field for the reason.
        if error.code == ErrorCode::PolicyViolation && cx.broker.refusals.allow() {
            tracing::warn!("Rejected a delegation token for {requester:?}: {error}");
        }
        error.code
    })?;
    tracing::info!(
        "Created delegation token {id} for owner {:?}, requested by {requester:?}",
        excerpt(&token.owner)
    );
    cx.audit_changes([&id]);
    let hmac = Bytes::copy_from_slice(&key.hmac(&id));
    Ok((id, token, hmac))
}

fn authorize_creation(
    cx: &RequestContext,
    request: &CreateDelegationTokenRequest,
) -> Result<NewToken, ErrorCode> {
    check_token_channel(cx)?;
    let requester = Arc::clone(cx.principal().text());
    let (kind, name) = owner_of(cx, request);
    let owner: Arc<str> = format!("{kind}:{name}").into();
    if owner != requester && !cx.authorize(Operation::CreateTokens, Resource::User(&owner)) {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    if kind.is_empty()
        || kind.contains(':')
        || request.renewers.iter().any(|renewer| renewer.principal_type.as_str() != "User")
    {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let renewers = request.renewers.iter().map(|renewer| format!("User:{}", renewer.principal_name).into());
    let groups = if owner == requester { cx.principal().claimed_groups().to_vec() } else { Vec::new() };
    Ok(NewToken {
        owner,
        requester,
        renewers: renewers.collect(),
        max_lifetime_ms: request.max_lifetime_ms,
        groups,
    })
}

/// The type and the name of the owner, who is the requester unless the request names another.
fn owner_of<'a>(cx: &'a RequestContext, request: &'a CreateDelegationTokenRequest) -> (&'a str, &'a str) {
    match request.owner_principal_name.as_deref() {
        None | Some("") => (cx.principal().kind(), cx.principal().name()),
        Some(name) => (request.owner_principal_type.as_deref().unwrap_or_default(), name),
    }
}

/// The fields that a response has whether or not the token was created.
fn creation_response(
    cx: &RequestContext,
    request: &CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let (kind, name) = owner_of(cx, request);
    let mut response = CreateDelegationTokenResponse::default()
        .with_principal_type(text(kind))
        .with_principal_name(text(name))
        .with_issue_timestamp_ms(NO_TIMESTAMP)
        .with_expiry_timestamp_ms(NO_TIMESTAMP)
        .with_max_timestamp_ms(NO_TIMESTAMP);
    if cx.version >= REQUESTER_VERSION {
        (response.token_requester_principal_type, response.token_requester_principal_name) =
            split(cx.principal().text());
    }
    response
}

/// Key 39.
pub(crate) struct RenewDelegationToken;

impl Api for RenewDelegationToken {
    type Request = RenewDelegationTokenRequest;
    type Response = RenewDelegationTokenResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        let outcome = change_expiry(cx, &request.hmac, request.renew_period_ms, tokens::renew, false).await;
        RenewDelegationTokenResponse::default()
            .with_error_code(outcome.as_ref().err().map_or(0, |error| error.code.code()))
            .with_expiry_timestamp_ms(outcome.unwrap_or(NO_TIMESTAMP))
    }
}

/// Key 40.
pub(crate) struct ExpireDelegationToken;

impl Api for ExpireDelegationToken {
    type Request = ExpireDelegationTokenRequest;
    type Response = ExpireDelegationTokenResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        let period_ms = request.expiry_time_period_ms;
        let outcome = change_expiry(cx, &request.hmac, period_ms, tokens::expire, period_ms < 0).await;
        ExpireDelegationTokenResponse::default()
            .with_error_code(outcome.as_ref().err().map_or(0, |error| error.code.code()))
            .with_expiry_timestamp_ms(outcome.unwrap_or(NO_TIMESTAMP))
    }
}

/// Takes the token id, the caller and the period.
type ExpiryDecision = fn(&AccessFacts<'_>, &str, &str, Ms) -> Result<AccessDecision<Ms>, ApiError>;

async fn change_expiry(
    cx: &RequestContext,
    hmac: &[u8],
    period_ms: Ms,
    decide: ExpiryDecision,
    is_removal: bool,
) -> Result<Ms, ApiError> {
    check_token_channel(cx)?;
    let key = token_key(cx)?;
    // This also waits until a newly elected controller has applied every committed token.
    submit(cx, |facts| {
        tokens::check_supported(facts.image).and_then(|()| AccessDecision::new(Vec::new(), ()))
    })
    .await?;
    let id = find_by_hmac(cx, key, hmac).await.ok_or(ErrorCode::DelegationTokenNotFound)?;
    // Claimed groups outlast a change at the provider, so the user who may revoke a membership may also remove such a token.
    let image = cx.broker.image();
    let may_revoke = is_removal
        && image.token_groups(&id).next().is_some()
        && cx.is_allowed(Operation::Alter, Resource::Cluster);
    let revoked = image.tokens().get(&id).filter(|_| may_revoke);
    let caller = Arc::clone(revoked.map_or(cx.principal().text(), |token| &token.owner));
    drop(image);
    let changed = Arc::clone(&id);
    submit(cx, move |facts| decide(facts, &id, &caller, period_ms))
        .await
        .inspect(|_| cx.audit_changes([changed]))
}

/// The search runs here so that it cannot delay the controller's queue.
async fn find_by_hmac(cx: &RequestContext, key: &TokenKey, hmac: &[u8]) -> Option<Arc<str>> {
    let image = cx.broker.image();
    let ids: Vec<&Arc<str>> = image.tokens().iter().map(|(id, _)| id).collect();
    for chunk in ids.chunks(HMACS_PER_YIELD) {
        if let Some(id) = chunk.iter().find(|id| key.is_hmac_of(id, hmac)) {
            return Some(Arc::clone(id));
        }
        tokio::task::yield_now().await;
    }
    None
}

/// Key 41.
pub(crate) struct DescribeDelegationToken;

impl Api for DescribeDelegationToken {
    type Request = DescribeDelegationTokenRequest;
    type Response = DescribeDelegationTokenResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=3;
    const ON: On = On::Both;
    const DESCRIBES: bool = true;

    fn reads_metadata(_: &Self::Request) -> bool {
        true
    }

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        match describe(cx, &request) {
            Ok(tokens) => DescribeDelegationTokenResponse::default().with_tokens(tokens),
            Err(code) => DescribeDelegationTokenResponse::default().with_error_code(code.code()),
        }
    }
}

fn describe(
    cx: &RequestContext,
    request: &DescribeDelegationTokenRequest,
) -> Result<Vec<DescribedDelegationToken>, ErrorCode> {
    check_token_channel(cx)?;
    let key = token_key(cx)?;
    let owners: Option<BTreeSet<String>> = request.owners.as_ref().map(|owners| {
        owners
            .iter()
            .map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name))
            .collect_btree()
    });
    let image = cx.broker.image();
    let mut described = Vec::new();
    for (id, token) in image.tokens().iter() {
        let is_requested = owners
            .as_ref()
            .is_none_or(|owners| tokens::principals(token).any(|principal| owners.contains(&**principal)));
        if is_requested && may_describe(cx, id, token) {
            cx.check_room()?;
            described.push(cx.said(description(cx, key, id, token)));
        }
    }
    Ok(described)
}

fn may_describe(cx: &RequestContext, id: &str, token: &Token) -> bool {
    tokens::principals(token).any(|principal| principal == cx.principal().text())
        || cx.is_allowed(Operation::Describe, Resource::DelegationToken(id))
        || cx.is_allowed(Operation::DescribeTokens, Resource::User(&token.owner))
}

fn description(cx: &RequestContext, key: &TokenKey, id: &str, token: &Token) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| {
        let (kind, name) = split(renewer);
        DescribedDelegationTokenRenewer::default().with_principal_type(kind).with_principal_name(name)
    });
    let (kind, name) = split(&token.owner);
    let mut description = DescribedDelegationToken::default()
        .with_principal_type(kind)
        .with_principal_name(name)
        .with_issue_timestamp(token.issued)
        .with_expiry_timestamp(token.expires)
        .with_max_timestamp(token.max_timestamp)
        .with_token_id(text(id))
        .with_hmac(Bytes::copy_from_slice(&key.hmac(id)))
        .with_renewers(renewers.collect());
    if cx.version >= REQUESTER_VERSION {
        (description.token_requester_principal_type, description.token_requester_principal_name) =
            split(&token.requester);
    }
    description
}

/// The type and the name of a principal.
fn split(principal: &str) -> (StrBytes, StrBytes) {
    let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
    (text(kind), text(name))
}
