//! The identity of a client.

use std::fmt;
use std::sync::Arc;

/// An authenticated identity, such as `User:alice`. Its name is foreign text: escape it in logs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Principal {
    text: Arc<str>,
    /// True if the client logged in with a delegation token. It may not request further tokens then.
    pub is_token_authenticated: bool,
}

impl Principal {
    /// From the `Type:name` form.
    pub fn new(text: impl Into<Arc<str>>) -> Principal {
        Principal { text: text.into(), is_token_authenticated: false }
    }

    pub fn user(name: &str) -> Principal {
        Principal::new(format!("User:{name}"))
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
