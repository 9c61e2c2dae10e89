//! When a member that reports too few tasks is sent its assignment again.

use uuid::Uuid;

use super::Topology;
use super::command::StreamsHeartbeat;
use super::tasks::Assignment;
use crate::coordinator::group::control::test_shard::{TOPIC_ID, TestShard};
use crate::coordinator::group::{Command, Reply};
use crate::metadata::test_image::{image_of, topic_records};
use crate::schema::groups::{StreamsGroupTopologyTopicInfo, Subtopology};

/// A member in a process of its own.
struct Client {
    id: &'static str,
    epoch: i32,
}

impl Client {
    /// The member reports that it has no tasks, or else omits them.
    fn beat(&mut self, shard: &mut TestShard, reports_none: bool) -> Option<Assignment> {
        let changelog = StreamsGroupTopologyTopicInfo { name: "changelog".to_owned(), ..Default::default() };
        let subtopology = Subtopology {
            subtopology_id: "0".to_owned(),
            source_topics: vec!["t".to_owned()],
            state_changelog_topics: vec![changelog],
            ..Subtopology::default()
        };
        let beat = StreamsHeartbeat {
            group: "g".into(),
            member: self.id.into(),
            epoch: self.epoch,
            process_id: Some(self.id.into()),
            rebalance_timeout_ms: 10_000,
            topology: (self.epoch == 0).then(|| Topology { epoch: 0, subtopologies: vec![subtopology] }),
            owned: [(); 3].map(|()| reports_none.then(Vec::new)),
            ..StreamsHeartbeat::default()
        };
        let Some(Reply::StreamsHeartbeat(Ok(reply))) = shard.send(Command::StreamsHeartbeat(Box::new(beat)))
        else {
            panic!("the heartbeat failed")
        };
        self.epoch = reply.epoch;
        reply.assignment
    }
}

/// A stable group whose assignment interval has just begun, and whose number of standby replicas has just changed.
fn reconfigured_group(ids: &[&'static str]) -> (TestShard, Vec<Client>) {
    let mut shard = TestShard::new();
    shard.config.streams.initial_rebalance_delay_ms.value = 100;
    let records = topic_records("t", TOPIC_ID.0, 2).into_iter().chain(topic_records(
        "changelog",
        Uuid::from_u128(8),
        2,
    ));
    shard.image = image_of(&records.collect::<Vec<_>>());
    let mut clients: Vec<_> = ids.iter().map(|&id| Client { id, epoch: 0 }).collect();
    for client in &mut clients {
        client.beat(&mut shard, true);
    }
    shard.pass(100);
    for client in &mut clients {
        let assignment = client.beat(&mut shard, true).unwrap();
        assert_eq!((assignment.active.len(), assignment.standby.len()), (2 / ids.len(), 0));
        assert_eq!(client.beat(&mut shard, true), Some(assignment), "a stable group sends it again at once");
    }
    shard.config.streams.num_standby_replicas.value = 1;
    (shard, clients)
}

#[test]
fn the_first_assignment_after_a_change_of_standby_replicas_has_standby_tasks() {
    let (mut shard, mut clients) = reconfigured_group(&["a", "b"]);
    assert_eq!(clients[0].beat(&mut shard, true), None);
    shard.pass(shard.config.streams.assignment_interval_ms.value);
    for client in &mut clients {
        let assignment = client.beat(&mut shard, true).unwrap();
        assert_eq!((assignment.active.len(), assignment.standby.len()), (1, 1));
    }
}

#[test]
fn a_deferred_assignment_is_sent_even_if_the_new_target_is_the_same() {
    let (mut shard, mut clients) = reconfigured_group(&["a"]);
    assert_eq!(clients[0].beat(&mut shard, true), None);
    assert_eq!(clients[0].beat(&mut shard, false), None);
    shard.pass(shard.config.streams.assignment_interval_ms.value);
    assert_eq!(clients[0].beat(&mut shard, false).map(|it| it.active.len()), Some(2));
    assert_eq!(clients[0].beat(&mut shard, false), None);
}
