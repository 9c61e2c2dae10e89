//! The checks of an ID token's claims (OpenID Connect Core, sections 3.1.3.7 and 12.2).

use serde_json::Value;

use crate::config::property::one_line;
use crate::security::oauth::token::{JsonObject, time_claim};
use crate::security::oauth::validator::{check_times, members};
use crate::types::Ms;

/// What the ID tokens of one login must say.
pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) client_id: &'a str,
    pub(super) nonce: &'a str,
    /// The subject of the first ID token, if this one comes from a refresh. The nonce is optional then.
    pub(super) subject: Option<&'a str>,
}

impl Expected<'_> {
    /// Returns the subject and the expiry. The caller has verified the signature.
    pub(super) fn check(&self, claims: &JsonObject, now: Ms, skew_ms: Ms) -> Result<(String, Ms), String> {
        let claim = |name: &str| claims.get(name).unwrap_or(&Value::Null);
        let shown = |name: &str| one_line(&claim(name).to_string());
        if claim("iss") != self.issuer {
            return Err(format!("its issuer {} is not the configured one", shown("iss")));
        }
        let audiences = members(claim("aud"));
        if !audiences.iter().any(|audience| audience == self.client_id) {
            return Err(format!("its audience {} is not this client", shown("aud")));
        }
        // A token for several audiences may have been issued to one of the others.
        if (audiences.len() > 1 || !claim("azp").is_null()) && claim("azp") != self.client_id {
            return Err(format!("its authorized party (azp) {} is not this client", shown("azp")));
        }
        time_claim(claims, "iat")?.ok_or("it has no iat claim")?;
        let expires_at = check_times(claims, now, skew_ms)?;
        if claim("nonce") != self.nonce && !(self.subject.is_some() && claim("nonce").is_null()) {
            return Err("its nonce is not that of this login".to_owned());
        }
        let subject = claim("sub").as_str().filter(|it| !it.is_empty()).ok_or("it has no sub claim")?;
        if self.subject.is_some_and(|first| first != subject) {
            return Err("its subject has changed since the login".to_owned());
        }
        Ok((subject.to_owned(), expires_at))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::security::oauth::test_provider::{START, claims};

    fn check(subject: Option<&str>, changes: &Value) -> Result<(String, Ms), String> {
        let expected = Expected { issuer: "issuer", client_id: "kafka", nonce: "n", subject };
        expected.check(claims(changes).as_object().unwrap(), START * 1000, 30_000)
    }

    #[test]
    fn a_token_of_another_login_client_or_issuer_is_rejected() {
        for (changes, why) in [
            (json!({}), "nonce"),
            (json!({ "nonce": "other" }), "nonce"),
            (json!({ "nonce": "n", "iss": "issuer/" }), "issuer"),
            (json!({ "nonce": "n", "aud": "other" }), "audience"),
            (json!({ "nonce": "n", "aud": ["kafka", "other"] }), "azp"),
            (json!({ "nonce": "n", "azp": "other" }), "azp"),
            (json!({ "nonce": "n", "iat": null }), "iat"),
            (json!({ "nonce": "n", "iat": START - 99, "exp": START - 30 }), "expired"),
            (json!({ "nonce": "n", "sub": "" }), "sub"),
        ] {
            let error = check(None, &changes).unwrap_err();
            assert!(error.contains(why), "{why}: {error}");
        }
        let shared = json!({ "nonce": "n", "aud": ["other", "kafka"], "azp": "kafka" });
        assert_eq!(check(None, &shared), Ok(("alice".to_owned(), (START + 3600) * 1000)));
    }

    #[test]
    fn a_refreshed_token_may_lack_the_nonce_but_keeps_the_subject() {
        assert!(check(Some("alice"), &json!({})).is_ok());
        assert!(check(Some("alice"), &json!({ "nonce": "other" })).unwrap_err().contains("nonce"));
        assert!(check(Some("bob"), &json!({})).unwrap_err().contains("subject"));
    }
}
