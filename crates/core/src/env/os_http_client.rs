//! The HTTP client of the real network. reqwest honours `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`.

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Request, StatusCode};

use super::http_client::{HttpClient, HttpClientOptions, WithErrorBody, tls_error};
use super::net::BoxFuture;

/// Checked once the head has arrived. Until then hyper's own limit of about 400 KiB applies.
const HEAD_BYTES_MAX: usize = 64 * 1024;

struct OsHttpClient {
    client: reqwest::Client,
    connect_timeout: Duration,
    read_timeout: Duration,
    body_bytes_max: usize,
}

pub(super) fn new(options: HttpClientOptions) -> io::Result<Arc<dyn HttpClient>> {
    let HttpClientOptions { tls, connect_timeout, read_timeout, body_bytes_max } = options;
    let client = reqwest::Client::builder()
        // reqwest's own TLS settings fail on a machine without root certificates, even for `http:`.
        .tls_backend_preconfigured(tls)
        .redirect(reqwest::redirect::Policy::none())
        .retry(reqwest::retry::never())
        .http1_only()
        .http1_title_case_headers()
        .pool_max_idle_per_host(0)
        .connect_timeout(connect_timeout)
        .read_timeout(read_timeout)
        .build()
        .map_err(io::Error::other)?;
    Ok(Arc::new(OsHttpClient { client, connect_timeout, read_timeout, body_bytes_max }))
}

impl HttpClient for OsHttpClient {
    fn send(&self, request: Request<String>) -> BoxFuture<'_, io::Result<(StatusCode, Bytes)>> {
        Box::pin(async move {
            let limit = self.connect_timeout.saturating_add(self.read_timeout);
            tokio::time::timeout(limit, self.exchange(request))
                .await
                .map_err(|_| timed_out("the request", limit))?
        })
    }
}

impl OsHttpClient {
    async fn exchange(&self, request: Request<String>) -> io::Result<(StatusCode, Bytes)> {
        let failed = |error: reqwest::Error| self.explain(&error.without_url());
        let reads_errors = request.extensions().get::<WithErrorBody>().is_some();
        let request = reqwest::Request::try_from(request).map_err(failed)?;
        let mut response = self.client.execute(request).await.map_err(failed)?;
        let head_bytes: usize =
            response.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        if head_bytes > HEAD_BYTES_MAX {
            return Err(io::Error::other(format!(
                "the response headers have more than {HEAD_BYTES_MAX} bytes"
            )));
        }
        let mut body = Vec::new();
        while (reads_errors || response.status().is_success())
            && let Some(chunk) = response.chunk().await.map_err(failed)?
        {
            if body.len() + chunk.len() > self.body_bytes_max {
                let why = format!("the response has more than {} bytes", self.body_bytes_max);
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
            }
            body.extend_from_slice(&chunk);
        }
        Ok((response.status(), body.into()))
    }

    fn explain(&self, error: &reqwest::Error) -> io::Error {
        match tls_error(error) {
            Some(cause) => io::Error::other(cause.clone()),
            None if error.is_timeout() && error.is_connect() => timed_out("connecting", self.connect_timeout),
            None if error.is_timeout() => timed_out("the request", self.read_timeout),
            None => {
                let causes = std::iter::successors(error.source(), |&cause| cause.source());
                io::Error::other(causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}")))
            }
        }
    }
}

fn timed_out(what: &str, limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} timed out after {} ms", limit.as_millis()))
}
