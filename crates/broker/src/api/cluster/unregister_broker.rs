//! UnregisterBroker: forgets a broker that will not come back (KIP-631).

use crate::api::controller_gate::{DEFAULT_WAIT, require_cluster, submit};
use crate::api::errors::code_and_message;
use crate::api::forwarding::Forwardable;
use crate::api::{Api, On, RequestContext};
use crate::controller::command::{ApiError, Command};
use crate::schema::api::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use crate::security::acl::Operation;

/// Key 64.
pub struct UnregisterBroker;

impl Api for UnregisterBroker {
    type Request = UnregisterBrokerRequest;
    type Response = UnregisterBrokerResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
        if let Err(error) = require_cluster(cx, Operation::Alter) {
            return response(Some(&error));
        }
        let outcome = submit(cx, Command::UnregisterBroker(request.broker_id.0), DEFAULT_WAIT).await;
        response(outcome.err().as_ref())
    }
}

impl Forwardable for UnregisterBrokerRequest {
    fn error_response(self, _version: i16, error: &ApiError) -> UnregisterBrokerResponse {
        response(Some(error))
    }
}

fn response(error: Option<&ApiError>) -> UnregisterBrokerResponse {
    let (code, message) = code_and_message(error);
    UnregisterBrokerResponse::default().with_error_code(code).with_error_message(message)
}
