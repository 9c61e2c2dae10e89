//! `ssl.principal.mapping.rules`: maps the subject of a client's certificate to a user name.

use crate::config::property::one_line;
use crate::security::java_regex::{Substitution, WholeMatch};

pub(super) struct PrincipalRules(Vec<Rule>);

enum Rule {
    /// The name is used unchanged.
    Default,
    Replace {
        whole: WholeMatch,
        substitution: Substitution,
        change_case: Option<fn(&str) -> String>,
    },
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
            let Rule::Replace { whole, substitution, change_case } = rule else {
                return Some(name.to_owned());
            };
            if whole.is_match(name) {
                let mapped = substitution.replace(name, usize::MAX)?;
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
        let substitution = Substitution::new(source, replacement)?;
        Rule::Replace { whole: WholeMatch::new(source)?, substitution, change_case }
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
