//! UnregisterController: forgets the registration of a controller that will not come back. Whether it has a vote is another
//! matter: see RemoveRaftVoter. One that is there after all registers itself again when it next starts.

use crate::api::controller_gate::{DEFAULT_WAIT, require_cluster, submit};
use crate::api::errors::code_and_message;
use crate::api::forwarding::Forwardable;
use crate::api::{Api, On, RequestContext};
use crate::controller::command::{ApiError, Command};
use crate::schema::api::{UnregisterControllerRequest, UnregisterControllerResponse};
use crate::security::acl::Operation;

/// Key 94.
pub struct UnregisterController;

impl Api for UnregisterController {
    type Request = UnregisterControllerRequest;
    type Response = UnregisterControllerResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    async fn handle(
        cx: &RequestContext,
        request: UnregisterControllerRequest,
    ) -> UnregisterControllerResponse {
        if let Err(error) = require_cluster(cx, Operation::Alter) {
            return response(Some(&error));
        }
        let command = Command::UnregisterController(request.controller_id);
        let outcome = submit(cx, command, DEFAULT_WAIT).await;
        response(outcome.err().as_ref())
    }
}

impl Forwardable for UnregisterControllerRequest {
    fn error_response(self, _version: i16, error: &ApiError) -> UnregisterControllerResponse {
        response(Some(error))
    }
}

fn response(error: Option<&ApiError>) -> UnregisterControllerResponse {
    let (error_code, error_message) = code_and_message(error);
    UnregisterControllerResponse { error_code, error_message, ..UnregisterControllerResponse::default() }
}
