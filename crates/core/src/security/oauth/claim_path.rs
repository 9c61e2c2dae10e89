//! The place of a claim in a token: a name, or a path into nested objects.

use serde_json::Value;

use super::token::JsonObject;

const SYNTAX: &str = "use a claim's name, or a path of names such as realm_access.roles or $.resource_access['my.app'].roles. \
                      Filters, wildcards and indexes are not supported";

#[derive(Clone)]
pub(super) struct ClaimPath {
    text: String,
    /// One or two readings of the text. `a.b` is a claim of that name, or the member `b` of the claim `a`.
    readings: Vec<Vec<String>>,
}

impl ClaimPath {
    /// A top-level claim, whatever characters its name has.
    pub(super) fn name(name: &str) -> ClaimPath {
        ClaimPath { text: name.to_owned(), readings: vec![vec![name.to_owned()]] }
    }

    /// A name, names separated by dots, or a JsonPath.
    pub(super) fn parse(text: &str) -> Result<ClaimPath, &'static str> {
        if text.starts_with("$.") || text.contains('[') {
            return ClaimPath::json_path(text);
        }
        let mut path = ClaimPath::name(text);
        path.readings.extend(text.contains('.').then(|| text.split('.').map(str::to_owned).collect()));
        Ok(path)
    }

    /// A JsonPath that consists of names. It may end in `[*]`, which selects the members of an array.
    pub(super) fn json_path(text: &str) -> Result<ClaimPath, &'static str> {
        let mut rest = text.strip_prefix(['$', '@']).unwrap_or(text);
        rest = rest.strip_suffix("[*]").unwrap_or(rest);
        let mut names = Vec::new();
        while !rest.is_empty() {
            rest = rest.strip_prefix('.').unwrap_or(rest);
            let name;
            if let Some(quoted) = rest.strip_prefix('[') {
                let quote = quoted.chars().next().filter(|it| ['\'', '"'].contains(it)).ok_or(SYNTAX)?;
                let (inside, after) = quoted[1..].split_once(quote).ok_or(SYNTAX)?;
                (name, rest) = (inside, after.strip_prefix(']').ok_or(SYNTAX)?);
            } else {
                (name, rest) = rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len()));
                if name.contains(['*', '(', ')', ']', '?', ' ']) {
                    return Err(SYNTAX);
                }
            }
            if name.is_empty() || name.contains('\\') {
                return Err(SYNTAX);
            }
            names.push(name.to_owned());
        }
        if names.is_empty() {
            return Err(SYNTAX);
        }
        Ok(ClaimPath { text: text.to_owned(), readings: vec![names] })
    }

    /// The top-level claims in which the value may be.
    pub(super) fn roots(&self) -> impl Iterator<Item = &str> {
        self.readings.iter().map(|names| names[0].as_str())
    }

    /// `None` if the claim is absent or null. Fails if the token has another structure than the path expects.
    pub(super) fn find<'a>(&self, claims: &'a JsonObject) -> Result<Option<&'a Value>, String> {
        let mut found = None;
        for names in &self.readings {
            let mut value = claims.get(&names[0]).unwrap_or(&Value::Null);
            for name in &names[1..] {
                if !value.is_object() && !value.is_null() {
                    return Err(format!("the token's {self} claim is inside a value that is not an object"));
                }
                value = &value[name];
            }
            if !value.is_null() && found.replace(value).is_some() {
                return Err(format!("the token has {self} both as a name and as a path"));
            }
        }
        Ok(found)
    }
}

impl std::fmt::Display for ClaimPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_path_finds_nested_claims_and_names_with_dots() {
        let claims = json!({ "a": { "b": 1, "c.d": { "e": 2 } }, "https://example.com/groups": 3, "x.y": 4, "cognito:groups": 5 });
        for (text, expected) in [
            ("a.b", Some(1)),
            ("$.a.b", Some(1)),
            ("$.a.b[*]", Some(1)),
            ("a['c.d'].e", Some(2)),
            ("['a'].[\"c.d\"]['e']", Some(2)),
            ("https://example.com/groups", Some(3)),
            ("$['https://example.com/groups']", Some(3)),
            ("x.y", Some(4)),
            ("cognito:groups", Some(5)),
            ("$.x.y", None),
            ("a.missing.b", None),
        ] {
            let found = ClaimPath::parse(text).unwrap().find(claims.as_object().unwrap()).unwrap();
            assert_eq!(found.and_then(Value::as_i64), expected, "{text}");
        }
    }

    #[test]
    fn queries_are_rejected() {
        for text in
            ["$..a", "$.a.*", "$.a[0]", "$.a[?(@.b)]", "$.a[*].b", "$['a','b']", "$.", "['a", "$.a.length()"]
        {
            assert!(ClaimPath::parse(text).is_err(), "{text}");
        }
    }
}
