//! Validates dynamic changes of a listener's key store, trust store and other TLS settings before they are stored (KIP-226).

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::api::RequestContext;
use crate::api::errors::invalid_request;
use crate::config::Layers;
use crate::controller::command::ApiError;
use crate::security::ListenerConfig;
use crate::types::{CollectBTree, ErrorCode};

/// Loads the TLS settings that `layers` give to each listener with a key among `keys`. This opens files, so the caller must be authorized.
///
/// A key counts even if its value is unchanged: setting the same location again is how operators request a reload.
pub(super) async fn validate(cx: &RequestContext, layers: Layers, keys: &[String]) -> Result<(), ApiError> {
    let references: Vec<String> = layers.keys_with_references().map(str::to_owned).collect();
    let layers = Arc::new(if references.is_empty() { layers } else { resolve(cx, layers, keys).await? });
    for (name, listener) in &cx.security().listeners {
        let prefix = format!("listener.name.{}.ssl.", name.to_ascii_lowercase());
        let Some(tls) = listener.tls.clone().filter(|_| keys.iter().any(|key| key.starts_with(&prefix)))
        else {
            continue;
        };
        let config = ListenerConfig::new(Arc::clone(&layers), name);
        let validated = cx.broker.tasks.run_blocking(move || tls.validate(&config)).await;
        validated.ok_or(ErrorCode::UnknownServerError)?.map_err(|error| {
            // The reason may quote a path or a store type, and so disclose what a reference has resolved to.
            let is_quotable = |key: &String| key.starts_with(&prefix) && !key.ends_with("password");
            let why = match references.iter().any(is_quotable) {
                true => format!("{} cannot be used; the reason is hidden, because it may contain a config provider's value", error.key),
                false => error.to_string(),
            };
            invalid_request(format!("Validation of dynamic config update of listener {name} failed: {why}"))
        })?;
    }
    Ok(())
}

/// Resolves the `${provider:path:key}` references. One that was stored earlier and has broken since does not block other changes.
async fn resolve(cx: &RequestContext, layers: Layers, keys: &[String]) -> Result<Layers, ApiError> {
    let disk = cx.security().disk.clone().ok_or(ErrorCode::UnknownServerError)?;
    let resolved = cx.broker.tasks.run_blocking(move || layers.with_resolved_references(&*disk)).await;
    let (layers, failures) = resolved.ok_or(ErrorCode::UnknownServerError)?;
    let keys: BTreeSet<&String> = keys.iter().collect_btree();
    match failures.into_iter().find(|(key, _)| keys.contains(key)) {
        Some((_, error)) => Err(invalid_request(error.to_string())),
        None => Ok(layers),
    }
}
