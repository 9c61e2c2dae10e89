//! Kafka inside a Rust program and its tests: `cargo run --example testing`, `cargo test --example testing`.

use std::error::Error;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use kafka_protocol::messages::{ApiKey, MetadataRequest, MetadataResponse, RequestHeader, ResponseHeader};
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
async fn the_client_fails_over_to_another_broker() -> Result<()> {
    let mut kafka = Cluster::start_with(3, &[("auto.create.topics.enable", "false")]);
    let id = cluster_id(&kafka.bootstrap_servers())?;

    kafka.stop_node(1);
    assert_eq!(cluster_id(&kafka.bootstrap_servers())?, id);

    kafka.start_node(1);
    assert_eq!(cluster_id(&kafka.bootstrap_servers())?, id);
    Ok(())
}

/// The code under test. An application would pass `bootstrap_servers` to its Kafka client instead.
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
    MetadataRequest::default().encode(&mut request, VERSION)?;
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
