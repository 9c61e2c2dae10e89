//! What happens once and concerns every task of a node, such as its end.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// A signal that is given once. Clones are the same signal.
///
/// Whoever waits for a [`CancellationToken`] takes two locks of it each time that it runs. Tasks of a node run a hundred
/// thousand times a second, on every processor, and would share them; who watches a signal looks at a flag.
#[derive(Clone, Default)]
pub struct Signal {
    is_given: Arc<AtomicBool>,
    token: CancellationToken,
}

impl Signal {
    /// Gives it, for good.
    pub fn give(&self) {
        // Whom the token wakes looks at the flag.
        self.is_given.store(true, Ordering::Release);
        self.token.cancel();
    }

    /// True once it was given.
    pub fn is_given(&self) -> bool {
        self.is_given.load(Ordering::Acquire)
    }

    /// For who runs seldom.
    pub fn token(&self) -> CancellationToken {
        self.token.clone()
    }

    /// For one task that runs often.
    pub fn watch(&self) -> SignalWatch {
        let given = Box::pin(self.token().cancelled_owned());
        SignalWatch { is_given: Arc::clone(&self.is_given), given, is_waiting: false }
    }
}

/// A task's look at a [`Signal`].
pub struct SignalWatch {
    is_given: Arc<AtomicBool>,
    given: Pin<Box<WaitForCancellationFutureOwned>>,
    /// True once the task is among those that the token wakes.
    is_waiting: bool,
}

impl SignalWatch {
    /// Ready once the signal is given. Wakes the task that has asked first: no other may ask.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_given.load(Ordering::Acquire) {
            return Poll::Ready(());
        }
        if self.is_waiting {
            return Poll::Pending;
        }
        self.is_waiting = true;
        self.given.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep, timeout};

    use super::*;
    use crate::env::Tasks;

    #[tokio::test(start_paused = true)]
    async fn who_has_looked_before_is_woken_and_who_comes_late_is_told_at_once() {
        let signal = Signal::default();
        let mut watch = signal.watch();
        let mut given = std::future::poll_fn(move |cx| watch.poll(cx));
        for _ in 0..3 {
            assert!(timeout(Duration::from_millis(1), &mut given).await.is_err());
        }
        let (began, gives) = (Instant::now(), signal.clone());
        Tasks::simulated().spawn("gives", async move {
            sleep(Duration::from_millis(1)).await;
            gives.give();
        });
        timeout(Duration::from_secs(10), given).await.unwrap();
        assert!(began.elapsed() < Duration::from_secs(1));
        let mut late = signal.watch();
        std::future::poll_fn(|cx| late.poll(cx)).await;
        signal.token().cancelled().await;
    }
}
