//! `ssl.principal.mapping.rules`: maps the subject of a client's certificate to a user name.
//!
//! The rules are Java regular expressions and replacements. They are translated where the `regex` crate would read them differently,
//! and rejected where it has no equivalent.

use regex::{Captures, Regex, RegexBuilder};

use crate::config::property::one_line;

const COMPILED_BYTES_MAX: usize = 1 << 20;
/// Bounds the work and the memory of a rule that matches at every position of a long name.
const NAME_BYTES_MAX: usize = 32 << 10;

pub(super) struct PrincipalRules(Vec<Rule>);

enum Rule {
    /// The name is used unchanged.
    Default,
    Replace {
        whole: Regex,
        pattern: Regex,
        replacement: Vec<Piece>,
        change_case: Option<fn(&str) -> String>,
    },
}

enum Piece {
    Literal(char),
    Group(usize),
}

impl PrincipalRules {
    pub(super) fn parse(text: &str) -> Result<PrincipalRules, String> {
        let (mut rules, mut rest) = (Vec::new(), text);
        loop {
            rest = rest.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
            if rest.is_empty() {
                return Ok(PrincipalRules(rules));
            }
            let start = rest;
            let rule =
                parse_rule(&mut rest).map_err(|why| format!("Invalid rule `{}`: {why}", one_line(start)))?;
            rules.push(rule);
        }
    }

    /// The result of the first rule that matches the whole name.
    pub(super) fn apply(&self, name: &str) -> Option<String> {
        for rule in &self.0 {
            let Rule::Replace { whole, pattern, replacement, change_case } = rule else {
                return Some(name.to_owned());
            };
            if whole.is_match(name) {
                let mapped = replace_all(pattern, name, replacement)?;
                return Some(change_case.map(|change| change(&mapped)).unwrap_or(mapped));
            }
        }
        None
    }
}

fn parse_rule(rest: &mut &str) -> Result<Rule, String> {
    const FORM: &str = "expected DEFAULT or RULE:pattern/replacement/ with an optional L or U";
    let rule = if let Some(after) = rest.strip_prefix("DEFAULT") {
        *rest = after;
        Rule::Default
    } else {
        let (source, after) = rest.strip_prefix("RULE:").and_then(split_at_slash).ok_or(FORM)?;
        let (replacement, after) = split_at_slash(after).ok_or(FORM)?;
        let change_case: Option<fn(&str) -> String> = match after.chars().next() {
            Some('L') => Some(str::to_lowercase),
            Some('U') => Some(str::to_uppercase),
            _ => None,
        };
        *rest = &after[usize::from(change_case.is_some())..];
        let source = translate(source)?;
        let pattern = compile(&source)?;
        let replacement = parse_replacement(replacement, &pattern)?;
        Rule::Replace { whole: compile(&format!(r"\A(?:{source})\z"))?, pattern, replacement, change_case }
    };
    if rest.trim_start().chars().next().is_some_and(|next| next != ',') {
        return Err(FORM.to_owned());
    }
    Ok(rule)
}

/// Splits at the first slash that is not escaped.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut chars = text.char_indices();
    loop {
        match chars.next()? {
            (at, '/') => return Some((&text[..at], &text[at + 1..])),
            (_, '\\') => drop(chars.next()),
            _ => {}
        }
    }
}

fn compile(source: &str) -> Result<Regex, String> {
    RegexBuilder::new(source).crlf(true).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| {
        let error = error.to_string();
        format!(
            "unsupported regular expression: {}",
            error.lines().last().unwrap_or_default().trim_start_matches("error: ")
        )
    })
}

/// Java's predefined classes are ASCII, and it has `\Q…\E` and no `\<`.
fn translate(java: &str) -> Result<String, String> {
    const POSIX: [&str; 13] = [
        "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
        "XDigit", "Space",
    ];
    let (mut out, mut chars, mut class_depth) = (String::new(), java.chars(), 0_usize);
    while let Some(c) = chars.next() {
        if c != '\\' {
            match c {
                '[' => class_depth += 1,
                ']' => class_depth = class_depth.saturating_sub(1),
                '*' | '+' | '?' if class_depth == 0 && chars.as_str().starts_with('+') => {
                    return Err("possessive quantifiers are not supported".to_owned());
                }
                _ => {}
            }
            out.push(c);
            continue;
        }
        let escaped = chars.next().ok_or("the pattern ends with a backslash")?;
        let rest = chars.as_str();
        let posix = rest
            .strip_prefix('{')
            .and_then(|rest| rest.split_once('}'))
            .filter(|(name, _)| POSIX.contains(name));
        let class = match (escaped.to_ascii_lowercase(), posix) {
            ('d', _) => "digit",
            ('s', _) => "space",
            ('w', _) => "word",
            ('p', Some((name, after))) => {
                chars = after.chars();
                name
            }
            _ => {
                match escaped {
                    'Q' => {
                        let (quoted, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
                        out.push_str(&regex::escape(quoted));
                        chars = after.chars();
                    }
                    '<' | '>' => out.push(escaped),
                    _ => out.extend(['\\', escaped]),
                }
                continue;
            }
        };
        let negation = if escaped.is_ascii_uppercase() { "^" } else { "" };
        out.push_str(&format!("[[:{negation}{}:]]", class.to_ascii_lowercase()));
    }
    Ok(out)
}

/// `$12` is group 12 if there is one, or else group 1 and a digit. Kafka keeps a reference to a missing group as text.
fn parse_replacement(text: &str, pattern: &Regex) -> Result<Vec<Piece>, String> {
    let (mut pieces, mut chars) = (Vec::new(), text.chars());
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        pieces.push(match c {
            '\\' => Piece::Literal(chars.next().unwrap_or('\\')),
            '$' if rest.starts_with('{') => {
                let (name, after) = rest[1..].split_once('}').ok_or("the replacement has an unclosed ${")?;
                chars = after.chars();
                let group = pattern.capture_names().position(|group| group == Some(name));
                Piece::Group(group.ok_or("the replacement names a group that the pattern does not have")?)
            }
            '$' => {
                let digits = rest.bytes().take_while(u8::is_ascii_digit).take(9).count();
                if digits == 0 {
                    return Err(
                        r"a $ in the replacement must be followed by a group, or written as \$".to_owned()
                    );
                }
                let mut groups =
                    (1..=digits).rev().filter_map(|len| Some((len, rest[..len].parse::<usize>().ok()?)));
                groups.find(|(_, group)| *group < pattern.captures_len()).map_or(
                    Piece::Literal('$'),
                    |(len, group)| {
                        chars = rest[len..].chars();
                        Piece::Group(group)
                    },
                )
            }
            c => Piece::Literal(c),
        });
    }
    Ok(pieces)
}

/// Java's `replaceAll`. Unlike the `regex` crate it also replaces an empty match that directly follows another match.
fn replace_all(pattern: &Regex, name: &str, replacement: &[Piece]) -> Option<String> {
    let (mut out, mut copied, mut from) = (String::new(), 0, 0);
    while let Some(captures) = (from <= name.len()).then(|| pattern.captures_at(name, from)).flatten() {
        let found = captures.get_match();
        out.push_str(&name[copied..found.start()]);
        expand(&captures, replacement, &mut out)?;
        copied = found.end();
        from = copied
            + if found.is_empty() { name[copied..].chars().next().map_or(1, char::len_utf8) } else { 0 };
    }
    Some(out + &name[copied..])
}

fn expand(captures: &Captures<'_>, replacement: &[Piece], out: &mut String) -> Option<()> {
    replacement.iter().try_for_each(|piece| {
        match piece {
            Piece::Literal(c) => out.push(*c),
            Piece::Group(group) => out.push_str(captures.get(*group).map_or("", |group| group.as_str())),
        }
        (out.len() <= NAME_BYTES_MAX).then_some(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(rules: &str, name: &str) -> Option<String> {
        PrincipalRules::parse(rules).unwrap().apply(name)
    }

    #[test]
    fn the_first_matching_rule_decides() {
        let rules = "RULE:^CN=(.*?),OU=Services.*$/$1/, RULE:^CN=(.*?),OU=(.*?),O=(.*?)$/$1@$2/L ,\n\
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U,,DEFAULT";
        assert_eq!(map(rules, "CN=Billing,OU=Services,O=Acme").unwrap(), "Billing");
        assert_eq!(map(rules, "CN=Ann,OU=Admin,O=Acme").unwrap(), "ann@admin");
        assert_eq!(map(rules, "O=Acme,cn=bob").unwrap(), "BOB");
        assert_eq!(map(rules, "O=Acme").unwrap(), "O=Acme");
    }

    #[test]
    fn a_rule_must_match_the_whole_name() {
        assert_eq!(map("RULE:CN=admin/admin/", "CN=admin,O=Other"), None);
        assert_eq!(map("RULE:CN=a|CN=b/x/", "CN=a,O=Other"), None);
        assert_eq!(map("", "CN=a"), None);
    }

    #[test]
    fn patterns_and_replacements_mean_what_they_mean_in_java() {
        for (rule, name, expected) in [
            (r"RULE:^CN=(.*)\/(.*)$/$2\/$1/", "CN=a/b", Some("b/a")),
            (r"RULE:^CN=([^,]{1,3}),.*$/$1,x/", "CN=ab,O=c", Some("ab,x")),
            (r"RULE:^CN=(.*)$/$1@$4/", "CN=a", Some("a@$4")),
            (r"RULE:^CN=(.*)$/$12_\$/", "CN=a", Some("a2_$")),
            (r"RULE:^CN=(?<user>\p{Alpha}+)\Q.*\E$/${user}/", "CN=ab.*", Some("ab")),
            (r"RULE:(.*)/$1!/", "CN=a", Some("CN=a!!")),
            (r"RULE:CN=(.*?)/$1/", "CN=a", Some("a")),
            (r"RULE:^CN=([\w-]+)$/$1/", "CN=a-b", Some("a-b")),
            (r"RULE:^CN=(\w+)$/$1/", "CN=ä", None),
        ] {
            assert_eq!(map(rule, name).as_deref(), expected, "{rule}");
        }
    }

    #[test]
    fn invalid_and_untranslatable_rules_are_rejected() {
        for rule in [
            "default",
            "DEFAULT/L",
            "RULE:CN=(.*)/$1",
            "RULE:CN=(.*)/$1/LU",
            "RULE:(/x/",
            "RULE:a)(b/x/",
            "RULE:(?!a).*/x/",
            "RULE:a*+/x/",
            "RULE:(a)/$x/",
            "RULE:(a)/${x}/",
        ] {
            let error = PrincipalRules::parse(rule).err().expect(rule);
            assert!(error.starts_with("Invalid rule"), "{error}");
        }
    }
}
