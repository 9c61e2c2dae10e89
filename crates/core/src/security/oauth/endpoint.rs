//! The URLs and files that OAuth settings name, and their allow-lists.
//!
//! Only the JVM options in `KAFKA_OPTS` can extend an allow-list, so a client with the right to alter configurations cannot make the node
//! read a file or call a host (CVE-2025-27817).

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::http::HttpEndpoint;
use super::non_negative;
use super::token::decode_text;
use crate::config::property::one_line;
use crate::env::Env;
use crate::env::disk::read_file;
use crate::security::sasl::mechanism::JaasOptions;
use crate::security::{ListenerConfig, SecurityConfigError};

pub(super) const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
pub(super) const ALLOWED_FILES: &str = "org.apache.kafka.sasl.oauthbearer.allowed.files";
/// The size of a file or of a response's body.
pub(super) const CONTENT_BYTES_MAX: usize = 1024 * 1024;
/// Keeps a backoff of 0 from turning an outage into a busy loop.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

/// Why something could not be fetched. The text contains nothing of what was fetched.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    /// Another attempt may succeed.
    #[error("{0}")]
    Transient(String),
    #[error("{0}")]
    Permanent(String),
}

pub(super) enum Endpoint {
    File(SourceFile),
    Http(HttpEndpoint),
}

impl Endpoint {
    /// The URL of the setting `key`. `options` may have `ssl.*` settings for it.
    pub(super) async fn new(
        env: &Env,
        config: &ListenerConfig,
        key: &str,
        options: &JaasOptions,
    ) -> Result<Endpoint, SecurityConfigError> {
        Endpoint::at(env, config, key, allowed(config, key, ALLOWED_URLS)?, options).await
    }

    /// [`Endpoint::new`] for a `url` that needs no allow-list.
    pub(super) async fn at(
        env: &Env,
        config: &ListenerConfig,
        key: &str,
        url: &str,
        options: &JaasOptions,
    ) -> Result<Endpoint, SecurityConfigError> {
        match url.split_once(':') {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("file") => {
                let path = file_path(rest)
                    .ok_or_else(|| config.error(key, "a file URL has the form file:///path"))?;
                Ok(Endpoint::File(SourceFile { env: env.clone(), path }))
            }
            _ => HttpEndpoint::new(env, config, key, url, options).await.map(Endpoint::Http),
        }
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self, Endpoint::File(_))
    }

    /// `accept` and `authorization` apply to HTTP.
    pub(super) async fn get(
        &self,
        accept: &str,
        authorization: Option<&Authorization>,
    ) -> Result<Bytes, FetchError> {
        match (self, authorization) {
            (Endpoint::File(file), _) => file.read().await,
            (Endpoint::Http(http), None) => http.get(accept, None).await,
            (Endpoint::Http(http), Some(Authorization::Header(header))) => {
                http.get(accept, Some(header)).await
            }
            (Endpoint::Http(http), Some(Authorization::TokenFile(file))) => {
                http.get(accept, Some(&format!("Bearer {}", file.read_text().await?))).await
            }
        }
    }
}

/// How a request authenticates.
pub(super) enum Authorization {
    Header(String),
    /// Kubernetes replaces a service account's token before it expires.
    TokenFile(SourceFile),
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::File(file) => file.path.display().fmt(f),
            Endpoint::Http(http) => http.fmt(f),
        }
    }
}

/// A file that is read again at every use, so that it can be replaced while the node runs.
pub(super) struct SourceFile {
    env: Env,
    path: PathBuf,
}

impl SourceFile {
    /// The file of the setting `key`.
    pub(super) fn new(
        env: &Env,
        config: &ListenerConfig,
        key: &str,
    ) -> Result<SourceFile, SecurityConfigError> {
        Ok(SourceFile::at(env, allowed(config, key, ALLOWED_FILES)?))
    }

    /// A file that needs no allow-list.
    pub(super) fn at(env: &Env, path: &str) -> SourceFile {
        SourceFile { env: env.clone(), path: path.into() }
    }

    async fn read(&self) -> Result<Bytes, FetchError> {
        let (disk, path) = (Arc::clone(&self.env.disk), self.path.clone());
        match self.env.tasks.run_blocking(move || read_file(&*disk, &path, CONTENT_BYTES_MAX as u64)).await {
            Some(Ok(content)) => Ok(content.into()),
            Some(Err(error)) => {
                Err(FetchError::Permanent(format!("cannot read {}: {error}", self.path.display())))
            }
            None => Err(FetchError::Permanent("the node is shutting down".to_owned())),
        }
    }

    /// The content without surrounding white space.
    pub(super) async fn read_text(&self) -> Result<String, FetchError> {
        Ok(decode_text(&self.read().await?).trim().to_owned())
    }
}

/// The value of the setting `key`, if the system property `allow_list` has exactly that text.
fn allowed<'a>(
    config: &'a ListenerConfig,
    key: &str,
    allow_list: &str,
) -> Result<&'a str, SecurityConfigError> {
    let value = config.text(key).ok_or_else(|| config.error(key, "a value is required"))?;
    let list = config.layers().system_property(allow_list).unwrap_or_default();
    if list.split(',').any(|entry| entry.trim() == value) {
        return Ok(value);
    }
    // The user information and the query of a URL may be secrets.
    let shown = if value.contains(['@', '?']) { "<the value>".to_owned() } else { one_line(value) };
    Err(config
        .error(key, format!("the value is not on the allow-list. Add -D{allow_list}={shown} to KAFKA_OPTS")))
}

/// The path of a `file:` URL, from what follows the colon.
fn file_path(url: &str) -> Option<PathBuf> {
    let path = match url.strip_prefix("//") {
        Some(rest) => {
            Some(rest.strip_prefix("localhost").unwrap_or(rest)).filter(|path| path.starts_with('/'))?
        }
        None => url,
    };
    let mut pieces = path.split('%');
    let mut decoded = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        decoded.push(u8::from_str_radix(digits, 16).ok()?);
        decoded.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(decoded).ok().filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Exponential backoff.
pub(super) struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// From the settings `<prefix>.ms` and `<prefix>.max.ms`.
    pub(super) fn new(config: &ListenerConfig, prefix: &str) -> Result<Backoff, SecurityConfigError> {
        let duration = |suffix: &str| -> Result<Duration, SecurityConfigError> {
            let ms = non_negative(config, &format!("{prefix}.{suffix}"))?.unwrap_or(0);
            Ok(Duration::from_millis(ms.unsigned_abs()).max(BACKOFF_MIN))
        };
        Ok(Backoff { first: duration("ms")?, max: duration("max.ms")? })
    }

    /// The wait after a failure that follows `earlier_failures` others.
    pub(super) fn after(&self, earlier_failures: u32) -> Duration {
        crate::types::Backoff::new(self.first, self.max).after(earlier_failures)
    }

    /// Retries transient failures until the maximum backoff has passed in total, as Kafka does.
    pub(super) async fn retry<T, F: Future<Output = Result<T, FetchError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, FetchError> {
        let (started, mut failures) = (Instant::now(), 0);
        loop {
            match attempt().await {
                Err(FetchError::Transient(_)) if started.elapsed() < self.max => {}
                result => return result,
            }
            sleep(self.after(failures).min(self.max.saturating_sub(started.elapsed()))).await;
            failures += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_urls_have_javas_forms() {
        for url in ["/a b/k", "///a%20b/k", "//localhost/a%20b/k"] {
            assert_eq!(file_path(url), Some(PathBuf::from("/a b/k")), "{url}");
        }
        for url in ["", "//other/k", "//localhost.example/k", "/a%2", "/a%ff"] {
            assert_eq!(file_path(url), None, "{url}");
        }
    }
}
