//! Nodes of a cluster that stop in order: for the others nothing happens.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep};

use super::test_node::{name, on_a_node, produce, records};
use crate::controller::command::{BrokerHeartbeat, Command, LogDirsState};
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::schema::api::{ApiVersionsRequest, CreateTopicsRequest, MetadataRequest};
use crate::sim::client::Client;
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::net::{SimNet, WINDOW_BYTES};
use crate::sim::node::{Machine, PORT, host_name};
use crate::telemetry::lines::Lines;
use crate::types::{LeaderEpoch, NodeId, Rng};

struct Cluster {
    clients: SimNet,
    machines: Vec<Machine>,
}

impl Cluster {
    /// Three brokers, of which the first `controllers` are controllers as well, with a topic `t` of one partition on all of them.
    async fn start(controllers: NodeId) -> Cluster {
        let mut options = ClusterOptions::from_seed(1);
        (options.nodes, options.controllers) = (3, controllers);
        (options.lease_ms, options.lag_ms_max) = (1500, 5000);
        let net = SimNet::new(Rng::new(3), 5);
        let machine = |id: NodeId| {
            let rng = Rng::new(id.unsigned_abs().into());
            Machine::in_cluster(&options, id, "4L6g3nShT-eMCtK--X86sw", &net, rng)
        };
        let mut machines: Vec<Machine> = (1..=3).map(machine).collect();
        for started in join_all(machines.iter_mut().map(Machine::start)).await {
            started.unwrap();
        }
        let cluster = Cluster { clients: net.host("client"), machines };
        let topic =
            CreatableTopic::default().with_name(name("t")).with_num_partitions(1).with_replication_factor(3);
        let create = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        let created = cluster.client(1).await.call(7, &create).await.unwrap();
        assert_eq!(created.topics[0].error_code, 0);
        cluster
            .until("every broker knows that all may lead, and of the topic", |cluster| {
                cluster.machines.iter().all(|machine| {
                    let image = machine.node().unwrap().image();
                    image.brokers().unfenced().count() == 3 && image.topics().get("t").is_some()
                })
            })
            .await;
        cluster
    }

    async fn client(&self, node: NodeId) -> Client {
        Client::connect_to(&self.clients, &host_name(node), PORT).await.unwrap()
    }

    /// Who leads the partition, and in which epoch, as far as the last broker knows.
    fn leader(&self) -> (NodeId, LeaderEpoch) {
        let image = self.machines[2].node().unwrap().image();
        let partition = image.topics().partition("t", 0).unwrap();
        (partition.leader, partition.leader_epoch)
    }

    /// Has a record acknowledged by all for as long as `lasts`, again and again, and by one and the same leader.
    async fn is_written_to(&self, lasts: Duration) {
        let (led, began) = (self.leader(), Instant::now());
        let mut client = self.client(led.0).await;
        while began.elapsed() < lasts {
            let answer = client.call(9, &produce("t", -1, records(1))).await.unwrap();
            let error = answer.responses[0].partition_responses[0].error_code;
            assert_eq!((error, self.leader()), (0, led), "after {:?}", began.elapsed());
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn until(&self, what: &str, holds: impl Fn(&Cluster) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !holds(self) {
            assert!(Instant::now() < deadline, "{what}");
            sleep(Duration::from_millis(20)).await;
        }
    }
}

fn run(test: impl Future<Output = ()>) {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(test);
}

#[test]
fn a_single_node_that_stops_does_not_miss_its_controller() {
    on_a_node(|mut machine, _client| async move {
        let lines = Lines::take();
        machine.stop().await.unwrap();
        assert_eq!(lines.with("The controller has stopped").len(), 1);
        assert!(lines.with("Heartbeat to the active controller failed").is_empty());
    });
}

#[test]
fn a_single_node_signs_off_also_where_a_client_takes_no_answers() {
    on_a_node(|mut machine, mut client| async move {
        for _ in 0..2 * WINDOW_BYTES / 500 {
            client.send(0, &ApiVersionsRequest::default()).await.unwrap();
        }
        // The node answers until there is no more room.
        sleep(Duration::from_secs(1)).await;
        let (lines, began) = (Lines::take(), Instant::now());
        machine.stop().await.unwrap();
        assert!(began.elapsed() > Duration::from_secs(3), "else this shows nothing");
        assert!(lines.with("Controlled shutdown timed out").is_empty());
    });
}

#[test]
fn an_active_controller_that_waits_for_its_clients_takes_nobody_for_gone() {
    run(async {
        let mut cluster = Cluster::start(3).await;
        let leads = |machine: &Machine| machine.node().unwrap().quorum.leadership().borrow().is_me;
        let at = cluster.machines.iter().position(leads).unwrap();
        // It reads none of its answers, and they are more than fits between the two.
        let mut client = cluster.client(at as NodeId + 1).await;
        for _ in 0..2 * WINDOW_BYTES / 500 {
            client.send(0, &ApiVersionsRequest::default()).await.unwrap();
        }
        let fenced: Arc<Mutex<BTreeSet<NodeId>>> = Arc::default();
        let seen = Arc::clone(&fenced);
        let other = cluster.machines[(at + 1) % 3].node().unwrap();
        other.subscribe(Box::new(move |_, image| {
            seen.lock().extend(image.brokers().iter().filter(|broker| broker.fenced).map(|broker| broker.id));
        }));
        let began = Instant::now();
        cluster.machines[at].stop().await.unwrap();
        assert!(began.elapsed() > Duration::from_secs(3), "else this shows nothing");
        assert_eq!(*fenced.lock(), BTreeSet::from([at as NodeId + 1]));
        for machine in &mut cluster.machines {
            machine.kill().await;
        }
    });
}

#[test]
fn a_controller_that_is_cut_off_does_not_fill_the_log() {
    run(async {
        let mut cluster = Cluster::start(3).await;
        let leads = |machine: &Machine| machine.node().unwrap().quorum.leadership().borrow().is_me;
        let at = cluster.machines.iter().position(leads).unwrap();
        let own = &cluster.machines[at].net;
        for other in [(at + 1) % 3, (at + 2) % 3].map(|other| &cluster.machines[other].net) {
            own.cut(other);
            other.cut(own);
        }
        let lines = Lines::take();
        sleep(Duration::from_secs(20)).await;
        let said = lines.with("Cannot become the active controller");
        assert!(said.len() < 5, "{said:?}");
        for machine in &mut cluster.machines {
            machine.kill().await;
        }
    });
}

#[test]
fn the_last_of_nodes_that_stop_together_does_not_wait_for_a_majority() {
    run(async {
        let mut cluster = Cluster::start(3).await;
        let began = Instant::now();
        for stopped in join_all(cluster.machines.iter_mut().map(Machine::stop)).await {
            stopped.unwrap();
        }
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    });
}

#[test]
fn metadata_lists_the_responding_broker_while_all_are_fenced() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().unwrap();
        let id = node.broker.config.node_id;
        let shutdown = BrokerHeartbeat {
            id,
            epoch: node.image().brokers().get(id).unwrap().epoch,
            current_offset: node.image().offset(),
            want_fence: false,
            want_shut_down: true,
            dirs: LogDirsState::default(),
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        while node.image().brokers().unfenced().count() > 0 {
            assert!(Instant::now() < deadline, "the broker is not fenced");
            node.broker
                .controller
                .submit(Command::BrokerHeartbeat(shutdown.clone()), deadline)
                .await
                .unwrap();
            sleep(Duration::from_millis(100)).await;
        }
        // This outlasts the 3 s for which a broker that has died stays listed.
        for _ in 0..5 {
            let response = client.call(12, &MetadataRequest::default().with_topics(None)).await.unwrap();
            assert_eq!(response.brokers.iter().map(|broker| broker.node_id.0).collect::<Vec<_>>(), [id]);
            assert_eq!((response.controller_id.0, response.topics[0].partitions[0].leader_id.0), (-1, -1));
            sleep(Duration::from_secs(1)).await;
        }
    });
}

#[test]
fn partitions_are_led_on_while_the_only_controller_is_started_again() {
    run(async {
        let mut cluster = Cluster::start(1).await;
        cluster.machines[0].stop().await.unwrap();
        assert_ne!(cluster.leader().0, 1, "it has handed over what it led");
        cluster.is_written_to(Duration::from_secs(4)).await;
        cluster.machines[0].start().await.unwrap();
        cluster.is_written_to(Duration::from_secs(15)).await;
        // One that cannot be asked whether it is there is still given up in time.
        cluster.machines[1].pause();
        cluster
            .until("it is fenced", |cluster| {
                let image = cluster.machines[0].node().unwrap().image();
                image.brokers().get(2).is_some_and(|broker| broker.fenced)
            })
            .await;
        cluster.machines[1].resume();
        for machine in &mut cluster.machines {
            machine.kill().await;
        }
    });
}
