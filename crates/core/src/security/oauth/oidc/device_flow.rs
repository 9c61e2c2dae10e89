//! The device authorization grant (RFC 8628): the user confirms a code in any browser, while this process polls for the tokens.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::provider::{Metadata, OidcError, Provider, Tokens, secure_url};
use crate::config::property::one_line;
use crate::env::Seeds;
use crate::security::oauth::token::encode_base64;

/// The default interval, and what `slow_down` adds to it (section 3.5).
const INTERVAL_STEP: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(300);
const LIFETIME_MAX: Duration = Duration::from_secs(3600);

/// A login that waits for its user.
pub struct DeviceLogin {
    /// The page on which the user confirms the code.
    pub url: String,
    pub user_code: String,
    device_code: String,
    verifier: String,
    interval: Duration,
    deadline: Instant,
    metadata: Metadata,
}

impl DeviceLogin {
    pub(super) async fn start(provider: &Provider, seeds: &Seeds) -> Result<DeviceLogin, OidcError> {
        let invalid = |why: &str| OidcError::Invalid(why.to_owned());
        let metadata = provider.discover().await?;
        let url = metadata.device_authorization.as_ref();
        let url = url.ok_or_else(|| {
            invalid("the provider does not offer the device flow (device_authorization_endpoint)")
        })?;
        let mut random = [0; 32];
        seeds.fill_secret(&mut random).map_err(|error| invalid(&error.to_string()))?;
        // Keycloak requires PKCE in this flow too if it does so for the client. Other providers ignore the parameters.
        let verifier = encode_base64(random);
        let scope =
            if metadata.has_offline_access { "profile email offline_access" } else { "profile email" };
        let fields = provider.request_fields(scope, &verifier);
        let fields: Vec<(&str, &str)> = fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let json = provider.post(&metadata, url, &fields).await?;

        let text = |name: &str| json[name].as_str().filter(|text| !text.is_empty());
        let seconds =
            |name: &str| json[name].as_u64().or_else(|| text(name)?.parse().ok()).map(Duration::from_secs);
        // Google has its own name for the page. Some providers route within a page by its fragment.
        let page =
            ["verification_uri_complete", "verification_uri", "verification_url"].into_iter().find_map(text);
        let is_secure =
            |page: &&str| secure_url(&page.replace('#', "/"), url.scheme_str() == Some("http")).is_some();
        let (Some(page), Some(user_code), Some(device_code)) =
            (page.filter(is_secure), text("user_code"), text("device_code"))
        else {
            return Err(invalid("the provider's response lacks a code or an https: verification_uri"));
        };
        Ok(DeviceLogin {
            url: page.to_owned(),
            user_code: one_line(user_code),
            device_code: device_code.to_owned(),
            verifier,
            interval: seconds("interval")
                .unwrap_or(INTERVAL_STEP)
                .clamp(Duration::from_secs(1), INTERVAL_MAX),
            deadline: Instant::now() + seconds("expires_in").unwrap_or(LIFETIME_MAX).min(LIFETIME_MAX),
            metadata,
        })
    }

    /// Polls until the user has decided or the code has expired.
    pub(super) async fn wait(&self, provider: &Provider) -> Result<Tokens, OidcError> {
        let fields = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", &self.device_code),
            ("code_verifier", &self.verifier),
        ];
        let mut interval = self.interval;
        loop {
            sleep(interval).await;
            let mut failure = OidcError::Invalid("the code expired before it was confirmed".to_owned());
            match provider.tokens(&self.metadata, &fields).await {
                Err(OidcError::Denied { code, .. }) if code == "authorization_pending" => {}
                Err(OidcError::Denied { code, .. }) if code == "slow_down" => interval += INTERVAL_STEP,
                Err(OidcError::Denied { code, .. }) if code == "expired_token" => return Err(failure),
                Err(error @ OidcError::Unavailable(_)) => {
                    interval = (interval * 2).min(INTERVAL_MAX).max(interval);
                    failure = error;
                }
                result => return result,
            }
            if Instant::now() >= self.deadline {
                return Err(failure);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use tokio::time::timeout;

    use super::*;
    use crate::config::Layers;
    use crate::security::ListenerConfig;
    use crate::security::oauth::test_provider;

    /// Every request gets the same response, which is both a discovery document and a device authorization.
    async fn start(
        changes: &[(&str, &str)],
    ) -> (test_provider::Provider, Provider, Result<DeviceLogin, OidcError>) {
        const ISSUER: &str = "http://localhost:1";
        let mut response = json!({
            "issuer": ISSUER, "token_endpoint": ISSUER, "jwks_uri": ISSUER, "device_authorization_endpoint": ISSUER,
            "verification_uri": ISSUER, "user_code": "u", "device_code": "secret", "expires_in": 100,
        });
        for (name, value) in changes {
            response[*name] = json!(value);
        }
        let mock = test_provider::Provider::new();
        mock.respond("200 OK", &response.to_string());
        let settings =
            [("issuer", ISSUER), ("client.id", "cli")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let config = ListenerConfig::new(Arc::new(Layers::new(settings.into())), "client");
        let provider = Provider::from_config(&mock.env, &config, "").await.unwrap().unwrap();
        let login = DeviceLogin::start(&provider, &mock.env.seeds).await;
        (mock, provider, login)
    }

    #[tokio::test(start_paused = true)]
    async fn polling_slows_down_on_request_and_ends_with_the_code() {
        for (status, code, polls) in
            [("400", "authorization_pending", 6), ("400", "slow_down", 3), ("503", "", 2)]
        {
            let (mock, provider, login) = start(&[]).await;
            let login = login.unwrap();
            mock.respond(status, &json!({ "error": code }).to_string());
            assert!(timeout(Duration::from_secs(31), login.wait(&provider)).await.is_err());
            assert_eq!(mock.requests().len() - 2, polls, "{status} {code}");
            let error = login.wait(&provider).await.err().unwrap().to_string();
            assert!(error.contains(if status == "503" { "503" } else { "expired" }), "{error}");
        }
        let (mock, provider, login) = start(&[]).await;
        mock.respond("400", r#"{"error":"access_denied","error_description":"code secret\n"}"#);
        let error = login.unwrap().wait(&provider).await.err().unwrap();
        assert_eq!(error.to_string(), "the provider returned the error access_denied (code [hidden] )");
    }

    #[tokio::test(start_paused = true)]
    async fn another_issuer_and_urls_without_tls_are_rejected() {
        for (name, value, why) in [
            ("issuer", "http://localhost:1/", "must be the same text"),
            ("token_endpoint", "http://provider.test/token", "token_endpoint is not an https: URL"),
            ("authorization_endpoint", "javascript:alert(1)", "authorization_endpoint is not an https: URL"),
            ("verification_uri", "http://provider.test/", "verification_uri"),
            ("device_authorization_endpoint", "", "does not offer the device flow"),
        ] {
            let error = start(&[(name, value)]).await.2.err().unwrap().to_string();
            assert!(error.contains(why), "{why}: {error}");
        }
    }
}
