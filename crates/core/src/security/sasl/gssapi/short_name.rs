//! `sasl.kerberos.principal.to.local.rules`: maps a Kerberos principal to a user name.

use crate::security::java_regex::{Substitution, WholeMatch};
use crate::security::sasl::mechanism::quoted;

const FORM: &str =
    "expected DEFAULT or RULE:[n:format](pattern)s/pattern/replacement/ with an optional g, /L or /U";
/// Bounds what a rule's format makes of a principal.
const PRINCIPAL_BYTES_MAX: usize = 1024;

pub(in crate::security::sasl) struct ShortNameRules(Vec<Rule>);

enum Rule {
    /// The first component of any principal of the default realm.
    Default,
    Format(FormatRule),
}

struct FormatRule {
    /// The rule applies to principals with so many components.
    components: usize,
    format: Vec<Piece>,
    filter: Option<WholeMatch>,
    /// With the number of matches to replace.
    substitution: Option<(Substitution, usize)>,
    change_case: Option<fn(&str) -> String>,
}

enum Piece {
    Literal(String),
    /// 0 is the realm, and the components count from 1.
    Part(usize),
}

impl ShortNameRules {
    pub(in crate::security::sasl) fn parse(rules: &[impl AsRef<str>]) -> Result<ShortNameRules, String> {
        let parse = |text: &str| match text {
            "DEFAULT" => Ok(Rule::Default),
            _ => FormatRule::parse(text)
                .map(Rule::Format)
                .map_err(|why| format!("Invalid rule {}: {why}", quoted(text))),
        };
        rules.iter().map(|rule| parse(rule.as_ref())).collect::<Result<_, _>>().map(ShortNameRules)
    }

    /// The result of the first rule that applies to `name[/host]@REALM`.
    pub(in crate::security::sasl) fn apply(
        &self,
        principal: &str,
        default_realm: &str,
    ) -> Result<String, String> {
        let malformed = || format!("Malformed Kerberos name: {}", quoted(principal));
        let (name, realm) = principal.split_once('@').ok_or_else(malformed)?;
        let parts: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
        // A backslash escapes a separator inside a component, so the parts would belong to another principal.
        let is_ambiguous = principal.contains('\\') || realm.contains(['/', '@']);
        if is_ambiguous || parts.len() > 3 || principal.len() > PRINCIPAL_BYTES_MAX {
            return Err(malformed());
        }
        let user = self.0.iter().find_map(|rule| match rule {
            Rule::Default => (realm == default_realm).then(|| parts[1].to_owned()),
            Rule::Format(rule) => rule.apply(&parts),
        });
        match user {
            Some(user) if user.is_empty() || user.contains(['/', '@']) => Err(format!(
                "Non-simple name {} after auth_to_local rule for {}",
                quoted(&user),
                quoted(principal)
            )),
            Some(user) => Ok(user),
            None => Err(format!(
                "No rules apply to {}; see sasl.kerberos.principal.to.local.rules",
                quoted(principal)
            )),
        }
    }
}

impl FormatRule {
    fn parse(text: &str) -> Result<FormatRule, String> {
        let (head, mut rest) =
            text.strip_prefix("RULE:[").and_then(|text| text.split_once(']')).ok_or(FORM)?;
        let (components, format) = head.split_once(':').ok_or(FORM)?;
        let components = components.parse().map_err(|_| FORM)?;
        let (mut filter, mut substitution) = (None, None);
        if let Some((pattern, after)) = rest.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
            (filter, rest) = (Some(WholeMatch::new(pattern)?), after);
        }
        if let Some(after) = rest.strip_prefix("s/") {
            let (pattern, after) = after.split_once('/').ok_or(FORM)?;
            let (replacement, after) = after.split_once('/').ok_or(FORM)?;
            let count = if after.starts_with('g') { usize::MAX } else { 1 };
            rest = after.strip_prefix('g').unwrap_or(after);
            substitution = Some((Substitution::new(pattern, replacement)?, count));
        }
        let change_case: Option<fn(&str) -> String> = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => None,
            "L" => Some(str::to_lowercase),
            "U" => Some(str::to_uppercase),
            _ => return Err(FORM.to_owned()),
        };
        Ok(FormatRule {
            components,
            format: parse_format(format, components)?,
            filter,
            substitution,
            change_case,
        })
    }

    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() - 1 != self.components {
            return None;
        }
        let pieces = self.format.iter().map(|piece| match piece {
            Piece::Literal(text) => text.as_str(),
            Piece::Part(index) => parts[*index],
        });
        let mut user: String = pieces.collect();
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&user)) {
            return None;
        }
        if let Some((substitution, count)) = &self.substitution {
            // An oversized result is rejected like an empty one, instead of falling through to a later rule.
            user = substitution.replace(&user, *count).unwrap_or_default();
        }
        Some(self.change_case.map(|change| change(&user)).unwrap_or(user))
    }
}

fn parse_format(format: &str, components: usize) -> Result<Vec<Piece>, String> {
    let mut sections = format.split('$');
    let mut pieces = vec![Piece::Literal(sections.next().unwrap_or_default().to_owned())];
    for section in sections {
        let (digits, text) = section.split_at(section.bytes().take_while(u8::is_ascii_digit).count());
        let index = digits.parse().ok().filter(|index| *index <= components);
        let index = index.ok_or_else(|| format!("the format may refer only to $0 to ${components}"))?;
        pieces.extend([Piece::Part(index), Piece::Literal(text.to_owned())]);
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(rules: &[&str], principal: &str) -> Result<String, String> {
        ShortNameRules::parse(rules)?.apply(principal, "HOME.TEST")
    }

    #[test]
    fn the_default_rule_admits_only_the_default_realm() {
        assert_eq!(map(&["DEFAULT"], "alice@HOME.TEST").as_deref(), Ok("alice"));
        assert_eq!(map(&["DEFAULT"], "kafka/node-1@HOME.TEST").as_deref(), Ok("kafka"));
        for principal in ["alice@OTHER.TEST", "alice@home.test"] {
            assert!(map(&["DEFAULT"], principal).is_err_and(|why| why.starts_with("No rules apply")));
        }
    }

    #[test]
    fn the_first_rule_that_applies_decides() {
        let rules = [
            r"RULE:[1:$1@$0](.*@OTHER\.TEST)s/@.*//L",
            "RULE:[2:$1-$2](.*-admin)s/a/_/",
            "RULE:[2:$1](app.*)s/p/b/g/U",
            "RULE:[1:x$1]/U",
            "DEFAULT",
        ];
        for (principal, user) in [
            ("Bob@OTHER.TEST", "bob"),
            ("alan/admin@HOME.TEST", "_lan-admin"),
            ("app/host@ANY.TEST", "ABB"),
            ("eve@HOME.TEST", "XEVE"),
            ("kafka/host@HOME.TEST", "kafka"),
        ] {
            assert_eq!(map(&rules, principal).as_deref(), Ok(user));
        }
    }

    #[test]
    fn a_name_that_could_be_mistaken_for_another_is_rejected() {
        for principal in [r"admin\/x@HOME.TEST", r"admin\@HOME.TEST@OTHER.TEST", "a/b/c@HOME.TEST", "admin"] {
            assert!(
                map(&["DEFAULT"], principal).is_err_and(|why| why.starts_with("Malformed")),
                "{principal}"
            );
        }
        for rule in ["RULE:[1:$1@$0]", "RULE:[1:$1]s/.*//"] {
            assert!(map(&[rule, "DEFAULT"], "a@HOME.TEST").is_err_and(|why| why.starts_with("Non-simple")));
        }
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for rule in [
            "default",
            "DEFAULT/L",
            "RULE:[:$1]",
            "RULE:[1:$2]",
            "RULE:[1:$]",
            "RULE:[1:$1](a",
            "RULE:[1:$1]s/a/b",
            "RULE:[1:$1]/LU",
        ] {
            assert!(map(&[rule], "a@HOME.TEST").is_err_and(|why| why.starts_with("Invalid rule")), "{rule}");
        }
    }
}
