//! Broker 1 leads, and a consumer reads from broker 3.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::futures::OwnedNotified;
use tokio::time::{Instant, timeout};

use crate::config::topic::Durability;
use crate::replica::FetchWaiter;
use crate::replica::partition::{Rack, Read};
use crate::replica::test_cluster::{Cluster, consumer_read};
use crate::types::{ErrorCode, NodeId, Offset};

const RACK: Option<Rack<'static>> = Some(Rack { name: "c", listener: "PLAINTEXT" });
const SERVED: (ErrorCode, Option<NodeId>) = (ErrorCode::None, None);
const REDIRECTED: (ErrorCode, Option<NodeId>) = (ErrorCode::None, Some(1));
const REJECTED: (ErrorCode, Option<NodeId>) = (ErrorCode::NotLeaderOrFollower, None);

async fn with_one_record() -> Arc<Cluster> {
    let cluster = Cluster::with_partition(Durability::Replicated, 1);
    cluster.produce(1, "a").await.unwrap();
    cluster.until("the follower has the record", |it| it.partition(3).high_watermark() == 1).await;
    cluster
}

fn outcome(cluster: &Cluster, offset: Offset, rack: Option<Rack<'_>>) -> (ErrorCode, Option<NodeId>) {
    let found = cluster.partition(3).read(&Read { rack, ..consumer_read(offset, true) });
    (found.error, found.preferred_replica)
}

/// Leaves a fetch waiting at the end of the follower's log.
fn wait_at_end(cluster: &Cluster) -> Pin<Box<OwnedNotified>> {
    let waiter = FetchWaiter::new();
    let mut woken = Box::pin(waiter.woken());
    woken.as_mut().enable();
    waiter.arm(1);
    let found =
        cluster.partition(3).read(&Read { waiter: Some(&waiter), rack: RACK, ..consumer_read(1, true) });
    assert_eq!((found.error, found.preferred_replica), SERVED);
    woken
}

#[tokio::test(start_paused = true)]
async fn a_follower_sends_consumers_back_while_it_is_outside_the_isr() {
    let cluster = with_one_record().await;
    let woken = wait_at_end(&cluster);
    cluster.state.lock().cut_off.push(3);
    cluster.produce(1, "b").await.unwrap();
    cluster.until_in_sync(&[1, 2]).await;
    timeout(Duration::from_secs(1), woken).await.expect("the waiting fetch reads again");
    assert_eq!([0, 1, 2].map(|offset| outcome(&cluster, offset, RACK)), [REDIRECTED; 3]);
    assert_eq!([0, 1, 2].map(|offset| outcome(&cluster, offset, None)), [SERVED, REJECTED, REJECTED]);

    cluster.state.lock().cut_off.clear();
    cluster.until("the follower serves again", |it| outcome(it, 2, RACK) == SERVED).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_without_a_controller_sends_consumers_back_although_its_metadata_has_it_in_the_isr() {
    // With a leader that responds, that leader may have been replaced.
    for reaches_leader in [false, true] {
        let cluster = with_one_record().await;
        cluster.state.lock().uninformed.push(3);
        cluster.state.lock().cut_off.extend((!reaches_leader).then_some(3));
        cluster.manager(3).lease().extend(Instant::now());
        #[expect(clippy::disallowed_methods, reason = "the test aborts this task itself")]
        let checks = tokio::spawn(cluster.manager(3).fail_produces_when_cut_off());
        let mut woken = wait_at_end(&cluster);
        let failover = timeout(Duration::from_secs(2), woken.as_mut()).await;
        assert!(failover.is_err(), "a controller failover moves no consumer");
        timeout(Duration::from_secs(3), woken).await.expect("the waiting fetch reads again");
        assert_eq!([0, 1].map(|offset| outcome(&cluster, offset, RACK)), [SERVED, REDIRECTED]);
        assert_eq!(outcome(&cluster, 1, None), REJECTED);

        cluster.manager(3).lease().extend(Instant::now() + Duration::from_secs(60));
        assert_eq!(outcome(&cluster, 1, RACK), SERVED, "the metadata is current again");
        checks.abort();
        cluster.state.lock().cut_off.clear();
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_leader_counts_as_soon_as_the_lease_has_expired() {
    let cluster = with_one_record().await;
    cluster.state.lock().uninformed.push(3);
    cluster.state.lock().cut_off.push(3);
    let stays = timeout(Duration::from_secs(10), wait_at_end(&cluster)).await;
    assert!(stays.is_err() && outcome(&cluster, 1, RACK) == SERVED, "with a lease, the metadata decides");
    cluster.manager(3).lease().extend(Instant::now());
    assert_eq!(outcome(&cluster, 1, RACK), REDIRECTED);
    cluster.state.lock().cut_off.clear();
    cluster.stop().await;
}
