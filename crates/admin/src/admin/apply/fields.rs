//! Reads the values that ottla's format and Strimzi's resources have in common.

use std::collections::BTreeMap;

use super::document::{Node, check_length};
use super::manifest::Section;
use super::{ApplyError, Position};
use crate::admin::acls::Names;
use crate::admin::throttles::is_throttle;
use crate::admin::{doubts, units};
use crate::config::alter::Resource;
use crate::config::property::Kind;

/// `{exact: TEXT}` takes a name as it is. Brokers store names that would otherwise be rejected as mistakes, or that have a meaning here.
pub(super) const EXACT: &str = "exact";

/// Quotas are written as the numbers among a topic's settings are.
pub(super) const QUOTA_SYNTAX: Resource = Resource::Topic;

/// Each warning with the place of its cause.
pub(super) type Warnings = Vec<(Position, String)>;

pub(super) fn exact(node: &Node) -> Result<Option<&str>, ApplyError> {
    let Some(text) = node.get(EXACT) else { return Ok(None) };
    check_keys(node, &[EXACT])?;
    text.text().map(Some)
}

pub(super) fn is_plain_name(text: &str) -> bool {
    !text.is_empty() && text.trim() == text
}

pub(super) fn name(node: &Node) -> Result<String, ApplyError> {
    if let Some(text) = exact(node)?.filter(|it| !it.is_empty()) {
        return Ok(text.to_owned());
    }
    let text = node.text()?;
    if !is_plain_name(text) {
        return Err(node.at.error("A name cannot be empty, or start or end with white space"));
    }
    Ok(text.to_owned())
}

/// Brokers hide the value of a key that they do not know, because it may be the password of a plugin.
pub(super) fn is_secret(resource: Resource, key: &str) -> bool {
    resource
        .property(key)
        .map_or(resource == Resource::AllBrokers && !is_throttle(key), |it| it.is_sensitive())
}

pub(super) fn settings(
    node: &Node,
    resource: Resource,
    warnings: &mut Warnings,
) -> Result<Section<String, String>, ApplyError> {
    let mut values = BTreeMap::new();
    for (key, (at, value)) in node.entries()? {
        values.insert(key.clone(), (*at, setting(resource, key, *at, value, warnings)?));
    }
    Ok(values)
}

pub(super) fn setting(
    resource: Resource,
    key: &str,
    at: Position,
    value: &Node,
    warnings: &mut Warnings,
) -> Result<String, ApplyError> {
    let parts: Result<Vec<&str>, ApplyError> = value.items().iter().map(Node::long_text).collect();
    let text = parts.map_err(|_| at.error("This setting needs a value, or a list of values"))?.join(",");
    check_length(at, &text)?;
    if is_secret(resource, key) {
        return Ok(text);
    }
    let is_any = |words: [&str; 3]| words.iter().any(|it| it.eq_ignore_ascii_case(text.trim()));
    let text = match resource.property(key).map(|it| it.kind) {
        // YAML 1.1 has these booleans.
        Some(Kind::Boolean) if is_any(["y", "yes", "on"]) => "true".to_owned(),
        Some(Kind::Boolean) if is_any(["n", "no", "off"]) => "false".to_owned(),
        Some(Kind::String | Kind::List) => text.trim().to_owned(),
        // Kafka 3 has `message.format.version: 3.0`.
        _ if key.ends_with(".version") => text.trim().to_owned(),
        _ => plain_number(text.trim()),
    };
    warnings.extend(doubts::setting(key, &text).map(|why| (at, why)));
    units::expand(key, &text).map_err(|why| at.error(why))
}

/// Helm and some JSON libraries write large integers as `6.048e+08` or `604800000.0`, and YAML 1.1 also has `604_800_000` and `0x400`.
fn plain_number(text: &str) -> String {
    const EXACT_MAX: f64 = (1_u64 << 53) as f64;
    let digits = text.replace('_', "").to_ascii_lowercase();
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        if let Some(number) = digits.strip_prefix(prefix).and_then(|it| u64::from_str_radix(it, radix).ok()) {
            return number.to_string();
        }
    }
    // `1.000` is left to be rejected, because it may mean a thousand.
    let is_float = digits.contains('e') || (digits.contains('.') && !units::may_group_thousands(&digits));
    match digits.parse::<f64>() {
        Ok(number) if is_float && number.fract() == 0.0 && number.abs() < EXACT_MAX => number.to_string(),
        Ok(number) if number.is_finite() && !text.starts_with('_') => text.replace('_', ""),
        _ => text.to_owned(),
    }
}

pub(super) fn count(node: Option<&Node>, max: i32) -> Result<Option<(Position, i32)>, ApplyError> {
    let Some(node) = node else { return Ok(None) };
    match plain_number(node.text()?.trim()).parse::<i32>() {
        Ok(number) if (1..=max).contains(&number) => Ok(Some((node.at, number))),
        _ => Err(node.at.error(format!("Expected a whole number from 1 to {max}"))),
    }
}

pub(super) fn word(node: &Node, names: &Names, allowed: &[&'static str]) -> Result<&'static str, ApplyError> {
    let known = names.parse(node.text()?).ok().filter(|it| allowed.contains(it));
    known.ok_or_else(|| node.at.error(format!("Invalid value: use one of {}", allowed.join(", "))))
}

/// The value that belongs to the node's word, in any case.
pub(super) fn choice<T: Copy>(node: &Node, choices: &[(&str, T)]) -> Result<T, ApplyError> {
    let text = node.text()?.trim();
    choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)).map(|(_, value)| *value).ok_or_else(
        || {
            let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
            node.at.error(format!("Invalid value: use one of {}", words.join(", ")))
        },
    )
}

pub(super) fn required<'a>(item: &'a Node, key: &str) -> Result<&'a Node, ApplyError> {
    item.get(key).ok_or_else(|| item.at.error(format!("This entry needs a value for {key}")))
}

/// The index and the value of the only one of `keys` that is set.
pub(super) fn one_of<'a>(item: &'a Node, keys: &[&str]) -> Result<(usize, &'a Node), ApplyError> {
    let mut found = keys.iter().enumerate().filter_map(|(index, key)| Some((index, item.get(key)?)));
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        _ => Err(item.at.error(format!("This entry needs exactly one of {}", keys.join(", ")))),
    }
}

pub(super) fn check_keys(item: &Node, known: &[&str]) -> Result<(), ApplyError> {
    match item.entries()?.iter().find(|(key, _)| !known.contains(&key.as_str())) {
        Some((_, (at, _))) => Err(at.error(format!("Unknown key: use one of {}", known.join(", ")))),
        None => Ok(()),
    }
}

/// A host, a permission or a scope that a template left empty must not default to a wider one.
pub(super) fn check_values(item: &Node) -> Result<(), ApplyError> {
    match item.entries()?.iter().find(|(key, (_, value))| value.is_null() && *key != "description") {
        Some((_, (at, _))) => Err(at.error("This key needs a value")),
        None => Ok(()),
    }
}

/// Files and Secrets often end with a line break that is not part of the password.
pub(super) fn password_line(at: Position, text: &str) -> Result<String, ApplyError> {
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(at.error("The password is empty")),
        lines if lines.contains(['\r', '\n']) => Err(at.error("The password has more than one line")),
        line => Ok(line.to_owned()),
    }
}
