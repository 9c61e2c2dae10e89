//! Password digests, keys and signatures, which can only be compared in constant time.

use subtle::ConstantTimeEq as _;

/// It has no `Debug` or `Display`, so it cannot reach a log.
#[derive(Clone)]
pub(super) struct Secret(Box<[u8]>);

impl Secret {
    pub(super) fn new(bytes: impl AsRef<[u8]>) -> Secret {
        Secret(bytes.as_ref().into())
    }

    /// The bytes, as input for a hash or a message. They must not be compared.
    pub(super) fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}
