//! The web console, under `/console`.
//!
//! The console has no rights of its own. Every page sends ordinary requests in the name of its user ([`super::dialer`]), so the brokers apply
//! their ACLs, quotas and audit log. [`gate`] takes each HTTP request through the [`guards`] and the [`login`] to the [`pages`].
//! Nothing runs until a browser asks for a page, and the last task ends when its clients have been idle for a while.

mod context;
mod cookies;
mod forms;
mod gate;
pub(super) mod guards;
mod login;
mod pages;
mod sessions;
mod sso;
mod sso_attempts;
mod sso_session;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use tokio::sync::Semaphore;

use self::context::ConsoleSession;
use self::cookies::Cookies;
use self::forms::FormFields;
use self::gate::Routers;
pub(super) use self::guards::wants_page;
use self::login::LoginView;
use self::sessions::Sessions;
pub use self::sso::SingleSignOn;
use super::client_pool::ClientPool;
use super::dialer::Entrance;
use super::{Authenticator, Backend, LISTENER_NAME};
use crate::admin::AdminClient;
use crate::config::BrokerConfig;
use crate::config::http::{ConsoleSettings, HttpSettings};
use crate::env::Env;
use crate::monitoring::Monitor;

/// The path of the first page. All other paths of the console are below it.
pub(super) const HOME: &str = "/console";
/// The page requests that a node serves at once. Each may hold a thread, a form and a response.
const REQUESTS_MAX: usize = 32;
/// The scans of records that run at once. Each may hold a decompressed batch of 32 MiB.
const SCANS_MAX: usize = 8;
const IDLE_CLIENTS_MAX: usize = 16;
const ENTRANCE: Entrance = Entrance { name: "console", client_id: "ottla-console", listener: LISTENER_NAME };

/// The console of one node.
pub struct Console {
    env: Env,
    /// Its `allowed_hosts` include the node's own names.
    settings: ConsoleSettings,
    has_tls: bool,
    url: String,
    monitor: Arc<Monitor>,
    backend: OnceLock<Arc<Backend>>,
    routers: OnceLock<Routers>,
    cookies: Cookies,
    sessions: Sessions,
    sso: Option<SingleSignOn>,
    authenticator: Arc<Authenticator>,
    clients: Arc<ClientPool<AdminClient>>,
    requests: Arc<Semaphore>,
    scans: Semaphore,
    /// The CSRF token while no login is required. Only a page of the console's own origin can read it.
    open_csrf_token: OnceLock<String>,
}

impl Console {
    /// Returns `None` if the console is disabled. `address` is the one that the HTTP listener has bound.
    pub fn new(
        env: &Env,
        config: &BrokerConfig,
        http: &HttpSettings,
        address: SocketAddr,
        monitor: &Arc<Monitor>,
        authenticator: &Arc<Authenticator>,
        sso: Option<SingleSignOn>,
    ) -> Option<Arc<Console>> {
        let mut settings = http.console.clone()?;
        let has_tls = http.endpoint.scheme() == "https";
        let url = http.endpoint.url(config, address) + HOME;
        settings.allowed_hosts.extend(http.endpoint.own_hosts(config));
        Some(Arc::new(Console {
            env: env.clone(),
            has_tls,
            url,
            monitor: Arc::clone(monitor),
            backend: OnceLock::new(),
            routers: OnceLock::new(),
            cookies: Cookies::new(config.node_id, address.port(), has_tls),
            sessions: Sessions::new(settings.session_idle, settings.session_max),
            sso,
            authenticator: Arc::clone(authenticator),
            clients: ClientPool::new(IDLE_CLIENTS_MAX),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            scans: Semaphore::new(SCANS_MAX),
            open_csrf_token: OnceLock::new(),
            settings,
        }))
    }

    pub fn attach(&self, backend: Backend) {
        self.backend.get_or_init(|| Arc::new(backend));
    }

    /// The address to open in a browser.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// True for the paths that the console serves.
    pub(super) fn owns(path: &str) -> bool {
        path.strip_prefix(HOME).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}
