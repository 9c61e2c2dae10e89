//! Keeps web pages from using the API through their visitor's browser, unless CORS allows them.

use axum::body::Body;
use axum::http::header::{self, HeaderName};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;

use super::error::RestError;
use super::formats::header_text;
use crate::config::rest::RestSettings;
use crate::http::access::Client;
use crate::http::console::guards;

/// `Access-Control-Allow-Origin` for this request.
fn allowed_origin(settings: &RestSettings, headers: &HeaderMap) -> Option<HeaderValue> {
    let (origin, allowed) = (headers.get(header::ORIGIN)?, &settings.allowed_origins);
    if allowed.iter().any(|it| it != "*" && it == origin) {
        return Some(origin.clone());
    }
    allowed.iter().any(|it| it == "*").then(|| HeaderValue::from_static("*"))
}

/// Returns true for a page that CORS allows, and fails for a page of any other origin.
pub(super) fn check_origin(
    settings: &RestSettings,
    client: &Client,
    head: &Parts,
) -> Result<bool, RestError> {
    let headers = &head.headers;
    let scheme = header_text(headers, header::AUTHORIZATION).split(' ').next().unwrap_or_default();
    let why = match allowed_origin(settings, headers) {
        // A browser adds a saved password or a certificate to the form of any page, without a preflight request.
        Some(origin)
            if origin == "*" && (scheme.eq_ignore_ascii_case("Basic") || client.certificate.is_some()) =>
        {
            "With * in rest.cors.allowed.origins, a page can log in only with a bearer token. Add the page's origin to the setting"
        }
        Some(_) => return Ok(true),
        None if guards::check_origin(&head.method, headers).is_ok() => return Ok(false),
        None => {
            "The REST API accepts no requests from the pages of other sites, except those in rest.cors.allowed.origins"
        }
    };
    Err(RestError::new(403, why))
}

/// Prevents DNS rebinding. Other clients may use any host name, as they do behind a load balancer.
pub(super) fn check_host(settings: &RestSettings, headers: &HeaderMap) -> Result<(), RestError> {
    // A script can replace `User-Agent`, but can neither remove `Accept-Language` nor set `Sec-Fetch-*`. Browsers send all of those
    // or none, and Node's fetch sends only `Sec-Fetch-Mode`.
    let is_browser = headers.contains_key(header::ORIGIN)
        || headers.contains_key("sec-fetch-site")
        || header_text(headers, header::USER_AGENT).starts_with("Mozilla/")
        || (headers.contains_key(header::ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode"));
    if is_browser && guards::check_host(headers, &settings.allowed_hosts).is_err() {
        return Err(RestError::new(
            403,
            "A browser must use the node's IP address, its advertised host, or a name in rest.allowed.hosts",
        ));
    }
    Ok(())
}

/// The response to the preflight request of an allowed page.
pub(super) fn preflight(request: &HeaderMap) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST"));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
    let is_list =
        |it: &&HeaderValue| it.as_bytes().iter().all(|it| it.is_ascii_alphanumeric() || b"-_, ".contains(it));
    if let Some(names) = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS).filter(is_list) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    response
}

pub(super) fn add_headers(settings: &RestSettings, request: &HeaderMap, response: &mut HeaderMap) {
    response.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.insert(
        HeaderName::from_static("cross-origin-resource-policy"),
        HeaderValue::from_static("same-origin"),
    );
    let Some(origin) = allowed_origin(settings, request) else { return };
    if origin != "*" {
        response.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    response.insert(
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static("Kafka-Next-Offset, Retry-After"),
    );
    response.insert(header::VARY, HeaderValue::from_static("Origin"));
}
