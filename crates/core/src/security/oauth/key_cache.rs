//! The provider's key set, kept current by one task.
//!
//! The task refreshes periodically, and when a token names an unknown key. Strangers can send such tokens, so a pause follows every
//! refresh. After a failure the previous keys stay in use.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::endpoint::{Authorization, Backoff, Endpoint, FetchError, SourceFile};
use super::http::KEY_SET_TYPES;
use super::key_set::{KeySet, SignatureError};
use super::non_negative;
use super::token::Jwt;
use crate::env::Env;
use crate::security::sasl::mechanism::JaasOptions;
use crate::security::{ListenerConfig, SecurityConfigError};

pub(super) const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const TOKEN_FILE: &str = "sasl.oauthbearer.jwks.endpoint.token.file";
/// The minimum time between two successful requests to the provider.
pub(super) const HTTP_PAUSE: Duration = Duration::from_secs(10);
/// The minimum and maximum time between two reads of a file.
const FILE_PAUSE: Duration = Duration::from_millis(100);
const FILE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a login waits for the refresh that its unknown key has triggered, and a start for keys that it does not require.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(3);

/// How a listener fetches its key set.
pub(super) struct KeyOptions {
    pub(super) authorization: Option<Authorization>,
    pub(super) accepts_any_type: bool,
    pub(super) needs_allow_list: bool,
    /// If false, a provider that is down does not stop the start.
    pub(super) is_required_at_start: bool,
    pub(super) pause: Duration,
    /// How long keys stay in use while they cannot be refreshed. `None` for no limit.
    pub(super) expiry: Option<Duration>,
}

impl KeyOptions {
    pub(super) fn new(
        env: &Env,
        config: &ListenerConfig,
        is_required_at_start: bool,
    ) -> Result<KeyOptions, SecurityConfigError> {
        let file = config.text(TOKEN_FILE).map(|_| SourceFile::new(env, config, TOKEN_FILE)).transpose()?;
        Ok(KeyOptions {
            authorization: file.map(Authorization::TokenFile),
            accepts_any_type: false,
            needs_allow_list: true,
            is_required_at_start,
            pause: HTTP_PAUSE,
            expiry: None,
        })
    }

    async fn load(&self, endpoint: &Endpoint) -> Result<KeySet, FetchError> {
        let accept = if self.accepts_any_type { "*/*" } else { KEY_SET_TYPES };
        KeySet::parse(&endpoint.get(accept, self.authorization.as_ref()).await?)
            .map_err(FetchError::Permanent)
    }
}

pub(super) struct KeyCache {
    state: watch::Receiver<State>,
    refresh: Arc<Notify>,
    expiry: Option<Duration>,
}

#[derive(Clone)]
struct State {
    /// With the time at which they were loaded. `None` until the provider has responded.
    keys: Option<(Arc<KeySet>, Instant)>,
    /// True while the task would not start a refresh, so that logins do not wait for one.
    is_paused: bool,
}

struct Refresher {
    endpoint: Endpoint,
    options: KeyOptions,
    interval: Duration,
    backoff: Backoff,
    state: watch::Sender<State>,
    refresh: Arc<Notify>,
}

impl KeyCache {
    /// Loads the keys. If they are not required at the start, it waits only briefly for the provider.
    pub(super) async fn start(
        env: &Env,
        config: &ListenerConfig,
        jaas: &JaasOptions,
        options: KeyOptions,
    ) -> Result<KeyCache, SecurityConfigError> {
        let endpoint = match config.text(JWKS_URL).filter(|_| !options.needs_allow_list) {
            Some(url) => Endpoint::at(env, config, JWKS_URL, url, jaas).await?,
            None => Endpoint::new(env, config, JWKS_URL, jaas).await?,
        };
        let backoff = Backoff::new(config, "sasl.oauthbearer.jwks.endpoint.retry.backoff")?;
        let interval_ms = non_negative(config, "sasl.oauthbearer.jwks.endpoint.refresh.ms")?.unwrap_or(0);
        let interval = Duration::from_millis(interval_ms.unsigned_abs());
        let mut keys = None;
        if options.is_required_at_start || endpoint.is_file() {
            let loaded = backoff.retry(|| options.load(&endpoint)).await;
            let loaded = loaded.map_err(|e| {
                config.error(JWKS_URL, format!("cannot load the key set from {endpoint}: {e}"))
            })?;
            if loaded.is_empty() {
                let why = format!(
                    "{endpoint} has no signing key: RSA of 2048 bits or more, P-256, P-384, P-521 or Ed25519"
                );
                return Err(config.error(JWKS_URL, why));
            }
            keys = Some((Arc::new(loaded), Instant::now()));
        }
        let (is_loaded, expiry) = (keys.is_some(), options.expiry);
        let (sender, mut state) = watch::channel(State { keys, is_paused: false });
        let refresh = Arc::new(Notify::new());
        let refresher =
            Refresher { endpoint, options, interval, backoff, state: sender, refresh: Arc::clone(&refresh) };
        env.tasks.spawn("JWKS refresh", async move {
            tokio::select! {
                biased;
                () = refresher.state.closed() => {}
                () = refresher.run() => {}
            }
        });
        if !is_loaded {
            refresh.notify_one();
            let _ = timeout(REFRESH_WAIT_MAX, state.changed()).await;
        }
        Ok(KeyCache { state, refresh, expiry })
    }

    /// Checks the signature. If the key is unknown, it tries again with a fresh key set.
    pub(super) async fn verify(&self, token: &Jwt<'_>) -> Result<(), SignatureError> {
        let mut state = self.state.clone();
        let current = state.borrow_and_update().clone();
        let result = self.verify_with(&current, token);
        if !matches!(result, Err(SignatureError::UnknownKey(_))) {
            return result;
        }
        self.refresh.notify_one();
        if current.is_paused || timeout(REFRESH_WAIT_MAX, state.changed()).await.is_err() {
            return result;
        }
        let current = state.borrow().clone();
        self.verify_with(&current, token)
    }

    pub(super) fn lacks_key_of(&self, token: &Jwt<'_>) -> bool {
        let current = self.state.borrow().clone();
        matches!(self.verify_with(&current, token), Err(SignatureError::UnknownKey(_)))
    }

    fn verify_with(&self, state: &State, token: &Jwt<'_>) -> Result<(), SignatureError> {
        let why = match &state.keys {
            Some((keys, loaded)) if self.expiry.is_none_or(|it| loaded.elapsed() < it) => {
                return keys.verify(token);
            }
            Some(_) => "the key set is older than oauth.jwks.expiry.seconds",
            None => "the key set has not been loaded from the provider yet",
        };
        Err(SignatureError::UnknownKey(why.to_owned()))
    }
}

impl Refresher {
    async fn run(&self) {
        let endpoint = &self.endpoint;
        let (pause, interval) = match endpoint.is_file() {
            true => (FILE_PAUSE, self.interval.min(FILE_INTERVAL)),
            false => (self.options.pause, self.interval),
        };
        loop {
            let _ = timeout(interval.saturating_sub(pause), self.refresh.notified()).await;
            let mut failures = 0;
            let keys = loop {
                match self.options.load(endpoint).await {
                    Ok(keys) => break keys,
                    Err(error) if failures == 0 && self.state.borrow().keys.is_none() => tracing::warn!(
                        "Failed to load the JWKS from {endpoint}: {error}. Retrying; tokens are rejected until then, and other logins work"
                    ),
                    Err(error) if failures == 0 => tracing::warn!(
                        "Failed to refresh the JWKS from {endpoint}: {error}. Retrying; the previous keys stay in use"
                    ),
                    Err(error) => tracing::debug!("Failed to refresh the JWKS from {endpoint}: {error}"),
                }
                self.state.send_modify(|state| state.is_paused = true);
                sleep(self.backoff.after(failures)).await;
                failures = failures.saturating_add(1);
            };
            if failures > 0 {
                tracing::info!("Refreshed the JWKS from {endpoint} after {failures} failed attempts");
            }
            if keys.is_empty()
                && self.state.borrow().keys.as_ref().is_none_or(|(previous, _)| !previous.is_empty())
            {
                tracing::warn!(
                    "The JWKS from {endpoint} has no signing key any more: all tokens are rejected"
                );
            }
            // Reading a file is cheap and its pause short, so logins may wait for it.
            self.state.send_replace(State {
                keys: Some((Arc::new(keys), Instant::now())),
                is_paused: !endpoint.is_file(),
            });
            sleep(pause).await;
            // Waiting logins are not woken, because the keys have not changed.
            self.state.send_if_modified(|state| {
                state.is_paused = false;
                false
            });
        }
    }
}
