//! Keeps slow readers from piling responses up.

use tokio::sync::OwnedSemaphorePermit;

/// A response body that counts against a budget until it is written.
pub(super) struct Unsent {
    pub(super) body: Vec<u8>,
    pub(super) _budget: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
