//! The login of this node at other nodes.
//!
//! A task refreshes the token before it expires. Connections never call the provider themselves, so a slow provider delays no replication.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::endpoint::{Backoff, Endpoint, SourceFile};
use super::message::{ERROR_ACK, first_message, is_extension};
use super::retriever::{AccessToken, Grant, Retriever};
use super::strimzi::{self, Strimzi};
use super::{LOGIN_HANDLER, VALIDATOR, built_in_class, non_negative};
use crate::config::property::one_line;
use crate::env::net::BoxFuture;
use crate::env::{Clock, Env};
use crate::security::sasl::mechanism::{AuthenticationError, ClientExchange, ClientMechanism, JaasOptions};
use crate::security::{ListenerConfig, SecurityConfigError};
use crate::types::Ms;

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
/// The wait between two refreshes of a token that is about to expire when it is issued.
const REFRESH_WAIT_MS_MIN: Ms = 1000;
/// How often a waiting refresh checks the wall clock, which jumps when the machine resumes.
const CLOCK_CHECK_MS: Ms = 60_000;

pub(super) struct OAuthClient {
    source: TokenSource,
    extensions: BTreeMap<String, String>,
}

enum TokenSource {
    File(SourceFile),
    Provider(watch::Receiver<AccessToken>),
}

impl OAuthClient {
    /// Obtains the first token. As in Kafka, a node does not start without one.
    pub(super) async fn new(
        env: &Env,
        config: &ListenerConfig,
        options: &JaasOptions,
    ) -> Result<OAuthClient, SecurityConfigError> {
        let (config, options) = &match Strimzi::of(config, options, LOGIN_HANDLER, strimzi::LOGIN_HANDLER) {
            Some(strimzi) => (strimzi.login_config()?, strimzi.jaas_options()),
            None => {
                built_in_class(config, LOGIN_HANDLER, &["OAuthBearerLoginCallbackHandler"])?;
                (config.clone(), options.clone())
            }
        };
        built_in_class(
            config,
            VALIDATOR,
            &["DefaultJwtValidator", "BrokerJwtValidator", "ClientJwtValidator"],
        )?;
        let classes = [
            "DefaultJwtRetriever",
            "ClientCredentialsJwtRetriever",
            "JwtBearerJwtRetriever",
            "FileJwtRetriever",
        ];
        let class = built_in_class(config, RETRIEVER, &classes)?.unwrap_or(classes[0]);
        let extensions = extensions(config, options)?;
        if config.text(TOKEN_URL).is_none() {
            let why = format!(
                "this node logs in with OAUTHBEARER on listener {}, and needs the URL of the token endpoint or of a token file. \
                 Unsigned tokens (the unsecuredLogin options) are not supported",
                config.listener()
            );
            return Err(config.error(TOKEN_URL, why));
        }
        let source = match (Endpoint::new(env, config, TOKEN_URL, options).await?, class) {
            (Endpoint::File(file), "DefaultJwtRetriever" | "FileJwtRetriever") => {
                read_token(&file).await.map_err(|why| config.error(TOKEN_URL, why))?;
                TokenSource::File(file)
            }
            (Endpoint::File(_), _) => {
                return Err(config.error(TOKEN_URL, format!("{class} needs an https: or http: URL")));
            }
            (Endpoint::Http(_), "FileJwtRetriever") => {
                return Err(config.error(TOKEN_URL, format!("{class} needs a file: URL")));
            }
            (Endpoint::Http(endpoint), _) => {
                let grant = if class == "JwtBearerJwtRetriever" {
                    Grant::JwtBearer
                } else {
                    Grant::ClientCredentials
                };
                let retriever = Retriever::new(env, config, options, endpoint, grant)?;
                TokenSource::Provider(start_refreshing(env, config, retriever).await?)
            }
        };
        Ok(OAuthClient { source, extensions })
    }
}

impl ClientMechanism for OAuthClient {
    fn begin<'a>(
        &'a self,
        _: &'a str,
    ) -> BoxFuture<'a, Result<(Box<dyn ClientExchange>, Bytes), AuthenticationError>> {
        Box::pin(async move {
            let token = match &self.source {
                TokenSource::File(file) => {
                    read_token(file).await.map_err(|why| failure(format!("{TOKEN_URL}: {why}")))?
                }
                TokenSource::Provider(token) => token.borrow().clone(),
            };
            Ok(begin_exchange(&token.text, &self.extensions))
        })
    }
}

/// The client's side of a login with `token`, and its first message.
pub(super) fn begin_exchange(
    token: &str,
    extensions: &BTreeMap<String, String>,
) -> (Box<dyn ClientExchange>, Bytes) {
    (Box::new(Exchange { is_rejected: false }), first_message(token, extensions))
}

struct Exchange {
    is_rejected: bool,
}

impl ClientExchange for Exchange {
    fn step(&mut self, response: &[u8]) -> Result<Option<Bytes>, AuthenticationError> {
        if self.is_rejected {
            return Err(failure("The other node rejected this node's OAUTHBEARER token".to_owned()));
        }
        // After the acknowledgement the other node logs the reason and responds with an error.
        self.is_rejected = !response.is_empty();
        Ok(self.is_rejected.then(|| Bytes::from_static(ERROR_ACK)))
    }
}

pub(super) fn failure(message: String) -> AuthenticationError {
    AuthenticationError { detail: message.clone(), message }
}

async fn read_token(file: &SourceFile) -> Result<AccessToken, String> {
    AccessToken::parse(&file.read_text().await.map_err(|error| error.to_string())?)
}

/// The SASL extensions (KIP-342) in the `extension_<name>` options.
fn extensions(
    config: &ListenerConfig,
    options: &JaasOptions,
) -> Result<BTreeMap<String, String>, SecurityConfigError> {
    let named =
        options.iter().filter_map(|(option, value)| Some((option.strip_prefix("extension_")?, value)));
    let checked = named.map(|(name, value)| match is_extension(name, value) {
        true => Ok((name.to_owned(), value.clone())),
        false => {
            let why = format!(
                "the option extension_{} is invalid: the name consists of letters and is not auth, and the value is printable ASCII",
                one_line(name)
            );
            Err(config.error("sasl.jaas.config", why))
        }
    });
    checked.collect()
}

/// The `sasl.login.refresh.*` settings.
struct RefreshSchedule {
    factor: f64,
    jitter: f64,
    min_period_ms: Ms,
    buffer_ms: Ms,
}

impl RefreshSchedule {
    fn new(config: &ListenerConfig) -> Result<RefreshSchedule, SecurityConfigError> {
        let share = |key: &str, min: f64, max: f64| {
            let share = config.parse::<f64>(key)?.filter(|share| (min..=max).contains(share));
            share.ok_or_else(|| config.error(key, format!("the value must be between {min} and {max}")))
        };
        let ms =
            |key: &str| non_negative(config, key).map(|seconds| seconds.unwrap_or(0).saturating_mul(1000));
        Ok(RefreshSchedule {
            factor: share("sasl.login.refresh.window.factor", 0.5, 1.0)?,
            jitter: share("sasl.login.refresh.window.jitter", 0.0, 0.25)?,
            min_period_ms: ms("sasl.login.refresh.min.period.seconds")?,
            buffer_ms: ms("sasl.login.refresh.buffer.seconds")?,
        })
    }

    /// When to replace a token that was obtained at `now`. `random` is between 0 and 1.
    fn refresh_at(&self, token: &AccessToken, now: Ms, random: f64) -> Ms {
        let share = (self.factor + self.jitter * random).min(1.0);
        let after =
            |start: Ms| start.saturating_add((token.expires_at.saturating_sub(start) as f64 * share) as Ms);
        let (earliest, latest) = (now.saturating_add(self.min_period_ms), token.expires_at - self.buffer_ms);
        // Kafka ignores both bounds for a token that is too short-lived for them.
        let at = match earliest <= latest {
            true => after(token.issued_at.unwrap_or(now)).clamp(earliest, latest),
            false => after(now),
        };
        at.max(now + REFRESH_WAIT_MS_MIN)
    }
}

async fn start_refreshing(
    env: &Env,
    config: &ListenerConfig,
    retriever: Retriever,
) -> Result<watch::Receiver<AccessToken>, SecurityConfigError> {
    let (schedule, backoff) =
        (RefreshSchedule::new(config)?, Backoff::new(config, "sasl.login.retry.backoff")?);
    let first = backoff.retry(|| retriever.retrieve()).await;
    let first = first.map_err(|e| {
        config.error(TOKEN_URL, format!("cannot obtain a token from {}: {e}", retriever.endpoint))
    })?;
    let (sender, receiver) = watch::channel(first);
    let (clock, mut rng) = (Arc::clone(&env.clock), env.seeds.rng());
    env.tasks.spawn("OAuth token refresh", async move {
        let refresh = async {
            loop {
                let random = rng.next_u64() as f64 / u64::MAX as f64;
                // A token cannot arrive before it is issued. A clock that is behind would otherwise delay the refresh past the expiry.
                let now = clock.now().max(sender.borrow().issued_at.unwrap_or(0));
                let at = schedule.refresh_at(&sender.borrow(), now, random);
                sleep_on_both_clocks(&*clock, at - now).await;
                sender.send_replace(retrieve_until_success(&retriever, &backoff).await);
            }
        };
        tokio::select! {
            biased;
            () = sender.closed() => {}
            () = refresh => {}
        }
    });
    Ok(receiver)
}

/// Returns when either clock has advanced by `ms`: the monotonic clock stops during a suspend, and the wall clock can be set back.
async fn sleep_on_both_clocks(clock: &dyn Clock, ms: Ms) {
    let (began, began_at) = (Instant::now(), clock.now());
    while let wait @ 1.. = ms - (began.elapsed().as_millis() as Ms).max(clock.now() - began_at) {
        sleep(Duration::from_millis(wait.min(CLOCK_CHECK_MS).unsigned_abs())).await;
    }
}

async fn retrieve_until_success(retriever: &Retriever, backoff: &Backoff) -> AccessToken {
    let (endpoint, mut failures) = (&retriever.endpoint, 0u32);
    loop {
        match retriever.retrieve().await {
            Ok(token) => {
                if failures > 0 {
                    tracing::info!(
                        "Refreshed this node's OAuth token from {endpoint} after {failures} failed attempts"
                    );
                }
                return token;
            }
            Err(error) if failures == 0 => tracing::warn!(
                "Failed to refresh this node's OAuth token from {endpoint}: {error}. Retrying; logins at other nodes fail once the \
                 current token expires"
            ),
            Err(error) => {
                tracing::debug!("Failed to refresh this node's OAuth token from {endpoint}: {error}")
            }
        }
        sleep(backoff.after(failures)).await;
        failures = failures.saturating_add(1);
    }
}

#[cfg(test)]
#[path = "client_test.rs"]
mod tests;
