//! Finds values that a broker accepts, but that probably do not mean what their author intends.
//!
//! The commands, `apply` and the console all warn with these functions, so the texts name no flag, key or form field.

use super::acls::{Acl, supported_operations};
use super::quotas::{DEFAULT_ENTITY, QuotaEntity};
use super::{text, units};
use crate::security::acl::HostRange;
use crate::security::principal::GROUP_PREFIX;
use crate::types::Ms;

/// Checks a setting or a quota as it was written, before its unit is expanded.
pub fn setting(key: &str, value: &str) -> Option<String> {
    const HOUR: Ms = 3_600_000;
    if matches!(key, "retention.ms" | "log.retention.ms")
        && let Ok(ms @ 1..HOUR) = value.trim().parse::<Ms>()
    {
        let kept = text::duration(ms);
        return Some(format!("{key}={ms} keeps records for only {kept}. A value can have a unit, as in 7d"));
    }
    (key.ends_with("_byte_rate") && units::may_group_thousands(value))
        .then(|| format!("The dot in {key}={value} is a decimal point"))
}

/// The reasons why no request may ever match an ACL.
pub fn acl(acl: &Acl) -> Vec<String> {
    let Acl { pattern, principal, host, operation, .. } = acl;
    let (name, kind) = (pattern.name.as_str(), pattern.resource_type);
    let mut found = Vec::new();
    if has_literal_star(name, pattern.pattern_type) {
        found.push(format!(
            "The * in {name} is not a wildcard. For a prefix, omit it and use a prefixed pattern"
        ));
    }
    if (kind == "TOPIC" && name.contains(','))
        || principal.contains(",User:")
        || principal.contains(",Group:")
        || host.contains(',')
    {
        found.push(
            "A comma does not separate topics, principals or hosts. Name each one separately".to_owned(),
        );
    } else if HostRange::parse(host).is_none() {
        found.push(format!("The host {host} matches no client. Use an IP address, a CIDR range or *"));
    }
    if let Some((class, name)) = principal.split_once(':')
        && let Some(known) = ["User", "Group"].into_iter().find(|it| class.trim().eq_ignore_ascii_case(it))
    {
        if class != known || name.trim() != name {
            found.push(format!("{principal} does not match {known}:{}", name.trim()));
        } else if name.contains('*') && principal != "User:*" {
            found.push(format!("The * in {principal} is not a wildcard. Only User:* matches every user"));
        }
    }
    if !supported_operations(kind).contains(operation) {
        found.push(format!("{operation} has no effect on a {kind} resource"));
    }
    found
}

/// True if a `*` in the name matches only itself.
pub(crate) fn has_literal_star(name: &str, pattern_type: &str) -> bool {
    name.contains('*') && (name != "*" || pattern_type != "LITERAL")
}

/// Checks for names that look like a default or a principal, and are matched literally.
pub fn quota_entity(entity: &QuotaEntity) -> Option<String> {
    entity.iter().find_map(|(kind, name)| match name.as_deref()? {
        name @ (DEFAULT_ENTITY | "*") => Some(format!(
            "This quota applies to the {kind} that is named {name}. It is not the default quota"
        )),
        name if kind == "user" && name.starts_with("User:") => {
            Some(format!("The quota of {name} matches no client. Name the user without User:"))
        }
        name if kind == "user" && name.starts_with(GROUP_PREFIX) => {
            Some(format!("The quota of {name} matches no client. A quota applies to a user, not to a group"))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::acls::Pattern;

    #[test]
    fn acls_that_match_nothing_are_found() {
        for (principal, resource_type, name, host, expected) in [
            ("User:*", "TOPIC", "*", "*", None),
            ("User:CN=a,O=b", "GROUP", "a,b", "10.0.0.0/8", None),
            ("user:a", "TOPIC", "a", "*", Some("does not match User:a")),
            ("Group:a", "TOPIC", "a", "*", None),
            ("group:a", "TOPIC", "a", "*", Some("does not match Group:a")),
            ("Group:*", "TOPIC", "a", "*", Some("not a wildcard")),
            ("User: a", "TOPIC", "a", "*", Some("does not match User:a")),
            ("User:a-*", "TOPIC", "a", "*", Some("not a wildcard")),
            ("User:a", "GROUP", "a-*", "*", Some("not a wildcard")),
            ("User:a", "TOPIC", "a,b", "*", Some("A comma")),
            ("User:a", "TOPIC", "a", "app.example", Some("matches no client")),
            ("User:a", "CLUSTER", "kafka-cluster", "*", Some("READ has no effect")),
        ] {
            let found = acl(&Acl {
                pattern: Pattern { resource_type, name: name.to_owned(), pattern_type: "LITERAL" },
                principal: principal.to_owned(),
                host: host.to_owned(),
                operation: "READ",
                permission: "DENY",
            });
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(expected.is_none_or(|it| found[0].contains(it)), "{found:?}");
        }
    }
}
