//! Validates dynamic changes of a listener's key store, trust store and other TLS settings before they are stored (KIP-226).

use std::sync::Arc;

use crate::api::RequestContext;
use crate::api::errors::invalid_request;
use crate::config::Layers;
use crate::controller::command::ApiError;
use crate::security::ListenerConfig;
use crate::types::ErrorCode;

/// Loads the TLS settings that `layers` give to each listener with a key among `keys`. This opens files, so the caller must be authorized.
///
/// A key counts even if its value is unchanged: setting the same location again is how operators request a reload.
pub(super) async fn validate(cx: &RequestContext, layers: Layers, keys: &[String]) -> Result<(), ApiError> {
    let layers = Arc::new(layers);
    for (name, listener) in &cx.security().listeners {
        let prefix = format!("listener.name.{}.ssl.", name.to_ascii_lowercase());
        let Some(tls) = listener.tls.clone().filter(|_| keys.iter().any(|key| key.starts_with(&prefix)))
        else {
            continue;
        };
        let config = ListenerConfig::new(Arc::clone(&layers), name);
        let validated = cx.broker.tasks.run_blocking(move || tls.validate(&config)).await;
        validated.ok_or(ErrorCode::UnknownServerError)?.map_err(|error| {
            invalid_request(format!("Validation of dynamic config update of listener {name} failed: {error}"))
        })?;
    }
    Ok(())
}
