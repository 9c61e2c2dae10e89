//! The provider's key set, kept current by one task.
//!
//! The task refreshes periodically, and when a token names an unknown key. Strangers can send such tokens, so a pause follows every
//! refresh. After a failure the previous keys stay in use.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::endpoint::{Backoff, Endpoint, FetchError};
use super::key_set::{KeySet, SignatureError};
use super::non_negative;
use super::token::Jwt;
use crate::env::Env;
use crate::security::sasl::mechanism::JaasOptions;
use crate::security::{ListenerConfig, SecurityConfigError};

pub(super) const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
/// The minimum time between two successful requests to the provider.
pub(super) const HTTP_PAUSE: Duration = Duration::from_secs(10);
/// The minimum and maximum time between two reads of a file.
const FILE_PAUSE: Duration = Duration::from_millis(100);
const FILE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a login waits for the refresh that its unknown key has triggered.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(3);

pub(super) struct KeyCache {
    state: watch::Receiver<State>,
    refresh: Arc<Notify>,
}

struct State {
    keys: Arc<KeySet>,
    /// True while the task would not start a refresh, so that logins do not wait for one.
    is_paused: bool,
}

struct Refresher {
    endpoint: Endpoint,
    interval: Duration,
    backoff: Backoff,
    state: watch::Sender<State>,
    refresh: Arc<Notify>,
}

impl KeyCache {
    /// Loads the keys. As in Kafka, a node does not start without them.
    pub(super) async fn start(
        env: &Env,
        config: &ListenerConfig,
        options: &JaasOptions,
    ) -> Result<KeyCache, SecurityConfigError> {
        let endpoint = Endpoint::new(env, config, JWKS_URL, options).await?;
        let backoff = Backoff::new(config, "sasl.oauthbearer.jwks.endpoint.retry.backoff")?;
        let interval_ms = non_negative(config, "sasl.oauthbearer.jwks.endpoint.refresh.ms")?.unwrap_or(0);
        let interval = Duration::from_millis(interval_ms.unsigned_abs());
        let keys = backoff.retry(|| load(&endpoint)).await;
        let keys = keys
            .map_err(|e| config.error(JWKS_URL, format!("cannot load the key set from {endpoint}: {e}")))?;
        if keys.is_empty() {
            let why = format!(
                "{endpoint} has no signing key: RSA of 2048 bits or more, P-256, P-384, P-521 or Ed25519"
            );
            return Err(config.error(JWKS_URL, why));
        }
        let (sender, state) = watch::channel(State { keys: Arc::new(keys), is_paused: false });
        let refresh = Arc::new(Notify::new());
        let refresher =
            Refresher { endpoint, interval, backoff, state: sender, refresh: Arc::clone(&refresh) };
        env.tasks.spawn("JWKS refresh", async move {
            tokio::select! {
                biased;
                () = refresher.state.closed() => {}
                () = refresher.run() => {}
            }
        });
        Ok(KeyCache { state, refresh })
    }

    /// Checks the signature. If the key is unknown, it tries again with a fresh key set.
    pub(super) async fn verify(&self, token: &Jwt<'_>) -> Result<(), SignatureError> {
        let mut state = self.state.clone();
        let (keys, is_paused) = {
            let state = state.borrow_and_update();
            (Arc::clone(&state.keys), state.is_paused)
        };
        let result = keys.verify(token);
        if !matches!(result, Err(SignatureError::UnknownKey(_))) {
            return result;
        }
        self.refresh.notify_one();
        if is_paused || timeout(REFRESH_WAIT_MAX, state.changed()).await.is_err() {
            return result;
        }
        let keys = Arc::clone(&state.borrow().keys);
        keys.verify(token)
    }
}

impl Refresher {
    async fn run(&self) {
        let endpoint = &self.endpoint;
        let (pause, interval) = match endpoint.is_file() {
            true => (FILE_PAUSE, self.interval.min(FILE_INTERVAL)),
            false => (HTTP_PAUSE, self.interval),
        };
        loop {
            let _ = timeout(interval.saturating_sub(pause), self.refresh.notified()).await;
            let mut failures = 0;
            let keys = loop {
                match load(endpoint).await {
                    Ok(keys) => break keys,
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
            if keys.is_empty() && !self.state.borrow().keys.is_empty() {
                tracing::warn!(
                    "The JWKS from {endpoint} has no signing key any more: all tokens are rejected"
                );
            }
            // Reading a file is cheap and its pause short, so logins may wait for it.
            self.state.send_replace(State { keys: Arc::new(keys), is_paused: !endpoint.is_file() });
            sleep(pause).await;
            // Waiting logins are not woken, because the keys have not changed.
            self.state.send_if_modified(|state| {
                state.is_paused = false;
                false
            });
        }
    }
}

async fn load(endpoint: &Endpoint) -> Result<KeySet, FetchError> {
    KeySet::parse(&endpoint.get().await?).map_err(FetchError::Permanent)
}
