//! ControllerRegistration: a controller says where it listens and what it can do (KIP-919).

use crate::api::controller_gate::submit_for_node;
use crate::api::errors::code_and_message;
use crate::api::{Api, On, RequestContext};
use crate::controller::command::{Command, ControllerRegistration as Registration};
use crate::metadata::{Endpoint, FeatureRange};
use crate::schema::api::{ControllerRegistrationRequest, ControllerRegistrationResponse};

/// Key 70.
pub struct ControllerRegistration;

impl Api for ControllerRegistration {
    type Request = ControllerRegistrationRequest;
    type Response = ControllerRegistrationResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Controller;

    async fn handle(
        cx: &RequestContext,
        request: ControllerRegistrationRequest,
    ) -> ControllerRegistrationResponse {
        let outcome = submit_for_node(cx, command(&request)).await;
        let (code, message) = code_and_message(outcome.err().as_ref());
        ControllerRegistrationResponse::default().with_error_code(code).with_error_message(message)
    }
}

fn command(request: &ControllerRegistrationRequest) -> Command {
    let endpoints = request.listeners.iter();
    let endpoints = endpoints.map(|l| Endpoint::new(&l.name, &l.host, l.port, l.security_protocol));
    let features = request.features.iter();
    let features =
        features.map(|f| FeatureRange::new(&f.name, f.min_supported_version, f.max_supported_version));
    Command::RegisterController(Registration {
        id: request.controller_id,
        incarnation: request.incarnation_id,
        endpoints: endpoints.collect(),
        features: features.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::test_wire::over_the_wire;
    use crate::controller::remote::brokers::{REGISTER_CONTROLLER_VERSION, register_controller_request};

    #[test]
    fn a_registration_comes_over_the_wire_as_it_is() {
        let registration = Registration {
            id: 2,
            incarnation: uuid::Uuid::from_u128(3),
            endpoints: vec![Endpoint::new("CONTROLLER", "h", 9093, 0)],
            features: vec![FeatureRange::new("f", 0, 1)],
        };
        let request = register_controller_request(&registration);
        let request = over_the_wire(REGISTER_CONTROLLER_VERSION, &request);
        assert_eq!(command(&request), Command::RegisterController(registration));
    }
}
