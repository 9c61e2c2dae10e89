//! The names of subjects. A subject in a context is written `:.CONTEXT:NAME`.

use crate::admin::record::conversion::RecordPart;

/// The context with its leading dot, or an empty text if the subject names none.
pub fn context(subject: &str) -> &str {
    subject
        .strip_prefix(':')
        .filter(|it| it.starts_with('.'))
        .and_then(|it| it.split(':').next())
        .unwrap_or("")
}

/// Puts `subject` into `default_context`, unless it names a context itself.
pub fn qualified(default_context: &str, subject: &str) -> String {
    let name = default_context.trim_matches(':');
    match name.strip_prefix('.').unwrap_or(name) {
        name if name.is_empty() || !context(subject).is_empty() => subject.to_owned(),
        name => format!(":.{name}:{subject}"),
    }
}

/// The subject under the topic name strategy.
pub fn of_topic(context: &str, topic: &str, part: RecordPart) -> String {
    qualified(context, &format!("{topic}-{}", part.name()))
}

/// Splits `SUBJECT[:VERSION]`. `None` is the latest version.
pub(crate) fn split_version(text: &str) -> (&str, Option<i32>) {
    let is_subject = |name: &str| !name.is_empty() && name.strip_prefix(':') != Some(context(name));
    match text.rsplit_once(':').filter(|(name, _)| is_subject(name)) {
        Some((name, "latest")) => (name, None),
        Some((name, version)) => version.parse().map_or((text, None), |version| (name, Some(version))),
        None => (text, None),
    }
}
