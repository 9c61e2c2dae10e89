//! The start offsets and the settings of share groups, as backups and mirrors copy them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::admin::configs::ConfigEntry;
use crate::admin::{AdminError, KafkaError};
use crate::config::Props;
use crate::schema::api::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use crate::schema::api::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use crate::schema::api::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
use crate::schema::mirror::{ShareOrigins, from_json, is_share_setting};
use crate::schema::text;
use crate::types::{CollectBTree, ErrorCode, Offset, PartitionIndex, TopicId};

const SETTINGS_MAX: usize = 64;
const SETTING_BYTES_MAX: usize = 1000;

/// The position of one share group.
#[derive(Default)]
pub struct ShareOffsets {
    /// The topics that the group has subscribed to, and that the user may describe.
    pub topics: BTreeMap<String, ShareTopic>,
    pub origins: ShareOrigins,
}

pub struct ShareTopic {
    pub id: TopicId,
    /// Every record below its partition's start offset is settled. A missing partition may have unsettled records anywhere: Kafka and
    /// older releases report no start offset before the first acknowledgement.
    pub starts: BTreeMap<PartitionIndex, Offset>,
    /// If this is set, `starts` is incomplete.
    pub error: Option<ErrorCode>,
}

impl ShareOffsets {
    /// Version 1 only adds the lag, for which the coordinator would wait for every partition leader.
    pub const VERSIONS: RangeInclusive<i16> = 0..=0;

    /// Asks the coordinator of `groups` for all their partitions.
    pub fn request(groups: &[String]) -> DescribeShareGroupOffsetsRequest {
        let groups = groups
            .iter()
            .map(|name| DescribeShareGroupOffsetsRequestGroup { group_id: text(name).into(), topics: None });
        DescribeShareGroupOffsetsRequest { groups: groups.collect() }
    }

    /// A group that does not exist, or has another type, has no topics.
    pub fn of(response: &DescribeShareGroupOffsetsResponse, group: &str) -> Result<ShareOffsets, AdminError> {
        let found = response.groups.iter().find(|it| it.group_id.as_str() == group);
        let found = found.ok_or_else(|| AdminError::Other("the response omits the group".to_owned()))?;
        if found.error_code == ErrorCode::GroupIdNotFound.code() {
            return Ok(ShareOffsets::default());
        }
        KafkaError::check(found.error_code, None)?;
        ShareOffsets::parse(found).map_err(AdminError::Other)
    }

    fn parse(found: &DescribeShareGroupOffsetsResponseGroup) -> Result<ShareOffsets, String> {
        let json = found.error_message.as_deref().filter(|it| it.starts_with('{'));
        let mut origins: ShareOrigins =
            json.map(|it| from_json(it.as_bytes())).transpose()?.unwrap_or_default();
        let mut topics = BTreeMap::new();
        for topic in &found.topics {
            let mut starts = origins.initial_offsets.remove(topic.topic_name.as_str()).unwrap_or_default();
            let reported = topic.partitions.iter().filter(|it| it.error_code == 0 && it.start_offset >= 0);
            starts.extend(reported.map(|it| (it.partition_index, it.start_offset)));
            starts.retain(|_, offset| *offset >= 0);
            let failed = topic.partitions.iter().find(|it| it.error_code != 0);
            let error = failed.map(|it| ErrorCode::from_answer(it.error_code));
            topics.insert(
                topic.topic_name.to_string(),
                ShareTopic { id: TopicId(topic.topic_id), starts, error },
            );
        }
        Ok(ShareOffsets { topics, origins })
    }
}

/// The share settings that are set on the group itself.
pub fn share_settings(entries: &[ConfigEntry]) -> Props {
    let own = entries.iter().filter(|it| it.is_override && is_share_setting(&it.key));
    let own = own.filter_map(|it| Some((it.key.clone(), it.value.clone()?)));
    own.filter(|(key, value)| key.len() + value.len() <= SETTING_BYTES_MAX).take(SETTINGS_MAX).collect_btree()
}
