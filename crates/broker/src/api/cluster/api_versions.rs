//! ApiVersions: what is served, and which features are in force (KIP-35, KIP-511, KIP-584).

use crate::admin::CLIENT_SOFTWARE_NAME;
use crate::api::session;
use crate::api::{Answer, Api, On, RequestContext, Response, registry};
use crate::controller::decide::features::kraft_version;
use crate::metadata::supported::{KRAFT_VERSION, PRIVATE_FEATURES};
use crate::schema::api::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use crate::schema::api::{ApiVersionsRequest, ApiVersionsResponse};
use crate::schema::layout::Versions;
use crate::schema::text;
use crate::types::ErrorCode;
use crate::wire::versions;

/// Feature levels that may be 0 are told from this version on: older clients take 0 for an error (KAFKA-17011).
const LEVEL_ZERO_FROM: i16 = 4;
/// From this version on a client may say which cluster and node it believes to talk to (KIP-1242).
const IDENTITY_FROM: i16 = 5;

/// Key 18.
pub struct ApiVersions;

impl Api for ApiVersions {
    type Request = ApiVersionsRequest;
    type Response = ApiVersionsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const ON: On = On::Both;

    fn sends_away(cx: &RequestContext) -> bool {
        session::has_failed(&cx.connection)
    }

    async fn handle(cx: &RequestContext, request: ApiVersionsRequest) -> ApiVersionsResponse {
        if session::has_failed(&cx.connection) {
            return failed(ErrorCode::IllegalSaslState);
        }
        if cx.version >= 3 {
            if !is_software_word(&request.client_software_name)
                || !is_software_word(&request.client_software_version)
            {
                return failed(ErrorCode::InvalidRequest);
            }
            // The request's memory must not live as long as the connection.
            let (name, version) = (&request.client_software_name, &request.client_software_version);
            let (name, version) = (shortened(name), shortened(version));
            cx.connection.stats.iter().for_each(|stats| stats.set_software(&name, &version));
            cx.connection.refused_batches.lock().set_software(&name);
            *cx.connection.software.lock() = Some((name, version));
        }
        if cx.version >= IDENTITY_FROM && !is_addressed_to_us(cx, &request) {
            return failed(ErrorCode::RebootstrapRequired);
        }
        let image = cx.broker.image();
        let mut response = ApiVersionsResponse::default();
        response.api_keys = served(cx);
        response.supported_features = cx
            .broker
            .features
            .iter()
            .filter(|feature| !PRIVATE_FEATURES.contains(&&*feature.name))
            .filter(|feature| feature.min > 0 || cx.version >= LEVEL_ZERO_FROM)
            .map(|feature| SupportedFeatureKey {
                name: text(&feature.name),
                min_version: feature.min,
                max_version: feature.max,
            })
            .collect();
        // Only ottla's clients get the unknown epoch, because the Java producer would change its transaction protocol.
        let reports_stale = &*request.client_software_name == CLIENT_SOFTWARE_NAME
            && !cx.connection.listener.is_controller
            && cx.broker.may_have_stale_metadata();
        response.finalized_features_epoch = if reports_stale { -1 } else { image.offset() };
        let voters = (KRAFT_VERSION, kraft_version(&image, &cx.broker.layers.load()));
        let others = image.features().iter().map(|(name, level)| (&**name, level));
        response.finalized_features = others
            .filter(|(name, _)| *name != KRAFT_VERSION && !PRIVATE_FEATURES.contains(name))
            .chain(Some(voters).filter(|(_, level)| *level > 0))
            .map(|(name, level)| FinalizedFeatureKey {
                name: text(name),
                min_version_level: level,
                max_version_level: level,
            })
            .collect();
        response
    }
}

impl ApiVersions {
    /// The answer to a version that is not served: version 0 of the answer, with the range to choose from (KIP-511).
    pub(in crate::api) fn unsupported_version(mut cx: RequestContext) -> Answer {
        cx.version = 0;
        let range = ApiVersion {
            api_key: Self::KEY,
            min_version: *Self::VERSIONS.start(),
            max_version: *Self::VERSIONS.end(),
        };
        let response = ApiVersionsResponse { api_keys: vec![range], ..failed(ErrorCode::UnsupportedVersion) };
        match Response::encode(&cx, &response) {
            Some(response) => Answer::Ready(response),
            None => Answer::Close("cannot encode the ApiVersions response".to_owned()),
        }
    }
}

fn served(cx: &RequestContext) -> Vec<ApiVersion> {
    let here = registry::APIS.iter().filter(|entry| entry.is_served(&cx.broker, &cx.connection));
    here.map(|entry| {
        let served = Versions::new(*entry.versions.start(), *entry.versions.end());
        let advertised = versions::api(entry.key).map_or(served, |api| api.advertised(served));
        ApiVersion { api_key: entry.key, min_version: advertised.min, max_version: advertised.max }
    })
    .collect()
}

fn failed(error: ErrorCode) -> ApiVersionsResponse {
    ApiVersionsResponse { error_code: error.code(), ..ApiVersionsResponse::default() }
}

/// Clients send this before they authenticate, so little of it is kept. `word` is ASCII.
fn shortened(word: &str) -> kafka_protocol::protocol::StrBytes {
    const BYTES_MAX: usize = 128;
    text(word.get(..BYTES_MAX).unwrap_or(word))
}

/// Letters and digits, with dashes and dots between them (KIP-511).
fn is_software_word(text: &str) -> bool {
    let is_inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    let is_outer = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    is_outer(text.chars().next()) && is_outer(text.chars().next_back()) && text.chars().all(is_inner)
}

fn is_addressed_to_us(cx: &RequestContext, request: &ApiVersionsRequest) -> bool {
    let cluster = request.cluster_id.as_ref().is_none_or(|id| **id == *cx.broker.cluster_id);
    cluster && (request.node_id == -1 || request.node_id == cx.broker.config.node_id)
}

#[cfg(test)]
mod tests {
    use super::is_software_word;

    #[test]
    fn software_names_are_words() {
        for good in ["a", "apache-kafka-java", "4.4.0", "librdkafka-2.14"] {
            assert!(is_software_word(good), "{good}");
        }
        for bad in ["", "-a", "a-", ".", "a b", "a_b", "ä"] {
            assert!(!is_software_word(bad), "{bad}");
        }
    }
}
