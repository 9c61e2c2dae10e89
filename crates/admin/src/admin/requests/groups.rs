//! ListGroups and OffsetFetch.

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;

use crate::admin::{AdminError, KafkaError};
use crate::schema::api::offset_fetch_request::OffsetFetchRequestGroup;
use crate::schema::api::{ListGroupsResponse, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use crate::schema::mirror::{OFFSET_ORIGINS_EPOCH, OFFSET_ORIGINS_TAG, OffsetOrigins, from_json};
use crate::schema::text;
use crate::types::{CollectBTree, ErrorCode, LeaderEpoch, Offset, PartitionIndex};

/// The first version of OffsetFetch for several groups (KIP-709).
const BATCHED_VERSION: i16 = 8;
const MEMBER_EPOCH_VERSION: i16 = 9;

pub struct ListedGroup {
    pub name: String,
    /// Such a group has no committed offsets.
    pub is_share: bool,
    /// False before version 4.
    pub has_members: bool,
}

/// The groups of one broker. It omits those of an offline or moving coordinator without an error, so this never proves absence.
pub fn listed_groups(response: ListGroupsResponse) -> Result<Vec<ListedGroup>, KafkaError> {
    KafkaError::check(response.error_code, None)?;
    let groups = response.groups.iter().map(|it| ListedGroup {
        name: it.group_id.to_string(),
        is_share: it.group_type.eq_ignore_ascii_case("share") || it.protocol_type.as_str() == "share",
        has_members: !matches!(it.group_state.as_str(), "" | "Empty" | "Dead"),
    });
    Ok(groups.collect())
}

pub struct CommittedOffset {
    pub topic: TopicName,
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub epoch: LeaderEpoch,
    pub metadata: Option<StrBytes>,
    /// If this is an error, the other fields are void.
    pub error: ErrorCode,
}

/// A partition without an offset is left out, and a group that does not exist has none.
pub type GroupOffsets = Result<Vec<CommittedOffset>, ErrorCode>;

/// Reads all committed offsets of some groups from their coordinator, in any version from 2 to 9.
pub struct OffsetFetch {
    /// One for all groups, or one for each before version 8.
    pub requests: Vec<OffsetFetchRequest>,
}

/// The two layouts of the response have different types with the same fields.
macro_rules! offsets_of {
    ($group:expr) => {{
        let offsets = $group.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| CommittedOffset {
                topic: topic.name.clone(),
                partition: it.partition_index,
                offset: it.committed_offset,
                epoch: it.committed_leader_epoch,
                metadata: it.metadata.clone(),
                error: ErrorCode::from_answer(it.error_code),
            })
        });
        match ErrorCode::from_answer($group.error_code) {
            ErrorCode::None | ErrorCode::GroupIdNotFound => {
                Ok(offsets.filter(|it| it.error.is_err() || (it.offset >= 0 && it.partition >= 0)).collect())
            }
            code => Err(code),
        }
    }};
}

impl OffsetFetch {
    /// With `require_stable`, which needs version 7, an offset in an open transaction gives UNSTABLE_OFFSET_COMMIT.
    pub fn new(version: i16, groups: &[impl AsRef<str>], require_stable: bool) -> OffsetFetch {
        let ids = groups.iter().map(|it| text(it.as_ref()).into());
        let requests = if version >= BATCHED_VERSION && !groups.is_empty() {
            let groups =
                ids.map(|group_id| OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() });
            vec![OffsetFetchRequest { groups: groups.collect(), require_stable, ..Default::default() }]
        } else {
            ids.map(|group_id| OffsetFetchRequest {
                group_id,
                topics: None,
                require_stable,
                ..Default::default()
            })
            .collect()
        };
        OffsetFetch { requests }
    }

    /// Also asks for [`OffsetFetch::origins`], which needs version 9.
    pub fn with_origins(mut self, version: i16) -> OffsetFetch {
        let groups = self
            .requests
            .iter_mut()
            .flat_map(|it| &mut it.groups)
            .filter(|_| version >= MEMBER_EPOCH_VERSION);
        groups.for_each(|it| it.member_epoch = OFFSET_ORIGINS_EPOCH);
        self
    }

    /// Where the offsets of each group come from. Kafka and older releases return this for no group.
    pub fn origins(responses: &[OffsetFetchResponse]) -> Result<BTreeMap<String, OffsetOrigins>, AdminError> {
        let mut origins = BTreeMap::new();
        for group in responses.iter().flat_map(|it| &it.groups) {
            if let Some(json) = group.unknown_tagged_fields.get(&OFFSET_ORIGINS_TAG) {
                origins.insert(group.group_id.to_string(), from_json(json).map_err(AdminError::Other)?);
            }
        }
        Ok(origins)
    }

    /// Takes the responses in the order of the requests. Returns a result for each group, which is retriable if they omit it.
    pub fn results(&self, responses: Vec<OffsetFetchResponse>) -> BTreeMap<String, GroupOffsets> {
        assert_eq!(responses.len(), self.requests.len());
        let mut results = BTreeMap::new();
        for (request, response) in self.requests.iter().zip(responses) {
            if request.groups.is_empty() {
                results.insert(request.group_id.to_string(), offsets_of!(response));
            }
            let returned: BTreeMap<_, _> =
                response.groups.iter().map(|it| (&it.group_id, it)).collect_btree();
            for OffsetFetchRequestGroup { group_id, .. } in &request.groups {
                let found = returned.get(group_id);
                results.insert(
                    group_id.to_string(),
                    found.map_or(Err(ErrorCode::NotCoordinator), |it| offsets_of!(it)),
                );
            }
        }
        results
    }
}
