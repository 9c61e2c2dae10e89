//! Requests that are blocked on a hung log directory leave the request memory to the other directories.

use super::*;

fn produce_large(rig: &Rig, (topic, index): PartitionName) -> Pending<ProduceRequest> {
    let mut batch = BatchBuilder::new(0);
    batch.append(Env::os().clock.now(), None, Some(&[7; 30_000]));
    let data = PartitionProduceData::default().with_index(index).with_records(Some(batch.finish().into()));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
    rig.send(
        1,
        7,
        &ProduceRequest::default().with_acks(-1).with_timeout_ms(120_000).with_topic_data(vec![topic]),
    )
}

#[test]
fn produces_to_a_hung_directory_do_not_use_up_the_request_memory() {
    // A pool holds one of these requests.
    let rig =
        Rig::start(1, 2, &[("queued.max.request.bytes", "160000"), ("socket.request.max.bytes", "160000")]);
    rig.create(1, "t", &vec![vec![1]; 12], EVENTUALLY_TICKS);
    rig.configure(1, "t", ("internal.segment.bytes", "1000000"), EVENTUALLY_TICKS);
    for index in 0..12 {
        within(EVENTUALLY_TICKS, "a large write", || {
            produced(&produce_large(&rig, ("t", index)).wait(EVENTUALLY_TICKS)).ok()
        });
    }
    let [healthy, hung] = [0, 1].map(|dir| rig.stored_in(1, dir, "t"));
    rig.hangs[&1].begin(Call::Any, &rig.log_dir(1, 1));
    let _blocked: Vec<_> = hung.iter().flat_map(|it| [*it; 3]).map(|it| produce_large(&rig, it)).collect();
    within(EVENTUALLY_TICKS, "a call that hangs", || (rig.hangs[&1].blocked() > 0).then_some(()));
    for partition in healthy {
        produced(&produce_large(&rig, partition).wait(UNAFFECTED_TICKS)).unwrap();
    }
}
