//! Recognises common mistakes in properties, so that a warning or an error can name the fix.

use super::{broker, topic, units};

/// Describes syntax of other file formats that a properties file treats as part of the value. The text never repeats the value.
pub fn in_value(value: &str) -> Option<&'static str> {
    const QUOTES: [char; 7] = ['"', '\'', '“', '”', '„', '‘', '’'];
    let value = value.trim();
    if [" #", "\t#", " // "].into_iter().any(|start| value.contains(start)) {
        Some("a comment after a value is part of the value; move it to its own line")
    } else if value.starts_with(QUOTES) && value.ends_with(QUOTES) {
        Some("quotes are part of the value; remove them")
    } else if value.contains(['\u{a0}', '\u{200b}', '\u{200e}', '\u{2060}', '\u{feff}']) {
        Some("the value contains an invisible character; type it again")
    } else {
        None
    }
}

/// The fix for a value that does not parse as the type of `key`.
pub(super) fn fix_for(key: &str, value: &str) -> Option<String> {
    match units::expand(key, value) {
        Ok(number) if number != value => Some(format!("write {number}, without a unit")),
        _ => in_value(value).map(str::to_owned),
    }
}

/// The broker key that an unknown key probably stands for.
pub fn intended_broker_key(key: &str) -> Option<&'static str> {
    let synonym = topic::broker_synonyms(key).first().copied();
    synonym.or_else(|| similar_key(key, broker::properties().iter().map(|it| it.name)))
}

/// The key that differs from `key` in case, punctuation, a `KAFKA_` prefix, and at most one typing error.
pub fn similar_key(key: &str, known: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let typed = letters(key);
    let distances = known.filter_map(|name| {
        let right = letters(name);
        let common = typed.iter().zip(&right).take_while(|(a, b)| a == b).count();
        let (typed, right) = (&typed[common..], &right[common..]);
        let common = typed.iter().rev().zip(right.iter().rev()).take_while(|(a, b)| a == b).count();
        match (&typed[..typed.len() - common], &right[..right.len() - common]) {
            ([], []) => Some((0, name)),
            ([] | [_], [] | [_]) => Some((1, name)),
            ([a, b], [c, d]) if a == d && b == c => Some((1, name)),
            _ => None,
        }
    });
    distances.min().map(|(_, name)| name)
}

fn letters(key: &str) -> Vec<u8> {
    let key = key.strip_prefix("KAFKA_").unwrap_or(key);
    key.bytes().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_intended_key_is_found() {
        for key in ["num.partition", "num.partitoins", "KAFKA_NUM_PARTITIONS", "\u{a0}num.partitions"] {
            assert_eq!(intended_broker_key(key), Some("num.partitions"), "{key}");
        }
        assert_eq!(
            intended_broker_key("deletion.protection.enable"),
            Some("topic.deletion.protection.enable")
        );
        assert_eq!(intended_broker_key("my.key"), None);
    }

    #[test]
    fn an_operator_sees_the_fix_and_a_client_sees_kafkas_text() {
        for (value, fix) in
            [("7d", "write 168"), ("1 # hour", "comment"), ("“1”", "quotes"), ("1\u{200b}", "invisible")]
        {
            let error = broker::property("log.retention.hours").unwrap().parse(value).unwrap_err();
            assert!(error.explained().contains(fix), "{value}");
            assert!(error.to_string().ends_with("Not a number of type INT"), "{value}");
        }
        assert_eq!(in_value("https://host/path#part"), None);
    }
}
