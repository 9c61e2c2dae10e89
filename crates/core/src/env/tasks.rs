//! Where work runs: named tasks that die with their node, and a place for calls that block.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tokio_util::task::TaskTracker;

use super::blocking_pool;
use super::inline_task::InlineTask;
use super::net::BoxFuture;
use super::signal::{Signal, SignalWatch};
use super::stealable::spawn_stealable;
use crate::types::Rng;

/// The threads of a node that read ahead at once. More would queue in the disk in front of the writes of producers.
const READ_AHEAD_THREADS_MAX: usize = 8;

thread_local! {
    /// The disk that the running task has written to since it was last woken.
    static WRITTEN_DISK: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Spawns the tasks of one node. Clones share the node.
///
/// [`Tasks::kill`] drops every task at its next await, which is what a crash does in the simulator; an
/// orderly stop lets tasks end by themselves first and waits with [`Tasks::ended`]. The tasks of a simulated
/// node can be paused, as a process is that the system does not run for a while.
///
/// What keeps a node alive in the eyes of others (the metadata quorum, heartbeats and their answers) has threads of its
/// own where there are any: see [`Tasks::vital`].
#[derive(Clone)]
pub struct Tasks {
    node: Arc<Node>,
    /// Whether these are the vital ones.
    is_vital: bool,
}

/// The threads of a real node.
#[derive(Clone)]
pub struct Threads {
    /// For all that is not vital.
    pub main: Handle,
    /// For what must not wait for it.
    pub vital: Handle,
}

struct Node {
    dead: Signal,
    tracker: TaskTracker,
    blocking: Blocking,
    read_ahead: Semaphore,
    /// What of the node is paused; simulated ones only.
    paused: Option<watch::Sender<Paused>>,
    /// `None` for wherever the caller runs.
    threads: Option<Threads>,
    /// The number of workers of the main runtime; 0 without `threads`.
    request_threads: usize,
    /// How many of them are in [`Tasks::may_block`].
    in_disk_calls: AtomicUsize,
}

/// What of a simulated node does not run for a while.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Paused {
    Nothing,
    Everything,
    /// Tasks of this name.
    Tasks(&'static str),
}

impl Paused {
    fn holds(self, name: &str) -> bool {
        match self {
            Paused::Nothing => false,
            Paused::Everything => true,
            Paused::Tasks(paused) => paused == name,
        }
    }
}

/// How blocking calls are run.
enum Blocking {
    /// On tokio's pool for blocking calls.
    Pool,
    /// At once, in the calling task: the simulator's disk never blocks.
    Inline,
    /// In the calling task after a wait of up to so many milliseconds, as if a disk had been slow: what must
    /// not happen before the call has ended gets the time to happen too early.
    Late(Mutex<Rng>, AtomicU64),
}

impl Tasks {
    /// Tasks of a real node, vital or not on the threads of whoever spawns them.
    pub fn os() -> Tasks {
        Tasks::new(Blocking::Pool, None)
    }

    /// Tasks of a real node that has vital threads.
    pub fn os_on(threads: Threads) -> Tasks {
        blocking_pool::keep_one_thread(&threads.main);
        blocking_pool::keep_one_thread(&threads.vital);
        Tasks::new(Blocking::Pool, Some(threads))
    }

    /// The same node's tasks that others must not hold up: few, and short at each turn.
    pub fn vital(&self) -> Tasks {
        Tasks { node: Arc::clone(&self.node), is_vital: true }
    }

    fn handle(&self) -> Option<&Handle> {
        let threads = self.node.threads.as_ref()?;
        Some(if self.is_vital { &threads.vital } else { &threads.main })
    }

    /// Does `work` on the threads of these tasks, with whatever it spawns by itself, and gives back what it returns; `None`
    /// when the node died meanwhile. Where the node has no threads of its own the caller does it.
    pub async fn run<R: Send + 'static>(
        &self,
        name: &'static str,
        work: impl Future<Output = R> + Send + 'static,
    ) -> Option<R> {
        if self.handle().is_none() {
            return Some(work.await);
        }
        let (gives, given) = oneshot::channel();
        self.spawn(name, async move {
            // Without anybody who waits nobody needs it.
            let _ = gives.send(work.await);
        });
        given.await.ok()
    }

    /// Tasks of a simulated node, all on the calling thread.
    pub fn simulated() -> Tasks {
        Tasks::new(Blocking::Inline, None)
    }

    /// Tasks of a simulated node whose blocking calls take up to `ms_max` of virtual time, drawn from `rng`.
    pub fn simulated_late(rng: Rng, ms_max: u64) -> Tasks {
        Tasks::new(Blocking::Late(Mutex::new(rng), AtomicU64::new(ms_max)), None)
    }

    fn new(blocking: Blocking, threads: Option<Threads>) -> Tasks {
        let paused = match blocking {
            Blocking::Pool => None,
            Blocking::Inline | Blocking::Late(..) => Some(watch::Sender::new(Paused::Nothing)),
        };
        let (dead, tracker) = (Signal::default(), TaskTracker::new());
        let read_ahead = Semaphore::new(READ_AHEAD_THREADS_MAX);
        let request_threads = threads.as_ref().map_or(0, |threads| threads.main.metrics().num_workers());
        let in_disk_calls = AtomicUsize::new(0);
        let node =
            Node { dead, tracker, blocking, read_ahead, paused, threads, request_threads, in_disk_calls };
        Tasks { node: Arc::new(node), is_vital: false }
    }

    /// Runs `work` as a task of this node. `name` says what it is, in plain words.
    pub fn spawn<F>(&self, name: &'static str, work: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed(name, Box::pin(work))
    }

    /// [`Tasks::spawn`] for work that never blocks, so that any thread may [poll it](InlineTask::poll_after). Vital and simulated tasks are
    /// polled only by their runtime.
    #[doc(hidden)]
    pub fn spawn_inline(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> InlineTask {
        if !self.has_threads() || self.is_vital {
            self.spawn(name, work);
            return InlineTask::default();
        }
        let (task, host) = InlineTask::new(Box::pin(work));
        self.spawn(name, host);
        task
    }

    /// Takes a boxed future, because tokio compiles its whole task machinery again for each type that is spawned.
    #[allow(clippy::disallowed_methods)] // This is the place the ban points to.
    fn spawn_boxed(&self, name: &'static str, work: BoxFuture<'static, ()>) -> JoinHandle<()> {
        let dead = self.node.dead.watch();
        let work = self.node.tracker.track_future(work);
        let Some(paused) = &self.node.paused else {
            let work = until_dead(name, dead, work);
            return match self.handle() {
                Some(handle) if self.is_vital => spawn_stealable(handle, work),
                Some(handle) => handle.spawn(work),
                None => tokio::spawn(work),
            };
        };
        let work = Pausable { name, paused: paused.subscribe(), resumed: None, work: Box::pin(work) };
        tokio::spawn(until_dead(name, dead, work))
    }

    /// Runs no task of a simulated node until [`Tasks::resume`], nor any blocking call that begins meanwhile. Time goes
    /// on, and so do tasks that libraries run by themselves.
    pub fn pause(&self) {
        self.set_paused(Paused::Everything);
    }

    /// Runs no task of this name until [`Tasks::resume`], as if it waited for something that does not come. Simulated nodes only.
    pub fn pause_task(&self, name: &'static str) {
        self.set_paused(Paused::Tasks(name));
    }

    /// Goes on after [`Tasks::pause`] and [`Tasks::pause_task`].
    pub fn resume(&self) {
        self.set_paused(Paused::Nothing);
    }

    fn set_paused(&self, what: Paused) {
        if let Some(paused) = &self.node.paused {
            paused.send_replace(what);
        }
    }

    /// Lets blocking calls take up to `ms_max` of virtual time from now on, where they take any.
    pub fn set_blocking_delay(&self, ms_max: u64) {
        if let Blocking::Late(_, max) = &self.node.blocking {
            max.store(ms_max, Ordering::Relaxed);
        }
    }

    /// Gives the other tasks of this thread their turn, and then the other threads theirs on this processor. Whoever always has more to do
    /// would otherwise keep both for milliseconds, while what others have begun waits.
    ///
    /// The tasks come first: the one that was woken last, such as a follower's fetch by what a producer sent, can run on no other thread.
    pub async fn give_way(&self) {
        tokio::task::yield_now().await;
        super::thread_yield::yield_thread();
    }

    /// Gives other threads their turn on this processor. For blocking calls.
    #[doc(hidden)]
    pub fn yield_thread(&self) {
        if matches!(self.node.blocking, Blocking::Pool) {
            super::thread_yield::yield_thread();
        }
    }

    /// Runs a call that may block for long (fsync, a read of a cold file, a long computation) where it holds
    /// up nobody else, and gives back what it returns. `None` when the node died meanwhile.
    pub async fn run_blocking<R, F>(&self, call: F) -> Option<R>
    where
        F: FnOnce() -> R + Send + 'static,
        R: Send + 'static,
    {
        if !matches!(self.node.blocking, Blocking::Pool) {
            self.simulate_blocking_delay().await;
            return Some(call());
        }
        let result = match self.handle() {
            Some(handle) => blocking_pool::run(handle, call),
            None => blocking_pool::run(&Handle::current(), call),
        };
        result.await.ok()
    }

    /// [`Tasks::run_blocking`] on a bounded number of threads. A hung disk can occupy all of them, so no request may wait for this call.
    #[doc(hidden)]
    pub async fn run_read_ahead(&self, read: impl FnOnce() + Send + 'static) {
        let _permit = self.node.read_ahead.acquire().await;
        self.run_blocking(read).await;
    }

    async fn simulate_blocking_delay(&self) {
        let Blocking::Late(rng, ms_max) = &self.node.blocking else { return };
        let ms = rng.lock().below(ms_max.load(Ordering::Relaxed) + 1);
        if ms > 0 {
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
        if let Some(paused) = &self.node.paused
            && *paused.borrow() == Paused::Everything
        {
            // It cannot close: this node holds the other end.
            let _ = paused.subscribe().wait_for(|paused| *paused != Paused::Everything).await;
        }
    }

    /// [`Tasks::run_blocking`] without waiting for a pool thread to finish, which would cost another wake-up.
    #[allow(clippy::disallowed_methods)] // This is the place the ban points to.
    #[doc(hidden)]
    pub async fn start_blocking(&self, call: impl FnOnce() + Send + 'static) {
        match (&self.node.blocking, self.handle()) {
            (Blocking::Pool, Some(handle)) => blocking_pool::start(handle, call),
            _ => _ = self.run_blocking(call).await,
        }
    }

    /// True if the node has runtimes of its own. A simulated node has none, and its disk calls never block.
    #[doc(hidden)]
    pub fn has_threads(&self) -> bool {
        self.node.threads.is_some()
    }

    /// The number of threads that serve requests, or 0 if the node has none of its own.
    #[doc(hidden)]
    pub fn request_threads(&self) -> usize {
        self.node.request_threads
    }

    /// Starts a blocking call for a caller that cannot await. Without [threads](Tasks::has_threads) the caller runs it.
    #[doc(hidden)]
    pub fn launch_blocking(&self, call: impl FnOnce() + Send + 'static) {
        match self.handle() {
            Some(handle) => blocking_pool::start(handle, call),
            None => call(),
        }
    }

    /// Runs a disk call that is short unless the disk hangs, on the calling request thread. The last thread that is in no such call first
    /// hands its tasks to another one, so a hung disk cannot take them all. `written_disk` identifies the disk if the call writes.
    #[doc(hidden)]
    pub fn may_block<R>(&self, written_disk: Option<usize>, call: impl FnOnce() -> R) -> R {
        if !self.has_threads() {
            return call();
        }
        if written_disk.is_some()
            && WRITTEN_DISK.replace(written_disk).is_some_and(|last| Some(last) != written_disk)
        {
            // The write to the other disk may have left the task that syncs it in this thread's LIFO slot, which no other thread can
            // steal from. A new task pushes it out.
            self.spawn("LIFO slot flush", async {});
        }
        let in_calls = &self.node.in_disk_calls;
        if in_calls.fetch_add(1, Ordering::Relaxed) + 1 >= self.node.request_threads {
            in_calls.fetch_sub(1, Ordering::Relaxed);
            return blocking_pool::block_in_place(call);
        }
        let result = call();
        in_calls.fetch_sub(1, Ordering::Relaxed);
        result
    }

    /// Makes an idle request thread take over the sockets, the timers and the queued tasks if another one is in [`Tasks::may_block`].
    /// That one may have been the last to poll them, and tokio wakes an idle thread only for a new task.
    #[doc(hidden)]
    pub fn relieve_blocked_threads(&self) {
        if self.node.in_disk_calls.load(Ordering::Relaxed) > 0 {
            Tasks { node: Arc::clone(&self.node), is_vital: false }.spawn("request thread wake-up", async {});
        }
    }

    /// Ends every task at its next await, and every task spawned from now on.
    pub fn kill(&self) {
        self.node.dead.give();
    }

    /// Ready once the node was killed: for what libraries run outside of these tasks.
    pub fn killed(&self) -> WaitForCancellationFutureOwned {
        self.node.dead.token().cancelled_owned()
    }

    /// Waits until every task has ended.
    pub async fn ended(&self) {
        self.node.tracker.close();
        self.node.tracker.wait().await;
    }
}

/// Does a task's work until its node is dead.
async fn until_dead(name: &'static str, mut dead: SignalWatch, work: impl Future<Output = ()>) {
    let mut work = std::pin::pin!(work);
    let until = std::future::poll_fn(|cx| {
        if dead.poll(cx).is_ready() {
            tracing::trace!(task = name, "killed");
            return Poll::Ready(());
        }
        WRITTEN_DISK.set(None);
        work.as_mut().poll(cx)
    });
    until.await;
}

type Resumed = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Work that is not done while its node is paused, or the tasks of its name.
struct Pausable<F> {
    name: &'static str,
    paused: watch::Receiver<Paused>,
    /// While it is paused.
    resumed: Option<Resumed>,
    work: Pin<Box<F>>,
}

impl<F: Future<Output = ()>> Future for Pausable<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if let Some(resumed) = &mut self.resumed {
                if resumed.as_mut().poll(cx).is_pending() {
                    return Poll::Pending;
                }
                self.resumed = None;
            }
            let name = self.name;
            if !self.paused.borrow().holds(name) {
                return self.work.as_mut().poll(cx);
            }
            let mut paused = self.paused.clone();
            self.resumed = Some(Box::pin(async move {
                let _ = paused.wait_for(|paused| !paused.holds(name)).await; // Without its node it goes on, and ends.
            }));
        }
    }
}

#[cfg(test)]
#[path = "tasks_test.rs"]
mod tests;
