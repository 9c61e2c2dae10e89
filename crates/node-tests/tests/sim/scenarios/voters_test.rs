//! Controllers of a running cluster get a vote and lose it (KIP-853), or their disk, with whole nodes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use ottla::cli::sole_controller::go_on_alone;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::cli::Environment;
use crate::cli::format::{FormatOptions, Voters, format};
use crate::cli::start::{StartArgs, prepare};
use crate::config::Setup;
use crate::controller::liveness::LEASE_ALONE_MS;
use crate::env::{Env, Seeds, Tasks};
use crate::node::Node;
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::schema::api::describe_quorum_request::{PartitionData as AskedPartition, TopicData};
use crate::schema::api::describe_quorum_response::PartitionData;
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::{
    ApiVersionsRequest, CreateTopicsRequest, DescribeQuorumRequest, DescribeQuorumResponse,
    ListPartitionReassignmentsRequest, MetadataRequest, RemoveRaftVoterRequest,
};
use crate::schema::messages::AddRaftVoterRequest;
use crate::schema::messages::add_raft_voter_request::Listener;
use crate::sim::client::Client;
use crate::sim::clock::SimClock;
use crate::sim::disk::{Call, Fault, SimDisk};
use crate::sim::net::SimNet;
use crate::sim::runner::runtime;
use crate::types::{ErrorCode, NodeId, Rng};

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";
const PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

struct Member {
    env: Env,
    net: SimNet,
    arguments: StartArgs,
}

impl Member {
    fn new(id: NodeId, net: &SimNet) -> Member {
        let host = format!("node-{id}");
        let net = net.host(&host);
        let servers: Vec<String> = (1..=3).map(|id| format!("node-{id}:{CONTROLLER_PORT}")).collect();
        let overrides = vec![
            "process.roles=broker,controller".to_owned(),
            format!("node.id={id}"),
            format!("listeners=PLAINTEXT://{host}:{PORT},CONTROLLER://{host}:{CONTROLLER_PORT}"),
            format!("advertised.listeners=PLAINTEXT://{host}:{PORT}"),
            "controller.quorum.voters=".to_owned(),
            format!("controller.quorum.bootstrap.servers={}", servers.join(",")),
        ];
        let env = Env {
            clock: Arc::new(SimClock::new()),
            disk: Arc::new(SimDisk::new()),
            net: Arc::new(net.clone()),
            seeds: Seeds::from_seed(id as u64),
            tasks: Tasks::simulated(),
        };
        let arguments = StartArgs {
            overrides,
            data_dir: Some(PathBuf::from("/data")),
            port: Some(PORT),
            cluster_id: Some(CLUSTER_ID.to_owned()),
            ..StartArgs::default()
        };
        Member { env, net, arguments }
    }

    fn with(mut self, overrides: &[&str]) -> Member {
        self.arguments.overrides.extend(overrides.iter().map(|&text| text.to_owned()));
        self
    }

    fn setup(&self) -> Setup {
        prepare(&self.env, &self.arguments, &Environment::new()).unwrap()
    }

    /// Makes this the only controller of a new cluster, as `format --standalone` does.
    fn format_standalone(&self) {
        let elsewhere = Env { disk: Arc::new(SimDisk::new()), ..self.env.clone() };
        let config = prepare(&elsewhere, &self.arguments, &Environment::new()).unwrap().config;
        let options = FormatOptions { voters: Voters::Standalone, ..FormatOptions::new(CLUSTER_ID) };
        format(&self.env, &config, &options, &mut |_| {}).unwrap();
    }

    /// kill -9.
    async fn kill(&self, node: Node) {
        self.env.tasks.kill();
        self.env.tasks.ended().await;
        self.net.reset();
        drop(node);
    }

    /// Waits until nothing of a node that was stopped or killed runs any more, so that it can start again.
    async fn get_ready_again(&mut self, seed: u64) {
        self.env.tasks.ended().await;
        self.net.reset();
        (self.env.seeds, self.env.tasks) = (Seeds::from_seed(seed), Tasks::simulated());
    }

    async fn client(&self) -> Client {
        Client::connect(&self.net, PORT).await.unwrap()
    }
}

async fn add(member: &Member, id: NodeId, directory: Uuid) -> i16 {
    let listener = Listener {
        name: StrBytes::from_static_str("CONTROLLER"),
        host: StrBytes::from_string(format!("node-{id}")),
        port: CONTROLLER_PORT,
    };
    let request = AddRaftVoterRequest {
        cluster_id: Some(StrBytes::from_static_str(CLUSTER_ID)),
        timeout_ms: 20_000,
        voter_id: id,
        voter_directory_id: directory,
        listeners: vec![listener],
        ..AddRaftVoterRequest::default()
    };
    member.client().await.call(1, &request).await.unwrap().error_code
}

/// What a node answers to who asks for the quorum.
async fn ask_for_quorum(member: &Member) -> DescribeQuorumResponse {
    let topic = TopicData::default()
        .with_topic_name(StrBytes::from_static_str("__cluster_metadata").into())
        .with_partitions(vec![AskedPartition::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    member.client().await.call(2, &request).await.unwrap()
}

/// The quorum as a node's clients are told of it, and where its voters listen.
async fn describe_with_nodes(member: &Member) -> DescribeQuorumResponse {
    let answer = ask_for_quorum(member).await;
    assert_eq!((answer.error_code, answer.topics[0].partitions[0].error_code), (0, 0));
    answer
}

/// The quorum as a node's clients are told of it.
async fn describe(member: &Member) -> PartitionData {
    describe_with_nodes(member).await.topics[0].partitions[0].clone()
}

/// The leader and the voters, as a node's clients are told.
async fn quorum(member: &Member) -> (NodeId, Vec<NodeId>) {
    let partition = describe(member).await;
    let voters = partition.current_voters.iter().map(|voter| voter.replica_id.0).collect();
    (partition.leader_id.0, voters)
}

/// The level of `kraft.version` that a node's clients are told, by which operators see who names the voters.
async fn kraft_version(member: &Member) -> i16 {
    let word = StrBytes::from_static_str("sim");
    let request = ApiVersionsRequest {
        client_software_name: word.clone(),
        client_software_version: word,
        ..ApiVersionsRequest::default()
    };
    let answer = member.client().await.call(4, &request).await.unwrap();
    let told = answer.finalized_features.iter().find(|feature| *feature.name == *"kraft.version");
    told.map_or(0, |feature| feature.max_version_level)
}

/// Makes a topic, which the same connection must know then.
async fn create(member: &Member, name: &'static str, replicas: i16) {
    let name = TopicName(StrBytes::from_static_str(name));
    let topic = CreatableTopic::default()
        .with_name(name.clone())
        .with_num_partitions(1)
        .with_replication_factor(replicas);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    let mut client = member.client().await;
    let created = client.call(7, &request).await.unwrap();
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
    let asked = MetadataRequestTopic::default().with_name(Some(name));
    let request =
        MetadataRequest::default().with_topics(Some(vec![asked])).with_allow_auto_topic_creation(false);
    let told = client.call(12, &request).await.unwrap();
    assert_eq!(told.topics[0].error_code, 0, "{told:?}");
}

#[test]
fn a_cluster_grows_from_one_controller_to_three_and_shrinks() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(3), 5);
        let [one, two, three] = [1, 2, 3].map(|id| Member::new(id, &net));
        one.format_standalone();
        let setup = one.setup();
        let directory = setup.metadata_directory.id;
        let first = Node::start(&one.env, &setup).await.unwrap();
        create(&one, "a", 1).await;
        assert_eq!(quorum(&one).await, (1, vec![1]));
        assert_eq!(kraft_version(&one).await, 1, "the log names the voters");

        let mut nodes = Vec::new();
        for (id, member) in [(2, &two), (3, &three)] {
            let setup = member.setup();
            let adding = async {
                // Not before it listens; until then it is not caught up.
                sleep(Duration::from_secs(1)).await;
                add(&one, id, setup.metadata_directory.id).await
            };
            let (started, added) = tokio::join!(Node::start(&member.env, &setup), adding);
            assert_eq!(added, 0);
            nodes.push(started.unwrap());
        }
        assert_eq!(quorum(&two).await, (1, vec![1, 2, 3]));
        create(&three, "b", 3).await;

        // The first goes without a word, and the two others go on.
        one.kill(first).await;
        create(&two, "c", 2).await;
        let (leader, _) = quorum(&three).await;
        assert_ne!(leader, 1);

        // It is taken out, and the vote of who is left is enough.
        let request = RemoveRaftVoterRequest::default()
            .with_cluster_id(Some(StrBytes::from_static_str(CLUSTER_ID)))
            .with_voter_id(1)
            .with_voter_directory_id(directory);
        let removed = two.client().await.call(0, &request).await.unwrap();
        assert_eq!(removed.error_code, 0, "{removed:?}");
        assert_eq!(quorum(&two).await.1, [2, 3]);
        create(&three, "d", 2).await;
        let is_known = |node: &Node| node.image().topics().get("d").is_some();
        until("every node knows the topic", async || nodes.iter().all(is_known)).await;
    });
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds().await {
        assert!(Instant::now() < deadline, "{what}");
        sleep(Duration::from_millis(50)).await;
    }
}

async fn until_voters(member: &Member, voters: &[NodeId]) {
    until(&format!("{voters:?} vote"), async || quorum(member).await.1 == voters).await;
}

/// Three controllers of which two have joined the first one by themselves.
async fn three_joined(net: &SimNet) -> ([Member; 3], Vec<Node>) {
    let joins = "controller.quorum.auto.join.enable=true";
    let members = [1, 2, 3].map(|id| Member::new(id, net).with(&[joins]));
    members[0].format_standalone();
    let mut nodes = Vec::new();
    for member in &members {
        nodes.push(Node::start(&member.env, &member.setup()).await.unwrap());
    }
    until_voters(&members[0], &[1, 2, 3]).await;
    (members, nodes)
}

#[test]
fn controllers_join_by_themselves() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(4), 5);
        three_joined(&net).await;
    });
}

#[test]
fn an_auto_joining_controller_that_missed_its_removal_joins_again() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(4), 5);
        let joins = "controller.quorum.auto.join.enable=true";
        let [one, two, three] = [1, 2, 3].map(|id| Member::new(id, &net).with(&[joins]));
        // A combined node would stay a learner and receive its removal later.
        let listeners =
            ["listeners", "advertised.listeners"].map(|key| format!("{key}=CONTROLLER://node-3:9093"));
        let three = three.with(&["process.roles=controller", &listeners[0], &listeners[1]]);
        one.format_standalone();
        let mut nodes = Vec::new();
        for member in [&one, &two, &three] {
            nodes.push(Node::start(&member.env, &member.setup()).await.unwrap());
        }
        until_voters(&one, &[1, 2, 3]).await;
        create(&one, "a", 2).await;
        until("controller 3 knows of its vote", async || nodes[2].image().topics().get("a").is_some()).await;

        for other in [&one, &two] {
            three.net.cut(&other.net);
            other.net.cut(&three.net);
        }
        let request = RemoveRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(3)
            .with_voter_directory_id(directory_of(&one, 3).await.unwrap());
        assert_eq!(one.client().await.call(0, &request).await.unwrap().error_code, 0);
        until_voters(&one, &[1, 2]).await;
        // Requests that the cut holds back must not deliver the removal.
        three.net.reset_between(&one.net);
        net.mend_all();
        until_voters(&one, &[1, 2, 3]).await;
    });
}

/// As in Kafka's KafkaRaftClientTest, testDescribeQuorumWithFollowers.
#[test]
fn a_controller_that_is_cut_off_from_the_others_does_not_say_that_it_leads() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(13), 5);
        let ([one, two, three], _nodes) = three_joined(&net).await;
        assert_eq!(quorum(&one).await.0, 1);

        for other in [&two, &three] {
            one.net.cut(&other.net);
            other.net.cut(&one.net);
        }
        sleep(Duration::from_secs(5)).await; // Longer than the others wait for it.
        let answer = ask_for_quorum(&one).await;
        let told = answer.topics[0].partitions[0].error_code;
        assert_eq!(told, ErrorCode::NotLeaderOrFollower.code());
    });
}

/// The ports at which the voters know a controller.
async fn ports_of(member: &Member, id: NodeId) -> Vec<u16> {
    let nodes = describe_with_nodes(member).await.nodes;
    let listeners = nodes.iter().filter(|node| node.node_id.0 == id).flat_map(|node| &node.listeners);
    listeners.map(|listener| listener.port).collect()
}

#[test]
fn a_controller_that_comes_back_at_another_place_is_found_there() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(11), 5);
        let joins = "controller.quorum.auto.join.enable=true";
        let [one, two, mut three] = [1, 2, 3].map(|id| Member::new(id, &net).with(&[joins]));
        one.format_standalone();
        let first = Node::start(&one.env, &one.setup()).await.unwrap();
        let _second = Node::start(&two.env, &two.setup()).await.unwrap();
        let third = Node::start(&three.env, &three.setup()).await.unwrap();
        until_voters(&one, &[1, 2, 3]).await;
        assert_eq!(ports_of(&one, 3).await, [CONTROLLER_PORT]);

        third.stop().await.unwrap();
        three.get_ready_again(111).await;
        let moved = CONTROLLER_PORT + 1;
        let listeners = format!("listeners=PLAINTEXT://node-3:{PORT},CONTROLLER://node-3:{moved}");
        let three = three.with(&[listeners.as_str()]);
        // It hears of its own registration only once the leader reaches it.
        let _third = Node::start(&three.env, &three.setup()).await.unwrap();
        assert_eq!(ports_of(&one, 3).await, [moved]);

        // Of the two that are left each needs the vote of the other.
        one.kill(first).await;
        create(&two, "a", 2).await;
        assert_eq!(ports_of(&two, 3).await, [moved]);
    });
}

#[test]
fn controllers_that_have_all_moved_find_each_other_by_the_configuration() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(12), 5);
        let joins = "controller.quorum.auto.join.enable=true";
        let members = [1, 2, 3].map(|id| Member::new(id, &net).with(&[joins]));
        members[0].format_standalone();
        let mut nodes = Vec::new();
        for member in &members {
            nodes.push(Node::start(&member.env, &member.setup()).await.unwrap());
        }
        until_voters(&members[0], &[1, 2, 3]).await;
        create(&members[0], "a", 3).await;
        for stopped in join_all(nodes.into_iter().map(Node::stop)).await {
            stopped.unwrap();
        }

        // What they know of each other is where they were.
        let moved = CONTROLLER_PORT + 1;
        let voters = [1, 2, 3].map(|id| format!("{id}@node-{id}:{moved}")).join(",");
        let voters = format!("controller.quorum.voters={voters}");
        let mut again = Vec::new();
        for (id, mut member) in (1..).zip(members) {
            member.get_ready_again(120 + id).await;
            let listeners = format!("listeners=PLAINTEXT://node-{id}:{PORT},CONTROLLER://node-{id}:{moved}");
            let configured = [voters.as_str(), listeners.as_str(), "controller.quorum.bootstrap.servers="];
            again.push(member.with(&configured));
        }
        let setups: Vec<Setup> = again.iter().map(Member::setup).collect();
        let starts = again.iter().zip(&setups).map(|(member, setup)| Node::start(&member.env, setup));
        let nodes: Vec<Node> = join_all(starts).await.into_iter().map(Result::unwrap).collect();
        assert!(nodes.iter().all(|node| node.image().topics().get("a").is_some()));
        create(&again[0], "b", 3).await;
        for id in [1, 2, 3] {
            let is_found = async || ports_of(&again[0], id).await == [moved];
            until(&format!("the voters know where controller {id} is"), is_found).await;
        }
    });
}

#[test]
fn voters_that_a_directory_was_formatted_with_outlive_the_snapshots_of_the_metadata() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(8), 5);
        let often = "metadata.log.max.record.bytes.between.snapshots=1";
        let mut one = Member::new(1, &net).with(&[often]);
        one.format_standalone();
        let first = Node::start(&one.env, &one.setup()).await.unwrap();
        create(&one, "a", 1).await;
        sleep(Duration::from_secs(5)).await; // It is looked every second whether one is due.
        first.stop().await.unwrap();
        one.get_ready_again(81).await;
        let again = Node::start(&one.env, &one.setup()).await.expect("it has a vote");
        assert!(again.image().topics().get("a").is_some());
    });
}

#[test]
fn a_second_controller_gets_no_vote_while_brokers_may_lead_on_what_the_only_one_said_before_its_restart() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(9), 5);
        let [mut one, two, three] = [1, 2, 3].map(|id| Member::new(id, &net));
        let broker = two.with(&["process.roles=broker", "listeners=PLAINTEXT://node-2:9092"]);
        one.format_standalone();
        let first = Node::start(&one.env, &one.setup()).await.unwrap();
        let _broker = Node::start(&broker.env, &broker.setup()).await.unwrap();
        first.stop().await.unwrap();
        one.get_ready_again(91).await;

        let began = Instant::now();
        let _first = Node::start(&one.env, &one.setup()).await.unwrap();
        let setup = three.setup();
        let adding = async {
            let added = add(&one, 3, setup.metadata_directory.id).await;
            (added, began.elapsed())
        };
        let (third, (added, after)) = tokio::join!(Node::start(&three.env, &setup), adding);
        let _third = third.unwrap();
        assert_eq!(added, 0);
        assert!(after >= Duration::from_millis(LEASE_ALONE_MS.unsigned_abs()), "{after:?}");
        assert_eq!(quorum(&one).await.1, [1, 3]);
    });
}

#[test]
fn who_is_told_of_the_first_controller_alone_joins_it() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(7), 5);
        let first = format!("controller.quorum.bootstrap.servers=node-1:{CONTROLLER_PORT}");
        let joins = "controller.quorum.auto.join.enable=true";
        let [one, two] = [1, 2].map(|id| Member::new(id, &net).with(&[first.as_str(), joins]));
        let _first = Node::start(&one.env, &one.setup()).await.unwrap();
        let _second = Node::start(&two.env, &two.setup()).await.unwrap();
        until_voters(&one, &[1, 2]).await;
    });
}

#[test]
fn a_broker_that_finds_no_controller_does_not_say_that_nothing_moves() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(6), 5);
        let joins = "controller.quorum.auto.join.enable=true";
        let [one, two] = [1, 2].map(|id| Member::new(id, &net).with(&[joins]));
        one.format_standalone();
        let first = Node::start(&one.env, &one.setup()).await.unwrap();
        let _second = Node::start(&two.env, &two.setup()).await.unwrap();
        until_voters(&one, &[1, 2]).await;
        let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(10_000).with_topics(None);
        let listed = two.client().await.call(0, &request).await.unwrap();
        assert_eq!((listed.error_code, listed.topics.len()), (0, 0));

        // One vote of two elects nobody.
        one.kill(first).await;
        let listed = two.client().await.call(0, &request).await.unwrap();
        assert_ne!(listed.error_code, 0);
    });
}

/// The directory that a voter is known with.
async fn directory_of(member: &Member, id: NodeId) -> Option<Uuid> {
    let voters = describe(member).await.current_voters;
    voters.iter().find(|voter| voter.replica_id.0 == id).map(|voter| voter.replica_directory_id)
}

#[test]
fn a_voter_of_the_configuration_comes_back_with_an_empty_disk() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(5), 5);
        let voters = "controller.quorum.voters=1@node-1:9093,2@node-2:9093,3@node-3:9093";
        let configured = [voters, "controller.quorum.bootstrap.servers="];
        let [one, two, mut three] = [1, 2, 3].map(|id| Member::new(id, &net).with(&configured));
        let setups = [&one, &two, &three].map(Member::setup);
        let (first, second, third) = tokio::join!(
            Node::start(&one.env, &setups[0]),
            Node::start(&two.env, &setups[1]),
            Node::start(&three.env, &setups[2])
        );
        let (first, _second, third) = (first.unwrap(), second.unwrap(), third.unwrap());
        create(&one, "a", 3).await;
        assert_eq!(kraft_version(&one).await, 0, "the configuration does");
        let before = Some(setups[2].metadata_directory.id);
        until("its directory is known", async || directory_of(&one, 3).await == before).await;

        three.env.tasks.kill();
        three.get_ready_again(33).await;
        drop(third);
        three.env.disk = Arc::new(SimDisk::new());
        let setup = three.setup();
        let now = Some(setup.metadata_directory.id);
        assert_ne!(now, before);
        let third = Node::start(&three.env, &setup).await.unwrap();
        until("it has its vote again", async || directory_of(&one, 3).await == now).await;
        assert!(third.image().topics().get("a").is_some());

        // With its vote there is a majority again.
        one.kill(first).await;
        create(&two, "b", 2).await;
    });
}

#[test]
fn the_last_controller_that_has_the_metadata_goes_on_alone_and_others_join_it() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(10), 5);
        let voters = "controller.quorum.voters=1@node-1:9093,2@node-2:9093,3@node-3:9093";
        let configured = [voters, "controller.quorum.bootstrap.servers="];
        let [mut one, mut two, mut three] = [1, 2, 3].map(|id| Member::new(id, &net).with(&configured));
        let setups = [&one, &two, &three].map(Member::setup);
        let (first, second, third) = tokio::join!(
            Node::start(&one.env, &setups[0]),
            Node::start(&two.env, &setups[1]),
            Node::start(&three.env, &setups[2])
        );
        let (first, second, third) = (first.unwrap(), second.unwrap(), third.unwrap());
        create(&one, "a", 3).await;
        first.stop().await.unwrap();
        for (member, seed) in [(&mut one, 101), (&mut two, 102), (&mut three, 103)] {
            member.env.tasks.kill();
            member.get_ready_again(seed).await;
        }
        drop((second, third));
        for member in [&mut two, &mut three] {
            member.env.disk = Arc::new(SimDisk::new());
        }

        go_on_alone(&one.env, &one.setup().config, true, &mut |_| {}).unwrap();
        let first = Node::start(&one.env, &one.setup()).await.unwrap();
        assert!(first.image().topics().get("a").is_some());
        assert_eq!(quorum(&one).await, (1, vec![1]));
        create(&one, "b", 1).await;
        let _second = Node::start(&two.env, &two.setup()).await.unwrap();
        let _third = Node::start(&three.env, &three.setup()).await.unwrap();
        until_voters(&one, &[1, 2, 3]).await;
        create(&three, "c", 3).await;
    });
}

#[test]
fn a_start_ends_as_soon_as_the_metadata_log_fails() {
    let fails = |seed: u64, after: u64| {
        runtime(seed).block_on(async {
            let net = SimNet::new(Rng::new(seed), 5);
            let [controller, broker] = [1, 2].map(|id| Member::new(id, &net));
            let mut broker = broker.with(&["process.roles=broker", "listeners=PLAINTEXT://node-2:9092"]);
            controller.format_standalone();
            let _controller = Node::start(&controller.env, &controller.setup()).await.unwrap();
            let disk = SimDisk::new();
            broker.env.disk = Arc::new(disk.clone());
            let setup = broker.setup();
            let path_contains = format!("__cluster_metadata-0/{:020}.log", 0);
            disk.inject(Fault { path_contains, call: Call::Write, after, times: u64::MAX });
            // This is half of initial.broker.registration.timeout.ms.
            let started = timeout(Duration::from_secs(30), Node::start(&broker.env, &setup)).await;
            started.unwrap_or_else(|_| panic!("seed {seed} hangs after {after} writes")).is_err()
        })
    };
    for seed in 0..3 {
        // Each write of the start fails in turn, until the fault comes too late for it.
        let failures = (0..).take_while(|after| fails(seed, *after)).count();
        assert!(failures > 0, "seed {seed}");
    }
}
