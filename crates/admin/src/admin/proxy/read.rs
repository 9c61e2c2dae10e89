//! Fetch and ListOffsets.

use super::{ProxyClient, TopicRoute};
use crate::admin::fetching::{EARLIEST, LATEST, try_list_offsets};
use crate::admin::leaders::partition_error;
use crate::admin::requests::{self, FetchLimits, Fetched, RequestedPartition};
use crate::admin::{AdminError, Target};
use crate::schema::api::fetch_response::PartitionData;
use crate::types::{ErrorCode, NodeId, Offset, PartitionIndex};

pub type Position = (PartitionIndex, Offset);
pub type ReadLimits = FetchLimits;

impl ProxyClient {
    /// Fetches from one leader, which fills the response in the order of `positions`. A throttled response has no partition.
    pub async fn fetch(
        &self,
        route: &TopicRoute,
        leader: NodeId,
        positions: &[Position],
        limits: ReadLimits,
    ) -> Result<Vec<(PartitionIndex, Result<PartitionData, AdminError>)>, AdminError> {
        let request = requests::fetch(
            positions
                .iter()
                .map(|&(index, offset)| (RequestedPartition::new(&route.name, index), offset, limits.bytes)),
            limits,
        );
        let indexes: Vec<PartitionIndex> = positions.iter().map(|it| it.0).collect();
        let call = self.admin.call(Target::Broker(leader), 10..=12, &request);
        let response = self.at_leader(route, leader, indexes.into_iter(), call).await?;
        self.note_throttle(response.throttle_time_ms);
        let results =
            Fetched::new(response)?.partitions.into_iter().map(|(partition, data)| match data.error_code {
                0 => (partition.partition, Ok(data)),
                code => (
                    partition.partition,
                    Err(partition_error(&partition, ErrorCode::from_answer(code), None)),
                ),
            });
        Ok(results.collect())
    }

    /// The log start offsets of `partitions`, in ascending order of the partitions.
    pub async fn start_offsets(
        &self,
        route: &TopicRoute,
        partitions: &[PartitionIndex],
    ) -> Result<Vec<Position>, AdminError> {
        self.offsets(route, partitions, EARLIEST, false).await
    }

    /// The high watermarks, or with `read_committed` the last stable offsets.
    pub async fn end_offsets(
        &self,
        route: &TopicRoute,
        partitions: &[PartitionIndex],
        read_committed: bool,
    ) -> Result<Vec<Position>, AdminError> {
        self.offsets(route, partitions, LATEST, read_committed).await
    }

    async fn offsets(
        &self,
        route: &TopicRoute,
        indexes: &[PartitionIndex],
        timestamp: i64,
        read_committed: bool,
    ) -> Result<Vec<Position>, AdminError> {
        let partitions: Vec<_> = indexes.iter().map(|index| route.partition(*index)).collect();
        let mut retry =
            self.admin.retry(std::time::Duration::from_millis(self.admin.timeout_ms().unsigned_abs().into()));
        loop {
            match Box::pin(try_list_offsets(&self.admin, &partitions, timestamp, read_committed)).await {
                Ok(offsets) => {
                    return Ok(offsets.into_iter().map(|(it, offset)| (it.partition, offset)).collect());
                }
                Err(error) => error.await_retry(&mut retry).await?,
            }
        }
    }
}
