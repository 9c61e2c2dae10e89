//! The checks of a token's claims, after its signature has been verified.

use std::collections::BTreeSet;

use serde_json::Value;

use super::claim_path::ClaimPath;
use super::naming::{GROUPS_CLAIM, GroupsClaim, Naming, SUBJECT_CLAIM, UserClaim};
use super::non_negative;
use super::token::{JsonObject, time_claim};
use crate::config::property::one_line;
use crate::security::{ListenerConfig, Principal, SecurityConfigError};
use crate::types::Ms;

pub(super) const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
pub(super) const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const SCOPE_CLAIM: &str = "sasl.oauthbearer.scope.claim.name";

/// What a listener requires of a token's claims.
pub(crate) struct ClaimRules {
    /// Empty only with `sasl.oauthbearer.allow.unverified.audience`.
    audiences: Vec<String>,
    /// `None` only with `sasl.oauthbearer.allow.unverified.issuer`.
    issuer: Option<String>,
    clock_skew_ms: Ms,
    pub(super) naming: Naming,
    /// `None` if the scope is not checked.
    pub(super) scope_claim: Option<String>,
    pub(super) requires_issue_time: bool,
    /// Whether the claim `typ` or `token_type` must be `Bearer`, which tells Keycloak's access tokens from its ID tokens.
    pub(super) requires_bearer_type: bool,
}

/// What a valid token proves.
pub(super) struct Identity {
    pub(super) principal: Principal,
    pub(super) expires_at: Ms,
}

pub(super) fn clock_skew_ms(config: &ListenerConfig) -> Result<Ms, SecurityConfigError> {
    Ok(non_negative(config, "sasl.oauthbearer.clock.skew.seconds")?.unwrap_or(0).saturating_mul(1000))
}

impl ClaimRules {
    pub(super) fn new(config: &ListenerConfig) -> Result<ClaimRules, SecurityConfigError> {
        let mut audiences = config.list(AUDIENCE);
        audiences.retain(|audience| !audience.is_empty());
        let issuer = config.text(ISSUER).map(str::to_owned);
        for (key, claim, is_set) in
            [(AUDIENCE, "audience", !audiences.is_empty()), (ISSUER, "issuer", issuer.is_some())]
        {
            let opt_out = format!("sasl.oauthbearer.allow.unverified.{claim}");
            match (is_set, config.parse(&opt_out)?) {
                (true, _) => {}
                (false, Some(true)) => tracing::warn!(
                    "Listener {} accepts OAUTHBEARER tokens of any {claim}: {key} is not set and {opt_out} is true",
                    config.listener()
                ),
                (false, _) => {
                    let why = format!(
                        "listener {} needs it to verify the {claim} of tokens. Set it, or set {opt_out}=true to accept any {claim}",
                        config.listener()
                    );
                    return Err(config.error(key, why));
                }
            }
        }
        let scope_claim = config.text(SCOPE_CLAIM);
        let scope_claim =
            scope_claim.ok_or_else(|| config.error(SCOPE_CLAIM, "the name of a claim must not be empty"))?;
        Ok(ClaimRules {
            audiences,
            issuer,
            clock_skew_ms: clock_skew_ms(config)?,
            naming: Naming::new(config)?,
            scope_claim: Some(scope_claim.to_owned()),
            requires_issue_time: true,
            requires_bearer_type: false,
        })
    }

    /// Takes the claims for the user and the groups from the first of `listeners` that accepts the same issuer, unless the HTTP listener
    /// of `config` sets them with its own prefix. A user would otherwise escape a DENY wherever that listener has its own audience or key set.
    pub(super) fn follow(&mut self, config: &ListenerConfig, listeners: &[&ClaimRules]) {
        let has_same_issuer =
            |other: &&&ClaimRules| self.issuer.as_deref().is_none_or(|it| other.accepts_issuer(it));
        let Some(other) = listeners.iter().find(has_same_issuer) else { return };
        if !config.is_own(SUBJECT_CLAIM) {
            self.naming.user.clone_from(&other.naming.user);
        }
        if !config.is_own(GROUPS_CLAIM) {
            self.naming.groups.clone_from(&other.naming.groups);
        }
    }

    pub(crate) fn accepts_issuer(&self, issuer: &str) -> bool {
        self.issuer.as_deref().is_none_or(|expected| expected == issuer)
    }

    pub(super) fn for_fuzzing() -> ClaimRules {
        let groups = ClaimPath::parse("a.groups")
            .ok()
            .map(|path| GroupsClaim { path, delimiter: Some(",".to_owned()) });
        ClaimRules {
            audiences: vec!["a".to_owned()],
            issuer: Some("i".to_owned()),
            clock_skew_ms: 30_000,
            naming: Naming {
                user: vec![UserClaim { path: ClaimPath::name("sub"), prefix: String::new() }],
                groups,
            },
            scope_claim: Some("scope".to_owned()),
            requires_issue_time: true,
            requires_bearer_type: false,
        }
    }

    /// The error is for the log.
    pub(super) fn check(&self, claims: &JsonObject, now: Ms) -> Result<Identity, String> {
        let expires_at = check_times(claims, now, self.clock_skew_ms)?;
        let claim = |name: &str| claims.get(name).unwrap_or(&Value::Null);
        let shown = |name: &str| one_line(&claim(name).to_string());
        if self.issuer.as_ref().is_some_and(|issuer| claim("iss") != issuer) {
            return Err(format!("the token's issuer {} is not {ISSUER}", shown("iss")));
        }
        let is_expected = |audience: &Value| self.audiences.iter().any(|expected| audience == expected);
        if !self.audiences.is_empty() && !members(claim("aud")).iter().any(is_expected) {
            return Err(format!("the token's audience {} is not in {AUDIENCE}", shown("aud")));
        }
        let mut seen = BTreeSet::new();
        let is_scope = |scope: &Value| {
            scope
                .as_str()
                .map(str::trim)
                .is_some_and(|scope| !scope.is_empty() && seen.insert(scope.to_owned()))
        };
        if let Some(name) =
            self.scope_claim.as_ref().filter(|name| !members(claim(name)).iter().all(is_scope))
        {
            return Err(format!("the token's {name} claim has an empty or duplicated scope"));
        }
        let kind = claims.get("typ").or_else(|| claims.get("token_type"));
        if self.requires_bearer_type && kind.is_none_or(|kind| kind != "Bearer") {
            return Err("the token has no typ claim with the value Bearer, and oauth.check.access.token.type is not false".to_owned());
        }
        if self.requires_issue_time && claim("iat").is_null() {
            return Err("the token has no iat claim".to_owned());
        }
        Ok(Identity { principal: self.naming.principal(claims)?, expires_at })
    }
}

/// Returns the expiry.
pub(super) fn check_times(claims: &JsonObject, now: Ms, skew_ms: Ms) -> Result<Ms, String> {
    let expires_at = time_claim(claims, "exp")?.ok_or("the token has no exp claim")?;
    let (issued_at, not_before) =
        (time_claim(claims, "iat")?.unwrap_or(0), time_claim(claims, "nbf")?.unwrap_or(0));
    let skew = format_args!("sasl.oauthbearer.clock.skew.seconds is {}", skew_ms / 1000);
    if now.saturating_sub(skew_ms) >= expires_at {
        return Err(format!("the token expired {} s ago; {skew}", (now - expires_at) / 1000));
    }
    if now.saturating_add(skew_ms) < not_before {
        return Err(format!(
            "the token is not valid for another {} s; {skew}",
            not_before.saturating_sub(now) / 1000
        ));
    }
    if expires_at < issued_at.max(not_before) {
        return Err("the token expires before its iat or nbf claim".to_owned());
    }
    Ok(expires_at)
}

/// The members of a claim that is one string or an array.
pub(super) fn members(claim: &Value) -> &[Value] {
    match claim {
        Value::Array(members) => members,
        Value::String(_) => std::slice::from_ref(claim),
        _ => &[],
    }
}
