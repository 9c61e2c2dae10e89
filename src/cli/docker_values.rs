//! The syntax of a variable's value. Kafka's images write `key=value` into a properties file without escaping it, so the escapes and
//! continuation lines of that format apply.

use super::CliError;
use crate::config::{Props, file};

/// What the text of one variable sets.
pub(super) struct Value {
    pub(super) text: String,
    /// The properties on the lines after the end of the value.
    pub(super) following: Props,
}

/// Parses `raw`, which `variable` assigns to the property `key`.
pub(super) fn parse(variable: &str, key: &str, raw: &str) -> Result<Value, CliError> {
    let read = |text: &str| {
        file::parse(text.as_bytes()).map_err(|_| {
            CliError::Other(format!(
                "{variable} has a malformed \\uXXXX escape. Double each literal backslash"
            ))
        })
    };
    let raw = raw.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = raw.split_inclusive('\n').peekable();
    let mut text = String::new();
    loop {
        let mut logical = "value=".to_owned();
        for line in lines.by_ref() {
            logical.push_str(line);
            let backslashes = line.trim_end_matches('\n').bytes().rev().take_while(|byte| *byte == b'\\');
            if backslashes.count().is_multiple_of(2) {
                break;
            }
        }
        text.push_str(&read(&logical)?.remove("value").unwrap_or_default());
        if lines.peek().is_none() || !is_incomplete(key, text.trim()) {
            return Ok(Value { text, following: read(&lines.collect::<String>())? });
        }
        text.push('\n');
    }
}

/// The password that Kafka reads once an image has written `raw` into a properties file.
pub(super) fn password(variable: &str, raw: &str) -> Result<String, CliError> {
    Ok(parse(variable, "password", raw)?.text)
}

/// Logs at once, because a misread password can stop the start. A backslash that continues a line needs no warning.
pub(super) fn warn_of_escape(variable: &str, raw: &str) {
    if raw.trim_end().replace("\\\n", "").replace("\\\r", "").contains('\\') {
        tracing::warn!(
            "The value of {variable} has a backslash, which starts an escape as in a properties file. \
             To write a literal backslash, see docs/guides/containers.md."
        );
    }
}

/// True for a value that is of no use if it ends here. It continues on the next line, even without a backslash.
fn is_incomplete(key: &str, text: &str) -> bool {
    const PEM_KEYS: [&str; 3] =
        ["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates"];
    if key.ends_with("sasl.jaas.config") {
        return !text.ends_with(';');
    }
    PEM_KEYS.iter().any(|pem| key.ends_with(*pem)) || (text.ends_with(',') && !key.ends_with("password"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_has_the_syntax_of_a_properties_file() {
        for (key, raw, expected) in [
            ("broker.rack", "", ""),
            ("broker.rack", "  \"a\" \r\n", "\"a\" "),
            ("broker.rack", r"=a\:b\\c\u00e9\n#", "=a:b\\cé\n#"),
            ("broker.rack", "a\\\r\n   b\\", "ab"),
            ("broker.rack", "a\\\\\nb", "a\\"),
            ("super.users", "User:a;\nUser:b", "User:a;"),
            ("ssl.key.password", "a,\nb", "a,"),
            ("sasl.jaas.config", "M required \\\n  a=\\\"b\\\";\n", "M required a=\"b\";"),
            ("sasl.jaas.config", r"M required \ a=b;", "M required  a=b;"),
        ] {
            assert_eq!(parse("V", key, raw).expect("a value").text, expected, "{raw}");
        }
    }

    #[test]
    fn an_incomplete_value_continues_without_a_backslash() {
        for (key, raw) in [
            ("sasl.jaas.config", "M required\na=\"b\";"),
            ("listeners", "A://:1,\nB://:2"),
            ("listener.name.a.ssl.keystore.key", "-----BEGIN X-----\nAA==\n-----END X-----"),
        ] {
            assert_eq!(parse("V", key, raw).expect("a value").text, raw);
        }
    }

    #[test]
    fn a_malformed_escape_names_the_variable_but_not_the_value() {
        let error = password("KAFKA_X", r"secret\user").expect_err("malformed").to_string();
        assert!(error.contains("KAFKA_X") && !error.contains("secret"), "{error}");
    }
}
