//! Remembers which settings came from a config provider, so that an error shows the reference instead of the value.

use std::collections::BTreeMap;

use super::Props;
use super::alter::Resource;
use super::property::{Value, one_line, split_list};

/// Replacing a shorter text would garble the rest of a message.
const HIDDEN_BYTES_MIN: usize = 4;

/// It has no `Debug`, because the values may be secrets.
#[derive(Clone, Default)]
pub struct ProviderValues(BTreeMap<String, Resolved>);

#[derive(Clone)]
struct Resolved {
    /// The text with its references.
    stated: String,
    value: String,
}

impl ProviderValues {
    /// The settings that differ between `stated` and `resolved`.
    ///
    /// Passwords are left out. No error quotes one, and replacing a password that is also a word of the message would reveal it.
    pub fn between(stated: &Props, resolved: &Props) -> ProviderValues {
        let mut values = BTreeMap::new();
        for (key, stated) in stated {
            let Some(value) = resolved.get(key).filter(|value| *value != stated) else { continue };
            let may_be_quoted = Resource::Broker.property(key).is_some_and(|property| {
                let is_plain = matches!(
                    property.parse(value),
                    Ok(Value::Number(_) | Value::Boolean(_) | Value::Double(_))
                );
                !property.is_sensitive() && !is_plain
            });
            if may_be_quoted {
                values.insert(key.clone(), Resolved { stated: stated.clone(), value: value.clone() });
            }
        }
        ProviderValues(values)
    }

    /// Replaces every resolved value in `message` with its reference.
    pub fn hide(&self, message: &str) -> String {
        self.0.values().fold(message.to_owned(), |message, it| it.hide(message))
    }

    /// Replaces only the value of `key`. A client could otherwise send guesses, and see which of them the error replaces.
    pub(super) fn hide_setting(&self, key: &str, message: String) -> String {
        match self.0.get(key) {
            Some(resolved) => resolved.hide(message),
            None => message,
        }
    }
}

impl Resolved {
    /// An error quotes the whole value or one member of a list, unchanged or shortened to one line. Listener names are in upper case.
    fn hide(&self, mut message: String) -> String {
        let stated = one_line(self.stated.trim());
        let whole = [self.value.clone(), self.value.trim().to_owned()];
        let texts = whole.into_iter().chain(split_list(&self.value));
        for text in texts.flat_map(|it| [it.to_uppercase(), it]) {
            if text.len() >= HIDDEN_BYTES_MIN && !self.stated.contains(&text) {
                message = message.replace(&text, &stated).replace(&one_line(&text), &stated);
            }
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_props::props;

    #[test]
    fn a_message_shows_the_reference_however_it_quotes_the_value() {
        let long = format!("marked\n{}\n", "x".repeat(5000));
        let keys = ["ssl.keystore.location", "log.dirs", "ssl.key.password", "num.partitions"];
        let stated = props(&keys.map(|key| (key, "${env:A}")));
        let resolved = props(&[
            (keys[0], &long),
            (keys[1], "/marked/a,/marked/b"),
            (keys[2], "read"),
            (keys[3], "1000"),
        ]);
        let values = ProviderValues::between(&stated, &resolved);
        for quoted in [long.clone(), one_line(long.trim()), "/marked/b".to_owned(), "/MARKED/B".to_owned()] {
            assert_eq!(values.hide(&format!("cannot read {quoted}: 1000")), "cannot read ${env:A}: 1000");
        }
        assert_eq!(values.hide_setting(keys[0], "/marked/b".to_owned()), "/marked/b");
    }
}
