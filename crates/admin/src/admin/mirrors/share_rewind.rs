//! Rewinds the share groups of the partitions that a failback truncates. They would skip the records that replace the diverged ones.
//!
//! No broker holds a share group, and only one without members can be reset. The failback stops for any other.

use std::collections::BTreeMap;

use super::failback::Truncation;
use super::promotion_check::Verdict;
use super::verify::report::is_denial;
use super::{Finding, FindingKind, SwitchRequest};
use crate::admin::groups::{self, Group, GroupType};
use crate::admin::items::{ItemResult, Partition};
use crate::admin::requests::ShareOffsets;
use crate::admin::topics::{self, LATEST};
use crate::admin::{AdminClient, AdminError, CoordinatorKind, Target, group_offsets};
use crate::types::Offset;

/// The planned truncation of each topic.
type Truncations = BTreeMap<String, ItemResult<Option<Truncation>>>;

type Offsets = BTreeMap<Partition, Offset>;

/// Lowers start offsets to the truncation points, and clears the delivery state. With `is_preview` it changes nothing.
pub(super) async fn run(
    client: &AdminClient,
    request: &SwitchRequest,
    truncations: &Truncations,
    is_preview: bool,
) -> Verdict {
    let mut rewind = ShareRewind { client, is_preview, findings: Vec::new(), warnings: Vec::new() };
    if let Err(error) = Box::pin(rewind.all_groups(truncations)).await {
        rewind.fail(None, FindingKind::Unreadable, &error);
    }
    let mut verdict = Verdict::new(rewind.findings, request.accepts_differences);
    verdict.warnings.append(&mut rewind.warnings);
    verdict
}

struct ShareRewind<'a> {
    client: &'a AdminClient,
    is_preview: bool,
    findings: Vec<Finding>,
    warnings: Vec<String>,
}

impl ShareRewind<'_> {
    async fn all_groups(&mut self, truncations: &Truncations) -> Result<(), AdminError> {
        let points = self.shortened(truncations).await?;
        if points.is_empty() {
            return Ok(());
        }
        let listed = groups::list(self.client).await?;
        for it in listed.into_iter().filter(|it| it.group_type == GroupType::Share.name()) {
            let group = Group { id: it.id, group_type: GroupType::Share, ..Group::default() };
            if let Err(error) = Box::pin(self.one_group(&group, it.state == "Empty", &points)).await {
                self.fail(Some(&group.id), FindingKind::Unreadable, &error);
            }
        }
        Ok(())
    }

    /// The truncation offset of each partition that loses records.
    async fn shortened(&self, truncations: &Truncations) -> Result<Offsets, AdminError> {
        let mut points = Offsets::new();
        for (topic, truncation) in truncations {
            let Ok(Some(Truncation { offsets, .. })) = truncation else { continue };
            points.extend((0..).zip(offsets).map(|(index, offset)| ((topic.clone(), index), *offset)));
        }
        if points.is_empty() {
            return Ok(points);
        }
        let ends = topics::offsets_at(self.client, &Vec::from_iter(points.keys().cloned()), LATEST).await?;
        points.retain(|it, point| !matches!(ends.get(it), Some(Ok(end)) if *end <= *point));
        Ok(points)
    }

    async fn one_group(&mut self, group: &Group, is_empty: bool, points: &Offsets) -> Result<(), AdminError> {
        let (id, mut starts) = (&group.id, Offsets::new());
        let positions = match group_offsets::committed(self.client, group).await {
            Err(error) if is_denial(&error) => {
                self.fail(Some(id), FindingKind::NotAuthorized, &error);
                return Ok(());
            }
            positions => positions?,
        };
        let unreported = self.initial_offsets(id).await.unwrap_or_default();
        for (partition, position) in positions {
            let Some(&point) = points.get(&partition) else { continue };
            if let Some(error) = position.error {
                return Err(error.into());
            }
            let (topic, index) = &partition;
            if !is_empty {
                let message = format!(
                    "{topic}-{index}: share group {id} has members, so it cannot be rewound to offset {point}. Stop its consumers"
                );
                let finding = Finding::new(FindingKind::GroupOffset, Some(topic), message);
                self.findings.push(Finding { group: Some(id.clone()), partition: Some(*index), ..finding });
            } else if let Some(start) =
                position.offset.or_else(|| unreported.topics.get(topic)?.starts.get(index).copied())
            {
                // A lower start is set again, because records above the truncation point may be acknowledged.
                starts.insert(partition, start.min(point));
            } else {
                // Release 0.5.0 reports no start offset before the first acknowledgement.
                self.warnings.push(format!(
                    "Share group {id} reports no start offset for {topic}-{index}, and is not rewound. If it started above offset \
                     {point}, run `ottla groups reset-offsets {id} --topic {topic}:{index} --to-offset {point}`"
                ));
            }
        }
        if !self.is_preview && !starts.is_empty() {
            for result in group_offsets::commit(self.client, group, &starts).await?.into_values() {
                result?;
            }
        }
        Ok(())
    }

    /// Unlike the committed offsets, these include the partitions that have no acknowledgement yet.
    async fn initial_offsets(&self, id: &str) -> Result<ShareOffsets, AdminError> {
        let coordinator = Target::Broker(self.client.coordinator(CoordinatorKind::Group, id).await?);
        let request = ShareOffsets::request(&[id.to_owned()]);
        ShareOffsets::of(&self.client.call(coordinator, ShareOffsets::VERSIONS, &request).await?, id)
    }

    fn fail(&mut self, group: Option<&str>, kind: FindingKind, error: &AdminError) {
        let what = group.map_or_else(|| "the share groups".to_owned(), |id| format!("share group {id}"));
        let message = format!("Cannot rewind {what}, which needs `ottla groups reset-offsets`: {error}");
        self.findings.push(Finding { group: group.map(str::to_owned), ..Finding::new(kind, None, message) });
    }
}
