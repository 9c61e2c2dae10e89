//! Keeps the key stores and trust stores of a node's listeners current with their files and the dynamic settings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::NodeError;
use super::security::invalid;
use crate::config::property::ConfigError;
use crate::config::{Layers, Setup};
use crate::env::{Disk, Env};
use crate::metadata::configs::Configs;
use crate::security::tls::TlsContext;
use crate::security::{ListenerConfig, NodeSecurity, SecurityConfigError};
use crate::types::NodeId;

/// How often key and trust store files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
const DYNAMIC_ENABLE_KEY: &str = "ssl.dynamic.config.enable";

/// The settings from which listeners load their stores.
pub(super) struct TlsSettings {
    layers: Arc<Layers>,
    /// The dynamic keys that are left out, because a config provider cannot resolve them.
    unresolved: Vec<(String, ConfigError)>,
}

fn uses_dynamic_settings(file: &Layers) -> bool {
    !file.file_value(DYNAMIC_ENABLE_KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
}

/// The name of the setting without its prefix, if `key` may apply to `listener`.
fn unprefixed<'a>(key: &'a str, listener: &str) -> &'a str {
    key.strip_prefix(&format!("listener.name.{}.", listener.to_ascii_lowercase())).unwrap_or(key)
}

impl TlsSettings {
    /// Uses `layers` as they are.
    pub(super) fn of(layers: &Layers) -> TlsSettings {
        TlsSettings { layers: Arc::new(layers.clone()), unresolved: Vec::new() }
    }

    /// Puts the `dynamic` settings of a node over those of its file. Blocks.
    pub(super) fn resolve(disk: &dyn Disk, file: &Layers, node_id: NodeId, dynamic: &Configs) -> TlsSettings {
        if !uses_dynamic_settings(file) {
            return TlsSettings::of(file);
        }
        let (layers, unresolved) = dynamic.over(file, node_id).with_resolved_references(disk);
        TlsSettings { layers: Arc::new(layers), unresolved }
    }

    /// Fails if the dynamic trust store is unresolved: the one that the file names may trust a CA that has been removed.
    pub(super) fn listener(&self, name: &str) -> Result<ListenerConfig, SecurityConfigError> {
        let is_truststore = |key: &str| {
            matches!(unprefixed(key, name), "ssl.truststore.location" | "ssl.truststore.certificates")
        };
        match self.unresolved.iter().find(|(key, _)| is_truststore(key)) {
            Some((key, error)) => Err(SecurityConfigError::new(key, error.to_string())),
            None => Ok(ListenerConfig::new(Arc::clone(&self.layers), name)),
        }
    }

    fn is_dynamic(&self, listener: &str) -> bool {
        let mut keys =
            self.layers.dynamic_keys().into_iter().chain(self.unresolved.iter().map(|(key, _)| key.as_str()));
        keys.any(|key| unprefixed(key, listener).starts_with("ssl."))
    }

    /// What to log if the broker cannot register through the controller listener `listener`.
    pub(super) fn registration_hint(&self, listener: &str) -> Option<String> {
        self.is_dynamic(listener).then(|| format!(
            "Controller listener {listener} has dynamic TLS settings, which override the configuration file. If they prevent \
             the registration, start with {DYNAMIC_ENABLE_KEY}=false"
        ))
    }

    /// The error of a start. Dynamic settings cannot be changed on a node that is down, so it says how to start without them.
    pub(super) fn start_error(&self, listener: &str, mut error: SecurityConfigError) -> NodeError {
        if self.is_dynamic(listener) {
            error.why = format!(
                "{}. The listener has dynamic TLS settings, which override the configuration file; to start without them, set \
                 {DYNAMIC_ENABLE_KEY}=false",
                error.why
            );
        }
        invalid(listener, &error)
    }
}

pub(super) struct KeyStores {
    env: Env,
    node_id: NodeId,
    listeners: Vec<(Arc<str>, Arc<TlsContext>)>,
    /// Locked during a reload, so that older settings cannot overwrite newer ones.
    state: Mutex<State>,
}

struct State {
    dynamic: watch::Receiver<Configs>,
    settings: TlsSettings,
    /// Until then only files are reloaded: the replay passes through superseded settings, which the controllers may reject.
    has_caught_up: bool,
    /// The last error of each listener, so that it is logged once.
    errors: BTreeMap<Arc<str>, SecurityConfigError>,
}

impl KeyStores {
    /// Starts to reload the stores, which were loaded from `settings`. Returns `None` if no listener uses TLS.
    pub(super) fn follow(
        env: &Env,
        setup: &Setup,
        security: &NodeSecurity,
        settings: TlsSettings,
        mut dynamic: watch::Receiver<Configs>,
    ) -> Option<Arc<KeyStores>> {
        let listeners: Vec<_> = security
            .listeners
            .iter()
            .filter_map(|(name, it)| Some((Arc::clone(name), it.tls.clone()?)))
            .collect();
        if listeners.is_empty() {
            return None;
        }
        if !uses_dynamic_settings(&setup.layers) {
            tracing::warn!("Dynamic TLS settings have no effect on this node: {DYNAMIC_ENABLE_KEY} is false");
        }
        let state = Mutex::new(State {
            dynamic: dynamic.clone(),
            settings,
            has_caught_up: false,
            errors: BTreeMap::new(),
        });
        let stores =
            Arc::new(KeyStores { env: env.clone(), node_id: setup.config.node_id, listeners, state });
        let followed = Arc::clone(&stores);
        env.tasks.spawn("key store reload", async move {
            while !matches!(tokio::time::timeout(RELOAD_INTERVAL, dynamic.changed()).await, Ok(Err(_))) {
                let stores = Arc::clone(&followed);
                if followed.env.tasks.run_blocking(move || stores.reload()).await.is_none() {
                    return;
                }
            }
        });
        Some(stores)
    }

    /// Loads the current stores once the node has caught up with the metadata. It may have missed several steps of a rotation, so
    /// they need not be compatible with those that it started with.
    pub(super) async fn catch_up(self: &Arc<Self>) -> Result<(), NodeError> {
        let stores = Arc::clone(self);
        let reset = move || {
            let mut state = stores.state.lock();
            state.has_caught_up = true;
            stores.refresh_settings(&mut state);
            let reset = |(name, tls): &(Arc<str>, Arc<TlsContext>)| {
                let loaded = state.settings.listener(name).and_then(|config| tls.reset(&config));
                loaded.map_err(|error| state.settings.start_error(name, error))
            };
            stores.listeners.iter().try_for_each(reset)
        };
        self.env.tasks.run_blocking(reset).await.ok_or(NodeError::Stopped)?
    }

    /// Blocks.
    fn refresh_settings(&self, state: &mut State) {
        if state.has_caught_up && state.dynamic.has_changed().unwrap_or(false) {
            let dynamic = state.dynamic.borrow_and_update().clone();
            state.settings =
                TlsSettings::resolve(&*self.env.disk, &state.settings.layers, self.node_id, &dynamic);
        }
    }

    /// Blocks.
    fn reload(&self) {
        let mut state = self.state.lock();
        self.refresh_settings(&mut state);
        for (name, tls) in &self.listeners {
            let last_error = state.errors.remove(name);
            match state.settings.listener(name).and_then(|config| tls.reload(&config)) {
                Ok(true) => tracing::info!("Reloaded the key store and trust store of listener {name}"),
                Ok(false) => {}
                Err(error) => {
                    if last_error.as_ref() != Some(&error) {
                        tracing::error!("Listener {name} keeps its previous certificates: {error}");
                    }
                    state.errors.insert(Arc::clone(name), error);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::ConfigRecord;

    #[tokio::test]
    async fn replayed_settings_apply_only_once_the_node_has_caught_up() {
        let (sender, dynamic) = watch::channel(Configs::default());
        let settings = TlsSettings::of(&Layers::new(crate::config::Props::default()));
        let state = Mutex::new(State { dynamic, settings, has_caught_up: false, errors: BTreeMap::new() });
        let stores = Arc::new(KeyStores { env: Env::os(), node_id: 1, listeners: Vec::new(), state });
        let hint = || stores.state.lock().settings.registration_hint("CTL");
        let record = ConfigRecord {
            resource_type: 4,
            resource_name: "1".to_owned(),
            name: "listener.name.ctl.ssl.truststore.location".to_owned(),
            value: Some("ca.pem".to_owned()),
        };
        sender.send_replace(image_of(&[record.into()]).configs().clone());
        stores.reload();
        assert_eq!(hint(), None);
        stores.catch_up().await.unwrap();
        assert!(hint().unwrap().contains(DYNAMIC_ENABLE_KEY));
        sender.send_replace(Configs::default());
        stores.reload();
        assert_eq!(hint(), None);
    }
}
