//! Logins of people through OpenID Connect: the code flow of the console, and the device flow of `ottla login`.
//!
//! Both obtain the access token that a Kafka client would send, and a listener validates it like any other.

mod code_flow;
mod device_flow;
mod id_token;
mod provider;
mod saved_login;

pub use self::code_flow::{Attempt, Grant, RelyingParty};
pub use self::device_flow::DeviceLogin;
pub use self::provider::{OidcError, Provider};
pub use self::saved_login::{SavedLogin, TokenSummary};
