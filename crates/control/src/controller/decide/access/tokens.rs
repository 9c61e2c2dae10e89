//! Creates, renews and expires delegation tokens (KIP-48, KIP-373, KIP-900).
//!
//! The token's HMAC never reaches the controller's queue or the metadata log. The API handler derives it from the token id.

use std::sync::Arc;

use super::{AccessDecision, AccessFacts, check_length};
use crate::controller::command::ApiError;
use crate::metadata::MetadataImage;
use crate::metadata::tokens::Token;
use crate::metadata::user_groups::{membership_record, token_resource};
use crate::metadata::versions::DELEGATION_TOKENS;
use crate::schema::metadata::{DelegationTokenRecord, MetadataRecord, RemoveDelegationTokenRecord};
use crate::types::{ErrorCode, Ms, uuid_to_base64};

/// The memory that the tokens of one requester may take on each node: about 70,000 ordinary tokens. Creating a token needs no ACL, so
/// without a limit any user could fill the metadata log.
const REQUESTER_BYTES_MAX: usize = 16 << 20;
/// The memory of a token besides its principals.
const TOKEN_OVERHEAD: usize = 128;
/// The memory of a principal besides its text.
const PRINCIPAL_OVERHEAD: usize = 32;
/// The records with which one metadata batch removes expired tokens.
const REMOVALS_MAX: usize = 1000;

/// A token to create. Principals have the `Type:name` form.
pub struct NewToken {
    pub owner: Arc<str>,
    pub requester: Arc<str>,
    pub renewers: Vec<Arc<str>>,
    /// Zero or less means `delegation.token.max.lifetime.ms`.
    pub max_lifetime_ms: Ms,
    /// The owner's claimed groups, as `Group:name`. Without them the token would escape a DENY for one of them.
    pub groups: Vec<Arc<str>>,
}

/// Fails if the cluster's `metadata.version` has no token records.
pub fn check_supported(image: &MetadataImage) -> Result<(), ApiError> {
    if image.features().metadata_version() < DELEGATION_TOKENS {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    Ok(())
}

/// Returns the new token and its id.
pub fn create(facts: &AccessFacts<'_>, new: NewToken) -> Result<AccessDecision<(String, Token)>, ApiError> {
    check_supported(facts.image)?;
    let NewToken { owner, requester, renewers, max_lifetime_ms, groups } = new;
    if !groups.is_empty() {
        facts.check_groups_supported()?;
    }
    let max_timestamp = deadline(facts, "delegation.token.max.lifetime.ms", max_lifetime_ms);
    let expires = deadline(facts, "delegation.token.expiry.time.ms", 0).min(max_timestamp);
    let token = Token { owner, requester, renewers, issued: facts.now_ms, max_timestamp, expires };
    principals(&token).try_for_each(|principal| check_length("principal", principal))?;
    let held = facts.image.tokens().iter().filter(|(_, other)| other.requester == token.requester);
    let held_bytes: usize = held.map(|(id, other)| size(other, facts.image.token_groups(id))).sum();
    if held_bytes + size(&token, groups.iter()) > REQUESTER_BYTES_MAX {
        let message =
            format!("The delegation tokens of one requester must not exceed {REQUESTER_BYTES_MAX} bytes");
        return Err(ApiError::new(ErrorCode::PolicyViolation, message));
    }
    let mut bytes = facts.entropy;
    // Command lines would take an id that starts with a dash for an option.
    bytes[0] &= 0x7f;
    let id = uuid_to_base64(uuid::Builder::from_random_bytes(bytes).into_uuid());
    // The groups come first, so that no image has the token without them.
    let member = token_resource(&id);
    let mut records = Vec::from_iter(groups.iter().map(|it| membership_record(&member, it, true)));
    records.push(record(&id, &token, expires));
    AccessDecision::new(records, (id, token))
}

/// Returns the new expiry. A period of zero or less means `delegation.token.expiry.time.ms`, which is also its upper bound.
pub fn renew(
    facts: &AccessFacts<'_>,
    id: &str,
    caller: &str,
    period_ms: Ms,
) -> Result<AccessDecision<Ms>, ApiError> {
    let token = facts.image.tokens().get(id).ok_or(ErrorCode::DelegationTokenNotFound)?;
    if is_expired(token, facts.now_ms) {
        return Err(ErrorCode::DelegationTokenExpired.into());
    }
    check_may_renew(token, caller)?;
    let expires = deadline(facts, "delegation.token.expiry.time.ms", period_ms).min(token.max_timestamp);
    AccessDecision::new(vec![record(id, token, expires)], expires)
}

/// Returns the new expiry. A negative period removes the token at once.
pub fn expire(
    facts: &AccessFacts<'_>,
    id: &str,
    caller: &str,
    period_ms: Ms,
) -> Result<AccessDecision<Ms>, ApiError> {
    let token = facts.image.tokens().get(id).ok_or(ErrorCode::DelegationTokenNotFound)?;
    check_may_renew(token, caller)?;
    if period_ms < 0 {
        return AccessDecision::new(removal(facts.image, id), facts.now_ms);
    }
    if is_expired(token, facts.now_ms) {
        return Err(ErrorCode::DelegationTokenExpired.into());
    }
    let expires = facts.now_ms.saturating_add(period_ms).min(token.max_timestamp);
    AccessDecision::new(vec![record(id, token, expires)], expires)
}

/// Removes a batch of expired tokens and returns their number.
pub(crate) fn remove_expired(facts: &AccessFacts<'_>) -> Result<AccessDecision<usize>, ApiError> {
    let expired = facts.image.tokens().iter().filter(|(_, token)| is_expired(token, facts.now_ms));
    let (mut records, mut count) = (Vec::new(), 0);
    for (id, _) in expired {
        let removed = removal(facts.image, id);
        if count > 0 && records.len() + removed.len() > REMOVALS_MAX {
            break;
        }
        records.extend(removed);
        count += 1;
    }
    AccessDecision::new(records, count)
}

/// The owner, the requester and the renewers.
pub fn principals(token: &Token) -> impl Iterator<Item = &Arc<str>> {
    [&token.owner, &token.requester].into_iter().chain(&token.renewers)
}

/// The end of a period that starts now and lasts as long as the setting `key` allows, or `requested_ms` if that is positive and shorter.
fn deadline(facts: &AccessFacts<'_>, key: &str, requested_ms: Ms) -> Ms {
    let limit = facts.layers.number(key);
    facts.now_ms.saturating_add(if requested_ms > 0 { requested_ms.min(limit) } else { limit })
}

fn is_expired(token: &Token, now_ms: Ms) -> bool {
    token.expires.min(token.max_timestamp) < now_ms
}

/// As in Kafka, a requester who is neither the owner nor a renewer may describe the token but not change it.
fn check_may_renew(token: &Token, caller: &str) -> Result<(), ErrorCode> {
    let may_renew = &*token.owner == caller || token.renewers.iter().any(|renewer| &**renewer == caller);
    if may_renew { Ok(()) } else { Err(ErrorCode::DelegationTokenOwnerMismatch) }
}

fn size<'a>(token: &'a Token, groups: impl Iterator<Item = &'a Arc<str>>) -> usize {
    TOKEN_OVERHEAD
        + principals(token).chain(groups).map(|principal| PRINCIPAL_OVERHEAD + principal.len()).sum::<usize>()
}

fn record(id: &str, token: &Token, expires: Ms) -> MetadataRecord {
    let record = DelegationTokenRecord {
        owner: token.owner.to_string(),
        requester: token.requester.to_string(),
        renewers: token.renewers.iter().map(ToString::to_string).collect(),
        issue_timestamp: token.issued,
        max_timestamp: token.max_timestamp,
        expiration_timestamp: expires,
        token_id: id.to_owned(),
    };
    record.into()
}

fn removal(image: &MetadataImage, id: &str) -> Vec<MetadataRecord> {
    let (member, token) = (token_resource(id), RemoveDelegationTokenRecord { token_id: id.to_owned() });
    let groups = image.token_groups(id).map(|it| membership_record(&member, it, false));
    std::iter::once(token.into()).chain(groups).collect()
}
