//! SaslHandshake and SaslAuthenticate: Kafka's framing of a SASL exchange. The [session](crate::api::session) decides.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::api::session::{fail_authentication, has_failed};
use crate::api::{Answer, Api, Broker, ConnectionInfo, On, RequestContext, Response, Wait};
use crate::config::property::one_line;
use crate::schema::api::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use crate::schema::text;
use crate::types::ErrorCode;

/// Key 17.
pub(crate) struct SaslHandshake;

impl Api for SaslHandshake {
    type Request = SaslHandshakeRequest;
    type Response = SaslHandshakeResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ON: On = On::Both;

    fn sends_away(cx: &RequestContext) -> bool {
        has_failed(&cx.connection)
    }

    async fn handle(cx: &RequestContext, request: SaslHandshakeRequest) -> SaslHandshakeResponse {
        let illegal_state =
            || SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.code());
        let Some(session) = &cx.connection.session else { return illegal_state() };
        let mechanisms = session.server().mechanisms();
        let response = SaslHandshakeResponse::default()
            .with_mechanisms(mechanisms.iter().map(|name| text(name)).collect());
        match session.begin(&request.mechanism, cx.version == 0) {
            Ok(()) => response,
            Err(ErrorCode::IllegalSaslState) => illegal_state(),
            Err(error) => {
                let mechanism = one_line(&request.mechanism);
                drop(request);
                let why = format!(
                    "Unsupported SASL mechanism {mechanism}; enabled are [{}]",
                    mechanisms.join(", ")
                );
                fail_authentication(&cx.broker, &cx.connection, &mechanism, &why).await;
                response.with_error_code(error.code())
            }
        }
    }
}

/// Key 36.
pub(crate) struct SaslAuthenticate;

impl Api for SaslAuthenticate {
    type Request = SaslAuthenticateRequest;
    type Response = SaslAuthenticateResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const ON: On = On::Both;

    fn sends_away(cx: &RequestContext) -> bool {
        has_failed(&cx.connection)
    }

    async fn handle(cx: &RequestContext, request: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
        let failed = |error: ErrorCode, message: &str| {
            SaslAuthenticateResponse::default()
                .with_error_code(error.code())
                .with_error_message(Some(text(message)))
        };
        let Some(session) = cx.connection.session.as_ref().filter(|session| session.is_authenticating())
        else {
            return failed(
                ErrorCode::IllegalSaslState,
                "SaslAuthenticate request received after successful authentication",
            );
        };
        match session.step(&cx.broker, &cx.connection, &request.auth_bytes).await {
            Ok(progress) => SaslAuthenticateResponse::default()
                .with_error_message(None)
                .with_auth_bytes(progress.response.unwrap_or_default())
                .with_session_lifetime_ms(if cx.version >= 1 { progress.session_lifetime_ms } else { 0 }),
            Err(message) => failed(ErrorCode::SaslAuthenticationFailed, &message),
        }
    }
}

/// Takes a message that follows SaslHandshake v0. That framing cannot report a failure, so one only closes the connection.
pub(in crate::api) fn begin_raw_message(
    broker: &Arc<Broker>,
    connection: &Arc<ConnectionInfo>,
    message: Bytes,
) -> Answer {
    let (broker, connection) = (Arc::clone(broker), Arc::clone(connection));
    let answer = Box::pin(async move {
        let Ok(progress) = connection.session.as_ref()?.step(&broker, &connection, &message).await else {
            return Some(Response::nothing().and_close());
        };
        let Some(response) = progress.response else { return Some(Response::nothing()) };
        let mut frame = BytesMut::with_capacity(4 + response.len());
        frame.put_u32(u32::try_from(response.len()).ok()?);
        frame.put_slice(&response);
        Some(Response::from_bytes(frame.freeze()))
    });
    Answer::Later { answer, wait: Wait::Alone }
}
