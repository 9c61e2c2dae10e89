//! The limits on schemas and payloads that all formats share. `docs/reference/schema-formats.md` lists them.

use super::schema::{PayloadError, SchemaError};

pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The maximum size of a request body in the built-in registry; see `schema-registry-api.md`. The largest schema fits with its usual escapes.
pub const REGISTRY_BODY_BYTES_MAX: usize = 4 << 20;
/// Direct and indirect references of one schema.
pub const REFERENCES_MAX: usize = 1_000;
pub const REFERENCED_BYTES_MAX: usize = 8 << 20;
/// The longest chain of references.
pub const REFERENCE_DEPTH_MAX: usize = 32;
/// Nested arrays and objects in the text of an Avro or JSON schema.
pub(crate) const SCHEMA_DEPTH_MAX: usize = 120;
/// Nested records, arrays and maps in a payload. Protobuf's own libraries stop at the same depth.
pub(crate) const PAYLOAD_DEPTH_MAX: usize = 100;
/// The JSON text that one payload is decoded to.
pub(crate) const DECODED_BYTES_MAX: usize = 64 << 20;
/// A comparison stops after finding this many.
pub(crate) const INCOMPATIBILITIES_MAX: usize = 50;

/// The work that an operation may still do. A step stands for about 10 ns, so the same input has the same result on every machine.
#[derive(Debug)]
pub struct Budget {
    steps: u64,
}

#[derive(Debug)]
pub struct BudgetExhausted;

impl Budget {
    pub fn new(steps: u64) -> Budget {
        Budget { steps }
    }

    /// For all the comparisons of one request.
    pub fn for_comparison() -> Budget {
        Budget::new(200_000_000)
    }

    /// For payloads of this total size.
    pub fn for_payload(bytes: usize) -> Budget {
        Budget::new(2_000_000 + 200 * bytes as u64)
    }

    pub fn remaining(&self) -> u64 {
        self.steps
    }

    #[inline]
    pub fn spend(&mut self, steps: u64) -> Result<(), BudgetExhausted> {
        let remaining = self.steps.checked_sub(steps);
        self.steps = remaining.unwrap_or(0);
        remaining.map(drop).ok_or(BudgetExhausted)
    }
}

impl From<BudgetExhausted> for PayloadError {
    fn from(_: BudgetExhausted) -> PayloadError {
        PayloadError::BudgetExhausted
    }
}

impl From<BudgetExhausted> for SchemaError {
    fn from(_: BudgetExhausted) -> SchemaError {
        SchemaError::LimitExceeded("comparing the schemas exceeds the work limit".to_owned())
    }
}
