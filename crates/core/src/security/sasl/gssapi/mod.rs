//! The GSSAPI mechanism (RFC 4752): Kerberos logins, configured by the options of `Krb5LoginModule`.
//!
//! After the Kerberos tokens, both sides exchange one signed message that selects a security layer. As in Kafka, there is none:
//! TLS protects the connection.

mod client;
mod server;
mod short_name;

use std::sync::Arc;

use tokio::sync::Semaphore;

use self::client::GssapiClient;
use self::server::GssapiServer;
pub(super) use self::short_name::ShortNameRules;
use super::jaas::{LoginContext, ModuleKind};
use super::mechanism::{ClientMechanism, JaasOptions, ServerMechanism};
use crate::config::property::one_line;
use crate::env::gss::{GssError, Library};
use crate::env::{Env, Tasks};
use crate::security::{ListenerConfig, SecurityConfigError};

/// The bit of "no security layer", and a maximum message size of zero.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];
/// A flood of logins or a silent KDC must not occupy the threads that the disks need.
const BLOCKING_CALLS_MAX: usize = 4;

/// The node's own principal and its keys.
struct Identity {
    library: Library,
    /// With its realm.
    principal: String,
    keytab: String,
    tasks: Tasks,
    blocking_calls: Arc<Semaphore>,
}

pub(super) async fn server(
    env: &Env,
    config: &ListenerConfig,
    login: &LoginContext,
) -> Result<Arc<dyn ServerMechanism>, SecurityConfigError> {
    const RULES: &str = "sasl.kerberos.principal.to.local.rules";
    let rules = ShortNameRules::parse(&config.list(RULES)).map_err(|why| config.error(RULES, why))?;
    let identity = Identity::load(env, login, &options(config, login)?).await?;
    let default_realm = match config.layers().system_property("java.security.krb5.realm") {
        Some(realm) => realm.to_owned(),
        None => {
            let qualified = identity.run(|identity| identity.library.qualify("user")).await;
            realm(qualified.as_ref().unwrap_or(&identity.principal)).to_owned()
        }
    };
    Ok(Arc::new(GssapiServer::new(identity, rules, default_realm)))
}

pub(super) async fn client(
    env: &Env,
    config: &ListenerConfig,
    login: &LoginContext,
) -> Result<Arc<dyn ClientMechanism>, SecurityConfigError> {
    const SERVICE: &str = "sasl.kerberos.service.name";
    let options = options(config, login)?;
    let service = match (options.get("serviceName").map(String::as_str), config.text(SERVICE)) {
        (Some(in_jaas), Some(in_config)) if in_jaas != in_config => {
            return Err(
                config.error(SERVICE, "Conflicting serviceName values found in JAAS and Kafka configs")
            );
        }
        (in_jaas, in_config) => in_jaas
            .or(in_config)
            .ok_or_else(|| config.error(SERVICE, "No serviceName defined in either JAAS or Kafka config"))?,
    };
    Ok(Arc::new(GssapiClient::new(Identity::load(env, login, &options).await?, service)))
}

/// An operator who never chose GSSAPI gets here too, because it is the default of three settings.
pub(super) fn options(
    config: &ListenerConfig,
    login: &LoginContext,
) -> Result<JaasOptions, SecurityConfigError> {
    login.options(ModuleKind::Kerberos).map_err(|error| {
        let why = format!(
            "{}. Listener {} uses GSSAPI (Kerberos), which is the default of sasl.enabled.mechanisms, \
             sasl.mechanism.inter.broker.protocol and sasl.mechanism.controller.protocol",
            error.why,
            config.listener()
        );
        SecurityConfigError::new(error.key, why)
    })
}

fn realm(principal: &str) -> &str {
    principal.rsplit_once('@').map_or("", |(_, realm)| realm)
}

impl Identity {
    /// Checks that the keytab has a key for the principal. The KDC is not contacted.
    async fn load(
        env: &Env,
        login: &LoginContext,
        options: &JaasOptions,
    ) -> Result<Arc<Identity>, SecurityConfigError> {
        let required = |name: &str| {
            let value = options.get(name).filter(|value| !value.is_empty());
            value.ok_or_else(|| login.invalid(&format!("Krb5LoginModule needs the option {name}")))
        };
        let (principal, path) = (required("principal")?.clone(), required("keyTab")?);
        // Java also accepts a URL. The prefix keeps the library from reading a colon in the path as the end of a keytab type.
        let path =
            ["file://", "file:", "FILE:"].iter().find_map(|prefix| path.strip_prefix(prefix)).unwrap_or(path);
        let (keytab, tasks) = (format!("FILE:{path}"), env.tasks.clone());
        let load = move || {
            let library = Library::load()?;
            let principal = library.qualify(&principal)?;
            library.acceptor(&principal, &keytab)?;
            let blocking_calls = Arc::new(Semaphore::new(BLOCKING_CALLS_MAX));
            Ok(Arc::new(Identity { library, principal, keytab, tasks, blocking_calls }))
        };
        outcome(env.tasks.run_blocking(load).await).map_err(|why| login.invalid(&why))
    }

    /// Runs library calls that block.
    async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce(&Identity) -> Result<T, GssError> + Send + 'static,
    ) -> Result<T, String> {
        // The call holds the permit, because it goes on if its caller times out.
        let (identity, permit) = (Arc::clone(self), Arc::clone(&self.blocking_calls).acquire_owned().await);
        let call = move || {
            let _permit = permit;
            call(&identity)
        };
        outcome(self.tasks.run_blocking(call).await)
    }
}

fn outcome<T>(result: Option<Result<T, GssError>>) -> Result<T, String> {
    result.ok_or("the node is shutting down")?.map_err(describe)
}

fn describe(error: GssError) -> String {
    one_line(&error.to_string())
}
