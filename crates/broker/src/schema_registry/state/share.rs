//! Keeps one user from filling the registry. Records name no user, so a user's share is all that its ACLs let it write.

use super::error::RegistryError;
use super::record::KeyType;
use super::replay::RegistryState;
use super::writer::{STORED_BYTES_MAX, VERSIONS_MAX};

impl RegistryState {
    /// Until this is true, no share can exceed what is free.
    pub(crate) fn is_half_full(&self) -> bool {
        self.stored_bytes > STORED_BYTES_MAX / 2 || self.version_count > VERSIONS_MAX / 2
    }

    /// Fails if the subjects that `is_own` selects take more than is free. It scans all records.
    pub(crate) fn check_share(&self, is_own: &dyn Fn(&str) -> bool) -> Result<(), RegistryError> {
        let (mut bytes, mut versions, mut verdict) = (0, 0, ("", false));
        for (key, records) in &self.records {
            if matches!(key.key_type, KeyType::Context | KeyType::DeletedId) {
                continue;
            }
            if *verdict.0 != *key.name {
                verdict = (&*key.name, is_own(&key.name));
            }
            if verdict.1 {
                bytes += records.iter().map(|it| it.bytes).sum::<usize>();
                versions += usize::from(key.key_type == KeyType::Schema);
            }
        }
        if self.stored_bytes + bytes <= STORED_BYTES_MAX && self.version_count + versions <= VERSIONS_MAX {
            return Ok(());
        }
        let message = format!(
            "The subjects that this user may write have {versions} versions and {bytes} bytes, which is more than the schema registry \
             has free. Delete unused subjects permanently"
        );
        Err(RegistryError::new(RegistryError::TOO_LARGE, message))
    }
}
