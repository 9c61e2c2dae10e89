//! Subject names and contexts.
//!
//! A qualified subject is `name` in the default context and `:.context:name` in any other. A scope, which has a config and a mode, is a
//! qualified subject, a context (`:.context:`), or the empty string for the whole registry.

use super::error::{RegistryError, quoted};

pub(crate) const DEFAULT_CONTEXT: &str = ".";
/// Confluent's scope for the settings of all contexts.
pub(super) const GLOBAL_CONTEXT_SCOPE: &str = ":.__GLOBAL:";
const SUBJECT_BYTES_MAX: usize = 1024;

/// Returns the context, with its leading dot, and the name within it.
pub(crate) fn split_subject(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|it| it.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

/// The qualified form of `subject`, which is in `context` unless it names its own. The context's leading dot is optional.
pub(crate) fn qualify(context: &str, subject: &str) -> String {
    let (context, name) = if subject.starts_with(":.") { split_subject(subject) } else { (context, subject) };
    match context.strip_prefix('.').unwrap_or(context) {
        // Dropping the prefix of `:.::.other:name` would move the subject to another context.
        "" if !name.starts_with(":.") => name.to_owned(),
        context => format!(":.{context}:{name}"),
    }
}

/// Whether `scope` is the subject or its context. The empty scope stands for the default context here.
pub(super) fn scope_contains(scope: &str, subject: &str) -> bool {
    scope == subject || split_subject(scope) == (split_subject(subject).0, "")
}

pub(super) fn check_scope(scope: &str) -> Result<(), RegistryError> {
    let name = split_subject(scope).1;
    if scope.len() > SUBJECT_BYTES_MAX {
        Err(invalid(scope, &format!("it has {} bytes; the limit is {SUBJECT_BYTES_MAX}", scope.len())))
    } else if scope.contains(char::is_control) {
        Err(invalid(scope, "it contains a control character"))
    } else if name.starts_with(":.") || name.starts_with(":*:") || qualify(DEFAULT_CONTEXT, scope) != scope {
        Err(invalid(scope, "write a subject in a context as :.context:name"))
    } else {
        Ok(())
    }
}

pub(super) fn check_subject(subject: &str) -> Result<(), RegistryError> {
    if matches!(split_subject(subject).1, "" | "__GLOBAL" | "__EMPTY")
        || subject.starts_with(GLOBAL_CONTEXT_SCOPE)
    {
        return Err(invalid(subject, "the name is empty or reserved"));
    }
    check_scope(subject)
}

fn invalid(subject: &str, reason: &str) -> RegistryError {
    RegistryError::new(
        RegistryError::INVALID_SUBJECT,
        format!("The subject {} is not valid: {reason}", quoted(subject)),
    )
}
