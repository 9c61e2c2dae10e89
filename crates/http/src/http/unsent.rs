//! Keeps slow readers from piling responses up.

/// A response body that counts against a budget until it is written.
pub(super) struct Unsent<Budget> {
    pub(super) body: Vec<u8>,
    pub(super) _budget: Budget,
}

impl<Budget> AsRef<[u8]> for Unsent<Budget> {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
