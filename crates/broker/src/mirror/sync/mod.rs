//! The coordinator of a mirror: follows the source's metadata, and completes switches and failbacks.
//!
//! Each duty is a task of its own, so that one which waits for the source or for a broker delays no other. The controller checks the
//! generation of every change, so two brokers may both act as the coordinator for a while.

mod acl_plan;
pub(super) mod acls;
mod leaders;
mod promotion;
mod refresh;
#[cfg(feature = "schema-registry")]
mod schemas;
pub(super) mod settings;
mod source_loss;
pub(super) mod source_reads;
mod steps;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::leaders::PendingStep;
use super::MirrorContext;
use super::groups::GroupSync;
use super::source::{self, SourceError};
use crate::admin::AdminClient;
use crate::metadata::scram::{SHA_256, SHA_512};
use crate::metadata::{MetadataImage, Topic};
use crate::schema::mirror::{
    BrokerChange, Mirror, MirroredTopic, SchemaComparison, SourceAccess, SyncError, SyncStatus, TopicChange,
    TopicState, TopicVersion, to_json,
};
use crate::types::Ms;

const SYNC_ACLS: &str = "sync ACLs";
/// The most topics or users in each list of the status.
const LISTED_MAX: usize = 1000;
/// A quarter of what a request may have.
const CHANGE_BYTES_MAX: usize = 4 << 20;

/// A reason for each of some topics, by name.
type Reasons = BTreeMap<String, String>;

pub(super) struct MirrorCoordinator {
    context: Arc<MirrorContext>,
    mirror: String,
    source_cluster_id: String,
    groups: Arc<GroupSync>,
    client: Mutex<Option<(SourceAccess, Arc<AdminClient>)>>,
    steps: watch::Sender<Arc<Vec<PendingStep>>>,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    synced_at: Option<Instant>,
    /// When the last ACL sync began, if it found nothing to change.
    acls_settled_at: Option<Instant>,
    /// By the duty that is retried.
    errors: BTreeMap<&'static str, String>,
    skipped_topics: Reasons,
    promotion_blockers: BTreeMap<String, SyncError>,
    written_after_promotion: BTreeMap<String, i64>,
    above_high_watermark: BTreeMap<String, i64>,
    missing_users: BTreeSet<String>,
    /// Each is a user and a group, without their prefixes.
    missing_memberships: Vec<(String, String)>,
    extra_memberships: Vec<(String, String)>,
    schemas: SchemaComparison,
}

/// A topic of the mirror in one image.
#[derive(Clone)]
struct LocalTopic {
    topic: Arc<Topic>,
    entry: Arc<MirroredTopic>,
}

impl LocalTopic {
    fn name(&self) -> &str {
        &self.topic.name
    }
}

impl MirrorCoordinator {
    pub(super) fn new(context: &Arc<MirrorContext>, mirror: &Mirror) -> Arc<MirrorCoordinator> {
        Arc::new(MirrorCoordinator {
            context: Arc::clone(context),
            mirror: mirror.name.clone(),
            source_cluster_id: mirror.source_cluster_id.clone(),
            groups: GroupSync::new(Arc::clone(context), mirror.name.clone()),
            client: Mutex::default(),
            steps: watch::Sender::default(),
            findings: Mutex::default(),
        })
    }

    /// The tasks run until they are aborted.
    pub(super) fn start(self: &Arc<Self>) -> Vec<JoinHandle<()>> {
        let tasks = &self.context.env.tasks;
        vec![
            tasks.spawn("mirror metadata sync", Arc::clone(self).refresh_periodically()),
            tasks.spawn("mirror ACL narrowing", Arc::clone(self).narrow_acls_on_changes()),
            tasks.spawn("mirror group sync", Arc::clone(&self.groups).run()),
            tasks.spawn("mirror share group sync", Arc::clone(&self.groups).run_share_groups()),
            tasks.spawn("mirror leader reports", Arc::clone(self).poll_leaders()),
            tasks.spawn("mirror draining", Arc::clone(self).seal_drained_topics()),
            tasks.spawn("mirror promotion timeout", Arc::clone(self).abandon_overdue_promotions()),
            tasks.spawn("mirror sealing", Arc::clone(self).stop_sealed_topics()),
            tasks.spawn("mirror truncating", Arc::clone(self).resume_truncated_topics()),
            #[cfg(feature = "schema-registry")]
            tasks.spawn("mirror schema comparison", Arc::clone(self).compare_schemas_periodically()),
        ]
    }

    pub(super) fn status(&self) -> SyncStatus {
        let (image, mut findings) = (self.context.image(), self.findings.lock());
        findings.missing_users.retain(|user| !has_user(&image, user));
        findings.missing_memberships.retain(|(user, group)| !is_member(&image, user, group));
        findings.extra_memberships.retain(|(user, group)| is_member(&image, user, group));
        let membership =
            |(user, group): &(String, String)| source::printable(&format!("{user} in Group:{group}"));
        let is_copy = |name: &str| {
            image.mirrored_topic(image.topics().id_of(name)).is_some_and(|it| it.state.is_copy())
        };
        findings.promotion_blockers.retain(|name, _| is_copy(name));
        findings.above_high_watermark.retain(|name, _| is_copy(name));
        let error = |(duty, why): (&&str, &String)| SyncError::new(format!("Cannot {duty}"), why.clone());
        let mut status = SyncStatus {
            topics_age_ms: findings.synced_at.map(|at| at.elapsed().as_millis() as Ms),
            settled_acls_age_ms: findings.acls_settled_at.map(|at| at.elapsed().as_millis() as Ms),
            errors: findings.errors.iter().map(error).collect(),
            acl_error: findings.errors.get_key_value(SYNC_ACLS).map(error),
            skipped_topics: findings.skipped_topics.clone(),
            written_after_promotion: findings.written_after_promotion.clone(),
            above_high_watermark: findings.above_high_watermark.clone(),
            promotion_blockers: findings.promotion_blockers.clone(),
            missing_users: findings.missing_users.iter().cloned().collect(),
            missing_memberships: findings.missing_memberships.iter().map(membership).collect(),
            extra_memberships: findings.extra_memberships.iter().map(membership).collect(),
            schemas: findings.schemas.clone(),
            ..SyncStatus::default()
        };
        drop(findings);
        self.groups.fill_status(&mut status);
        status
    }

    /// Shows the outcome of a duty in the status, and logs the first error of a series.
    fn record(&self, duty: &'static str, outcome: Result<(), String>) {
        let errors = &mut self.findings.lock().errors;
        let Err(why) = outcome.map_err(|why| source::printable(&why)) else {
            errors.remove(duty);
            return;
        };
        if !errors.contains_key(duty) {
            tracing::warn!("Mirror {} cannot {duty}, and keeps trying: {why}", self.mirror);
        }
        errors.insert(duty, why);
    }

    /// A stopped topic may be left from an earlier mirror with the same name and another source.
    fn owns(&self, entry: &MirroredTopic) -> bool {
        entry.mirror == self.mirror && entry.source_cluster_id == self.source_cluster_id
    }

    fn topics(&self, image: &MetadataImage, is_wanted: fn(TopicState) -> bool) -> Vec<LocalTopic> {
        let entries = image.mirrored_topics().filter(|it| is_wanted(it.state) && self.owns(it));
        entries
            .filter_map(|entry| {
                Some(LocalTopic { topic: Arc::clone(image.topics().get_by_id(entry.id)?), entry })
            })
            .collect()
    }

    /// All duties share one client, so that a promotion finds its connections open.
    async fn source(&self) -> Result<Arc<AdminClient>, SourceError> {
        let access = self.context.image().mirror_source(&self.mirror);
        let access = access.ok_or_else(|| SourceError::Other("the mirror was deleted".to_owned()))?;
        if let Some((_, client)) = self.client.lock().as_ref().filter(|it| it.0 == access) {
            return Ok(Arc::clone(client));
        }
        let client = Arc::new(source::connect(&self.context, &access, Some(&self.source_cluster_id)).await?);
        *self.client.lock() = Some((access, Arc::clone(&client)));
        Ok(client)
    }

    /// Commits the changes in order, and returns the rejections. The present image may already show that some are outdated.
    async fn change_topics(&self, changes: Vec<(TopicVersion, TopicChange)>) -> Result<Reasons, String> {
        let (image, mut changes, mut rejected) = (self.context.image(), changes.into_iter(), Reasons::new());
        loop {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while bytes < CHANGE_BYTES_MAX
                && let Some(change) = changes.next()
            {
                if image.mirrored_topic(change.0.id).is_some_and(|it| it.version() == change.0) {
                    bytes += to_json(&change).len();
                    batch.push(change);
                }
            }
            if batch.is_empty() {
                return Ok(rejected);
            }
            rejected
                .append(&mut self.context.alter(&self.mirror, BrokerChange::Topics(batch)).await?.rejected);
        }
    }
}

fn has_user(image: &MetadataImage, user: &str) -> bool {
    [SHA_256, SHA_512].into_iter().any(|mechanism| image.scram().get(user, mechanism).is_some())
}

fn is_member(image: &MetadataImage, user: &str, group: &str) -> bool {
    use crate::metadata::user_groups::{GROUP_PREFIX, user_resource};
    image.configs().props(&user_resource(user)).contains_key(&format!("{GROUP_PREFIX}{group}"))
}

/// Fails with the first reason and the number of the others.
fn expect_none(reasons: Reasons) -> Result<(), String> {
    match (reasons.first_key_value(), reasons.len()) {
        (None, _) => Ok(()),
        (Some((name, why)), 1) => Err(format!("{name}: {why}")),
        (Some((name, why)), count) => Err(format!("{name}: {why} (and {} more)", count - 1)),
    }
}
