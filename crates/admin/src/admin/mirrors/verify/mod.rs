//! Compares a mirror's copy with its source. See `docs/architecture/mirroring.md`.
//!
//! Both clusters are read afresh over the Kafka protocol. Of the mirror it uses the operator's settings and the states of its topics and
//! groups, but no progress that the copier reports, and none of its code. What cannot be read is reported, and never counts as equal.

pub(super) mod access;
mod bounds;
mod cursor;
mod fetcher;
pub(super) mod gaps;
pub(super) mod groups;
mod keys;
pub(super) mod logs;
pub(super) mod records;
pub(super) mod report;
pub(super) mod settings;
pub(super) mod site;
mod topics;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join;

use self::access::{AclIndex, Resources};
use self::bounds::Subject;
use self::groups::GroupCheck;
use self::records::{Compared, LogPair};
use self::report::{AclIssue, Finding, FindingKind, Progress, Verification};
use self::settings::{Settings, SettingsByTopic};
use self::site::Site;
use self::topics::TopicPair;
use super::{MirrorView, describe};
use crate::admin::cluster::{self, EndpointType};
use crate::admin::items::only;
use crate::admin::{AdminClient, AdminError};
use crate::schema::mirror::{GroupLocation, MirrorQuery, NameMatcher, TopicState};
use crate::types::{CollectBTree, NodeId, TopicPartition};

pub struct VerifyRequest {
    pub mirror: String,
    /// Topic names. `None` selects all that the mirror has or selects.
    pub topics: Option<Vec<String>>,
    /// Compares only the gaps in the copy's logs, the records before them if a log is compacted, and the ends.
    pub is_quick: bool,
    pub compares_access: bool,
    /// The limit for reading records from each cluster.
    pub bytes_per_second: Option<u64>,
    /// How long the mirror gets to copy what the source has just changed, in each part of the check.
    pub wait: Duration,
}

impl VerifyRequest {
    /// Covers two rounds of the mirror's coordinator.
    pub const DEFAULT_WAIT: Duration = Duration::from_secs(12);

    /// A full verification of the whole mirror, without a throttle.
    pub fn new(mirror: &str) -> VerifyRequest {
        VerifyRequest {
            mirror: mirror.to_owned(),
            topics: None,
            is_quick: false,
            compares_access: false,
            bytes_per_second: None,
            wait: VerifyRequest::DEFAULT_WAIT,
        }
    }
}

/// Verifies a mirror of the cluster of `client`. Without a connection to the `source`, the brokers read it with the mirror's credentials.
pub async fn verify(
    client: &AdminClient,
    source: Option<&AdminClient>,
    request: &VerifyRequest,
    progress: &Progress,
) -> Result<Verification, AdminError> {
    let query = MirrorQuery { mirror: Some(request.mirror.clone()), topics: request.topics.clone() };
    let overview = Box::pin(describe(client, &query)).await?;
    let scanning = overview.scanning_brokers();
    let (relays, view) = (Vec::from_iter(overview.verifying_brokers), only(overview.mirrors)?);
    let mut result = Verification::default();
    let mut source = match source {
        Some(source) => {
            let (found, wanted) =
                (cluster::describe(source, EndpointType::Broker).await?.id, &view.mirror.source_cluster_id);
            if found != *wanted {
                return Err(AdminError::Other(format!(
                    "--source leads to cluster {found}, but the mirror's source is cluster {wanted}"
                )));
            }
            Site::direct(source)
        }
        None if relays.is_empty() => {
            let message = "Cannot check the copy: the brokers run an older release, which cannot read the source for a client. \
                           Upgrade one of them, or run `ottla mirror verify` with --source";
            result.add(Finding::new(FindingKind::Unsupported, None, message.to_owned()));
            return Ok(result);
        }
        None => Site::relayed(client, &request.mirror, relays),
    };
    source.mirrored_by = Some(cluster::describe(client, EndpointType::Broker).await?.id);
    let is_running = view.topics.is_empty() || view.topics.iter().any(|it| it.topic.state.is_copying());
    let wait = if is_running { request.wait } else { Duration::ZERO };
    let verifier = Verifier { client, source, copy: Site::direct(client), view, scanning, request, wait };
    Box::pin(verifier.run(&mut result, progress)).await?;
    Ok(result)
}

struct Verifier<'a> {
    client: &'a AdminClient,
    source: Site,
    copy: Site,
    view: MirrorView,
    scanning: BTreeSet<NodeId>,
    request: &'a VerifyRequest,
    wait: Duration,
}

impl Verifier<'_> {
    fn sites(&self) -> [&Site; 2] {
        [&self.source, &self.copy]
    }

    async fn run(&self, result: &mut Verification, progress: &Progress) -> Result<(), AdminError> {
        let selected_groups = self.view.mirror.options.groups.compile().map_err(AdminError::Other)?;
        let names = self.request.topics.as_deref();
        let topics =
            match Box::pin(topics::pair(self.client, self.sites(), &self.view, names, self.wait)).await {
                Ok((topics, findings)) => {
                    result.extend(findings);
                    topics
                }
                Err(error) => {
                    result.add(Finding::failed_here(None, "the topics", &error));
                    return Ok(());
                }
            };
        result.topic_count = topics.len();
        result.partition_count = topics.iter().map(|it| it.partition_count).sum();
        let settings = Box::pin(self.compare_settings(&topics, result)).await;
        Box::pin(self.compare_records(&topics, &settings, result, progress)).await;
        // After its switch, a topic's groups and ACLs belong to this cluster.
        let copies: Vec<_> = topics.iter().filter(|it| it.state != TopicState::Stopped).collect();
        if !copies.is_empty() {
            let readers = Box::pin(self.compare_groups(&copies, &selected_groups, result)).await;
            if self.request.compares_access {
                let resources = Resources {
                    topics: copies.iter().map(|it| it.name.as_str()).collect(),
                    groups: readers.iter().map(String::as_str).collect(),
                    selected_groups: &selected_groups,
                };
                result.extend(Box::pin(self.compare_access(&resources)).await);
            }
        }
        Ok(())
    }

    /// Returns the settings at the source and here.
    async fn compare_settings(
        &self,
        topics: &[TopicPair],
        result: &mut Verification,
    ) -> [SettingsByTopic; 2] {
        let (mut pending, mut retry) = (Vec::from_iter(topics), self.copy.retry_for(self.wait));
        let (mut theirs, mut ours) = (SettingsByTopic::new(), SettingsByTopic::new());
        loop {
            let names: Vec<&str> = pending.iter().map(|it| it.name.as_str()).collect();
            let (mut there, mut here) =
                join(settings::read(&self.source, &names), settings::read(&self.copy, &names)).await;
            theirs.append(&mut there);
            ours.append(&mut here);
            let findings = |topic: &TopicPair| {
                let (name, what) = (topic.name.as_str(), format!("the settings of {}", topic.name));
                match (&theirs[name], &ours[name]) {
                    (Err(error), _) => {
                        vec![Finding::failed(Some(name), &format!("{what} at the source"), error)]
                    }
                    _ if topic.state == TopicState::Stopped => Vec::new(),
                    (_, Err(error)) => vec![Finding::failed_here(Some(name), &what, error)],
                    (Ok(there), Ok(here)) => {
                        let local = self.view.topic(name).map(|it| &it.topic.local_settings);
                        let copied = there.without(&|key| local.is_some_and(|it| it.contains(key)));
                        settings::differences(name, &copied, here, self.view.mirror.options.keep_deleted)
                    }
                }
            };
            pending.retain(|it| {
                it.state.is_copying() && findings(it).iter().any(|it| it.kind == FindingKind::Setting)
            });
            if pending.is_empty() || !retry.pause().await {
                result.extend(topics.iter().flat_map(findings));
                return [theirs, ours];
            }
        }
    }

    async fn compare_records(
        &self,
        topics: &[TopicPair],
        [theirs, ours]: &[SettingsByTopic; 2],
        result: &mut Verification,
        progress: &Progress,
    ) {
        let (mut subjects, mut tiered) = (Vec::new(), BTreeSet::new());
        for topic in topics {
            // Without the source's cleanup policy nothing is known about the records. That has been reported.
            let Ok(there) = &theirs[&topic.name] else { continue };
            let here: &Settings = ours[&topic.name].as_ref().unwrap_or(there);
            tiered.extend(here.is_tiered().then_some(topic.name.as_str()));
            let partitions =
                (0..).take(topic.partition_count).map(|it| TopicPartition::new(topic.name.as_str(), it));
            subjects.extend(partitions.map(|partition| Subject {
                topic,
                partition,
                settings: [there, here],
            }));
        }
        let options = &self.view.mirror.options;
        let (mut pairs, findings) =
            bounds::compare(self.sites(), &subjects, options, self.client.now(), self.wait).await;
        result.extend(findings);
        if self.request.is_quick {
            result.extend(gaps::select_parts(&self.copy, &self.scanning, &tiered, &mut pairs).await);
        }
        let (compared, bytes) =
            records::compare(self.sites(), &pairs, self.request.bytes_per_second, progress).await;
        result.source_bytes = bytes;
        for (pair, compared) in pairs.iter().zip(&compared) {
            result.extend(record_findings(pair, compared, ["at the source", "here"]));
        }
    }

    async fn compare_groups(
        &self,
        topics: &[&TopicPair],
        selected: &NameMatcher,
        result: &mut Verification,
    ) -> BTreeSet<String> {
        // The records may have taken hours, in which groups have moved.
        let newer = super::describe_one(self.client, &self.request.mirror, Some(&[])).await.ok();
        let groups = newer.as_ref().unwrap_or(&self.view).sync.iter().flat_map(|it| &it.groups);
        let check = GroupCheck {
            client: self.client,
            view: &self.view,
            source: &self.source,
            copy: &self.copy,
            selected,
            topics: topics.iter().map(|it| (it.name.as_str(), it.partition_count)).collect_btree(),
            moved: groups
                .filter(|it| it.location == GroupLocation::Local)
                .map(|it| it.group.as_str())
                .collect_btree(),
        };
        let (findings, readers) = check.run(self.wait).await;
        result.extend(findings);
        result.group_count = readers.len();
        readers
    }

    async fn compare_access(&self, resources: &Resources<'_>) -> Vec<Finding> {
        let mut retry =
            self.copy.retry_for(if self.view.mirror.options.copy_acls { self.wait } else { Duration::ZERO });
        loop {
            let findings = match join(AclIndex::read(&self.source), AclIndex::read(&self.copy)).await {
                (Ok(theirs), Ok(ours)) => access::differences(&theirs, &ours, resources, false),
                (Err(error), _) => {
                    return vec![
                        Finding::failed(None, "the source's ACLs", &error).about_acls(AclIssue::Unchecked),
                    ];
                }
                (_, Err(error)) => {
                    return vec![
                        Finding::failed_here(None, "this cluster's ACLs", &error)
                            .about_acls(AclIssue::UnreadHere),
                    ];
                }
            };
            if findings.is_empty() || !retry.pause().await {
                return findings;
            }
        }
    }
}

/// `places` says where the source and the copy are.
pub(super) fn record_findings(pair: &LogPair, compared: &Compared, places: [&str; 2]) -> Vec<Finding> {
    let (mut findings, [source, copy]) = (Vec::new(), places);
    let (subject, lack) = match pair.is_compacted {
        true => ("have the latest values of keys", "missing or deleted"),
        false => ("have records", "missing"),
    };
    for (&kind, ranges) in &compared.differences {
        let text = match kind {
            FindingKind::RecordsMissing => format!("{subject} {source} that are {lack} {copy}"),
            FindingKind::RecordsExtra if !pair.is_compacted => {
                format!(
                    "{subject} {copy} that are {lack} {source}, after a loss or an earlier cleanup.policy=compact"
                )
            }
            FindingKind::RecordsExtra => format!("{subject} {copy} that are {lack} {source}"),
            FindingKind::TransactionOutcome => {
                "are committed in one cluster, and aborted in the other".to_owned()
            }
            _ => "have different records in the two clusters".to_owned(),
        };
        findings.extend(ranges.iter().map(|it| Finding::in_range(kind, &pair.partition, it, &text)));
    }
    findings.extend(compared.failure.as_ref().map(|(offsets, error)| {
        Finding::in_range(
            FindingKind::Unreadable,
            &pair.partition,
            offsets,
            &format!("cannot be compared: {error}"),
        )
    }));
    findings
}
