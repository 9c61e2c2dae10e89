//! Applies committed entries to the image, publishes what comes of it, and keeps snapshots.

use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::Stream;
use openraft::OptionalSend;
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use parking_lot::Mutex;

use crate::env::{Clock, Disk, Tasks};
use crate::types::{CollectBTree, LeaderEpoch};

use super::applier::Applier;
use super::corruption::corrupt_snapshot;
use super::log::is_full;
use super::log_store::LogStore;
use super::snapshot::{self, Content, SnapshotId};
use super::types::{Applied, Entry, LogId, Membership, Payload, StoredMembership, TypeConfig, term_of};

pub(super) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(super) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotHandle>;

/// A snapshot in memory: an image and its voters.
#[derive(Clone, Debug)]
pub(super) struct SnapshotHandle(pub(super) Content);

/// What applying and building snapshots share.
struct Shared {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
    dir: PathBuf,
    log: LogStore,
    current: Mutex<Option<(SnapshotMeta, SnapshotHandle)>>,
    /// Held while a snapshot is stored: openraft builds one beside the state machine, which may install another meanwhile.
    storing: tokio::sync::Mutex<()>,
    bytes_since_snapshot: AtomicU64,
}

impl Shared {
    /// Does what blocks where it holds up nobody.
    async fn run(
        self: &Arc<Self>,
        call: impl FnOnce(&Shared) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let shared = Arc::clone(self);
        let ended = self.tasks.run_blocking(move || call(&shared)).await;
        ended.unwrap_or_else(|| Err(io::Error::other("the node is shutting down")))
    }
}

/// The state machine.
pub(super) struct StateMachine {
    shared: Arc<Shared>,
    applier: Applier,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// Whether the log or a snapshot names the voters. Those that only the configuration names stay out of both.
    names_voters: bool,
}

/// Says how many bytes of records were applied since the last snapshot.
#[derive(Clone)]
pub(super) struct SnapshotPressure(Arc<Shared>);

impl SnapshotPressure {
    pub(super) fn bytes(&self) -> u64 {
        self.0.bytes_since_snapshot.load(Ordering::Relaxed)
    }
}

impl StateMachine {
    /// Loads the newest snapshot, if there is one. `configured` are the voters of the configuration, for a log that names
    /// none. Blocks.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        tasks: Tasks,
        dir: PathBuf,
        log: LogStore,
        applier: Applier,
        configured: Option<Membership>,
    ) -> io::Result<StateMachine> {
        let newest = log.with_log(|log| snapshot::newest_that_meets(&*disk, &dir, log))?;
        let mut machine = StateMachine {
            shared: Arc::new(Shared {
                disk,
                clock,
                tasks,
                dir,
                log,
                current: Mutex::new(None),
                storing: tokio::sync::Mutex::default(),
                bytes_since_snapshot: AtomicU64::new(0),
            }),
            applier,
            applied: None,
            membership: StoredMembership::new(None, configured.unwrap_or_default()),
            names_voters: false,
        };
        if let Some(id) = newest {
            machine.load(id)?;
        }
        Ok(machine)
    }

    fn load(&mut self, id: SnapshotId) -> io::Result<()> {
        let content = snapshot::read(&*self.shared.disk, &self.shared.dir, id)?;
        let last = self.shared.log.with_log(|log| match log.entry_before(id.end) {
            Some(last) => Ok(Some(last)),
            None if id.end == 0 => Ok(None),
            None => Err((log.start_offset(), log.end_offset())),
        });
        let last = last.map_err(|(start, end)| {
            let why = format!(
                "there is a gap between the snapshot {} and the metadata log, which has offsets {start} to {end}",
                id.path(&self.shared.dir).display()
            );
            corrupt_snapshot(why)
        })?;
        if let Some(membership) = &content.membership {
            self.membership = StoredMembership::new(last, membership.clone());
            self.names_voters = true;
        }
        if let Some(last) = last {
            self.shared.log.snapshot_stored(last, id.end);
        }
        let meta = SnapshotMeta { last_log_id: last, last_membership: self.membership.clone() };
        self.applied = last;
        self.applier.install(content.image.clone());
        *self.shared.current.lock() = Some((meta, SnapshotHandle(content)));
        Ok(())
    }

    /// How much was written since the last snapshot.
    pub(super) fn pressure(&self) -> SnapshotPressure {
        SnapshotPressure(self.shared.clone())
    }

    /// True if the log or a snapshot or the configuration says who the voters are.
    pub(super) fn has_voters(&self) -> bool {
        self.membership.voter_ids().next().is_some()
    }

    /// A new leader names the voters in its first record, and goes by what they say of a voter's directory and place.
    fn tell_voters(&self) {
        let membership = self.membership.membership();
        let voters = membership.voter_ids().filter_map(|id| Some((id.0, membership.get_node(&id)?.clone())));
        self.shared.log.set_voters(voters.collect_btree());
    }

    fn apply_entry(&mut self, entry: &Entry) -> io::Result<Applied> {
        let payload = &entry.payload.content;
        let bytes = self.applier.apply(payload, term_of(&entry.log_id) as LeaderEpoch)?;
        self.shared.bytes_since_snapshot.fetch_add(bytes, Ordering::Relaxed);
        if let Payload::Membership(membership) | Payload::Control { membership: Some(membership), .. } =
            payload
        {
            self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            self.names_voters = true;
            self.tell_voters();
        }
        self.applied = Some(entry.log_id);
        Ok(Applied { offset: self.applier.image().offset() })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        // Whoever waits for an entry wants to see it in the image, so answers go out after the publication.
        let mut answers = Vec::new();
        while let Some(next) = std::future::poll_fn(|cx| Pin::new(&mut entries).poll_next(cx)).await {
            let (entry, responder) = next?;
            let applied = self.apply_entry(&entry)?;
            answers.extend(responder.map(|responder| (responder, applied)));
        }
        // Behind what is applied the leader may have more, as after a start.
        if self.applied >= self.shared.log.committed() {
            self.applier.check_levels()?;
        }
        self.applier.publish();
        for (responder, applied) in answers {
            responder.send(applied);
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        if self.applier.in_transaction() {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        // Not by the entry that names them: of voters that a directory was formatted with there is none.
        let membership = self.names_voters.then(|| self.membership.membership().clone());
        let content = Content { image: self.applier.image().clone(), membership };
        Builder { shared: self.shared.clone(), meta, content }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotHandle,
    ) -> Result<(), io::Error> {
        let builder =
            Builder { shared: self.shared.clone(), meta: meta.clone(), content: snapshot.0.clone() };
        builder.store(true).await?;
        self.membership = meta.last_membership.clone();
        self.names_voters = snapshot.0.membership.is_some();
        self.tell_voters();
        self.applied = meta.last_log_id;
        self.applier.install(snapshot.0.image);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let current = self.shared.current.lock().clone();
        Ok(current.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes one snapshot, beside the state machine, which goes on.
pub(super) struct Builder {
    shared: Arc<Shared>,
    meta: SnapshotMeta,
    content: Content,
}

impl Builder {
    /// `from_elsewhere` if the log may not reach so far.
    async fn store(self, from_elsewhere: bool) -> io::Result<Snapshot> {
        let Builder { shared, meta, content } = self;
        let _one = shared.storing.lock().await;
        let newest = shared.current.lock().as_ref().and_then(|(newest, _)| newest.last_log_id);
        if newest > meta.last_log_id {
            // The log may begin behind this one by now, so nobody could go on from it.
            return Ok(Snapshot { meta, snapshot: SnapshotHandle(content) });
        }
        let before = shared.bytes_since_snapshot.load(Ordering::Relaxed);
        let epoch = meta.last_log_id.map_or(0, |last| term_of(&last)) as LeaderEpoch;
        let id = SnapshotId { end: content.image.offset() + 1, epoch };
        // What is applied may still be on its way to the disk, and the log must lead to the snapshot there.
        shared.log.settled().await?;
        let stored = content.clone();
        let write = move |held: &Shared| {
            let bytes = snapshot::to_bytes(&stored, epoch, held.clock.now())?;
            let put = || snapshot::write(&*held.disk, &held.dir, id, &bytes);
            match put() {
                // Without it this controller cannot go on, and the log has room that it does not need yet.
                Err(e) if from_elsewhere && is_full(&e) => held.log.lend_room(put),
                written => written,
            }
        };
        let written = shared.run(write).await;
        // Also where there was no room for it: then the next one comes when as much has been applied again.
        shared.bytes_since_snapshot.fetch_sub(before, Ordering::Relaxed);
        written?;
        if let Some(last) = meta.last_log_id {
            shared.log.snapshot_stored(last, id.end);
            if from_elsewhere && !shared.log.with_log(|log| log.has(last)) {
                shared.log.reset_to(last, id.end).await?;
            }
        }
        shared.run(move |held: &Shared| snapshot::remove_older(&*held.disk, &held.dir, id)).await?;
        let snapshot = SnapshotHandle(content);
        *shared.current.lock() = Some((meta.clone(), snapshot.clone()));
        Ok(Snapshot { meta, snapshot })
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotHandle;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let builder =
            Builder { shared: self.shared.clone(), meta: self.meta.clone(), content: self.content.clone() };
        match builder.store(false).await {
            Err(e) if is_full(&e) => {
                tracing::warn!(
                    "Cannot write a metadata snapshot: {e}. Free disk space in the metadata log directory"
                );
                // openraft drops no entries for a snapshot of nothing.
                Ok(Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotHandle(self.content.clone()) })
            }
            stored => stored,
        }
    }
}
