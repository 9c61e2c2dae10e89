//! Keeps the clients of an HTTP listener working while a running cluster is being secured.
//!
//! Kafka clients move from an open port to a secured one. An HTTP listener has one port, so it serves both kinds of clients there. The
//! operator has to ask for that: a cluster with a private plaintext listener beside its secured ones has the same listeners, and its
//! console and registry must stay closed. The setting loses its effect with the last open listener, so forgetting it opens nothing.

use std::net::IpAddr;

use crate::api::operations::act_as_user::has_open_listener;
use crate::config::{BrokerConfig, Layers};
use crate::security::NodeSecurity;
use crate::telemetry::Repeats;

/// Present while a listener serves clients without TLS or a login.
pub(super) struct OptionalSecurity {
    key: &'static str,
    warnings: Repeats,
}

impl OptionalSecurity {
    /// `None` unless the setting `key` is true and has an effect.
    pub(super) fn of(
        key: &'static str,
        layers: &Layers,
        config: &BrokerConfig,
        security: &NodeSecurity,
    ) -> Option<OptionalSecurity> {
        if !layers.boolean(key) {
            return None;
        }
        if !has_open_listener(config, security) {
            tracing::warn!(
                "Ignoring {key}=true: this node has an authorizer, or all of its listeners authenticate their clients. Remove the setting"
            );
            return None;
        }
        tracing::warn!(
            "{key}=true lets clients in without TLS or a login. Remove the setting once the cluster is secured"
        );
        Some(OptionalSecurity { key, warnings: Repeats::default() })
    }

    /// Names a client that the operator has yet to move, once a minute. `missing` is "TLS" or "a login".
    pub(super) fn report(&self, address: IpAddr, missing: &str) {
        let line = format!(
            "Serving {} without {missing}, because {}=true. This client can fail once the cluster is secured",
            address.to_canonical(),
            self.key
        );
        if self.warnings.is_due(&line) {
            tracing::warn!("{line}");
        }
    }
}
