//! Copies a partition from site 1 to both other sites, with an unthrottled reassignment.

use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ottla::schema::api::AlterPartitionReassignmentsRequest;
use ottla::schema::api::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use ottla::schema::text;

use super::nodes::address;
use super::router::SITES;
use super::topics::first_partition;
use crate::bench::client::{Client, Topic};
use crate::bench::cluster::require;

const ALTER_PARTITION_REASSIGNMENTS_VERSION: i16 = 0;
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Adds a replica in each site to the topic's first partition, and waits until all are in the ISR.
pub(super) fn copy_to_all_sites(topic: &Topic) -> io::Result<()> {
    let partition = ReassignablePartition::default().with_replicas(Some(SITES.map(Into::into).to_vec()));
    let reassigned =
        ReassignableTopic::default().with_name(text(&topic.name).into()).with_partitions(vec![partition]);
    let request =
        AlterPartitionReassignmentsRequest::default().with_timeout_ms(30_000).with_topics(vec![reassigned]);
    let mut client = Client::connect(address(1))?;
    let response = client.call(ALTER_PARTITION_REASSIGNMENTS_VERSION, &request)?;
    let codes: Vec<i16> =
        response.responses.iter().flat_map(|it| &it.partitions).map(|it| it.error_code).collect();
    require(
        response.error_code == 0 && codes == [0],
        &format!("AlterPartitionReassignments failed: {response:?}"),
    )?;
    let began = Instant::now();
    while first_partition(&mut client, topic)?.isr.len() < SITES.len() {
        require(
            began.elapsed() < TIMEOUT,
            &format!("the reassignment of {}-0 timed out after {TIMEOUT:?}", topic.name),
        )?;
        sleep(POLL_INTERVAL);
    }
    Ok(())
}
