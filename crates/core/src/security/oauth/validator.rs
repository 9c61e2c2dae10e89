//! The checks of a token's claims, after its signature has been verified.

use std::collections::BTreeSet;

use serde_json::Value;

use super::non_negative;
use super::token::{JsonObject, time_claim};
use crate::config::property::one_line;
use crate::security::{ListenerConfig, SecurityConfigError};
use crate::types::Ms;

const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const SUBJECT_CLAIM: &str = "sasl.oauthbearer.sub.claim.name";

/// Gives the HTTP listener `own` the subject claim of the first of `listeners` that accepts the same issuer. A user would otherwise get
/// another principal, and escape a DENY, wherever the HTTP listener has its own audience or key set.
pub fn with_subject_claim_of(own: ListenerConfig, listeners: &[ListenerConfig]) -> ListenerConfig {
    let of_tokens = |config: &ListenerConfig| config.of_mechanism("OAUTHBEARER");
    let issuer = of_tokens(&own).text(ISSUER).map(str::to_owned);
    let has_same_issuer = |other: &ListenerConfig| {
        issuer.as_deref().zip(other.text(ISSUER)).is_none_or(|(own, other)| own == other)
    };
    match listeners.iter().map(of_tokens).find(has_same_issuer) {
        Some(other) => own.borrowing(SUBJECT_CLAIM, &other),
        None => own,
    }
}

/// What a listener requires of a token's claims.
pub(super) struct ClaimRules {
    /// Empty only with `sasl.oauthbearer.allow.unverified.audience`.
    audiences: Vec<String>,
    /// `None` only with `sasl.oauthbearer.allow.unverified.issuer`.
    issuer: Option<String>,
    clock_skew_ms: Ms,
    subject_claim: String,
    scope_claim: String,
}

/// What a valid token proves.
pub(super) struct Identity {
    pub(super) subject: String,
    pub(super) expires_at: Ms,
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
        let claim_name = |key: &str| {
            config
                .text(key)
                .map(str::to_owned)
                .ok_or_else(|| config.error(key, "the name of a claim must not be empty"))
        };
        let skew_seconds = non_negative(config, "sasl.oauthbearer.clock.skew.seconds")?.unwrap_or(0);
        Ok(ClaimRules {
            audiences,
            issuer,
            clock_skew_ms: skew_seconds.saturating_mul(1000),
            subject_claim: claim_name(SUBJECT_CLAIM)?,
            scope_claim: claim_name("sasl.oauthbearer.scope.claim.name")?,
        })
    }

    pub(super) fn for_fuzzing() -> ClaimRules {
        ClaimRules {
            audiences: vec!["a".to_owned()],
            issuer: Some("i".to_owned()),
            clock_skew_ms: 30_000,
            subject_claim: "sub".to_owned(),
            scope_claim: "scope".to_owned(),
        }
    }

    /// The error is for the log.
    pub(super) fn check(&self, claims: &JsonObject, now: Ms) -> Result<Identity, String> {
        let expires_at = self.check_times(claims, now)?;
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
        if !members(claim(&self.scope_claim)).iter().all(is_scope) {
            return Err(format!("the token's {} claim has an empty or duplicated scope", self.scope_claim));
        }
        // Java trims only ASCII, so a name that ends in another kind of space stays a different user.
        let subject =
            claim(&self.subject_claim).as_str().map(str::trim_ascii).filter(|name| !name.is_empty());
        let subject = subject
            .ok_or_else(|| format!("the token has no {} claim that names a user", self.subject_claim))?;
        Ok(Identity { subject: subject.to_owned(), expires_at })
    }

    /// Returns the expiry.
    fn check_times(&self, claims: &JsonObject, now: Ms) -> Result<Ms, String> {
        let required =
            |name| time_claim(claims, name)?.ok_or_else(|| format!("the token has no {name} claim"));
        let (expires_at, issued_at) = (required("exp")?, required("iat")?);
        let not_before = time_claim(claims, "nbf")?.unwrap_or(0);
        let skew = format_args!("sasl.oauthbearer.clock.skew.seconds is {}", self.clock_skew_ms / 1000);
        if now.saturating_sub(self.clock_skew_ms) >= expires_at {
            return Err(format!("the token expired {} s ago; {skew}", (now - expires_at) / 1000));
        }
        if now.saturating_add(self.clock_skew_ms) < not_before {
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
}

/// The members of a claim that is one string or an array.
fn members(claim: &Value) -> &[Value] {
    match claim {
        Value::Array(members) => members,
        Value::String(_) => std::slice::from_ref(claim),
        _ => &[],
    }
}
