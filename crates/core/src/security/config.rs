//! The security settings of one listener, with Kafka's `listener.name.` prefixes resolved.

use std::sync::Arc;

use crate::config::property::split_list;
use crate::config::{Layers, broker};

/// A security setting that cannot be honoured. It never contains a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Invalid configuration {key}: {why}")]
pub struct SecurityConfigError {
    pub key: String,
    pub why: String,
}

impl SecurityConfigError {
    pub fn new(key: impl Into<String>, why: impl Into<String>) -> SecurityConfigError {
        SecurityConfigError { key: key.into(), why: why.into() }
    }
}

/// Looks a key up for the listener and mechanism, then for the listener, then without a prefix.
#[derive(Clone)]
pub struct ListenerConfig {
    layers: Arc<Layers>,
    listener: Arc<str>,
    /// The most specific first; the last one is empty.
    prefixes: Vec<String>,
    /// Keys that another setting stands for, each with the name and the value of that setting.
    overrides: Vec<(&'static str, &'static str, String)>,
}

impl ListenerConfig {
    pub fn new(layers: Arc<Layers>, listener: &str) -> ListenerConfig {
        let prefixes = vec![format!("listener.name.{}.", listener.to_ascii_lowercase()), String::new()];
        ListenerConfig { layers, listener: listener.into(), prefixes, overrides: Vec::new() }
    }

    /// The settings of one SASL mechanism on this listener.
    pub(crate) fn of_mechanism(&self, mechanism: &str) -> ListenerConfig {
        let mut config = ListenerConfig::new(Arc::clone(&self.layers), &self.listener);
        config.prefixes.insert(0, format!("{}{}.", config.prefixes[0], mechanism.to_ascii_lowercase()));
        config
    }

    /// The same with `overrides` over all layers. Each has a key, the name under which errors show it, and its value.
    pub(crate) fn overridden_by(
        self,
        overrides: Vec<(&'static str, &'static str, String)>,
    ) -> ListenerConfig {
        ListenerConfig { overrides, ..self }
    }

    pub(crate) fn layers(&self) -> &Arc<Layers> {
        &self.layers
    }

    pub(crate) fn listener(&self) -> &str {
        &self.listener
    }

    /// The full key that sets `key`, and its value. `None` where the default applies.
    pub fn explicit(&self, key: &str) -> Option<(String, &str)> {
        if let Some((_, name, value)) = self.overrides.iter().find(|it| it.0 == key) {
            return Some(((*name).to_owned(), value));
        }
        self.prefixes.iter().find_map(|prefix| {
            let full = format!("{prefix}{key}");
            let (value, _) = self.layers.lookup(&full)?;
            Some((full, value.trim()))
        })
    }

    /// The value or the default, which may be empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.explicit(key).map(|(_, value)| value).or_else(|| broker::property(key)?.default_text())
    }

    /// The value or the default, unless it is empty.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key).filter(|value| !value.is_empty())
    }

    pub fn list(&self, key: &str) -> Vec<String> {
        self.text(key).map(split_list).unwrap_or_default()
    }

    pub(crate) fn parse<T: std::str::FromStr>(&self, key: &str) -> Result<Option<T>, SecurityConfigError> {
        let parse = |text: &str| {
            text.to_ascii_lowercase().parse().map_err(|_| self.error(key, "the value has the wrong type"))
        };
        self.text(key).map(parse).transpose()
    }

    /// True if `key` is set with the listener's prefix.
    pub(crate) fn is_own(&self, key: &str) -> bool {
        self.explicit(key).is_some_and(|(full, value)| full != key && !value.is_empty())
    }

    /// An error that names the key as the operator wrote it. Where `why` quotes a config provider's value, it shows the reference.
    pub fn error(&self, key: &str, why: impl Into<String>) -> SecurityConfigError {
        let key = self.explicit(key).map_or_else(|| key.to_owned(), |(full, _)| full);
        let why = self.layers.hide_provider_value(&key, why.into());
        SecurityConfigError::new(key, why)
    }
}
