//! The Java system properties in `KAFKA_OPTS`. Kafka takes its JAAS file and its allow-lists from them.

use super::Props;
use crate::types::CollectBTree;

/// The `-Dname=value` options among JVM options; the last of a name wins. Quotes keep blanks in a value, and are not part of it.
pub fn parse(options: &str) -> Props {
    let property = |word: String| {
        let option = word.strip_prefix("-D")?;
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        Some((name.to_owned(), value.to_owned()))
    };
    // A compose file in list form passes the quotes of `KAFKA_OPTS="-Da=b -Dc=d"` on.
    let options = options.trim();
    let inner = |quote| options.strip_prefix(quote)?.strip_suffix(quote).filter(|rest| !rest.contains(quote));
    words(inner('"').or_else(|| inner('\'')).unwrap_or(options))
        .into_iter()
        .filter_map(property)
        .collect_btree()
}

fn words(text: &str) -> Vec<String> {
    let (mut words, mut word, mut rest) = (Vec::new(), String::new(), text);
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        if let Some((quoted, after)) = matches!(c, '"' | '\'').then(|| rest.split_once(c)).flatten() {
            word.push_str(quoted);
            rest = after;
        } else if c.is_whitespace() {
            words.push(std::mem::take(&mut word));
        } else {
            word.push(c);
        }
    }
    words.push(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_props::props;

    #[test]
    fn only_system_properties_are_taken() {
        let options = " -Xmx1G -Da=0\n-Da=http://h/?x=1,file:/k -Dflag -Db=\"/my files/jaas\" -Dc=it's";
        let expected = [("a", "http://h/?x=1,file:/k"), ("flag", ""), ("b", "/my files/jaas"), ("c", "it's")];
        assert_eq!(parse(options), props(&expected));
        assert_eq!(parse("\"-Da=1 -Db=2\""), props(&[("a", "1"), ("b", "2")]));
        assert!(parse("").is_empty());
    }
}
