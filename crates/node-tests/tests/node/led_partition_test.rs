use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;

use super::test_node::{connection_info, on_a_node, soon};
use crate::api::groups::SyncGroup;
use crate::api::{Api as _, RequestContext};
use crate::coordinator::led_partition::LedPartition;
use crate::coordinator::routing::{CONSUMER_OFFSETS, partition_of};
use crate::coordinator::runtime::{AppendError, PartitionLog as _};
use crate::replica::Verification;
use crate::schema::api::{FindCoordinatorRequest, SyncGroupRequest};
use crate::types::ErrorCode;

#[test]
fn a_batch_that_a_log_does_not_take_does_not_end_its_coordinator() {
    on_a_node(|machine, _client| async move {
        let broker = &machine.node().expect("the node runs").broker;
        let partition = broker.replicas.partition("t", 0).expect("the partition");
        let epoch = partition.leader_epoch().expect("it is led");
        let append = |epoch| {
            let (clock, tasks) = (Arc::clone(&broker.clock), broker.tasks.clone());
            let log = LedPartition::new(Arc::clone(&partition), epoch, clock, tasks);
            log.append(b"no batch".to_vec(), Verification::default())
        };
        assert!(matches!(append(epoch), Err(AppendError::Refused(_))));
        assert_eq!(append(epoch - 1), Err(AppendError::NotLeader), "another leadership");
    });
}

#[test]
fn who_has_joined_before_its_coordinator_loads_anew_joins_again() {
    on_a_node(|machine, mut client| async move {
        let broker = &machine.node().expect("the node runs").broker;
        let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
        client.call(2, &find).await.expect("an answer");
        soon("the topic is made", || broker.replicas.partition(CONSUMER_OFFSETS, 0).is_ok()).await;
        let index = partition_of(&broker.image(), CONSUMER_OFFSETS, "g").expect("the group has a place");
        let partition = broker.replicas.partition(CONSUMER_OFFSETS, index).expect("the partition");
        let epoch = partition.leader_epoch().expect("it is led");
        let cx = RequestContext {
            broker: Arc::clone(broker),
            connection: connection_info(),
            api_key: SyncGroup::KEY,
            version: 4,
            correlation_id: 0,
            client_id: StrBytes::default(),
            cost: 0,
            budget: None,
        };
        // The epoch also rises where a replica is taken away and the leader stays.
        let log = LedPartition::new(partition, epoch + 1, Arc::clone(&broker.clock), broker.tasks.clone());
        broker.groups.elected(index, log);
        let request = SyncGroupRequest::default()
            .with_group_id(StrBytes::from_static_str("g").into())
            .with_member_id(StrBytes::from_static_str("m"))
            .with_generation_id(1);
        let answer = SyncGroup::handle(&cx, request).await;
        assert_eq!(answer.error_code, ErrorCode::RebalanceInProgress.code());
    });
}
