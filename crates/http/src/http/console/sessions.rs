//! The sessions of logged-in users. They exist only in this node's memory, and expire when they are looked up, so no timer runs.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::cookies::new_token;
use super::sso_session::SsoSession;
use crate::env::Seeds;
use crate::security::lanes::Lanes;
use crate::security::sasl::Login;
use crate::types::Ms;

const SESSIONS_MAX: usize = 1024;
/// One user cannot evict the sessions of all others by logging in repeatedly.
const SESSIONS_PER_USER_MAX: usize = 32;
const REQUESTS_PER_SESSION_MAX: usize = 8;
/// One user cannot take all of the console's requests by opening more sessions.
const REQUESTS_PER_USER_MAX: usize = super::REQUESTS_MAX / 2;

pub(super) struct Session {
    /// A refresh replaces it with one for the same user.
    login: Mutex<Login>,
    pub(super) sso: Option<SsoSession>,
    pub(super) csrf_token: String,
    /// The limits of the session and of its user.
    pub(super) requests: [Arc<Semaphore>; 2],
    key: Key,
    created: Instant,
    last_used: Mutex<Instant>,
}

impl Session {
    pub(super) fn login(&self) -> Login {
        self.login.lock().clone()
    }

    pub(super) fn replace_login(&self, login: Login) {
        let mut current = self.login.lock();
        assert_eq!(current.principal.text(), login.principal.text(), "a session keeps its user");
        *current = login;
    }
}

/// The hash of a session id, so that the time of a lookup reveals nothing about other ids.
type Key = [u8; 32];

fn key_of(id: &str) -> Key {
    Sha256::digest(id).into()
}

pub(super) struct Sessions {
    idle_max: Duration,
    age_max: Duration,
    by_key: Mutex<BTreeMap<Key, Arc<Session>>>,
    /// By principal. A request in progress keeps its limit alive after the logout.
    user_requests: Lanes,
}

impl Sessions {
    pub(super) fn new(idle_max: Duration, age_max: Duration) -> Sessions {
        Sessions {
            idle_max,
            age_max,
            by_key: Mutex::default(),
            user_requests: Lanes::new(REQUESTS_PER_USER_MAX),
        }
    }

    /// Returns the id of the new session. At a limit, it evicts the session that has been unused for longest.
    pub(super) fn create(
        &self,
        seeds: &Seeds,
        login: Login,
        sso: Option<SsoSession>,
        now: Ms,
    ) -> io::Result<String> {
        let (id, csrf_token, created) = (new_token(seeds)?, new_token(seeds)?, Instant::now());
        let mut sessions = self.by_key.lock();
        sessions.retain(|_, session| self.is_valid(session, now));
        let is_own =
            |session: &&Arc<Session>| session.login.lock().principal.text() == login.principal.text();
        let has_most = sessions.values().filter(is_own).count() >= SESSIONS_PER_USER_MAX;
        let candidates =
            sessions.values().filter(|it| if has_most { is_own(it) } else { sessions.len() >= SESSIONS_MAX });
        if let Some(evicted) = candidates.min_by_key(|it| *it.last_used.lock()).map(|it| it.key) {
            sessions.remove(&evicted);
        }
        let key = key_of(&id);
        let requests = [
            Arc::new(Semaphore::new(REQUESTS_PER_SESSION_MAX)),
            self.user_requests.of(login.principal.text()),
        ];
        sessions.insert(
            key,
            Arc::new(Session {
                login: Mutex::new(login),
                sso,
                csrf_token,
                requests,
                key,
                created,
                last_used: Mutex::new(created),
            }),
        );
        Ok(id)
    }

    /// Finds a valid session, and counts that as its use. Its login may have expired if a refresh can renew it.
    pub(super) fn find(&self, id: &str, now: Ms) -> Option<Arc<Session>> {
        let session = Arc::clone(self.by_key.lock().get(&key_of(id))?);
        if !self.is_valid(&session, now) {
            self.end(&session);
            return None;
        }
        *session.last_used.lock() = Instant::now();
        Some(session)
    }

    pub(super) fn end(&self, session: &Session) {
        self.by_key.lock().remove(&session.key);
    }

    fn is_valid(&self, session: &Session, now: Ms) -> bool {
        session.created.elapsed() < self.age_max
            && session.last_used.lock().elapsed() < self.idle_max
            && (session.sso.as_ref().is_some_and(SsoSession::can_refresh)
                || session.login.lock().is_valid(now))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::security::Principal;

    const MINUTE: Duration = Duration::from_secs(60);

    fn log_in(sessions: &Sessions, user: &str) -> String {
        sessions.create(&Seeds::os(), Login::of_certificate(Principal::user(user)), None, 0).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_ends_when_it_is_idle_or_old() {
        let sessions = Sessions::new(2 * MINUTE, 5 * MINUTE);
        let (idle, busy) = (log_in(&sessions, "alice"), log_in(&sessions, "alice"));
        for minute in 1..=5 {
            advance(MINUTE).await;
            assert_eq!(sessions.find(&busy, 0).is_some(), minute < 5, "{minute}");
            assert!(minute != 2 || sessions.find(&idle, 0).is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_sessions_of_a_user_share_a_limit_that_outlives_the_logout() {
        let sessions = Sessions::new(MINUTE, MINUTE);
        let session = |user| sessions.find(&log_in(&sessions, user), 0).unwrap();
        let first = session("alice");
        let _stalled =
            Arc::clone(&first.requests[1]).try_acquire_many_owned(REQUESTS_PER_USER_MAX as u32).unwrap();
        sessions.end(&first);
        drop(first);
        assert_eq!(
            ["alice", "bob"].map(|user| session(user).requests[1].available_permits()),
            [0, REQUESTS_PER_USER_MAX]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_logins_evict_only_the_users_own_sessions_and_the_total_is_bounded() {
        let sessions = Sessions::new(MINUTE, MINUTE);
        let (alice, first) = (log_in(&sessions, "alice"), log_in(&sessions, "bob"));
        advance(Duration::from_secs(1)).await;
        (0..2 * SESSIONS_PER_USER_MAX).for_each(|_| drop(log_in(&sessions, "bob")));
        assert_eq!(sessions.by_key.lock().len(), 1 + SESSIONS_PER_USER_MAX);
        assert!(sessions.find(&alice, 0).is_some() && sessions.find(&first, 0).is_none());
        (0..SESSIONS_MAX).for_each(|user| drop(log_in(&sessions, &user.to_string())));
        assert_eq!(sessions.by_key.lock().len(), SESSIONS_MAX);
    }
}
