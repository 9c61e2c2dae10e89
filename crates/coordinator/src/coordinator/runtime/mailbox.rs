//! The way into the shards: who leads what, and where to queue.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::replies::ReplyTo;
use super::shard_task::{ShardStart, ShardTask};
use super::{Refused, SharedLog};
use crate::coordinator::shard::{Cx, Output, Shard, Work};
use crate::env::net::BoxFuture;
use crate::env::{Clock, Env, Seeds, Tasks};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::replica::{TxnEnd, Verification};
use crate::telemetry::Repeats;
use crate::types::{LeaderEpoch, PartitionIndex};
use crate::wire::compress::Compression;

/// How the runtime works; the same for all shards.
#[derive(Clone, Debug)]
pub struct Settings {
    /// What the coordinator is called in tasks and events.
    pub name: &'static str,
    /// Commands that may be queued for one shard; who comes then waits.
    pub queue: usize,
    /// How long a write may wait for the replicas.
    pub write_timeout: Duration,
    /// How the coordinator's own batches are compressed.
    pub compression: Compression,
    /// Bytes read at a time while loading.
    pub load_chunk_bytes: usize,
    /// How long to wait before a failed load is tried again.
    pub load_retry: Duration,
}

/// The newest image and what led to it.
pub(super) type Metadata = (MetadataImage, Arc<MetadataDelta>);

/// Passes the shard something about a command's sender that is not part of the command.
pub(crate) type Prepare<S> = Box<dyn FnOnce(&mut <S as Shard>::Soft) + Send>;

/// A command in the form of a function. See [`Coordinator::call`].
pub(super) type Call<S> = Box<
    dyn FnOnce(
            &<S as Shard>::Hard,
            &mut <S as Shard>::Soft,
            &mut Cx<'_, <S as Shard>::Config>,
            &mut Output<S>,
        ) + Send,
>;

/// What is on its way to a shard.
pub(super) enum Envelope<S: Shard> {
    /// A command. `verification` is of the transaction that its records will be part of, if of any.
    Command { command: S::Command, verification: Verification, to: ReplyTo<S::Reply> },
    /// A command, and a change to the soft state that is applied immediately before it.
    Prepared { command: S::Command, prepare: Prepare<S>, to: ReplyTo<S::Reply> },
    /// A read of the state that no client sees, so it does not wait for replication.
    Inspect(Box<dyn FnOnce(&S::Hard, &S::Soft) + Send>),
    /// A command that is not one of [`Shard::Command`].
    Call { call: Call<S>, to: ReplyTo<()> },
    /// The end of a transaction in the shard's partition.
    EndTxn { end: TxnEnd, to: ReplyTo<()> },
}

/// The answer to [`Coordinator::end_transaction`], once it is there. An end of the channel means that the shard is gone.
pub type TxnEnded = oneshot::Receiver<Result<(), Refused>>;

/// All shards of one kind on this broker. Cheap to share behind an `Arc`.
pub struct Coordinator<S: Shard> {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) settings: Settings,
    pub(super) config: Arc<S::Config>,
    tasks: Tasks,
    seeds: Seeds,
    metadata: watch::Sender<Metadata>,
    /// What the log has said lately of writes that fail.
    pub(super) repeats: Repeats,
    shards: Mutex<BTreeMap<PartitionIndex, Handle<S>>>,
}

/// The way to one shard.
struct Handle<S: Shard> {
    epoch: LeaderEpoch,
    /// False while the partition is being read.
    is_active: Arc<AtomicBool>,
    mailbox: mpsc::Sender<Envelope<S>>,
    stop: CancellationToken,
}

impl<S: Shard> Coordinator<S> {
    /// A coordinator that leads nothing yet.
    pub fn new(
        env: &Env,
        settings: Settings,
        config: Arc<S::Config>,
        image: MetadataImage,
    ) -> Arc<Coordinator<S>> {
        let nothing = Arc::new(MetadataDelta::from(&image));
        Arc::new(Coordinator {
            clock: env.clock.clone(),
            settings,
            config,
            tasks: env.tasks.clone(),
            seeds: env.seeds.clone(),
            metadata: watch::Sender::new((image, nothing)),
            repeats: Repeats::default(),
            shards: Mutex::new(BTreeMap::new()),
        })
    }

    /// This broker leads `partition` from now on: its shard is loaded and then serves. An epoch that is not newer than
    /// the one known changes nothing, unless the shard of that epoch has ended by itself.
    pub fn elected(self: &Arc<Self>, partition: PartitionIndex, log: SharedLog) {
        let (epoch, mut log) = (log.leader_epoch(), Some(log));
        self.assigned(partition, epoch, move || match log.take() {
            Some(log) => Box::pin(ready(Some(log))),
            None => Box::pin(pending()),
        });
    }

    /// [`Coordinator::elected`] for a log that may not lead in `epoch` yet. `find_log` waits until it does, and returns `None` if it
    /// cannot now. Until the coordinator resigns, it calls `find_log` again after that and whenever the shard has exited.
    #[doc(hidden)]
    pub fn assigned(
        self: &Arc<Self>,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        mut find_log: impl FnMut() -> BoxFuture<'static, Option<SharedLog>> + Send + 'static,
    ) {
        let mut shards = self.shards.lock();
        if let Some(known) = shards.get(&partition) {
            if known.epoch > epoch || (known.epoch == epoch && !known.mailbox.is_closed()) {
                return;
            }
            known.stop.cancel();
        }
        let stop = CancellationToken::new();
        let mut first = Some(self.open_mailbox(&mut shards, partition, epoch, &stop));
        drop(shards);
        let of = Arc::clone(self);
        self.tasks.spawn(self.settings.name, async move {
            while let Some(log) = stop.run_until_cancelled(find_log()).await {
                // Clients get COORDINATOR_LOAD_IN_PROGRESS during the first wait. Once a mailbox is dropped they get NOT_COORDINATOR,
                // because another broker may lead by then.
                if let (start, Some(log)) = (first.take(), log) {
                    assert_eq!(log.leader_epoch(), epoch, "a shard runs in the epoch of its election");
                    let Some((start, queue)) = start.or_else(|| of.reopen_mailbox(partition, epoch, &stop))
                    else {
                        return;
                    };
                    ShardTask::new(Arc::clone(&of), partition, log, start).run(queue).await;
                }
                stop.run_until_cancelled(sleep(of.settings.load_retry)).await;
            }
        });
    }

    fn open_mailbox(
        &self,
        shards: &mut BTreeMap<PartitionIndex, Handle<S>>,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        stop: &CancellationToken,
    ) -> (ShardStart, mpsc::Receiver<Envelope<S>>) {
        let (mailbox, queue) = mpsc::channel(self.settings.queue);
        let (is_active, metadata) = (Arc::new(AtomicBool::new(false)), self.metadata.subscribe());
        shards.insert(
            partition,
            Handle { epoch, is_active: Arc::clone(&is_active), mailbox, stop: stop.clone() },
        );
        let image = metadata.borrow().0.clone();
        (ShardStart { is_active, stop: stop.clone(), metadata, image, rng: self.seeds.rng() }, queue)
    }

    /// `None` if the coordinator has resigned or has been elected again. Both cancel `stop` under the lock.
    fn reopen_mailbox(
        &self,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        stop: &CancellationToken,
    ) -> Option<(ShardStart, mpsc::Receiver<Envelope<S>>)> {
        let mut shards = self.shards.lock();
        (!stop.is_cancelled()).then(|| self.open_mailbox(&mut shards, partition, epoch, stop))
    }

    /// This broker does not lead `partition` any more, as of leader epoch `epoch`; `None` if the partition is gone.
    /// Everybody who waits is told NOT_COORDINATOR.
    pub fn resigned(&self, partition: PartitionIndex, epoch: Option<LeaderEpoch>) {
        let mut shards = self.shards.lock();
        if shards.get(&partition).is_some_and(|known| epoch.is_none_or(|epoch| known.epoch < epoch))
            && let Some(handle) = shards.remove(&partition)
        {
            handle.stop.cancel();
        }
    }

    /// The cluster has changed.
    pub fn metadata_changed(&self, image: MetadataImage, delta: Arc<MetadataDelta>) {
        self.metadata.send_replace((image, delta));
    }

    /// Drops the last delta, which holds the previous image with all topics that it deleted. A shard that has not seen the delta yet
    /// compares the images instead.
    #[doc(hidden)]
    pub fn release_delta(&self) {
        self.metadata.send_if_modified(|(image, delta)| {
            *delta = Arc::new(MetadataDelta::from(&*image));
            false
        });
    }

    /// The partitions that this broker coordinates, loaded or not.
    pub fn partitions(&self) -> Vec<PartitionIndex> {
        self.shards.lock().keys().copied().collect()
    }

    /// True if `partition` is loaded and serves.
    pub fn is_active(&self, partition: PartitionIndex) -> bool {
        let serves =
            |shard: &Handle<S>| shard.is_active.load(Ordering::Acquire) && !shard.mailbox.is_closed();
        self.shards.lock().get(&partition).is_some_and(serves)
    }

    /// Has the shard of `partition` carry out a command. Waits until the answer may be known to the world.
    pub async fn request(&self, partition: PartitionIndex, command: S::Command) -> Result<S::Reply, Refused> {
        self.request_verified(partition, command, Verification::default()).await
    }

    /// The same for a command whose records become part of a transaction, which is verified as far as `verification` says.
    pub async fn request_verified(
        &self,
        partition: PartitionIndex,
        command: S::Command,
        verification: Verification,
    ) -> Result<S::Reply, Refused> {
        let (to, reply) = oneshot::channel();
        self.ask(partition, Envelope::Command { command, verification, to }, reply).await?
    }

    /// Like [`Coordinator::request`], but the shard's task calls `prepare` immediately before it decides the command.
    #[doc(hidden)]
    pub async fn request_prepared(
        &self,
        partition: PartitionIndex,
        command: S::Command,
        prepare: Prepare<S>,
    ) -> Result<S::Reply, Refused> {
        let (to, reply) = oneshot::channel();
        self.ask(partition, Envelope::Prepared { command, prepare, to }, reply).await?
    }

    /// Calls `read` with the state of a shard. Returns `None` unless the shard is loaded here.
    #[doc(hidden)]
    pub async fn inspect<R: Send + 'static>(
        &self,
        partition: PartitionIndex,
        read: impl FnOnce(&S::Hard, &S::Soft) -> R + Send + 'static,
    ) -> Option<R> {
        let (to, result) = oneshot::channel();
        let envelope = Envelope::Inspect(Box::new(move |hard, soft| drop(to.send(read(hard, soft)))));
        self.ask(partition, envelope, result).await.ok()
    }

    /// Like [`Coordinator::request`], for the commands of private RPCs, which must not become part of the public [`Shard::Command`].
    /// The result of `decide` is returned once its records and all earlier ones are replicated.
    #[doc(hidden)]
    pub async fn call<R: Send + 'static>(
        &self,
        partition: PartitionIndex,
        decide: impl FnOnce(&S::Hard, &mut S::Soft, &mut Cx<'_, S::Config>, &mut Output<S>) -> R + Send + 'static,
    ) -> Result<R, Refused> {
        let ((to, replicated), (decided, result)) = (oneshot::channel(), oneshot::channel());
        let call: Call<S> =
            Box::new(move |hard, soft, cx, out| drop(decided.send(decide(hard, soft, cx, out))));
        self.ask(partition, Envelope::Call { call, to }, replicated).await??;
        result.await.map_err(|_| Refused::NotCoordinator)
    }

    /// As [`Coordinator::request`], for what all shards are asked: `None` if the partition is another broker's now, which answers for it.
    /// A shard that does not know for certain that it still leads is one that loads to who asks: else what it keeps would be missing
    /// without a word.
    pub async fn request_if_led(
        &self,
        partition: PartitionIndex,
        command: S::Command,
    ) -> Result<Option<S::Reply>, Refused> {
        match self.request(partition, command).await {
            Ok(reply) => Ok(Some(reply)),
            Err(Refused::NotCoordinator) if self.partitions().contains(&partition) => Err(Refused::Loading),
            Err(Refused::NotCoordinator) => Ok(None),
            Err(refused) => Err(refused),
        }
    }

    /// Has the end of a transaction appended to the log of `partition` and replayed. Returns once it is queued, in the
    /// order of the calls; the answer comes when it is replicated.
    pub async fn end_transaction(&self, partition: PartitionIndex, end: TxnEnd) -> Result<TxnEnded, Refused> {
        let (to, ended) = oneshot::channel();
        self.send(partition, end.in_epoch, Envelope::EndTxn { end, to }).await?;
        Ok(ended)
    }

    /// Does work for the shard of `partition` that leads in `epoch`, which goes on meanwhile, and queues what it leads to.
    pub(super) fn do_elsewhere(
        self: &Arc<Self>,
        partition: PartitionIndex,
        epoch: LeaderEpoch,
        work: Work<S::Command>,
    ) {
        let of = Arc::clone(self);
        self.tasks.spawn(self.settings.name, async move {
            let Some(command) = of.tasks.run_blocking(work).await else { return };
            let (to, _nobody_waits) = oneshot::channel();
            let envelope = Envelope::Command { command, verification: Verification::default(), to };
            // A shard that is gone needs it no more.
            let _ = of.send(partition, Some(epoch), envelope).await;
        });
    }

    /// Queues `envelope` and waits for its `reply`. The shard's task may be blocked in a hung append, so the wait also ends when the
    /// coordinator resigns.
    async fn ask<R>(
        &self,
        partition: PartitionIndex,
        envelope: Envelope<S>,
        reply: oneshot::Receiver<R>,
    ) -> Result<R, Refused> {
        let stop = self.send(partition, None, envelope).await?;
        tokio::select! {
            biased;
            reply = reply => reply.map_err(|_| Refused::NotCoordinator),
            () = stop.cancelled() => Err(Refused::NotCoordinator),
        }
    }

    /// Queues what is meant for the shard of `partition`: for the one of `in_epoch` only, if that is set. Returns the shard's stop token.
    async fn send(
        &self,
        partition: PartitionIndex,
        in_epoch: Option<LeaderEpoch>,
        envelope: Envelope<S>,
    ) -> Result<CancellationToken, Refused> {
        let (mailbox, stop) = {
            let shards = self.shards.lock();
            let shard = shards.get(&partition).ok_or(Refused::NotCoordinator)?;
            if in_epoch.is_some_and(|epoch| epoch != shard.epoch) || shard.mailbox.is_closed() {
                return Err(Refused::NotCoordinator);
            }
            if !shard.is_active.load(Ordering::Acquire) {
                return Err(Refused::Loading);
            }
            (shard.mailbox.clone(), shard.stop.clone())
        };
        let is_sent = matches!(stop.run_until_cancelled(mailbox.send(envelope)).await, Some(Ok(())));
        is_sent.then_some(stop).ok_or(Refused::NotCoordinator)
    }
}
