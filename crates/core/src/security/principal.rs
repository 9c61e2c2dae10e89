//! The identity of a client.

use std::fmt;
use std::sync::Arc;

pub use crate::metadata::user_groups::{GROUP_PREFIX, USER_PREFIX};

/// The most groups that one token may claim. Microsoft Entra ID puts at most 200 into a token.
pub const CLAIMED_GROUPS_MAX: usize = 1000;
/// The longest name of a group. A distinguished name from LDAP fits.
pub const GROUP_NAME_BYTES_MAX: usize = 1024;

pub fn is_group(principal: &str) -> bool {
    principal.starts_with(GROUP_PREFIX)
}

/// True if an ACL for this principal can apply to several users.
pub fn is_collective(principal: &str) -> bool {
    principal == "User:*" || is_group(principal)
}

/// True if ACLs for these two principals can apply to one client. A token can put any user into any group.
pub fn may_overlap(one: &str, other: &str) -> bool {
    one == other || is_collective(one) || is_collective(other)
}

/// An authenticated identity, such as `User:alice`. Its name is foreign text: escape it in logs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Principal {
    text: Arc<str>,
    /// True if the client logged in with a delegation token. It may not request further tokens then.
    pub is_token_authenticated: bool,
    /// Sorted, and in the form `Group:name`. `None` if there are none.
    claimed_groups: Option<Arc<[Arc<str>]>>,
}

impl Principal {
    /// From the `Type:name` form.
    pub fn new(text: impl Into<Arc<str>>) -> Principal {
        Principal { text: text.into(), is_token_authenticated: false, claimed_groups: None }
    }

    pub fn user(name: &str) -> Principal {
        Principal::new(format!("User:{name}"))
    }

    /// Sets the groups that the client's token names. Fails beyond the limits, because a dropped group could hide a DENY.
    pub fn with_claimed_groups<'a>(
        self,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Result<Principal, String> {
        let mut groups = Vec::<Arc<str>>::new();
        for name in names {
            if groups.len() == CLAIMED_GROUPS_MAX {
                return Err(format!("the token names more than {CLAIMED_GROUPS_MAX} groups"));
            }
            if name.len() > GROUP_NAME_BYTES_MAX {
                return Err(format!("the token names a group of more than {GROUP_NAME_BYTES_MAX} bytes"));
            }
            groups.push(format!("{GROUP_PREFIX}{name}").into());
        }
        groups.sort_unstable();
        groups.dedup();
        Ok(Principal { claimed_groups: (!groups.is_empty()).then(|| groups.into()), ..self })
    }

    /// The groups from the client's token, in the form `Group:name`. The authorizer adds those of the metadata.
    pub fn claimed_groups(&self) -> &[Arc<str>] {
        self.claimed_groups.as_deref().unwrap_or_default()
    }

    /// The claimed groups as [`Principal::with_claimed_groups`] takes them.
    pub fn claimed_group_names(&self) -> impl Iterator<Item = &str> {
        self.claimed_groups().iter().map(|it| &it[GROUP_PREFIX.len()..])
    }

    /// The `Type:name` form, which ACLs and `super.users` use.
    pub fn text(&self) -> &Arc<str> {
        &self.text
    }

    /// The part before the first colon.
    pub fn kind(&self) -> &str {
        self.text.split_once(':').map_or("User", |(kind, _)| kind)
    }

    /// The part after the first colon, which quotas use.
    pub fn name(&self) -> &str {
        self.text.split_once(':').map_or(&self.text, |(_, name)| name)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
