//! The tokens of `ottla login` in a file, and the SASL logins that use them.
//!
//! A provider may accept each refresh token only once, and revoke the whole login if it sees one again. So a process refreshes only
//! while it holds the lock file, and only after it has read the tokens again.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::device_flow::DeviceLogin;
use super::provider::{OidcError, Provider, Tokens};
use crate::env::disk::{LockGuard, OpenMode, read_file, replace_secret_file};
use crate::env::net::BoxFuture;
use crate::env::{Disk, Env};
use crate::security::oauth::client::{begin_exchange, failure};
use crate::security::oauth::endpoint::CONTENT_BYTES_MAX;
use crate::security::oauth::retriever::AccessToken;
use crate::security::oauth::token::Jwt;
use crate::security::sasl::mechanism::{AuthenticationError, ClientExchange, ClientMechanism};
use crate::types::Ms;

/// Longer than a discovery and a refresh take with the default timeouts.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(60);
/// After a failed refresh, a token that is still valid is used for this long without another attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// How long a command with a valid token waits to reach the provider. It cannot cancel the refresh itself, which may spend the refresh token.
const DISCOVERY_WAIT_IF_VALID: Duration = Duration::from_secs(2);
/// How long a SASL exchange waits for a refresh. The timeouts of the connection are longer, and their errors would blame the broker.
const EXCHANGE_WAIT_MAX: Duration = Duration::from_secs(7);
const LOG_IN: &str = "Run `ottla login` with this profile";

/// The login of one profile.
#[derive(Clone)]
pub struct SavedLogin {
    env: Env,
    provider: Arc<Provider>,
    path: PathBuf,
    failed_at: Arc<Mutex<Option<Instant>>>,
}

/// The content of the file. Its times are those of this machine's clock, which may differ from the provider's.
#[derive(Serialize, Deserialize)]
struct Stored {
    issuer: String,
    client_id: String,
    access_token: String,
    refresh_token: Option<String>,
    obtained_at: Ms,
    expires_at: Ms,
}

/// What may be shown of a login.
pub struct TokenSummary {
    /// The most readable name in the token. The cluster's settings decide which claim is the principal.
    pub user: Option<String>,
    pub expires_at: Ms,
    pub can_refresh: bool,
}

impl Stored {
    /// A client replaces a connection after three quarters of its token's remaining life, and must get a new token then.
    fn is_fresh(&self, now: Ms) -> bool {
        let lifetime = self.expires_at.saturating_sub(self.obtained_at);
        (self.obtained_at..self.obtained_at.saturating_add(lifetime / 3 * 2)).contains(&now)
    }

    /// The pause after a failed refresh shrinks towards the expiry, so that a provider that has just returned is still asked in time.
    fn retry_pause(&self, now: Ms) -> Duration {
        RETRY_PAUSE.min(Duration::from_millis(self.expires_at.saturating_sub(now).max(0).unsigned_abs() / 2))
    }
}

/// When to stop using a token that has arrived at `now`. Its lifetime counts if this machine's clock is behind, and its own expiry if the
/// provider's is.
fn local_expiry(now: Ms, issued_at: Option<Ms>, expires_at: Ms) -> Ms {
    issued_at.map_or(expires_at, |at| now.saturating_add(expires_at.saturating_sub(at)).min(expires_at))
}

impl SavedLogin {
    pub fn new(env: &Env, provider: Provider, path: &Path) -> SavedLogin {
        SavedLogin {
            env: env.clone(),
            provider: Arc::new(provider),
            path: path.to_owned(),
            failed_at: Arc::default(),
        }
    }

    /// Starts the device flow.
    pub async fn begin_login(&self) -> Result<DeviceLogin, String> {
        DeviceLogin::start(&self.provider, &self.env.seeds).await.map_err(|error| error.to_string())
    }

    /// Waits for the user, and stores the tokens.
    pub async fn complete_login(&self, login: &DeviceLogin) -> Result<TokenSummary, String> {
        let stored = self.to_stored(login.wait(&self.provider).await.map_err(|error| error.to_string())?)?;
        let _lock = self.lock(LOCK_WAIT_MAX).await?;
        self.write(&stored).await?;
        let claims = Jwt::parse(&stored.access_token)?.unverified_claims()?;
        let user =
            ["preferred_username", "email", "sub"].into_iter().find_map(|name| claims.get(name)?.as_str());
        let (expires_at, can_refresh) = (stored.expires_at, stored.refresh_token.is_some());
        Ok(TokenSummary { user: user.map(str::to_owned), expires_at, can_refresh })
    }

    /// Deletes the tokens, and revokes the refresh token. Returns `None` if there were none, and else whether the provider has revoked one.
    pub async fn log_out(&self) -> Result<Option<bool>, String> {
        let lock = self.lock(LOCK_WAIT_MAX).await?;
        let stored = self.read().await;
        match self.on_disk(|disk, path| disk.remove_file(path)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.map_err(|error| format!("Cannot delete {}: {error}", self.path.display()))?,
        }
        drop(lock);
        let Ok(Stored { refresh_token: Some(token), .. }) = stored else { return Ok(Some(false)) };
        let revoke = async { self.provider.revoke(&self.provider.discover().await?, &token).await };
        let revoked = revoke.await;
        revoked.map(Some).map_err(|error| {
            format!("The tokens are deleted, but the provider has not revoked them: {error}")
        })
    }

    /// The access token, which is refreshed first if that is due.
    pub async fn token(&self) -> Result<String, String> {
        let (stored, now) = (self.read().await?, self.env.clock.now());
        let must_wait = stored.refresh_token.is_none()
            || self.failed_at.lock().is_some_and(|at| at.elapsed() < stored.retry_pause(now));
        if stored.is_fresh(now) || (must_wait && now < stored.expires_at) {
            return Ok(stored.access_token);
        }
        let valid = (now < stored.expires_at).then_some(stored.access_token);
        // A connection that times out must not cancel the refresh between the provider's response and the write.
        let (login, (sender, receiver)) = (self.clone(), oneshot::channel());
        self.env.tasks.spawn("token refresh", async move {
            let _ = sender.send(login.refresh(valid).await);
        });
        receiver.await.map_err(|_| "The process is shutting down".to_owned())?
    }

    /// `valid` is the current token unless it has expired. With one, a command does not queue behind others that wait for the provider.
    async fn refresh(&self, valid: Option<String>) -> Result<String, String> {
        let _lock = match self.lock(if valid.is_some() { Duration::ZERO } else { LOCK_WAIT_MAX }).await {
            Ok(lock) => lock,
            Err(why) => {
                *self.failed_at.lock() = Some(Instant::now());
                return valid.ok_or(why);
            }
        };
        let stored = self.read().await?;
        if stored.is_fresh(self.env.clock.now()) {
            return Ok(stored.access_token);
        }
        let token =
            stored.refresh_token.as_deref().ok_or_else(|| format!("The login has expired. {LOG_IN}"))?;
        let wait = if valid.is_some() { DISCOVERY_WAIT_IF_VALID } else { LOCK_WAIT_MAX };
        let refresh = async {
            let late = |_| OidcError::Unavailable("the provider did not respond in time".to_owned());
            let metadata = timeout(wait, self.provider.discover()).await.map_err(late)??;
            self.provider.refresh(&metadata, token).await
        };
        match refresh.await {
            Ok(tokens) => {
                let mut new = self.to_stored(tokens)?;
                new.refresh_token = new.refresh_token.or(stored.refresh_token);
                self.write(&new).await.map(|()| new.access_token)
            }
            Err(OidcError::Unavailable(_)) if self.env.clock.now() < stored.expires_at => {
                *self.failed_at.lock() = Some(Instant::now());
                Ok(stored.access_token)
            }
            Err(OidcError::Unavailable(why)) => Err(format!("Cannot refresh the expired token: {why}")),
            Err(error) => Err(format!("The login has ended: {error}. {LOG_IN}")),
        }
    }

    fn to_stored(&self, tokens: Tokens) -> Result<Stored, String> {
        let token = AccessToken::parse(&tokens.access).map_err(|why| {
            format!("The provider's access token cannot log in to Kafka: {why}. Have it issue JWTs for the cluster's audience")
        })?;
        let now = self.env.clock.now();
        Ok(Stored {
            issuer: self.provider.issuer.clone(),
            client_id: self.provider.client_id.clone(),
            access_token: token.text,
            refresh_token: tokens.refresh,
            obtained_at: now,
            expires_at: local_expiry(now, token.issued_at, token.expires_at),
        })
    }

    async fn read(&self) -> Result<Stored, String> {
        let content = match self.on_disk(|disk, path| read_file(disk, path, CONTENT_BYTES_MAX as u64)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(format!("You are not logged in. {LOG_IN}"));
            }
            result => result.map_err(|error| format!("Cannot read {}: {error}", self.path.display()))?,
        };
        let stored: Stored = serde_json::from_slice(&content)
            .map_err(|_| format!("{} is corrupt. {LOG_IN}", self.path.display()))?;
        // The refresh token must not be sent to another provider.
        if stored.issuer != self.provider.issuer || stored.client_id != self.provider.client_id {
            return Err(format!("The saved login is for another issuer or client. {LOG_IN}"));
        }
        Ok(stored)
    }

    async fn write(&self, stored: &Stored) -> Result<(), String> {
        let content = serde_json::to_vec(stored).map_err(|error| error.to_string())?;
        let written = self.on_disk(move |disk, path| replace_secret_file(disk, path, &content)).await;
        written.map_err(|error| format!("Cannot write {}: {error}", self.path.display()))
    }

    async fn lock(&self, wait_max: Duration) -> Result<Box<dyn LockGuard>, String> {
        let lock = |disk: &dyn Disk, path: &Path| {
            let path = path.with_extension("lock");
            if !disk.exists(&path) {
                disk.create_dir_all(path.parent().unwrap_or(&path))?;
                // Another user who can open the file can also lock it.
                disk.open_secret(&path, OpenMode::Create)?;
            }
            disk.lock(&path)
        };
        let started = Instant::now();
        loop {
            // Each attempt waits for some seconds by itself.
            match self.on_disk(lock).await {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && started.elapsed() < wait_max => {}
                result => {
                    return result.map_err(|error| {
                        format!("Cannot lock {}: {error}", self.path.with_extension("lock").display())
                    });
                }
            }
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn Disk, &Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (disk, path) = (Arc::clone(&self.env.disk), self.path.clone());
        let result = self.env.tasks.run_blocking(move || call(&*disk, &path)).await;
        result.unwrap_or_else(|| Err(io::Error::other("the process is shutting down")))
    }
}

impl ClientMechanism for SavedLogin {
    fn begin<'a>(
        &'a self,
        _: &'a str,
    ) -> BoxFuture<'a, Result<(Box<dyn ClientExchange>, Bytes), AuthenticationError>> {
        Box::pin(async move {
            let token = match timeout(EXCHANGE_WAIT_MAX, self.token()).await {
                Ok(token) => token,
                Err(_) => self.read().await.and_then(|stored| {
                    let late =
                        format!("Cannot refresh the expired token: {} does not respond", stored.issuer);
                    (self.env.clock.now() < stored.expires_at).then_some(stored.access_token).ok_or(late)
                }),
            };
            Ok(begin_exchange(&token.map_err(failure)?, &BTreeMap::new()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_refreshed_in_time_despite_a_skewed_clock_or_a_recent_failure() {
        assert_eq!(local_expiry(180_000, Some(0), 300_000), 300_000, "the provider's clock is behind");
        assert_eq!(local_expiry(0, Some(180_000), 480_000), 300_000, "this machine's clock is behind");
        let (issuer, client_id, access_token, refresh_token) = Default::default();
        let stored =
            Stored { issuer, client_id, access_token, refresh_token, obtained_at: 0, expires_at: 300_000 };
        let pauses = [200_000, 290_000, 301_000].map(|now| stored.retry_pause(now).as_secs());
        assert_eq!(pauses, [30, 5, 0]);
    }
}
