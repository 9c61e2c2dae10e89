//! Decisions about ACLs, groups of users, client quotas, SCRAM credentials and delegation tokens (pure).
//!
//! The API handler has authorized the request. Each decision validates it against the controller's working copy of the image and
//! returns the records to commit with a reply of its own type.

pub mod acl_filter;
pub mod acls;
pub mod quotas;
pub mod scram;
pub mod tokens;
pub mod user_groups;

use crate::config::Layers;
use crate::controller::command::ApiError;
use crate::metadata::MetadataImage;
use crate::schema::metadata::MetadataRecord;
use crate::types::{ErrorCode, Ms, Rng};

use super::{RECORDS_PER_COMMAND_MAX, check_size, too_large};

/// The longest string that Kafka's clients and tools read. Flexible request versions can carry longer ones.
const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// The inputs of a decision.
pub struct AccessFacts<'a> {
    pub image: &'a MetadataImage,
    /// The controller's static configuration.
    pub(crate) layers: &'a Layers,
    /// The wall clock.
    pub(crate) now_ms: Ms,
    pub(crate) rng: &'a mut Rng,
    /// Unpredictable bytes that no other decision gets.
    pub(crate) entropy: [u8; 16],
    /// The result of [`user_groups::unsupported`].
    pub(crate) groups_unsupported: Option<ApiError>,
}

impl AccessFacts<'_> {
    fn check_groups_supported(&self) -> Result<(), ApiError> {
        self.groups_unsupported.clone().map_or(Ok(()), Err)
    }
}

/// The records to commit, and the reply to return once they are committed.
pub struct AccessDecision<T> {
    pub(crate) records: Vec<MetadataRecord>,
    pub(crate) reply: T,
}

impl<T> AccessDecision<T> {
    /// Fails with `POLICY_VIOLATION` if the records do not fit into one metadata batch.
    pub fn new(records: Vec<MetadataRecord>, reply: T) -> Result<AccessDecision<T>, ApiError> {
        check_size(&records)?;
        Ok(AccessDecision { records, reply })
    }
}

/// Bounds the time for which one request occupies the controller, even if it produces no records.
fn check_item_count(items: usize) -> Result<(), ApiError> {
    if items <= RECORDS_PER_COMMAND_MAX { Ok(()) } else { Err(too_large()) }
}

fn check_length(field: &str, text: &str) -> Result<(), ApiError> {
    if text.len() > STRING_BYTES_MAX {
        return Err(invalid_request(format!("The {field} is longer than {STRING_BYTES_MAX} bytes")));
    }
    Ok(())
}

fn invalid_request(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

/// The start of a client's string, so that an error message that quotes it still fits into a protocol string.
pub fn excerpt(text: &str) -> &str {
    const CHARS_MAX: usize = 256;
    text.char_indices().nth(CHARS_MAX).map_or(text, |(end, _)| &text[..end])
}

#[cfg(test)]
#[path = "access_test.rs"]
mod tests;
