//! Fetches from the leaders of partitions, or from the followers that these name (KIP-392), for every kind of reader.

use std::collections::BTreeMap;
use std::{io, mem};

use kafka_protocol::protocol::StrBytes;

use super::{Context, kafka_topic};
use crate::schema::api::FetchRequest;
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use crate::schema::api::fetch_response::PartitionData;
use crate::sim::model::{Event, Slot};
use crate::sim::route::{Place, Routed};
use crate::types::{ErrorCode, LeaderEpoch, NodeId, Offset};

const FETCH_VERSION: i16 = 12;

/// What is read.
pub(super) struct Fetch<'a> {
    pub(super) cx: &'a Context,
    /// Partitions, and the next offset of each.
    pub(super) positions: &'a [(Slot, Offset)],
    /// Only what is committed (read_committed).
    pub(super) committed: bool,
    /// How long to wait if there is nothing.
    pub(super) wait_ms: i32,
    /// The reader's rack; empty to read from leaders.
    pub(super) rack: StrBytes,
}

/// What nodes remember of a reader's fetches (KIP-227): it names only partitions of which it wants something else than before, and is
/// told only news.
pub(super) type Sessions = BTreeMap<NodeId, Session>;

/// What one node remembers.
#[derive(Default)]
pub(super) struct Session {
    id: i32,
    /// That of the next request; 0 begins anew, -1 is for none.
    epoch: i32,
    /// The next offset of each partition, and the leader epoch that was named.
    wanted: BTreeMap<Slot, (Offset, LeaderEpoch)>,
}

/// What is said of a partition.
pub(super) struct Answer {
    pub(super) slot: Slot,
    /// Who says it, and for which leader epoch, -1 where there is one node alone; `None` for a follower.
    pub(super) leader: Option<(NodeId, LeaderEpoch)>,
    pub(super) data: PartitionData,
}

/// Whom to read the partitions from. Fails if nobody leads one of them.
pub(super) fn sources_of(client: &Routed, positions: &[(Slot, Offset)]) -> io::Result<Vec<(NodeId, Place)>> {
    let mut sources: Vec<(NodeId, Place)> = Vec::new();
    for (slot, _) in positions {
        let source = client.source_of(*slot).ok_or(io::ErrorKind::NotConnected)?;
        if !sources.iter().any(|(node, _)| *node == source) {
            sources.push((source, client.place(source)?));
        }
    }
    Ok(sources)
}

/// An error of a partition after which the reader looks for leaders anew.
pub(super) fn unreadable(cx: &Context, slot: Slot, error: Option<ErrorCode>) -> io::Error {
    let name = error.map_or("an unknown error", ErrorCode::name);
    let why = format!("{slot:?} could not be read: {name}");
    cx.model.see(Event::Note(why.clone()));
    io::Error::other(why)
}

impl Fetch<'_> {
    /// Reads once from every partition that is to be read from one node. With `sessions` only those are answered that have news.
    pub(super) async fn read_from(
        &self,
        client: &mut Routed,
        (node, place): (NodeId, Place),
        sessions: Option<&mut Sessions>,
    ) -> io::Result<Vec<Answer>> {
        let is_there = |slot: Slot| client.source_of(slot) == Some(node);
        // On one node nobody need be told which epoch is meant.
        let epoch = |slot: Slot| match client.leader_of(slot) {
            Some(leader) if self.cx.is_cluster() => leader.epoch,
            _ => -1,
        };
        let there = self.positions.iter().filter(|(slot, _)| is_there(*slot));
        let wanted: BTreeMap<Slot, (Offset, LeaderEpoch)> =
            there.map(|(slot, position)| (*slot, (*position, epoch(*slot)))).collect();
        let mut none = Session { epoch: -1, ..Session::default() };
        let session = sessions.map_or(&mut none, |sessions| sessions.entry(node).or_default());
        // Unless all goes well the next request begins anew.
        let session_epoch = mem::take(&mut session.epoch);
        let is_named = |slot: Slot| {
            let now = wanted.get(&slot);
            now.is_some() && (session_epoch <= 0 || session.wanted.get(&slot) != now)
        };
        let dropped = session.wanted.keys().filter(|slot| session_epoch > 0 && !wanted.contains_key(*slot));
        let forgotten = dropped.map(|(topic, partition)| {
            ForgottenTopic::default().with_topic(kafka_topic(*topic)).with_partitions(vec![*partition])
        });
        let numbers = self.cx.topics();
        let topics = numbers.iter().map(|topic| {
            let of_topic = self.positions.iter().filter(|(slot, _)| slot.0 == *topic && is_named(*slot));
            let partitions = of_topic.map(|(slot, position)| {
                FetchPartition::default()
                    .with_partition(slot.1)
                    .with_current_leader_epoch(wanted[slot].1)
                    .with_fetch_offset(*position)
                    .with_partition_max_bytes(4 << 10)
            });
            FetchTopic::default().with_topic(kafka_topic(*topic)).with_partitions(partitions.collect())
        });
        let topics = topics.filter(|topic| !topic.partitions.is_empty());
        let request = FetchRequest::default()
            .with_max_wait_ms(self.wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(64 << 10)
            .with_isolation_level(i8::from(self.committed))
            .with_session_id(session.id)
            .with_session_epoch(session_epoch)
            .with_forgotten_topics_data(forgotten.collect())
            .with_rack_id(self.rack.clone())
            .with_topics(topics.collect());
        let answer = client.at(place).await?.call(FETCH_VERSION, &request).await?;
        if answer.error_code != 0 {
            return Err(io::Error::other(format!("the fetch failed: {}", answer.error_code)));
        }
        let mut answers = Vec::new();
        for topic in answer.responses {
            let Some(number) = numbers.iter().find(|number| kafka_topic(**number) == topic.topic) else {
                continue;
            };
            for data in topic.partitions {
                let slot = (*number, data.partition_index);
                let epoch = wanted.get(&slot).map_or(-1, |(_, epoch)| *epoch);
                let leads = client.leader_of(slot).is_some_and(|leader| leader.node == node);
                if data.preferred_read_replica.0 >= 0 {
                    client.prefer(slot, data.preferred_read_replica.0);
                }
                answers.push(Answer { slot, leader: leads.then_some((node, epoch)), data });
            }
        }
        if session_epoch >= 0 {
            let id = answer.session_id;
            *session = Session { id, epoch: if id == 0 { 0 } else { session_epoch + 1 }, wanted };
        }
        Ok(answers)
    }
}
