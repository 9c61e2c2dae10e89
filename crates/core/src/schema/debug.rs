//! The `Debug` output of records, without their secrets.

use std::fmt;

/// The fields that hold a secret or may hold one, by record.
const SECRETS: [(&str, &str); 6] = [
    ("AlterMirrorRequest", "json"),
    ("CheckMirrorSourceRequest", "json"),
    ("ConfigRecord", "value"),
    ("UserScramCredentialRecord", "salt"),
    ("UserScramCredentialRecord", "server_key"),
    ("UserScramCredentialRecord", "stored_key"),
];

/// Writes what `#[derive(Debug)]` would, with `[hidden]` for secrets.
pub(super) fn fields(
    f: &mut fmt::Formatter<'_>,
    record: &str,
    fields: &[(&str, &dyn fmt::Debug)],
) -> fmt::Result {
    let mut out = f.debug_struct(record);
    for (name, value) in fields {
        match SECRETS.contains(&(record, name)) {
            true => out.field(name, &format_args!("[hidden]")),
            false => out.field(name, value),
        };
    }
    out.finish()
}

#[cfg(test)]
mod tests {
    use crate::schema::metadata::{ConfigRecord, UserScramCredentialRecord};

    /// CVE-2026-33558.
    #[test]
    fn secrets_are_hidden() {
        let config =
            ConfigRecord { name: "a.key".into(), value: Some("marked".into()), ..Default::default() };
        let [salt, stored_key, server_key] = ["marked"; 3].map(Into::into);
        let user = UserScramCredentialRecord { salt, stored_key, server_key, ..Default::default() };
        let text = format!("{config:?} {user:?}");
        assert!(text.contains(r#"name: "a.key", value: [hidden]"#) && !text.contains("marked"), "{text}");
    }
}
