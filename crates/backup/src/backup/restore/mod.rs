//! Restores topics from a backup with their offsets. See "Restore" in `docs/architecture/backup.md`.
//!
//! The cluster holds all progress, so a run keeps no state, and any step may be repeated.

mod access;
mod cluster;
mod feed;
mod groups;
mod logs;
mod pass;
mod plan;
mod run;
mod settings;
mod share_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

pub use self::plan::plan;
pub use self::run::run;
use super::format::{Gap, Manifest, PointId, Quota, TopicPoint};
use super::schemas::SchemaPlan;
use crate::schema::mirror::{NameFilter, SourceAcl};
use crate::schema::restore::{NewRestore, RestoreOrigin};
use crate::types::Ms;

#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// `None` selects the newest point.
    pub at: Option<Ms>,
    /// Selects by the names in the backup.
    pub topics: NameFilter,
    /// The new name for a name in the backup.
    pub renames: BTreeMap<String, String>,
    /// They replace the settings of every topic, except the schema registry's.
    pub configs: BTreeMap<String, String>,
    pub replication_factor: Option<i16>,
    pub skips_groups: bool,
    /// These groups get the point's offsets even if they have committed others on the restored topics.
    pub reset_groups: BTreeSet<String>,
    pub acls: bool,
    /// Restores the schemas, whatever `topics` selects. Otherwise `_schemas` is an ordinary topic, which has to be named.
    pub schemas: bool,
    /// Bytes per second.
    pub throttle: Option<u64>,
}

/// What a restore would do. The names in it are not escaped.
#[derive(Debug, Serialize)]
pub struct RestorePlan {
    pub topics: Vec<PlannedTopic>,
    /// The groups that have offsets on `topics`.
    pub groups: Vec<String>,
    pub schemas: SchemaPlan,
    /// The ACLs, memberships and quotas that the cluster lacks.
    pub acls: Vec<SourceAcl>,
    #[serde(skip)]
    pub memberships: Vec<crate::admin::user_groups::MembershipChange>,
    pub quotas: Vec<Quota>,
    pub gaps: Vec<Gap>,
    pub warnings: Vec<String>,
    #[serde(skip)]
    throttle: Option<u64>,
    #[serde(skip)]
    reset_groups: BTreeSet<String>,
}

#[derive(Debug, Serialize)]
pub struct PlannedTopic {
    /// The name in the backup.
    pub source: String,
    pub name: String,
    pub point: PointId,
    pub partitions: usize,
    pub replication_factor: i16,
    /// The size of its batches, including those that an earlier run has restored.
    pub bytes: u64,
    pub status: TopicStatus,
    /// The settings that the restore applies. A topic that exists gets only [`RestoreOptions::configs`].
    pub configs: BTreeMap<String, String>,
    #[serde(skip)]
    manifest: Arc<Manifest>,
    /// The topic's position in the manifest.
    #[serde(skip)]
    position: usize,
    /// See [`RestoreOrigin::at`].
    #[serde(skip)]
    at: Ms,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicStatus {
    New,
    /// An earlier run has begun it.
    Continued,
    /// An earlier run has made it writable. Only missing group offsets are set.
    Restored,
}

#[derive(Debug, Default, Serialize)]
pub struct RestoreReport {
    /// The topics that this run has made writable.
    pub topics: Vec<String>,
    pub bytes: u64,
    /// The groups that got offsets.
    pub groups: Vec<String>,
    /// The reason, by group, for offsets that were not set.
    pub skipped_groups: BTreeMap<String, String>,
    /// The same for the groups that need not have lost their position, so the restore does not fail.
    pub unchanged_groups: BTreeMap<String, String>,
    /// The reason, by share group, for settings that were not set.
    pub skipped_settings: BTreeMap<String, String>,
    pub acls: usize,
    pub memberships: usize,
    pub quotas: usize,
}

impl TopicStatus {
    pub fn name(self) -> &'static str {
        match self {
            TopicStatus::New => "new",
            TopicStatus::Continued => "continued",
            TopicStatus::Restored => "restored",
        }
    }
}

impl PlannedTopic {
    fn stored(&self) -> &TopicPoint {
        &self.manifest.topics[self.position]
    }

    fn definition(&self) -> NewRestore {
        NewRestore {
            name: self.name.clone(),
            origin: RestoreOrigin { point: self.point.key(), topic: self.source.clone(), at: self.at },
            partition_count: i32::try_from(self.partitions).unwrap_or(i32::MAX),
            replication_factor: self.replication_factor,
            leader_epoch: self.stored().partitions.iter().map(|it| it.leader_epoch).max().unwrap_or(0),
            configs: self.configs.clone(),
        }
    }

    fn is_origin(&self, origin: &RestoreOrigin) -> bool {
        origin.topic == self.source && origin.point == self.point.key()
    }
}

/// Joins the first few of `items`, so that a message about thousands of topics stays readable.
fn some_of(items: &[String], separator: &str) -> String {
    const SHOWN_MAX: usize = 10;
    let shown: Vec<_> = items.iter().take(SHOWN_MAX).map(|it| crate::telemetry::text::escaped(it)).collect();
    match items.len().saturating_sub(SHOWN_MAX) {
        0 => shown.join(separator),
        more => format!("{}{separator}and {more} more", shown.join(separator)),
    }
}
