//! The topics that letters come from: their records, and the groups that read them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::time::timeout;

use super::letter::{HEADERS_MAX, Letter, is_share_header, owned};
use super::needing;
use super::reader::{self, Lookup};
use crate::admin::groups::{self, Group, GroupType};
use crate::admin::leaders::missing_topic;
use crate::admin::record::{NewRecord, StoredRecord};
use crate::admin::requests::ListedTopic;
use crate::admin::{AdminClient, AdminError, group_offsets};
use crate::config::internal_topics::SCHEMAS_TOPIC;

/// The search for a topic's groups only serves a warning.
const GROUP_SEARCH_TIME: Duration = Duration::from_secs(10);
const GROUP_SEARCH_CONCURRENCY: usize = 16;

/// A letter with the record that it stands for.
pub(super) struct Parcel {
    pub(super) letter: Letter,
    pub(super) record: Option<NewRecord>,
    /// True if the origin is known to have the record.
    pub(super) is_in_log: bool,
    /// True if the origin is known to have no record at that offset.
    pub(super) is_missing: bool,
    /// How often the record has been replayed before.
    pub(super) replays: u32,
}

impl Parcel {
    pub(super) fn new(letter: Letter, record: Option<NewRecord>, replays: u32) -> Parcel {
        Parcel { letter, record, is_in_log: false, is_missing: false, replays }
    }

    /// Kafka copies no headers into the letter of a share group, and a redelivery must not reach another record at the same offset.
    fn needs_origin(&self) -> bool {
        self.record.is_none() || self.letter.redelivery_id.is_some()
    }

    pub(super) fn size(&self) -> usize {
        let texts = [&self.letter.group, &self.letter.exception, &self.letter.reason];
        texts.into_iter().flatten().map(String::len).sum::<usize>()
            + self.record.as_ref().map_or(0, NewRecord::size)
    }
}

/// Anyone who may write a letter chooses its origin, so the topics of the cluster's own state are rejected.
pub(super) async fn describe(
    client: &AdminClient,
    name: &str,
    own_topics: [&str; 2],
) -> Result<ListedTopic, AdminError> {
    let topic = reader::find_topic(client, name).await.map_err(needing("Describe", name))?;
    let topic = topic.ok_or_else(|| missing_topic(name))?;
    if topic.is_internal || name.starts_with("__") || name == SCHEMAS_TOPIC || own_topics.contains(&name) {
        let why =
            format!("Topic {name} is internal, or belongs to this replay, so no letter is replayed to it");
        return Err(AdminError::Other(why));
    }
    Ok(topic)
}

/// Reads the records of `parcels` from their origin where that is necessary. The parcels share a partition, and ascend by offset. Returns
/// how many of them it has completed within `bytes_max`, which is at least one.
pub(super) async fn read_records(
    client: &AdminClient,
    parcels: &mut [Parcel],
    bytes_max: usize,
) -> Result<usize, AdminError> {
    let offsets =
        Vec::from_iter(parcels.iter().filter(|it| it.needs_origin()).map(|it| it.letter.origin_offset));
    if offsets.is_empty() {
        return Ok(parcels.len());
    }
    let convert = |record: &StoredRecord<'_>| {
        let copy = (record.headers.len() <= HEADERS_MAX)
            .then(|| NewRecord { timestamp: Some(record.timestamp), ..owned(record, record.headers) });
        let size = copy.as_ref().map_or(0, NewRecord::size);
        (copy, size)
    };
    let Lookup { found, end } =
        reader::look_up(client, &parcels[0].letter.origin, &offsets, bytes_max, &convert).await?;
    let count = parcels.partition_point(|it| it.letter.origin_offset < end);
    for parcel in parcels[..count].iter_mut().filter(|it| it.needs_origin()) {
        let Some(original) = found.get(&parcel.letter.origin_offset) else {
            parcel.is_missing = true;
            continue;
        };
        if parcel.record.as_ref().is_none_or(|copy| original.as_ref().is_some_and(|it| is_copy_of(copy, it)))
        {
            (parcel.record, parcel.is_in_log) = (original.clone(), true);
        }
    }
    Ok(count)
}

/// A copy that differs shows that the topic was restored or recreated. Kafka's copies have no headers.
fn is_copy_of(copy: &NewRecord, original: &NewRecord) -> bool {
    let [copied, own] =
        [copy, original].map(|it| Vec::from_iter(it.headers.iter().filter(|it| !is_share_header(&it.0))));
    (&copy.key, &copy.value) == (&original.key, &original.value) && (copied.is_empty() || copied == own)
}

/// The groups that have offsets in each topic, among those that the user may describe.
#[derive(Default)]
pub(super) struct Readers {
    by_topic: BTreeMap<String, BTreeSet<String>>,
    pub(super) is_complete: bool,
}

impl Readers {
    pub(super) async fn find(client: &AdminClient) -> Readers {
        // A timeout closes the connections that are in use.
        let (client, mut readers) = (&client.sibling(), Readers::default());
        let search = async {
            let Ok(listed) = groups::list(client).await else { return false };
            let offsets = stream::iter(listed).map(async |it| {
                let group_type = if it.group_type == GroupType::Share.name() {
                    GroupType::Share
                } else {
                    GroupType::Classic
                };
                let group = Group { id: it.id, group_type, ..Group::default() };
                (group_offsets::committed(client, &group).await, group.id)
            });
            let (mut offsets, mut is_complete) = (offsets.buffer_unordered(GROUP_SEARCH_CONCURRENCY), true);
            while let Some((positions, group)) = offsets.next().await {
                is_complete &= positions.is_ok();
                for (topic, _) in positions.unwrap_or_default().into_keys() {
                    readers.by_topic.entry(topic).or_default().insert(group.clone());
                }
            }
            is_complete
        };
        let is_complete = timeout(GROUP_SEARCH_TIME, search).await.unwrap_or(false);
        Readers { is_complete, ..readers }
    }

    pub(super) fn of(&self, topic: &str) -> impl Iterator<Item = &String> {
        self.by_topic.get(topic).into_iter().flatten()
    }
}
