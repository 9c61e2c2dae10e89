//! Disks on which every call takes seconds.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::scenario::{BROKERS, Scenario, ms, produce, with_controllers};
use crate::types::NodeId;

/// Each blocking call takes a random time up to this.
const SLOW_MS_MAX: u64 = 6000;

fn isr(cluster: &Scenario, topic: &str) -> Vec<NodeId> {
    let mut isr = cluster.image(4).topics().partition(topic, 0).unwrap().isr.to_vec();
    isr.sort_unstable();
    isr
}

/// Writes to `t` with acks=all for `period`, and returns the longest time without an acknowledgement.
async fn write_for(cluster: &Scenario, period: Duration) -> Duration {
    let (began, mut last, mut gap) = (Instant::now(), Instant::now(), Duration::ZERO);
    while began.elapsed() < period {
        let leader = cluster.state(4, "t").0;
        let write = async { produce(&mut cluster.client(leader).await, "t", -1).await };
        let is_written = leader >= 0 && matches!(timeout(ms(20_000), write).await, Ok(Ok(_)));
        gap = gap.max(last.elapsed());
        if is_written {
            last = Instant::now();
        }
        sleep(ms(200)).await;
    }
    gap
}

#[test]
fn a_slow_replica_stays_out_of_the_isr_until_it_has_kept_up_for_a_while() {
    for slow in [1, 3] {
        with_controllers(&[4], async |cluster| {
            let others: Vec<NodeId> = BROKERS.into_iter().filter(|id| *id != slow).collect();
            cluster.create_topic("idle", &[slow, others[0], others[1]]).await;
            cluster.create_topic("pair", &[others[0], slow]).await;
            sleep(ms(1000)).await;
            cluster.tasks(slow).set_blocking_delay(SLOW_MS_MAX);
            write_for(cluster, ms(60_000)).await;
            let before = cluster.state(4, "t");
            let gap = write_for(cluster, ms(60_000)).await;
            assert!(gap < ms(500), "broker {slow} delays writes by {gap:?}");
            // An idle disk is tested, and does not count as recovered.
            sleep(ms(90_000)).await;
            assert_eq!(cluster.state(4, "t"), before, "broker {slow}");
            assert_eq!([isr(cluster, "t"), isr(cluster, "idle")], [others.clone(), others.clone()]);
            assert_eq!(isr(cluster, "pair").len(), 2, "min.insync.replicas needs it");

            cluster.tasks(slow).set_blocking_delay(1);
            sleep(ms(15_000)).await;
            assert_eq!(isr(cluster, "t"), others);
            sleep(ms(35_000)).await;
            assert_eq!([isr(cluster, "t"), isr(cluster, "idle")], [BROKERS; 2]);
        });
    }
}

#[test]
fn nothing_flaps_if_all_disks_are_slow() {
    with_controllers(&[4], async |cluster| {
        BROKERS.iter().for_each(|id| cluster.tasks(*id).set_blocking_delay(SLOW_MS_MAX));
        // The first slow calls count as hangs.
        write_for(cluster, ms(90_000)).await;
        let before = cluster.state(4, "t");
        write_for(cluster, ms(180_000)).await;
        assert_eq!((cluster.state(4, "t"), isr(cluster, "t")), (before, BROKERS.to_vec()));
    });
}
