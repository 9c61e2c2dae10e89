//! Client quotas.
#![allow(unused_variables)] // SKELETON

use std::sync::Arc;

use crate::config::Layers;
use crate::env::Env;
use crate::metadata::MetadataImage;

/// The quotas of one node. The default has none.
#[derive(Default)]
pub(crate) struct ClientQuotas {}

impl ClientQuotas {
    pub(crate) fn new(env: &Env, layers: &Layers) -> Arc<ClientQuotas> {
        Arc::default()
    }

    /// Takes the quotas of `image`. It is called for every metadata change.
    pub(crate) fn update(&self, image: &MetadataImage) {}
}
