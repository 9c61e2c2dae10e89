//! The server's side of a GSSAPI login.

use std::sync::Arc;

use bytes::Bytes;

use super::{Identity, NO_SECURITY_LAYER, ShortNameRules, describe};
use crate::env::gss::{Acceptor, Context};
use crate::env::net::BoxFuture;
use crate::security::Principal;
use crate::security::sasl::mechanism::{AuthenticationError, ServerExchange, ServerMechanism, ServerStep};

/// Above the 65,535 bytes that Windows allows for a ticket with all its groups.
const MESSAGE_BYTES_MAX: usize = 96 << 10;
const INVALID_CREDENTIALS: &str =
    "Authentication failed during authentication due to invalid credentials with SASL mechanism GSSAPI";

pub(super) struct GssapiServer(Arc<Settings>);

struct Settings {
    identity: Arc<Identity>,
    rules: ShortNameRules,
    default_realm: String,
}

struct Exchange {
    settings: Arc<Settings>,
    state: State,
}

enum State {
    /// The acceptor is created with the first token, so a replaced keytab applies to the next login.
    Accepting(Option<Acceptor>),
    /// The client acknowledges the server's last token with an empty message.
    AwaitingAcknowledgement {
        context: Context,
        client: String,
    },
    AwaitingSecurityLayer {
        context: Context,
        client: String,
    },
    Ended,
}

impl GssapiServer {
    pub(super) fn new(identity: Arc<Identity>, rules: ShortNameRules, default_realm: String) -> GssapiServer {
        GssapiServer(Arc::new(Settings { identity, rules, default_realm }))
    }
}

impl ServerMechanism for GssapiServer {
    fn begin(&self) -> Box<dyn ServerExchange> {
        Box::new(Exchange { settings: Arc::clone(&self.0), state: State::Accepting(None) })
    }
}

impl ServerExchange for Exchange {
    fn step<'a>(&'a mut self, message: &'a [u8]) -> BoxFuture<'a, Result<ServerStep, AuthenticationError>> {
        Box::pin(async move {
            self.advance(message).await.map_err(|why| AuthenticationError {
                message: INVALID_CREDENTIALS.to_owned(),
                detail: format!("GSSAPI: {why}"),
            })
        })
    }

    fn confirms_success(&self) -> bool {
        false
    }
}

impl Exchange {
    async fn advance(&mut self, message: &[u8]) -> Result<ServerStep, String> {
        let state = std::mem::replace(&mut self.state, State::Ended);
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(format!("the message is larger than {MESSAGE_BYTES_MAX} bytes"));
        }
        match state {
            State::Accepting(acceptor) => self.accept(acceptor, message).await,
            State::AwaitingAcknowledgement { context, client } if message.is_empty() => {
                self.offer_security_layer(context, client)
            }
            State::AwaitingSecurityLayer { mut context, client } => {
                // An authorization id may follow. Kafka ignores it, and librdkafka sends one that is not the client's principal.
                let choice = context.verify(message).map_err(describe)?;
                if choice.len() < NO_SECURITY_LAYER.len() || choice[0] != NO_SECURITY_LAYER[0] {
                    return Err("the client chose a security layer that was not offered".to_owned());
                }
                let name = self.settings.rules.apply(&client, &self.settings.default_realm)?;
                let principal = Principal::user(&name);
                Ok(ServerStep::Authenticated { response: Bytes::new(), principal, expires_at: None })
            }
            State::AwaitingAcknowledgement { .. } | State::Ended => Err("unexpected message".to_owned()),
        }
    }

    async fn accept(&mut self, acceptor: Option<Acceptor>, token: &[u8]) -> Result<ServerStep, String> {
        if token.is_empty() {
            return Err("the client sent no Kerberos token".to_owned());
        }
        let token = token.to_vec();
        let accept = move |identity: &Identity| {
            let mut acceptor = match acceptor {
                Some(acceptor) => acceptor,
                None => identity.library.acceptor(&identity.principal, &identity.keytab)?,
            };
            let accepted = acceptor.accept(&token)?;
            Ok((acceptor, accepted))
        };
        let (acceptor, (response, client)) = self.settings.identity.run(accept).await?;
        self.state = match client {
            None => State::Accepting(Some(acceptor)),
            // Java clients do not ask for mutual authentication, so there is no token for them.
            Some(client) if response.is_empty() => {
                return self.offer_security_layer(acceptor.context, client);
            }
            Some(client) => State::AwaitingAcknowledgement { context: acceptor.context, client },
        };
        Ok(ServerStep::Challenge(response.into()))
    }

    fn offer_security_layer(&mut self, mut context: Context, client: String) -> Result<ServerStep, String> {
        let offer = context.wrap(&NO_SECURITY_LAYER).map_err(describe)?;
        self.state = State::AwaitingSecurityLayer { context, client };
        Ok(ServerStep::Challenge(offer.into()))
    }
}
