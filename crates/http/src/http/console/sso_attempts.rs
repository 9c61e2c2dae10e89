//! Ties the response of an OpenID Connect provider to the browser that has started the login.
//!
//! Strangers can start logins, so a node stores nothing that a login needs: the `state` is signed together with the browser's cookie, and
//! the nonce and the PKCE verifier derive from it. The key exists only in this process.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use parking_lot::Mutex;
use sha2::Sha256;
use tokio::time::Instant;

use super::HOME;
use super::cookies::{is_same_token, new_token};
use crate::env::Seeds;
use crate::security::oauth::oidc::Attempt;

/// How long a user may take at the provider.
const AGE_MAX: Duration = Duration::from_secs(15 * 60);
/// Beyond this, the oldest login leads to the first page instead of its own target.
const TARGETS_MAX: usize = 256;
/// Beyond this, only the provider rejects the second use of a code.
const USED_MAX: usize = 4096;

pub(super) struct Attempts {
    key: Hmac<Sha256>,
    epoch: Instant,
    /// The page to open after a login, by its `state`.
    targets: Mutex<VecDeque<(String, String)>>,
    /// The `state` of each response that has been processed. A provider revokes the tokens of a code that it receives twice.
    used: Mutex<VecDeque<String>>,
}

impl Attempts {
    pub(super) fn new(seeds: &Seeds) -> io::Result<Attempts> {
        let key = Hmac::new_from_slice(new_token(seeds)?.as_bytes()).map_err(io::Error::other)?;
        Ok(Attempts { key, epoch: Instant::now(), targets: Mutex::default(), used: Mutex::default() })
    }

    /// `browser` is the token in the browser's cookie.
    pub(super) fn begin(
        &self,
        seeds: &Seeds,
        browser: &str,
        redirect_uri: &str,
        target: &str,
    ) -> io::Result<Attempt> {
        let id = format!("{}.{}", self.epoch.elapsed().as_secs(), new_token(seeds)?);
        let attempt = self.derive(&id, browser, redirect_uri);
        push_bounded(&mut self.targets.lock(), (attempt.state.clone(), target.to_owned()), TARGETS_MAX);
        Ok(attempt)
    }

    /// The attempt of `state`, if this node has begun it recently with these arguments.
    pub(super) fn find(&self, state: &str, browser: &str, redirect_uri: &str) -> Option<Attempt> {
        let (id, _) = state.rsplit_once('.')?;
        let began = Duration::from_secs(id.split_once('.')?.0.parse().ok()?);
        let attempt = self.derive(id, browser, redirect_uri);
        (is_same_token(&attempt.state, state) && self.epoch.elapsed().saturating_sub(began) < AGE_MAX)
            .then_some(attempt)
    }

    /// Returns the page to open after the login, or `None` if the attempt has been used before.
    pub(super) fn use_once(&self, attempt: &Attempt) -> Option<String> {
        let mut used = self.used.lock();
        if used.contains(&attempt.state) {
            return None;
        }
        push_bounded(&mut used, attempt.state.clone(), USED_MAX);
        let mut targets = self.targets.lock();
        let target = targets.iter().position(|it| it.0 == attempt.state).and_then(|at| targets.remove(at));
        Some(target.map_or_else(|| HOME.to_owned(), |it| it.1))
    }

    fn derive(&self, id: &str, browser: &str, redirect_uri: &str) -> Attempt {
        let sign = |purpose: &str| {
            let mut mac = self.key.clone();
            for part in [purpose, id, browser, redirect_uri] {
                mac.update(&part.len().to_be_bytes());
                mac.update(part.as_bytes());
            }
            URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes())
        };
        Attempt {
            state: format!("{id}.{}", sign("state")),
            nonce: sign("nonce"),
            verifier: sign("verifier"),
            redirect_uri: redirect_uri.to_owned(),
        }
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, length_max: usize) {
    if queue.len() >= length_max {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_state_works_once_for_its_browser_address_and_node_until_it_expires() {
        let seeds = Seeds::os();
        let [attempts, other_node] = [(); 2].map(|()| Attempts::new(&seeds).unwrap());
        let begun = attempts.begin(&seeds, "browser", "uri", "/console/topics").unwrap();
        let state = &begun.state;
        assert!(
            attempts.find(state, "other", "uri").is_none()
                && attempts.find(state, "browser", "other").is_none()
        );
        assert!(other_node.find(state, "browser", "uri").is_none());
        assert!(
            attempts.find(&format!("9{state}"), "browser", "uri").is_none()
                && attempts.find("", "browser", "uri").is_none()
        );
        let found = attempts.find(state, "browser", "uri").unwrap();
        assert!(
            found.nonce == begun.nonce && found.verifier == begun.verifier && found.nonce != found.verifier
        );
        assert_eq!(
            [attempts.use_once(&found), attempts.use_once(&found)],
            [Some("/console/topics".to_owned()), None]
        );
        tokio::time::advance(AGE_MAX).await;
        assert!(attempts.find(state, "browser", "uri").is_none());
    }

    #[tokio::test]
    async fn the_logins_of_strangers_do_not_invalidate_an_attempt() {
        let seeds = Seeds::os();
        let attempts = Attempts::new(&seeds).unwrap();
        let state = attempts.begin(&seeds, "browser", "uri", "/console/topics").unwrap().state;
        (0..TARGETS_MAX).for_each(|_| drop(attempts.begin(&seeds, "stranger", "uri", HOME)));
        assert_eq!(attempts.use_once(&attempts.find(&state, "browser", "uri").unwrap()).unwrap(), HOME);
    }
}
