//! Turns the claims of a verified token into a principal with its groups. Every login with a token passes through here.

use serde_json::Value;

use super::claim_path::ClaimPath;
use super::token::JsonObject;
use crate::security::{ListenerConfig, Principal, SecurityConfigError};

pub(super) const SUBJECT_CLAIM: &str = "sasl.oauthbearer.sub.claim.name";
pub(super) const GROUPS_CLAIM: &str = "sasl.oauthbearer.groups.claim.name";
const GROUPS_DELIMITER: &str = "sasl.oauthbearer.groups.claim.delimiter";

#[derive(Clone)]
pub(super) struct Naming {
    /// The first of these claims that a token has names the user. There is at least one.
    pub(super) user: Vec<UserClaim>,
    pub(super) groups: Option<GroupsClaim>,
}

#[derive(Clone)]
pub(super) struct UserClaim {
    pub(super) path: ClaimPath,
    pub(super) prefix: String,
}

#[derive(Clone)]
pub(super) struct GroupsClaim {
    pub(super) path: ClaimPath,
    /// Separates the names in a claim that is one string. Without it the string is one name.
    pub(super) delimiter: Option<String>,
}

impl Naming {
    pub(super) fn new(config: &ListenerConfig) -> Result<Naming, SecurityConfigError> {
        let subject = config.text(SUBJECT_CLAIM);
        let subject =
            subject.ok_or_else(|| config.error(SUBJECT_CLAIM, "the name of a claim must not be empty"))?;
        let path = config.text(GROUPS_CLAIM).map(ClaimPath::parse).transpose();
        let path = path.map_err(|why| config.error(GROUPS_CLAIM, why))?;
        let delimiter = config.text(GROUPS_DELIMITER).map(str::to_owned);
        Ok(Naming {
            user: vec![UserClaim { path: ClaimPath::name(subject), prefix: String::new() }],
            groups: path.map(|path| GroupsClaim { path, delimiter }),
        })
    }

    /// The error is for the log.
    pub(super) fn principal(&self, claims: &JsonObject) -> Result<Principal, String> {
        let principal = Principal::user(&self.user_name(claims)?);
        match &self.groups {
            Some(groups) => principal.with_claimed_groups(groups.names(claims)?),
            None => Ok(principal),
        }
    }

    fn user_name(&self, claims: &JsonObject) -> Result<String, String> {
        for UserClaim { path, prefix } in &self.user {
            // Java trims only ASCII, so a name that ends in another kind of space stays a different user.
            match path.find(claims)?.map(|value| value.as_str().map(str::trim_ascii)) {
                None | Some(Some("")) => {}
                Some(Some(name)) => return Ok(format!("{prefix}{name}")),
                Some(None) => break,
            }
        }
        Err(format!("the token has no {} claim that names a user", self.user[0].path))
    }
}

impl GroupsClaim {
    /// Fails unless all of the user's groups are known, because a missing group could hide a DENY.
    fn names<'a>(&self, claims: &'a JsonObject) -> Result<Vec<&'a str>, String> {
        let path = &self.path;
        // OpenID Connect Core, section 5.6.2. Microsoft Entra ID sends either marker if a user has too many groups for a token.
        let is_elsewhere = |root: &str| {
            claims.get("_claim_names").is_some_and(|names| !names[root].is_null())
                || (root == "groups" && claims.get("hasgroups").is_some_and(|it| it == true || it == "true"))
        };
        if path.roots().any(is_elsewhere) {
            return Err(format!(
                "the token refers to another source for its {path} claim (group overage). Have the provider send only the groups \
                 that are assigned to the application"
            ));
        }
        let malformed = || format!("the token's {path} claim is neither a string nor an array of strings");
        let mut names = match (path.find(claims)?, &self.delimiter) {
            (None, _) => Vec::new(),
            (Some(Value::String(text)), Some(delimiter)) => text.split(delimiter.as_str()).collect(),
            (Some(Value::String(name)), None) => vec![name.as_str()],
            (Some(Value::Array(members)), _) => {
                members.iter().map(Value::as_str).collect::<Option<_>>().ok_or_else(malformed)?
            }
            (Some(_), _) => return Err(malformed()),
        };
        if self.delimiter.is_some() {
            names.iter_mut().for_each(|name| *name = name.trim_ascii());
        }
        names.retain(|name| !name.is_empty());
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::security::oauth::test_provider::{claims, config};

    fn groups(claim: &str, delimiter: &str, changes: &Value) -> Result<Vec<String>, String> {
        let settings =
            [("oauthbearer.groups.claim.name", claim), ("oauthbearer.groups.claim.delimiter", delimiter)];
        let principal =
            Naming::new(&config(&settings)).unwrap().principal(claims(changes).as_object().unwrap())?;
        Ok(principal
            .claimed_groups()
            .iter()
            .map(|it| it.strip_prefix("Group:").unwrap().to_owned())
            .collect())
    }

    #[test]
    fn names_keep_their_separators_unless_a_delimiter_is_set() {
        let awkward = ["<b>", "a,b", "a:b;c d", "cn=x/y\n"];
        assert_eq!(groups("realm.roles", "", &json!({ "realm": { "roles": awkward } })).unwrap(), awkward);
        assert_eq!(groups("groups", "", &json!({ "groups": "a, b" })).unwrap(), ["a, b"]);
        assert_eq!(groups("groups", ",", &json!({ "groups": "b, a,," })).unwrap(), ["a", "b"]);
        assert_eq!(groups("groups", ",", &json!({ "groups": ["a,b"] })).unwrap(), ["a,b"]);
        assert!(groups("groups", "", &json!({})).unwrap().is_empty());
        assert!(groups("", "", &json!({ "groups": ["a"], "hasgroups": true })).unwrap().is_empty());
    }

    #[test]
    fn a_token_whose_groups_are_not_all_known_is_rejected() {
        let many: Vec<String> = (0..=1000).map(|number| number.to_string()).collect();
        for (claim, changes, why) in [
            ("groups", json!({ "groups": ["a", 7] }), "neither a string"),
            ("groups", json!({ "groups": [["a"]] }), "neither a string"),
            ("groups", json!({ "groups": { "a": true } }), "neither a string"),
            ("realm.roles", json!({ "realm": ["roles"] }), "not an object"),
            ("realm.roles", json!({ "realm": { "roles": "a" }, "realm.roles": "b" }), "both"),
            ("groups", json!({ "_claim_names": { "groups": "src1" } }), "overage"),
            ("$.groups", json!({ "hasgroups": true }), "overage"),
            ("groups", json!({ "groups": many }), "more than 1000"),
        ] {
            let error = groups(claim, "", &changes).unwrap_err();
            assert!(error.contains(why), "{why}: {error}");
        }
        let roles = json!({ "roles": ["a"], "_claim_names": { "groups": "src1" } });
        assert_eq!(groups("roles", "", &roles).unwrap(), ["a"]);
    }
}
