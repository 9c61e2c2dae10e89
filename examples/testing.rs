//! Kafka inside a Rust program and its tests: `cargo run --example testing`, `cargo test --example testing`.

use std::error::Error;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiKey, MetadataRequest, MetadataResponse, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use ottla::testing::Cluster;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let kafka = Cluster::start(1);
    println!("Cluster {} is at {}", cluster_id(&kafka.bootstrap_servers())?, kafka.bootstrap_servers());
    Ok(())
}

#[test]
fn the_program_runs() -> Result<()> {
    main()
}

#[tokio::test]
async fn the_client_survives_the_loss_of_the_leader() -> Result<()> {
    let mut kafka = Cluster::start_with(3, &[("num.partitions", "6")]);
    let id = cluster_id(&kafka.bootstrap_servers())?;

    let leader = kafka.leader("orders", 0);
    kafka.kill_node(leader);
    assert_ne!(kafka.leader("orders", 0), leader);
    assert_eq!(cluster_id(&kafka.bootstrap_servers())?, id);

    kafka.start_node(leader);
    Ok(())
}

/// The code under test, whose request also creates the topic `orders`. An application would pass `bootstrap_servers` to its Kafka client instead.
fn cluster_id(bootstrap_servers: &str) -> Result<String> {
    const VERSION: i16 = 4;
    let api = ApiKey::Metadata;
    let mut stream = bootstrap_servers
        .split(',')
        .find_map(|server| TcpStream::connect(server).ok())
        .ok_or("no broker is reachable")?;

    let mut request = Vec::new();
    let header = RequestHeader::default().with_request_api_key(api as i16).with_request_api_version(VERSION);
    header.encode(&mut request, api.request_header_version(VERSION))?;
    let orders = MetadataRequestTopic::default().with_name(Some(TopicName("orders".into())));
    MetadataRequest::default().with_topics(Some(vec![orders])).encode(&mut request, VERSION)?;
    stream.write_all(&u32::try_from(request.len())?.to_be_bytes())?;
    stream.write_all(&request)?;

    let (mut length, mut response) = ([0; 4], Vec::new());
    stream.read_exact(&mut length)?;
    stream.take(u32::from_be_bytes(length).into()).read_to_end(&mut response)?;
    let mut response = response.as_slice();
    ResponseHeader::decode(&mut response, api.response_header_version(VERSION))?;
    let metadata = MetadataResponse::decode(&mut response, VERSION)?;
    Ok(metadata.cluster_id.ok_or("the response has no cluster ID")?.to_string())
}
