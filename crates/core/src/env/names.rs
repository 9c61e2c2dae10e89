//! The addresses of other machines' names.
//!
//! Whoever connects has little time for each attempt, and a name server may take seconds to answer: the first of two is away,
//! and is asked first every time. So a lookup goes on when nobody waits for it any more, and the next attempt gets what it finds.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::net::BoxFuture;

/// A name is looked up once more beside a lookup that takes so long: the servers may know it by now.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// Lookups of one name at a time. Each may hold a thread.
const LOOKUPS_MAX: usize = 32;
/// What took longer to find is kept for a while.
const SLOW: Duration = Duration::from_millis(50);
/// For how long. Whoever has several places to try comes back to each of them within this time.
const KEPT: Duration = Duration::from_secs(5);

/// What a name server says, with any port.
type Addresses = io::Result<Vec<SocketAddr>>;

/// Looks names up.
pub(super) struct Names {
    ask: Box<dyn Fn(String) -> BoxFuture<'static, Addresses> + Send + Sync>,
    names: Mutex<BTreeMap<String, watch::Sender<Known>>>,
}

/// What the lookups of one name have come to.
struct Known {
    under_way: usize,
    /// When the newest began.
    newest: Option<Instant>,
    /// Until one has found anything, why the last one has not.
    found: Result<Found, Arc<io::Error>>,
}

struct Found {
    addresses: Vec<SocketAddr>,
    at: Instant,
    took: Duration,
}

impl Known {
    fn is_of_use(&self) -> bool {
        match &self.found {
            Ok(found) => found.took > SLOW && found.at.elapsed() < KEPT,
            Err(_) => self.under_way > 0,
        }
    }

    fn needs_lookup(&self) -> bool {
        self.found.is_err()
            && self.under_way < LOOKUPS_MAX
            && self.newest.is_none_or(|newest| newest.elapsed() >= AGAIN_AFTER)
    }

    fn end_lookup(&mut self, began: Instant, said: Addresses) {
        self.under_way -= 1;
        match said {
            Ok(addresses) => {
                self.found = Ok(Found { addresses, at: Instant::now(), took: began.elapsed() });
            }
            Err(why) if self.found.is_err() => self.found = Err(Arc::new(why)),
            Err(_) => {}
        }
    }
}

impl Default for Names {
    /// Those that the system knows.
    fn default() -> Names {
        Names::new(|host| Box::pin(async move { Ok(tokio::net::lookup_host((host, 0)).await?.collect()) }))
    }
}

impl Names {
    fn new(ask: impl Fn(String) -> BoxFuture<'static, Addresses> + Send + Sync + 'static) -> Names {
        Names { ask: Box::new(ask), names: Mutex::default() }
    }

    /// The addresses of `host`, with any port.
    pub(super) async fn find(&self, host: &str) -> Addresses {
        let mut name = self.look_up(host);
        let known = name.wait_for(|known| known.found.is_ok() || known.under_way == 0).await;
        match &known.map_err(io::Error::other)?.found {
            Ok(found) => Ok(found.addresses.clone()),
            // Whatever name servers do, it must not look as if the machine itself had refused.
            Err(why) => Err(io::Error::other(Arc::clone(why))),
        }
    }

    /// Sees to it that somebody is asked for `host`, and gives back where it is said what comes of it.
    #[allow(clippy::disallowed_methods)] // A lookup outlives who begins it, and ends by itself.
    fn look_up(&self, host: &str) -> watch::Receiver<Known> {
        let mut names = self.names.lock();
        names.retain(|_, known| known.borrow().is_of_use());
        let known = names.entry(host.to_owned()).or_insert_with(|| {
            let nobody_asked = Arc::new(io::ErrorKind::NotFound.into());
            watch::Sender::new(Known { under_way: 0, newest: None, found: Err(nobody_asked) })
        });
        let needs_lookup = known.borrow().needs_lookup();
        if needs_lookup {
            let (began, said) = (Instant::now(), (self.ask)(host.to_owned()));
            known.send_modify(|known| {
                known.under_way += 1;
                known.newest = Some(began);
            });
            let known = known.clone();
            tokio::spawn(async move {
                let said = said.await;
                known.send_modify(|known| known.end_lookup(began, said));
            });
        }
        known.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use tokio::time::{sleep, timeout};

    use super::*;

    /// How long a controller's attempt to reach another one may take.
    const ATTEMPT: Duration = Duration::from_millis(187);
    const SECOND: Duration = Duration::from_secs(1);
    const HOUR: Duration = Duration::from_secs(3600);

    /// Lookups that take so long, the first, the second and so on. Each finds its number for a port.
    fn names(takes: fn(u16) -> Duration) -> Names {
        let asked = AtomicU16::new(0);
        Names::new(move |_| {
            let number = asked.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                sleep(takes(number)).await;
                Ok(vec![SocketAddr::from(([10, 0, 0, 1], number))])
            })
        })
    }

    /// Tries until the name is found. Gives back by which lookup.
    async fn found_by(names: &Names, attempt: Duration) -> u16 {
        loop {
            if let Ok(found) = timeout(attempt, names.find("node")).await {
                return found.unwrap()[0].port();
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_is_found_however_long_that_takes_and_however_short_the_attempts_are() {
        for attempt in [ATTEMPT, 5 * SECOND] {
            let (names, began) = (names(|_| Duration::from_millis(5005)), Instant::now());
            assert_eq!(found_by(&names, attempt).await, 0);
            assert!(began.elapsed() < 6 * SECOND, "{:?}", began.elapsed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_that_comes_up_is_found_while_others_are_still_asked_for_it_in_vain() {
        let names = names(|number| if number == 0 { HOUR } else { Duration::ZERO });
        let began = Instant::now();
        assert_eq!(found_by(&names, ATTEMPT).await, 1);
        assert!(began.elapsed() < 2 * SECOND, "{:?}", began.elapsed());
        assert_eq!(found_by(&names, ATTEMPT).await, 2, "it may have moved since");
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_that_no_server_answers_for_holds_few_threads() {
        let names = names(|_| HOUR);
        assert!(timeout(HOUR / 2, found_by(&names, SECOND)).await.is_err());
        assert_eq!(names.names.lock()["node"].borrow().under_way, LOOKUPS_MAX);
    }
}
