//! Keeps the clients of finished requests for a short time, so that the next request needs no new connections.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::dialer::User;
use crate::env::Tasks;
use crate::security::Principal;

const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

pub(super) struct ClientPool<C> {
    /// Each may have a connection to every broker.
    idle_max: usize,
    state: Mutex<State<C>>,
}

struct State<C> {
    /// The oldest first.
    idle: VecDeque<IdleClient<C>>,
    /// True while a task closes expired clients. It ends with the last of them.
    is_watched: bool,
}

struct IdleClient<C> {
    user: User,
    client: Arc<C>,
    expires_at: Instant,
}

impl<C: Send + Sync + 'static> ClientPool<C> {
    pub(super) fn new(idle_max: usize) -> Arc<ClientPool<C>> {
        Arc::new(ClientPool {
            idle_max,
            state: Mutex::new(State { idle: VecDeque::new(), is_watched: false }),
        })
    }

    pub(super) fn take(&self, user: &User) -> Option<Arc<C>> {
        let idle = &mut self.state.lock().idle;
        let at = idle.iter().rposition(|it| it.user == *user)?;
        idle.remove(at).map(|it| it.client)
    }

    pub(super) fn put_back(self: &Arc<Self>, tasks: &Tasks, user: User, client: Arc<C>) {
        let mut state = self.state.lock();
        if state.idle.len() >= self.idle_max {
            state.idle.pop_front();
        }
        state.idle.push_back(IdleClient { user, client, expires_at: Instant::now() + IDLE_TIME_MAX });
        if !std::mem::replace(&mut state.is_watched, true) {
            let pool = Arc::clone(self);
            tasks.spawn("HTTP client expiry", async move {
                while let Some(next) = pool.close_expired() {
                    sleep_until(next).await;
                }
            });
        }
    }

    /// Closes the idle connections of a user who has logged out.
    pub(super) fn close_all_of(&self, principal: &Principal) {
        self.state.lock().idle.retain(|it| it.user.principal.text() != principal.text());
    }

    /// Returns when the next client expires.
    fn close_expired(&self) -> Option<Instant> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.idle.retain(|it| now < it.expires_at);
        state.is_watched = !state.idle.is_empty();
        state.idle.front().map(|it| it.expires_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{AdminClient, AdminError, Dialed, Dialer, Target};
    use crate::env::Env;
    use crate::env::net::BoxFuture;

    const IDLE_CLIENTS_MAX: usize = 16;

    struct Offline;

    impl Dialer for Offline {
        fn dial(&self, _: Target) -> BoxFuture<'_, Result<Dialed, AdminError>> {
            Box::pin(async { Err(AdminError::Unreachable("offline".to_owned())) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_reused_only_by_its_user_and_address_and_leaves_no_task_behind() {
        let (env, pool) = (Env::os(), ClientPool::new(IDLE_CLIENTS_MAX));
        let user = |name, host| User {
            principal: Principal::user(name),
            address: [10, 0, 0, host].into(),
            has_logged_in: true,
        };
        let client = Arc::new(AdminClient::with_dialer(&env, Box::new(Offline), Duration::ZERO));
        for _ in 0..2 * IDLE_CLIENTS_MAX {
            pool.put_back(&env.tasks, user("alice", 1), Arc::clone(&client));
        }
        assert_eq!(Arc::strong_count(&client), 1 + IDLE_CLIENTS_MAX);
        assert!(pool.take(&user("bob", 1)).is_none() && pool.take(&user("alice", 2)).is_none());
        assert!(pool.take(&user("alice", 1)).is_some());
        env.tasks.ended().await;
        assert_eq!(Arc::strong_count(&client), 1);
    }
}
