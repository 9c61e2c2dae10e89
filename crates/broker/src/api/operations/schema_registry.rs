//! SchemaRegistryCall and SchemaLog. A build without the registry responds with `UNSUPPORTED_VERSION`.
#![cfg_attr(not(feature = "schema-registry"), allow(unused_variables))]

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::schema_registry::{
    SchemaLogRequest, SchemaLogResponse, SchemaRegistryCallRequest, SchemaRegistryCallResponse,
};
#[cfg(feature = "schema-registry")]
use crate::schema_registry::rest;
use crate::types::ErrorCode;

const NO_REGISTRY: ErrorCode = if cfg!(feature = "schema-registry") {
    ErrorCode::BrokerNotAvailable
} else {
    ErrorCode::UnsupportedVersion
};

/// Key 10050. The REST layer authorizes and audits the request.
pub(crate) struct SchemaRegistryCall;

impl Api for SchemaRegistryCall {
    type Request = SchemaRegistryCallRequest;
    type Response = SchemaRegistryCallResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: SchemaRegistryCallRequest) -> SchemaRegistryCallResponse {
        #[cfg(feature = "schema-registry")]
        if let Some(registry) = cx.services().schema_registry() {
            let caller = rest::Caller {
                security: cx.connection.security.clone(),
                principal: cx.principal().clone(),
                address: cx.connection.peer.ip().to_canonical(),
                api_key: cx.api_key,
                listener: cx.connection.listener.name.clone(),
                client_id: cx.client_id.as_str().into(),
            };
            let SchemaRegistryCallRequest { method, path, body } = request;
            let rest::RestResponse { status, body } =
                Box::pin(rest::handle(registry, caller, &method, &path, body)).await;
            let response =
                SchemaRegistryCallResponse { error_code: 0, status: status as i16, body: body.into() };
            // A listed response that is large makes the handler run again, which a write must not.
            return if method == "GET" { cx.listed(response) } else { response };
        }
        SchemaRegistryCallResponse { error_code: NO_REGISTRY.code(), ..Default::default() }
    }
}

/// Key 10051.
pub(crate) struct SchemaLog;

impl Api for SchemaLog {
    type Request = SchemaLogRequest;
    type Response = SchemaLogResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(cx: &RequestContext, request: SchemaLogRequest) -> SchemaLogResponse {
        #[cfg(feature = "schema-registry")]
        if let Some(registry) = cx.services().schema_registry() {
            return registry.serve_peer(&request).await;
        }
        SchemaLogResponse { error_code: NO_REGISTRY.code(), ..Default::default() }
    }
}
