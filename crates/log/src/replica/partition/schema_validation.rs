//! What schema validation needs of a partition. The checks themselves are in `schema_registry::validation`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Partition;
use crate::config::schema_validation::SchemaValidation;

impl Partition {
    pub(in crate::replica) fn set_schema_validation(&self, rules: Option<Arc<SchemaValidation>>) {
        let is_on = rules.is_some();
        // A store visits every thread, which adds up over all partitions of a broker.
        if is_on || self.has_schema_validation.load(Ordering::Acquire) {
            self.schema_validation.store(rules);
            self.has_schema_validation.store(is_on, Ordering::Release);
        }
    }

    #[inline]
    #[doc(hidden)]
    pub fn schema_validation(&self) -> Option<Arc<SchemaValidation>> {
        if self.has_schema_validation.load(Ordering::Acquire) {
            self.schema_validation.load_full()
        } else {
            None
        }
    }

    /// True if an append would treat the batch as a retry, and write nothing. Fails unless this broker is the leader.
    #[cfg(feature = "schema-registry")]
    #[doc(hidden)]
    pub fn is_duplicate(
        &self,
        header: crate::wire::batch::BatchHeader<'_>,
    ) -> Result<bool, super::AppendError> {
        let mut state = self.lock_for_produce()?;
        state.leadership_in(None)?;
        self.check_lease(&state)?;
        let found = self.reading(|| state.log().is_duplicate(header));
        found.map_err(|fault| self.refused(&mut state, fault.into()))
    }
}
