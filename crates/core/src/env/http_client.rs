//! HTTP requests to other services, such as an OAuth provider.
//!
//! The types are `pub` only because [`Net`](super::Net) names them. Other crates cannot.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Request, StatusCode};

use super::net::BoxFuture;

/// What `security::tls` builds and explains. The HTTP clients only pass these on.
pub(crate) type TlsConfig = rustls::ClientConfig;
pub(super) type TlsError = rustls::Error;

/// The limits and TLS settings of a client.
pub struct HttpClientOptions {
    /// For `https:` servers and proxies.
    #[doc(hidden)]
    pub tls: rustls::ClientConfig,
    /// Includes the proxy's tunnel and the TLS handshake.
    #[doc(hidden)]
    pub connect_timeout: Duration,
    /// The longest wait for the head of the response, and for each part of its body. A request takes at most both timeouts together.
    #[doc(hidden)]
    pub read_timeout: Duration,
    #[doc(hidden)]
    pub body_bytes_max: usize,
}

/// The extension of a request whose response body is read whatever the status.
#[derive(Clone)]
pub struct WithErrorBody;

/// A client that follows no redirect and does not retry.
pub trait HttpClient: Send + Sync {
    /// Returns the status and, if it is 2xx, the body. A body above the limit is `FileTooLarge`. An error contains neither the URL nor
    /// anything of the response.
    fn send(&self, request: Request<String>) -> BoxFuture<'_, io::Result<(StatusCode, Bytes)>>;
}

/// The TLS error behind a failed request, if there is one.
pub fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    // The source of an I/O error skips the error that it wraps.
    match error.downcast_ref::<io::Error>() {
        Some(error) => tls_error(error.get_ref()?),
        None => error.downcast_ref().or_else(|| tls_error(error.source()?)),
    }
}
