//! A client that needs only its coordinators: it commits a group's offset and bumps a transactional id's epoch, in turns.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};

use super::commit::group_id;
use super::ledger::connect;
use super::{BACKOFF, kafka_topic};
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_fetch_request::OffsetFetchRequestTopic;
use crate::schema::api::{InitProducerIdRequest, OffsetCommitRequest, OffsetFetchRequest};
use crate::sim::net::SimNet;
use crate::sim::route::{Place, Routed};
use crate::types::{Offset, Rng};

const PAUSE: Duration = Duration::from_millis(300);

pub(in crate::sim) struct Coordinated {
    group: u32,
    /// The last acknowledged offset and producer epoch.
    acknowledged: Cell<(Offset, i16)>,
    /// When the last turn that succeeded began.
    pub(in crate::sim) served_at: Cell<Option<Instant>>,
}

fn check(error_code: i16) -> io::Result<()> {
    if error_code == 0 { Ok(()) } else { Err(io::ErrorKind::Other.into()) }
}

impl Coordinated {
    pub(in crate::sim) fn new(group: u32) -> Coordinated {
        Coordinated { group, acknowledged: Cell::new((-1, -1)), served_at: Cell::new(None) }
    }

    /// Returns only if a coordinator has lost what it had acknowledged.
    pub(in crate::sim) async fn run(
        &self,
        net: &SimNet,
        places: &[Place],
        mut rng: Rng,
    ) -> Result<(), String> {
        // A real client tries each broker in turn too. Those of an isolated site name a coordinator that is outdated.
        let first = rng.below(places.len() as u64) as usize;
        for place in places.chunks(1).cycle().skip(first) {
            if let Ok(mut client) = connect(net, place, 0, &mut rng).await {
                while let Ok(verdict) = self.take_turn(&mut client).await {
                    verdict?;
                    sleep(PAUSE).await;
                }
            }
            sleep(BACKOFF).await;
        }
        Err("no broker is running".to_owned())
    }

    async fn take_turn(&self, client: &mut Routed) -> io::Result<Result<(), String>> {
        let (began, (offset, epoch)) = (Instant::now(), self.acknowledged.get());
        let coordinator = client.coordinator(group_id(self.group).0).await?;
        let topics = Some(vec![OffsetFetchRequestTopic { name: kafka_topic(0), partition_indexes: vec![0] }]);
        let request =
            OffsetFetchRequest { group_id: group_id(self.group), topics, ..OffsetFetchRequest::default() };
        let fetched = coordinator.call(7, &request).await?;
        check(fetched.error_code)?;
        let fetched =
            fetched.topics.first().and_then(|it| it.partitions.first()).ok_or(io::ErrorKind::InvalidData)?;
        check(fetched.error_code)?;
        let (found, group) = (fetched.committed_offset, self.group);
        if found < offset {
            return Ok(Err(format!("group {group} has committed offset {offset}, and has {found}")));
        }
        let partitions =
            vec![OffsetCommitRequestPartition { committed_offset: found + 1, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: group_id(group),
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic { name: kafka_topic(0), partitions, ..Default::default() }],
            ..OffsetCommitRequest::default()
        };
        let committed = coordinator.call(9, &request).await?;
        check(committed.topics.first().and_then(|it| it.partitions.first()).map_or(-1, |it| it.error_code))?;
        self.acknowledged.set((found + 1, epoch));

        let id = StrBytes::from_string(format!("transactional-{group}"));
        let request = InitProducerIdRequest::default().with_transactional_id(Some(id.clone().into()));
        let producer =
            client.txn_coordinator(id).await?.call(2, &request.with_transaction_timeout_ms(10_000)).await?;
        check(producer.error_code)?;
        if producer.producer_epoch <= epoch {
            return Ok(Err(format!(
                "transactional id {group} got epoch {} after {epoch}",
                producer.producer_epoch
            )));
        }
        self.acknowledged.set((found + 1, producer.producer_epoch));
        self.served_at.set(Some(began));
        Ok(Ok(()))
    }
}
