//! Builds the errors of payloads, and quotes names for messages.

use crate::schema_format::limits::{BudgetExhausted, PAYLOAD_DEPTH_MAX};
use crate::schema_format::schema::PayloadError;

const QUOTED_CHARS_MAX: usize = 200;
const PATH_BYTES_MAX: usize = 500;

/// The error is boxed so that the validator's results fit in registers.
pub(super) type PayloadResult<T = ()> = Result<T, Box<PayloadError>>;

impl From<BudgetExhausted> for Box<PayloadError> {
    #[cold]
    fn from(_: BudgetExhausted) -> Box<PayloadError> {
        Box::new(PayloadError::BudgetExhausted)
    }
}

#[cold]
pub(super) fn invalid(reason: &str) -> Box<PayloadError> {
    Box::new(PayloadError::Invalid { field: String::new(), reason: reason.to_owned() })
}

/// Returns the depth inside one more record, array or map.
#[inline]
pub(super) fn descend(depth: usize) -> PayloadResult<usize> {
    if depth == PAYLOAD_DEPTH_MAX {
        return Err(invalid(&format!("the value is nested deeper than the limit of {PAYLOAD_DEPTH_MAX}")));
    }
    Ok(depth + 1)
}

/// Prepends a field to the error's path. A long path keeps its end.
#[cold]
pub(super) fn in_field(mut error: Box<PayloadError>, name: &str) -> Box<PayloadError> {
    if let PayloadError::Invalid { field, .. } = &mut *error
        && !field.starts_with('…')
    {
        let dot = if field.is_empty() || field.starts_with('[') { "" } else { "." };
        let name = if field.len() < PATH_BYTES_MAX { name } else { "…" };
        *field = format!("{}{dot}{field}", escaped(name));
    }
    error
}

/// Prepends a position to the error's path. A map entry has a position too: its key is data, which must not be logged.
#[cold]
pub(super) fn in_item(error: Box<PayloadError>, index: u64) -> Box<PayloadError> {
    in_field(error, &format!("[{index}]"))
}

pub(super) fn quoted(name: &str) -> String {
    format!("'{}'", escaped(name))
}

fn escaped(name: &str) -> String {
    let mut chars = name.escape_debug();
    let mut text: String = chars.by_ref().take(QUOTED_CHARS_MAX).collect();
    text.extend(chars.next().map(|_| '…'));
    text
}
