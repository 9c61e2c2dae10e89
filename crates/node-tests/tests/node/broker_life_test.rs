//! Registration and feature levels of a running broker.

use std::path::Path;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use super::test_node::{make_topic, on_a_node, soon};
use crate::env::Disk as _;
use crate::env::disk::replace_file;
use crate::metadata::checkpoint_file::{BOOTSTRAP_FILE, Checkpoint};
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::versions::LOG_DIRS;
use crate::metadata::versions::{CONTROLLER_REGISTRATION, METADATA_VERSION_MAX, METADATA_VERSION_MIN};
use crate::metadata::{FeatureRange, supported};
use crate::quorum::METADATA_LOG_DIR;
use crate::schema::api::update_features_request::FeatureUpdateKey;
use crate::schema::api::{ApiVersionsRequest, DescribeClusterRequest, UpdateFeaturesRequest};
use crate::schema::metadata::FeatureLevelRecord;
use crate::sim::client::Client;
use crate::sim::node::{CONTROLLER_PORT, DATA_DIR, Machine, PORT};
use crate::types::ErrorCode;

/// Kills the node. Its next start bootstraps a new cluster at this `metadata.version`.
async fn begin_anew(machine: &mut Machine, feature_level: i16) {
    machine.kill().await;
    let dir = Path::new(DATA_DIR);
    machine.disk.remove_dir_all(&dir.join(METADATA_LOG_DIR)).unwrap();
    let level = FeatureLevelRecord { name: METADATA_VERSION.to_owned(), feature_level };
    let bootstrap = Checkpoint { records: vec![level.into()], ..Checkpoint::default() };
    replace_file(&machine.disk, &dir.join(BOOTSTRAP_FILE), &bootstrap.to_bytes(0).unwrap()).unwrap();
}

/// Asks for a higher `metadata.version`.
async fn raise(client: &mut Client, level: i16) -> ErrorCode {
    set_level(client, level, 1).await
}

/// Asks for another `metadata.version`, by a kind of change that allows for it.
async fn set_level(client: &mut Client, level: i16, kind: i8) -> ErrorCode {
    let on = FeatureUpdateKey::default()
        .with_feature(StrBytes::from_static_str(METADATA_VERSION))
        .with_max_version_level(level)
        .with_upgrade_type(kind);
    let update = UpdateFeaturesRequest::default().with_timeout_ms(10_000).with_feature_updates(vec![on]);
    ErrorCode::from_code(client.call(2, &update).await.unwrap().error_code).unwrap()
}

#[test]
fn log_directories_are_told_as_soon_as_the_cluster_knows_of_any() {
    on_a_node(|mut machine, _client| async move {
        // With what Kafka 3.6 could do.
        begin_anew(&mut machine, LOG_DIRS - 1).await;
        machine.start().await.unwrap();
        let mut client = Client::connect(&machine.net, PORT).await.unwrap();
        make_topic(&mut client, "t").await;
        let node = machine.node().unwrap();
        let image = node.image();
        assert!(image.brokers().get(1).unwrap().log_dirs.is_empty());

        assert_eq!(raise(&mut client, LOG_DIRS).await, ErrorCode::None);
        soon("the replica is in a directory of the broker", || {
            let image = node.image();
            let known = &image.brokers().get(1).unwrap().log_dirs;
            let dir = image.topics().partition("t", 0).unwrap().directory_of(1);
            dir.is_some_and(|dir| known.contains(&dir))
        })
        .await;
        assert_eq!(node.image().brokers().get(1).unwrap().epoch, image.brokers().get(1).unwrap().epoch);
    });
}

#[test]
fn a_controller_registers_as_soon_as_the_metadata_have_a_place_for_that() {
    on_a_node(|mut machine, _client| async move {
        begin_anew(&mut machine, CONTROLLER_REGISTRATION - 1).await;
        machine.start().await.unwrap();
        let mut client = Client::connect(&machine.net, PORT).await.unwrap();
        let node = machine.node().unwrap();
        assert!(node.image().controllers().get(1).is_none());
        assert_eq!(raise(&mut client, CONTROLLER_REGISTRATION).await, ErrorCode::None);
        soon("the controller is registered", || node.image().controllers().get(1).is_some()).await;
    });
}

/// As in Kafka's KRaftClusterTest, testDirectToControllerCommunicationFailsOnOlderMetadataVersion.
#[test]
fn who_looks_for_controllers_is_told_where_the_metadata_have_no_place_for_them() {
    on_a_node(|mut machine, _client| async move {
        begin_anew(&mut machine, CONTROLLER_REGISTRATION - 1).await;
        machine.start().await.unwrap();
        let mut client = Client::connect(&machine.net, CONTROLLER_PORT).await.unwrap();
        let ask = DescribeClusterRequest::default().with_endpoint_type(2);
        let answer = client.call(1, &ask).await.unwrap();
        assert_eq!(answer.error_code, ErrorCode::UnsupportedVersion.code());
    });
}

#[test]
fn a_node_does_not_start_with_metadata_of_a_newer_release_and_says_so_at_once() {
    on_a_node(|mut machine, _client| async move {
        begin_anew(&mut machine, METADATA_VERSION_MAX + 1).await;
        for _ in 0..2 {
            let began = Instant::now();
            let why = machine.start().await.unwrap_err();
            assert!(
                why.contains("metadata.version is at level") && why.contains("upgrade this node"),
                "{why}"
            );
            assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
        }
    });
}

/// That is how a cluster goes back to it.
#[test]
fn an_older_release_starts_once_the_levels_that_it_does_not_know_are_lowered() {
    on_a_node(|mut machine, _client| async move {
        begin_anew(&mut machine, LOG_DIRS).await;
        machine.start().await.unwrap();
        let mut client = Client::connect(&machine.net, PORT).await.unwrap();
        assert_eq!(raise(&mut client, LOG_DIRS + 1).await, ErrorCode::None);
        assert_eq!(set_level(&mut client, LOG_DIRS, 2).await, ErrorCode::None);
        machine.stop().await.unwrap();
        let mut older = supported::features();
        older.retain(|feature| &*feature.name != METADATA_VERSION);
        older.push(FeatureRange::new(METADATA_VERSION, METADATA_VERSION_MIN, LOG_DIRS));
        machine.set_features(older);
        machine.start().await.unwrap();
    });
}

#[test]
fn a_node_says_what_it_can_do_and_refuses_higher_levels() {
    on_a_node(|mut machine, _client| async move {
        begin_anew(&mut machine, LOG_DIRS).await;
        machine.set_features(vec![FeatureRange::new(METADATA_VERSION, METADATA_VERSION_MIN, LOG_DIRS)]);
        machine.start().await.unwrap();
        let mut client = Client::connect(&machine.net, PORT).await.unwrap();
        let word = StrBytes::from_static_str("test");
        let ask = ApiVersionsRequest {
            client_software_name: word.clone(),
            client_software_version: word,
            ..ApiVersionsRequest::default()
        };
        let answer = client.call(4, &ask).await.unwrap();
        let told = answer.supported_features.iter().map(|feature| (&*feature.name, feature.max_version));
        assert_eq!(told.collect::<Vec<_>>(), [(METADATA_VERSION, LOG_DIRS)]);
        assert_eq!(raise(&mut client, LOG_DIRS + 1).await, ErrorCode::InvalidUpdateVersion);

        machine.stop().await.unwrap();
        machine.set_features(supported::features());
        machine.start().await.unwrap();
        let mut client = Client::connect(&machine.net, PORT).await.unwrap();
        assert_eq!(raise(&mut client, LOG_DIRS + 1).await, ErrorCode::None);
    });
}
