//! The authorization code flow with PKCE (OpenID Connect Core, section 3.1), its refresh, and RP-Initiated Logout.
//!
//! The provider is contacted only when a user logs in or refreshes, so a node starts and serves other logins while it is down.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::id_token::Expected;
use super::provider::{Metadata, OidcError, Provider, Tokens, with_query};
use crate::config::property::one_line;
use crate::env::{Clock, Env};
use crate::security::oauth::key_set::{KeySet, SignatureError};
use crate::security::oauth::naming::Naming;
use crate::security::oauth::token::{JsonObject, Jwt};
use crate::security::oauth::validator::clock_skew_ms;
use crate::security::{ListenerConfig, Principal, SecurityConfigError};
use crate::types::Ms;

/// How long the provider's metadata and keys are used before they are fetched again.
const DISCOVERY_AGE_MAX: Duration = Duration::from_secs(300);
/// Strangers can start logins, so a failed discovery is not repeated for each of them.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(2);
/// A longer ID token would make the logout URL too long for common servers.
const HINT_BYTES_MAX: usize = 6000;

/// The console as a client of the provider.
pub struct RelyingParty {
    provider: Provider,
    clock: Arc<dyn Clock>,
    clock_skew_ms: Ms,
    naming: Naming,
    discovery: Mutex<Discovery>,
}

#[derive(Default)]
struct Discovery {
    known: Option<Arc<Discovered>>,
    failure: Option<(OidcError, Instant)>,
}

struct Discovered {
    metadata: Metadata,
    keys: KeySet,
    at: Instant,
}

/// The values that tie the steps of one login together. Only `verifier` never reaches the browser.
pub struct Attempt {
    pub state: String,
    pub nonce: String,
    pub verifier: String,
    pub redirect_uri: String,
}

/// The tokens of a user who has logged in. It has no `Debug`, because it holds secrets.
#[derive(Clone)]
pub struct Grant {
    access_token: String,
    refresh_token: Option<String>,
    /// The last one, which has passed all checks.
    id_token: String,
    id_token_expires_at: Ms,
    subject: String,
    nonce: String,
}

impl Grant {
    pub fn access_token(&self) -> &str {
        &self.access_token
    }

    /// The issuer that the access token names, if it is a JWT. It is not verified.
    pub fn access_token_issuer(&self) -> Option<String> {
        let claims = Jwt::parse(&self.access_token).ok()?.unverified_claims().ok()?;
        claims.get("iss")?.as_str().map(str::to_owned)
    }

    pub fn can_refresh(&self) -> bool {
        self.refresh_token.is_some()
    }
}

impl RelyingParty {
    /// `config` is that of the HTTP listener. Returns `None` if single sign-on is not configured.
    pub async fn from_config(
        env: &Env,
        config: &ListenerConfig,
    ) -> Result<Option<RelyingParty>, SecurityConfigError> {
        let Some(provider) = Provider::from_config(env, config, "http.console.oidc.").await? else {
            return Ok(None);
        };
        let config = config.of_mechanism("OAUTHBEARER");
        Ok(Some(RelyingParty {
            provider,
            clock: Arc::clone(&env.clock),
            clock_skew_ms: clock_skew_ms(&config)?,
            naming: Naming::new(&config)?,
            discovery: Mutex::default(),
        }))
    }

    pub fn issuer(&self) -> &str {
        &self.provider.issuer
    }

    async fn discovered(&self) -> Result<Arc<Discovered>, OidcError> {
        {
            let discovery = self.discovery.lock();
            if let Some(known) = discovery.known.as_ref().filter(|it| it.at.elapsed() < DISCOVERY_AGE_MAX) {
                return Ok(Arc::clone(known));
            }
            if let Some((error, _)) = discovery.failure.as_ref().filter(|it| it.1.elapsed() < DISCOVERY_PAUSE)
            {
                return Err(error.clone());
            }
        }
        self.discover().await
    }

    async fn discover(&self) -> Result<Arc<Discovered>, OidcError> {
        let fetch = async {
            let metadata = self.provider.discover().await?;
            let keys = self.provider.keys(&metadata).await?;
            Ok::<_, OidcError>(Arc::new(Discovered { metadata, keys, at: Instant::now() }))
        };
        let fetched = fetch.await;
        let mut discovery = self.discovery.lock();
        match &fetched {
            Ok(known) => *discovery = Discovery { known: Some(Arc::clone(known)), failure: None },
            Err(error) => discovery.failure = Some((error.clone(), Instant::now())),
        }
        fetched
    }

    /// Where to send the browser.
    pub async fn authorization_url(&self, attempt: &Attempt) -> Result<String, OidcError> {
        let known = self.discovered().await?;
        let url = known.metadata.authorization.as_ref();
        let url =
            url.ok_or_else(|| OidcError::Invalid("the provider has no authorization_endpoint".to_owned()))?;
        let common = self.provider.request_fields("", &attempt.verifier);
        let fields = [
            ("response_type", "code"),
            ("client_id", &self.provider.client_id),
            ("redirect_uri", &attempt.redirect_uri),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
        ];
        Ok(with_query(
            url,
            fields.into_iter().chain(common.iter().map(|(name, value)| (*name, value.as_str()))),
        ))
    }

    /// Completes a login from the parameters of the authorization response. The caller has checked its `state`.
    pub async fn redeem(&self, attempt: &Attempt, response: &[(&str, &str)]) -> Result<Grant, OidcError> {
        let parameter = |name: &str| {
            let mut values = response.iter().filter(|it| it.0 == name).map(|it| it.1);
            match (values.next(), values.next()) {
                (value, None) => Ok(value),
                _ => Err(OidcError::Invalid(format!("the response has the parameter {name} twice"))),
            }
        };
        let known = self.discovered().await?;
        // RFC 9207 has this checked first, because an error may come from another provider too.
        match parameter("iss")? {
            Some(issuer) if issuer != self.issuer() => {
                return Err(OidcError::Invalid(format!(
                    "the response is from another issuer, {:?}",
                    one_line(issuer)
                )));
            }
            None if known.metadata.names_issuer => {
                return Err(OidcError::Invalid("the response does not name its issuer".to_owned()));
            }
            _ => {}
        }
        if let Some(code) = parameter("error")? {
            return Err(OidcError::denied(code, parameter("error_description")?.unwrap_or_default()));
        }
        let code = parameter("code")?.filter(|code| !code.is_empty());
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code.ok_or_else(|| OidcError::Invalid("the response has no code".to_owned()))?),
            ("redirect_uri", &attempt.redirect_uri),
            ("code_verifier", &attempt.verifier),
        ];
        let Tokens { access, refresh, id } = self.provider.tokens(&known.metadata, &fields).await?;
        let id_token =
            id.ok_or_else(|| OidcError::Invalid("the provider returned no ID token".to_owned()))?;
        let (subject, id_token_expires_at) =
            self.check_id_token(&known, &id_token, &attempt.nonce, None).await?;
        let nonce = attempt.nonce.clone();
        Ok(Grant {
            access_token: access,
            refresh_token: refresh,
            id_token,
            id_token_expires_at,
            subject,
            nonce,
        })
    }

    /// Replaces the tokens. `grant` takes a rotated refresh token also if a later step fails, because the old one is spent.
    pub async fn refresh(&self, grant: &mut Grant) -> Result<(), OidcError> {
        let token = grant.refresh_token.as_deref();
        let token =
            token.ok_or_else(|| OidcError::Invalid("the provider issued no refresh token".to_owned()))?;
        let known = self.discovered().await?;
        let Tokens { access, refresh, id } = self.provider.refresh(&known.metadata, token).await?;
        grant.refresh_token = refresh.or(grant.refresh_token.take());
        if let Some(id_token) = id {
            let (_, expires_at) =
                self.check_id_token(&known, &id_token, &grant.nonce, Some(&grant.subject)).await?;
            (grant.id_token, grant.id_token_expires_at) = (id_token, expires_at);
        }
        grant.access_token = access;
        Ok(())
    }

    async fn check_id_token(
        &self,
        known: &Discovered,
        token: &str,
        nonce: &str,
        subject: Option<&str>,
    ) -> Result<(String, Ms), OidcError> {
        let token = Jwt::parse(token).map_err(invalid_id_token)?;
        let mut verified = known.keys.verify(&token);
        // The token comes straight from the provider, so a stranger cannot trigger this request.
        if matches!(verified, Err(SignatureError::UnknownKey(_))) {
            verified = self.discover().await?.keys.verify(&token);
        }
        verified.map_err(invalid_id_token)?;
        let expected =
            Expected { issuer: self.issuer(), client_id: &self.provider.client_id, nonce, subject };
        let claims = token.unverified_claims().map_err(invalid_id_token)?;
        expected.check(&claims, self.clock.now(), self.clock_skew_ms).map_err(invalid_id_token)
    }

    /// The user and the expiry of the ID token, for a node on which no listener accepts the provider's access tokens.
    pub fn principal_of_id_token(&self, grant: &Grant) -> Result<(Principal, Ms), OidcError> {
        let claims: Result<JsonObject, String> =
            Jwt::parse(&grant.id_token).and_then(|it| it.unverified_claims());
        let principal = claims.and_then(|claims| self.naming.principal(&claims)).map_err(invalid_id_token)?;
        Ok((principal, grant.id_token_expires_at))
    }

    /// Where the browser ends its session at the provider, if there is such a page. It contacts no server.
    pub fn logout_url(&self, grant: &Grant, return_uri: &str) -> Option<String> {
        let known = self.discovery.lock().known.clone()?;
        let hint = Some(("id_token_hint", grant.id_token.as_str())).filter(|it| it.1.len() <= HINT_BYTES_MAX);
        let fields =
            [("client_id", self.provider.client_id.as_str()), ("post_logout_redirect_uri", return_uri)];
        Some(with_query(known.metadata.end_session.as_ref()?, fields.into_iter().chain(hint)))
    }

    /// Revokes the refresh token, if there is one and the provider supports that.
    pub async fn revoke(&self, grant: &Grant) -> Result<(), OidcError> {
        let Some(token) = &grant.refresh_token else { return Ok(()) };
        self.provider.revoke(&self.discovered().await?.metadata, token).await.map(drop)
    }
}

fn invalid_id_token(why: impl std::fmt::Display) -> OidcError {
    OidcError::Invalid(format!("the ID token is invalid: {why}"))
}
