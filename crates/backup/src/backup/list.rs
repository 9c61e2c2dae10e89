//! Summarises the points of a backup.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;

use super::clocks::future_points_warning;
use super::format::{Gap, Manifest, PointId, time_text};
use super::marks::MANIFESTS_IN_FLIGHT;
use super::{BackupError, BackupStore};
use crate::schema::mirror::NameFilter;
use crate::types::Ms;

#[derive(Debug, Serialize)]
pub struct PointList {
    pub url: String,
    /// The older manifests that the limit has left out.
    pub omitted: usize,
    /// The time of the oldest complete point, even if it is left out.
    pub first_time: Option<String>,
    /// Oldest first, with the checkpoints of unfinished copies.
    pub points: Vec<ListedPoint>,
    pub warning: Option<String>,
}

/// It has either `summary` or `error`.
#[derive(Debug, Serialize)]
pub struct ListedPoint {
    pub id: PointId,
    /// The value for `--at`.
    pub time: String,
    /// The URL of the manifest.
    pub object: String,
    pub summary: Option<PointSummary>,
    /// Why the manifest is unreadable.
    pub error: Option<String>,
}

/// Its texts are not escaped.
#[derive(Debug, Serialize)]
pub struct PointSummary {
    #[serde(rename = "began_ms")]
    pub began: Ms,
    pub cluster_id: String,
    pub selection: NameFilter,
    #[serde(rename = "topic_count")]
    pub topics: usize,
    #[serde(rename = "partition_count")]
    pub partitions: usize,
    #[serde(rename = "group_count")]
    pub groups: usize,
    /// `None` if the user of `create` could not describe them.
    #[serde(rename = "acl_count")]
    pub acls: Option<usize>,
    #[serde(rename = "quota_count")]
    pub quotas: Option<usize>,
    pub added_bytes: u64,
    pub gaps: Vec<Gap>,
    pub warnings: Vec<String>,
}

impl From<Manifest> for PointSummary {
    fn from(manifest: Manifest) -> PointSummary {
        PointSummary {
            began: manifest.began,
            cluster_id: manifest.cluster_id,
            selection: manifest.selection,
            topics: manifest.topics.len(),
            partitions: manifest.topics.iter().map(|it| it.partitions.len()).sum(),
            groups: manifest.groups.len() + manifest.share_groups.len(),
            acls: manifest.acls.map(|it| it.len()),
            quotas: manifest.quotas.map(|it| it.len()),
            added_bytes: manifest.added_bytes,
            gaps: manifest.gaps,
            warnings: manifest.warnings,
        }
    }
}

/// Reads the newest `limit` manifests, or all.
pub async fn list(store: &BackupStore, limit: Option<usize>) -> Result<PointList, BackupError> {
    let mut ids = store.existing_points().await?;
    let first_time = ids.iter().find(|it| !it.is_partial).map(|it| time_text(it.time));
    let warning = future_points_warning(&ids, store.env().clock.now());
    let omitted = limit.map_or(0, |limit| ids.len().saturating_sub(limit));
    let reads = stream::iter(ids.split_off(omitted)).map(|id| describe(store, id));
    let points: Vec<_> = reads.buffered(MANIFESTS_IN_FLIGHT).try_collect().await?;
    let points = points.into_iter().flatten().collect();
    Ok(PointList { url: store.url().to_owned(), omitted, first_time, points, warning })
}

/// `None` if the manifest was deleted after the listing.
async fn describe(store: &BackupStore, id: PointId) -> Result<Option<ListedPoint>, BackupError> {
    let (summary, error) = match store.manifest(id).await {
        Ok(manifest) => (Some(manifest.into()), None),
        Err(BackupError::Missing { .. }) => return Ok(None),
        // An outage would otherwise cost the timeouts of every manifest.
        Err(error @ BackupError::Store(_)) if !store.has_manifest(id).await? => return Err(error),
        Err(error) => (None, Some(error.to_string())),
    };
    Ok(Some(ListedPoint { id, time: time_text(id.time), object: store.manifest_url(id), summary, error }))
}
