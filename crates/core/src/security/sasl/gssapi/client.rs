//! The GSSAPI login of this node at another node.

use std::sync::Arc;

use bytes::Bytes;

use super::{Identity, NO_SECURITY_LAYER, describe, realm};
use crate::env::gss::Initiator;
use crate::env::net::BoxFuture;
use crate::security::sasl::mechanism::{AuthenticationError, ClientExchange, ClientMechanism};

pub(super) struct GssapiClient {
    identity: Arc<Identity>,
    service: String,
}

struct Exchange {
    initiator: Initiator,
    state: State,
}

enum State {
    Initiating,
    AwaitingSecurityLayers,
    AwaitingOutcome,
}

impl GssapiClient {
    pub(super) fn new(identity: Arc<Identity>, service: &str) -> GssapiClient {
        GssapiClient { identity, service: service.to_owned() }
    }
}

impl ClientMechanism for GssapiClient {
    fn begin<'a>(
        &'a self,
        host: &'a str,
    ) -> BoxFuture<'a, Result<(Box<dyn ClientExchange>, Bytes), AuthenticationError>> {
        // With a host-based name the library would replace the host by its reverse DNS name, which Java does not do.
        let server =
            format!("{}/{}@{}", self.service, host.to_ascii_lowercase(), realm(&self.identity.principal));
        let initiate = move |identity: &Identity| {
            let mut initiator = identity.library.initiator(&identity.principal, &identity.keytab, &server)?;
            let (token, _) = initiator.initiate(&[])?;
            Ok((initiator, token))
        };
        Box::pin(async move {
            let (initiator, token) = self.identity.run(initiate).await.map_err(failure)?;
            Ok((
                Box::new(Exchange { initiator, state: State::Initiating }) as Box<dyn ClientExchange>,
                token.into(),
            ))
        })
    }
}

impl ClientExchange for Exchange {
    fn step(&mut self, response: &[u8]) -> Result<Option<Bytes>, AuthenticationError> {
        self.advance(response).map(|message| message.map(Bytes::from)).map_err(failure)
    }
}

impl Exchange {
    fn advance(&mut self, response: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match self.state {
            State::Initiating => {
                let (token, is_established) = self.initiator.initiate(response).map_err(describe)?;
                if is_established {
                    self.state = State::AwaitingSecurityLayers;
                }
                Ok(Some(token))
            }
            State::AwaitingSecurityLayers => {
                let offer = self.initiator.context.verify(response).map_err(describe)?;
                if offer.first().is_none_or(|layers| layers & NO_SECURITY_LAYER[0] == 0) {
                    return Err("the server requires a security layer".to_owned());
                }
                self.state = State::AwaitingOutcome;
                self.initiator.context.wrap(&NO_SECURITY_LAYER).map(Some).map_err(describe)
            }
            State::AwaitingOutcome => Ok(None),
        }
    }
}

fn failure(why: String) -> AuthenticationError {
    AuthenticationError::public(format!("GSSAPI: {why}"))
}
