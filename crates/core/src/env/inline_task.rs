//! A task that the thread which has work for it may poll itself.
//!
//! Waking a task from outside the runtime wakes a request thread, which wakes a second one. Inside the runtime, it displaces the task that
//! was woken before, which wakes a thread too. Either costs more than a task that only writes a few bytes to a socket.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;

use super::net::BoxFuture;

/// The handle of a task from [`Tasks::spawn_inline`](super::Tasks::spawn_inline). The default handle leaves all polling to the runtime.
#[derive(Clone, Default)]
pub struct InlineTask(Option<Arc<Shared>>);

/// The runtime's side of the task. Dropping it drops the work.
pub(super) struct Host(Arc<Shared>);

/// Also the waker that the work sees, whoever polls it.
struct Shared(Mutex<State>);

struct State {
    work: Work,
    /// `None` until the runtime first polls the [`Host`].
    host: Option<Waker>,
}

enum Work {
    Idle(BoxFuture<'static, ()>),
    /// A thread has taken the future, and wakes the host afterwards if `is_woken`.
    Polling {
        is_woken: bool,
    },
    Ended,
}

impl InlineTask {
    pub(super) fn new(work: BoxFuture<'static, ()>) -> (InlineTask, Host) {
        let shared = Arc::new(Shared(Mutex::new(State { work: Work::Idle(work), host: None })));
        (InlineTask(Some(Arc::clone(&shared))), Host(shared))
    }

    /// Calls `wake`, which gives the task work, and then polls the task once on this thread. If another thread is polling it, the runtime
    /// polls it again. The caller must hold no lock that the task takes.
    pub fn poll_after(&self, wake: impl FnOnce()) {
        let taken = self.0.as_ref().and_then(|shared| Some((shared, shared.0.lock().take()?)));
        wake();
        if let Some((shared, work)) = taken {
            shared.0.lock().forget_wake();
            shared.poll(work);
        }
    }
}

impl State {
    fn take(&mut self) -> Option<BoxFuture<'static, ()>> {
        match std::mem::replace(&mut self.work, Work::Polling { is_woken: false }) {
            Work::Idle(work) => Some(work),
            other => {
                self.work = other;
                None
            }
        }
    }

    fn forget_wake(&mut self) {
        if let Work::Polling { is_woken } = &mut self.work {
            *is_woken = false;
        }
    }
}

impl Shared {
    /// Polls work that this thread has taken, and puts it back.
    fn poll(self: &Arc<Self>, mut work: BoxFuture<'static, ()>) {
        let is_done = work.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(self)))).is_ready();
        // Dropping the work may wake it, which takes the lock.
        let mut work = (!is_done).then_some(work);
        let mut state = self.0.lock();
        let Work::Polling { is_woken } = state.work else {
            assert!(matches!(state.work, Work::Ended), "only the polling thread puts the work back");
            return drop(state);
        };
        state.work = work.take().map_or(Work::Ended, Work::Idle);
        let host = (is_woken || is_done).then(|| state.host.clone()).flatten();
        drop(state);
        host.into_iter().for_each(Waker::wake);
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.0.lock();
        if let Work::Polling { is_woken } = &mut state.work {
            *is_woken = true;
            return;
        }
        let host = state.host.clone();
        drop(state);
        host.into_iter().for_each(Waker::wake);
    }
}

impl Future for Host {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.0.lock();
        if !state.host.as_ref().is_some_and(|host| host.will_wake(cx.waker())) {
            state.host = Some(cx.waker().clone());
        }
        match &mut state.work {
            Work::Ended => return Poll::Ready(()),
            // That poll may have begun before the event that woke the host.
            Work::Polling { is_woken } => *is_woken = true,
            Work::Idle(_) => {
                let work = state.take().expect("the work is idle");
                drop(state);
                self.0.poll(work);
            }
        }
        Poll::Pending
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut *self.0.0.lock(), State { work: Work::Ended, host: None });
        drop(state);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::mpsc;

    use super::*;

    /// The numbers that each of two threads sends.
    const EACH: usize = 20_000;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A task that forwards numbers, after its first poll.
    struct Forwarder {
        task: InlineTask,
        host: Host,
        wakes: Arc<Wakes>,
        input: mpsc::Sender<u32>,
        output: mpsc::Receiver<u32>,
    }

    impl Forwarder {
        fn new() -> Forwarder {
            let ((input, mut received), (sent, output)) = (mpsc::channel(2 * EACH), mpsc::channel(2 * EACH));
            let (task, host) = InlineTask::new(Box::pin(async move {
                while let Some(number) = received.recv().await.filter(|number| *number != 0) {
                    sent.try_send(number).unwrap();
                }
            }));
            let mut forwarder = Forwarder { task, host, wakes: Arc::default(), input, output };
            assert!(forwarder.poll_host().is_pending());
            forwarder
        }

        fn poll_host(&mut self) -> Poll<()> {
            Pin::new(&mut self.host).poll(&mut Context::from_waker(&Waker::from(Arc::clone(&self.wakes))))
        }

        fn wakes(&self) -> usize {
            self.wakes.0.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn the_caller_polls_the_task_without_waking_the_runtime() {
        let mut it = Forwarder::new();
        it.task.poll_after(|| it.input.try_send(1).unwrap());
        assert_eq!((it.output.try_recv(), it.wakes()), (Ok(1), 0));

        it.input.try_send(2).unwrap();
        assert_eq!(it.wakes(), 1);
        assert!(it.poll_host().is_pending());
        assert_eq!(it.output.try_recv(), Ok(2));
    }

    #[test]
    fn the_host_ends_when_a_caller_has_finished_the_work() {
        let mut it = Forwarder::new();
        it.task.poll_after(|| it.input.try_send(0).unwrap());
        assert_eq!((it.wakes(), it.input.is_closed()), (1, true));
        assert!(it.poll_host().is_ready());
    }

    #[test]
    fn dropping_the_host_drops_the_work_even_while_it_is_taken() {
        let Forwarder { task, host, input, .. } = Forwarder::new();
        task.poll_after(|| drop(host));
        assert!(input.is_closed());

        let Forwarder { task: _task, host, input, .. } = Forwarder::new();
        drop(host);
        assert!(input.is_closed());
    }

    #[test]
    fn no_wake_is_lost_between_threads() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
        let Forwarder { task, host, input, mut output, .. } = Forwarder::new();
        runtime.spawn(host);
        std::thread::scope(|threads| {
            for _ in 0..2 {
                threads.spawn(|| (0..EACH).for_each(|_| task.poll_after(|| input.try_send(1).unwrap())));
            }
        });
        runtime.block_on(async {
            for _ in 0..2 * EACH {
                let next = tokio::time::timeout(std::time::Duration::from_secs(60), output.recv()).await;
                assert_eq!(next, Ok(Some(1)));
            }
        });
    }
}
