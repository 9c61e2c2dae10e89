//! One run: takes cuts and copies up to them until a pass has read exactly what its cut has, then writes the point.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;

use super::CreateOptions;
use super::cut::Cut;
use super::erasure;
use super::failures::FailureLimit;
use super::groups::KnownGroups;
use super::owner::Owner;
use super::pacing::Pacing;
use super::parent::{self, Anchor, Parent};
use super::pass::{CopyState, Pass};
use super::requests::is_transient;
use super::selection::TopicSelection;
use super::stream::{RecopyLimits, Stream};
use super::transactions::Markers;
use super::uploads::Uploads;
use crate::admin::AdminClient;
use crate::backup::clocks::SKEW_MAX_MS;
use crate::backup::format::{Manifest, PointId, RunId};
use crate::backup::repack::Repack;
use crate::backup::{BackupError, BackupStore, Progress, series_of};
use crate::telemetry::text::counted;
use crate::types::{Ms, Rng, TopicPartition, WriteBug};

/// After this many passes that retention or compaction has overtaken, the point is written with its gaps.
const INEXACT_PASSES_MAX: u32 = 5;

pub(super) struct Run<'a> {
    store: &'a BackupStore,
    client: &'a AdminClient,
    options: &'a CreateOptions,
    selection: &'a TopicSelection,
    progress: &'a Progress,
    id: RunId,
    rng: Rng,
    owner: Option<Owner>,
    known_groups: KnownGroups,
    is_new_series: bool,
    anchor: Option<Anchor>,
    /// The time of the newest manifest of the series.
    last_time: Ms,
    /// When the last checkpoint was due, and the bytes that the run had added when it last wrote one.
    checkpoint: (Instant, u64),
    copy: CopyState,
    inexact_passes: u32,
    /// The complete points of the series, oldest first.
    points: Vec<PointId>,
    repack_due: Instant,
    ahead_of_cluster_ms: Ms,
}

impl<'a> Run<'a> {
    pub(super) fn new(
        store: &'a Arc<BackupStore>,
        client: &'a AdminClient,
        options: &'a CreateOptions,
        selection: &'a TopicSelection,
        progress: &'a Progress,
        parent: Parent,
    ) -> Run<'a> {
        let mut rng = store.env().seeds.rng();
        let id = RunId { began: client.now(), random: rng.below(1 << 53) };
        let anchor = parent.manifest.as_ref().filter(|_| parent.has_usable_index).map(Anchor::of);
        let (mut streams, mut pages, mut known_groups) = (Vec::new(), Vec::new(), KnownGroups::default());
        if let Some(manifest) = parent.manifest {
            for topic in manifest.topics {
                for (point, index) in topic.partitions.into_iter().zip(0..) {
                    let name = TopicPartition::new(topic.name.as_str(), index);
                    streams.push(Stream::resume(
                        name,
                        topic.id,
                        point,
                        !parent.has_usable_index,
                        rng.split(),
                    ));
                }
            }
            pages.extend(manifest.pages.into_iter().filter(|_| parent.has_usable_index));
            known_groups.consumer.extend(manifest.groups.into_keys());
            known_groups.share.extend(manifest.share_groups.into_keys());
        }
        let (uploads, pacing) =
            (Uploads::new(store, id, pages, options.object_bytes), Pacing::new(options.throttle));
        Run {
            store,
            client,
            options,
            selection,
            progress,
            id,
            rng,
            owner: parent.owner,
            known_groups,
            is_new_series: parent.last_time.is_none(),
            anchor,
            last_time: parent.last_time.unwrap_or(0),
            checkpoint: (Instant::now(), 0),
            copy: CopyState { streams, uploads, pacing, warnings: parent.warnings },
            inexact_passes: 0,
            points: parent.points,
            repack_due: Instant::now(),
            ahead_of_cluster_ms: 0,
        }
    }

    /// The point rewrites objects if `repack_due` has passed, and then sets the next time.
    pub(super) async fn run(
        mut self,
        repack_due: &mut Instant,
        ahead_of_cluster_ms: Ms,
    ) -> Result<Manifest, BackupError> {
        (self.repack_due, self.ahead_of_cluster_ms) = (*repack_due, ahead_of_cluster_ms);
        let result = self.repeat_attempts().await;
        match result {
            Ok(_) => *repack_due = self.repack_due,
            Err(_) => self.copy.uploads.discard().await,
        }
        result
    }

    async fn repeat_attempts(&mut self) -> Result<Manifest, BackupError> {
        let (mut last_cut, mut failures) =
            (None, FailureLimit::new(&self.store.env().seeds, self.options.patience));
        loop {
            let (began, added_bytes) = (Instant::now(), self.copy.uploads.added_bytes);
            let error = match self.attempt(&mut last_cut, &mut failures).await {
                Ok(Some(manifest)) => return Ok(manifest),
                Ok(None) => continue,
                Err(error @ (BackupError::Store(_) | BackupError::Missing { .. })) => return Err(error),
                Err(error) if self.copy.uploads.has_failed => return Err(error),
                Err(error) => error,
            };
            if self.copy.uploads.added_bytes > added_bytes {
                failures.note_copy(began.elapsed());
            }
            if is_transient(&error) && failures.pause().await {
                tracing::debug!("Repeating the cut of the backup: {error}");
                continue;
            }
            // The next run need not fetch these records again, and may come too late for them.
            if let Some(cut) = &last_cut
                && let Err(failure) = self.write_checkpoint(cut).await
            {
                tracing::warn!("Cannot write a checkpoint of the failed backup run: {failure}");
            }
            let seconds = self.options.patience.as_secs();
            let gave_up =
                |it| BackupError::Unavailable(format!("No point could be taken within {seconds} s: {it}"));
            return Err(if is_transient(&error) { gave_up(error) } else { error });
        }
    }

    /// Takes a cut and copies up to it. Returns `None` if that has to be repeated. `last_cut` is the cut that the streams belong to.
    async fn attempt(
        &mut self,
        last_cut: &mut Option<Cut>,
        failures: &mut FailureLimit<'_>,
    ) -> Result<Option<Manifest>, BackupError> {
        // A new pass may put a stream into objects of another class.
        self.copy.uploads.flush().await?;
        self.progress.begin("Reading offsets", 0);
        let mut cut = Box::pin(Cut::take(self.client, self.selection, &self.known_groups)).await?;
        let warnings = self.check(&cut)?;
        cut.warnings.extend(warnings.into_iter().flatten().map(|why| format!("{why}.")));
        let cut = &*last_cut.insert(cut);
        self.aim_at(cut);
        failures.note_backlog(self.copy.streams.iter().fold(0, |sum, it| sum.saturating_add(it.backlog())));
        let mut pass = Pass::new(self.client, cut, &self.copy.streams, self.progress);
        while !pass.advance(&mut self.copy, self.checkpoint.0 + self.options.checkpoint_interval).await? {
            self.write_checkpoint(cut).await?;
        }
        let Pass { markers, has_fetched, .. } = pass;
        if has_fetched {
            Box::pin(cut.confirm_topics(self.client, self.selection)).await?;
        }
        if markers.is_incomplete || !self.copy.streams.iter().all(Stream::is_exact) {
            self.inexact_passes += 1;
            if self.inexact_passes < INEXACT_PASSES_MAX {
                return Ok(None);
            }
        }
        self.progress.begin("Writing the manifest", 0);
        self.write(cut, Some(&markers)).await.map(Some)
    }

    /// Rejects a cut that is not what the operator means. Returns warnings, as when a series goes on without a named topic.
    fn check(&mut self, cut: &Cut) -> Result<[Option<String>; 2], BackupError> {
        let owner = self.owner.get_or_insert_with(|| Owner::first(&cut.layout));
        let doubt = owner.check(&cut.layout, self.selection, self.store.url())?;
        let missing =
            self.selection.find_missing(&Vec::from_iter(cut.layout.topics.keys().map(String::as_str)));
        if !cut.topics.iter().any(|it| self.selection.selects(&it.point.name)) {
            let why = "No topic matches the selection, or the user may not describe those that do";
            return Err(BackupError::Rejected(missing.unwrap_or_else(|| why.to_owned())));
        }
        match missing {
            Some(why) if self.is_new_series => Err(BackupError::Rejected(why)),
            missing => Ok([doubt, missing]),
        }
    }

    /// Gives each partition of the cut its stream. A recreated topic gets new ones.
    fn aim_at(&mut self, cut: &Cut) {
        let recopy_bytes = self.copy.streams.iter().map(Stream::recopy_bytes).fold(0, u64::saturating_add);
        // A new copy can make a pass inexact. If every pass began further ones, the run would use up its passes and report a loss.
        let age_ms_max = match self.inexact_passes {
            0 => erasure::recopy_age_ms(self.options.erase_within_ms, recopy_bytes),
            _ => Ms::MAX,
        };
        let limits = RecopyLimits { bytes_min: self.options.recopy_bytes_min, age_ms_max };
        let mut known = BTreeMap::new();
        known.extend(self.copy.streams.drain(..).map(|it| (it.name.clone(), it)));
        for partition in &cut.partitions {
            let (name, id) = (&partition.led.name, cut.topics[partition.topic].point.id);
            let is_same = |it: &Stream| it.topic_id == id || WriteBug::BackupIgnoresTopicId.is_planted();
            // A topic that was created since the last point may have lost records already.
            let due_from = if self.is_new_series { partition.bounds.start } else { 0 };
            let new = || match self.copy.streams.last().filter(|_| name.partition > 0) {
                Some(previous) => previous.next_partition(due_from, self.rng.split()),
                None => Stream::new(name.clone(), id, due_from, self.rng.split()),
            };
            let mut stream = known.remove(name).filter(is_same).unwrap_or_else(new);
            stream.begin_pass(partition.bounds, limits);
            self.copy.streams.push(stream);
        }
    }

    async fn write_checkpoint(&mut self, cut: &Cut) -> Result<(), BackupError> {
        if self.copy.uploads.added_bytes > self.checkpoint.1 {
            self.write(cut, None).await?;
        }
        self.checkpoint = (Instant::now(), self.copy.uploads.added_bytes);
        Ok(())
    }

    /// Writes the point of a complete pass with these `markers`, or else a checkpoint.
    async fn write(&mut self, cut: &Cut, markers: Option<&Markers>) -> Result<Manifest, BackupError> {
        let mut manifest = self.manifest(cut, markers);
        manifest.pages = self.copy.uploads.pages(&manifest.topics).await?;
        if markers.is_some() && Instant::now() >= self.repack_due {
            Box::pin(self.repack(&mut manifest, cut.time)).await;
        }
        // A request that fails may have stored the manifest nevertheless.
        self.copy.uploads.keep();
        parent::publish(self.store, &manifest, self.anchor.as_ref()).await?;
        (self.anchor, self.last_time) = (Some(Anchor::of(&manifest)), manifest.id.time);
        Ok(manifest)
    }

    /// A failure does not fail the point, which then keeps the old objects.
    async fn repack(&mut self, point: &mut Manifest, now: Ms) {
        let Some(last) = self.points.last() else { return };
        let (began, erase_within_ms) = (Instant::now(), self.options.erase_within_ms);
        let repack = Repack {
            store: self.store,
            index: &self.copy.uploads.index,
            progress: self.progress,
            reference: erasure::reference_point(&self.points, erase_within_ms, now),
            throttle: self.options.throttle,
            time_max: erasure::repack_time_max(now.saturating_sub(last.time)),
        };
        let (pages, outcome) = repack.run(point).await;
        point.pages = pages;
        point.warnings.extend(outcome.error.map(|error| {
            format!("The point keeps objects with records that the cluster has deleted: {error}.")
        }));
        if outcome.is_finished {
            self.repack_due = Instant::now() + erasure::repack_interval(erase_within_ms, began.elapsed());
        }
    }

    fn manifest(&self, cut: &Cut, markers: Option<&Markers>) -> Manifest {
        let streams = &self.copy.streams;
        let mut topics = Vec::from_iter(cut.topics.iter().map(|it| it.point.clone()));
        for (partition, stream) in cut.partitions.iter().zip(streams) {
            topics[partition.topic]
                .partitions
                .push(markers.map_or_else(|| stream.checkpoint(), |it| stream.publish(it)));
        }
        let mut warnings = [&self.copy.warnings[..], &cut.warnings].concat();
        if let Some(first) = streams.iter().find(|it| it.has_diverged) {
            warnings.push(format!(
                "The cluster has lost or replaced records that were backed up, in {}, such as {}. Earlier points still have them.",
                counted(streams.iter().filter(|it| it.has_diverged).count(), "partition"),
                first.name
            ));
        }
        if let Some(first) = streams.iter().find(|it| it.has_missed_its_start()) {
            warnings.push(format!(
                "The cluster deleted the first records of {} before they were backed up, such as {}. That is expected of a restored or \
                 mirrored topic.",
                counted(streams.iter().filter(|it| it.has_missed_its_start()).count(), "new partition"),
                first.name
            ));
        }
        if markers.is_some_and(|it| it.is_incomplete) {
            warnings.push(
                "Transactions that ended during the cut may be partly visible: there are too many producers."
                    .to_owned(),
            );
        }
        if self.last_time > cut.time.saturating_add(SKEW_MAX_MS) {
            warnings.push(
                "The point is dated in the future, to follow the previous one. This machine's clock is behind, or it was ahead. A \
                 restore with --at and a prune go by that date. See docs/runbooks/backup-failing.md."
                    .to_owned(),
            );
        }
        // A checkpoint must sort before the point of its run, whose cut may be older than the checkpoint.
        let time =
            if markers.is_some() { cut.time } else { self.id.began }.max(self.last_time.saturating_add(1));
        Manifest {
            id: PointId {
                time,
                series: series_of(&self.selection.filter),
                run: self.id,
                is_partial: markers.is_none(),
            },
            began: cut.began,
            cluster_time: (self.ahead_of_cluster_ms < 0)
                .then(|| cut.time.saturating_sub(self.ahead_of_cluster_ms)),
            keep_ms: self.options.keep_ms,
            cluster_id: cut.layout.cluster_id.clone(),
            offsets_topic_id: cut.layout.offsets_topic_id(),
            selection: self.selection.filter.clone(),
            topics,
            groups: cut.groups.clone(),
            share_groups: cut.share_groups.clone(),
            acls: cut.acls.clone(),
            user_groups: cut.user_groups.clone(),
            quotas: cut.quotas.clone(),
            pages: Vec::new(),
            added_bytes: self.copy.uploads.added_bytes,
            gaps: streams.iter().filter(|_| markers.is_some()).flat_map(Stream::gaps).collect(),
            warnings,
        }
    }
}
