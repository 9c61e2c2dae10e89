//! DescribeCluster: the brokers, or the controllers, and which of them to talk to (KIP-700, KIP-919, KIP-1073).

use kafka_protocol::messages::BrokerId;
use kafka_protocol::protocol::StrBytes;

use super::node_report;
use crate::admin::health::{ExitNotice, ReportQuery};
use crate::api::controller_gate::require_cluster;
use crate::api::errors::message;
use crate::api::{Api, On, RequestContext};
use crate::metadata::versions::CONTROLLER_REGISTRATION;
use crate::metadata::{Endpoint, MetadataImage};
use crate::schema::api::describe_cluster_response::DescribeClusterBroker;
use crate::schema::api::{DescribeClusterRequest, DescribeClusterResponse};
use crate::schema::{
    COMPACTION_REPORT_TAG, EXIT_NOTICE_TAG, HUNG_DISK_TAG, REMOTE_STORAGE_PROBLEM_TAG, SYNC_LATENCY_TAG,
    UNREADABLE_PARTITIONS_TAG, text,
};
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

/// Kinds of endpoints in the protocol.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// What stands where operations were not asked for.
const NOT_ASKED: i32 = i32::MIN;
/// From this version on the kinds have error codes of their own.
const ENDPOINT_TYPES_FROM: i16 = 1;

/// Key 60.
pub struct DescribeCluster;

impl Api for DescribeCluster {
    type Request = DescribeClusterRequest;
    type Response = DescribeClusterResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ON: On = On::Both;

    fn reads_metadata(request: &Self::Request) -> bool {
        // Tagged fields carry notices and health reports, which a broker that is cut off must still serve.
        request.unknown_tagged_fields.is_empty()
    }

    async fn handle(cx: &RequestContext, request: DescribeClusterRequest) -> DescribeClusterResponse {
        let listener = &cx.connection.listener;
        let here = if listener.is_controller { CONTROLLERS } else { BROKERS };
        let image = cx.broker.image();
        if let Some(json) = request.unknown_tagged_fields.get(&EXIT_NOTICE_TAG) {
            return on_exit_notice(cx, json, &image);
        }
        if let Some(json) = request.unknown_tagged_fields.get(&COMPACTION_REPORT_TAG) {
            return Box::pin(report_compaction(cx, json)).await;
        }
        if let Some(json) = request.unknown_tagged_fields.get(&SYNC_LATENCY_TAG) {
            return exchange_sync_latencies(cx, json);
        }
        // Before the first record nobody knows what there will be.
        let is_too_old = (1..CONTROLLER_REGISTRATION).contains(&image.features().metadata_version());
        if listener.is_controller && is_too_old {
            // The metadata name no controllers then, and the client would look for some until its time is over.
            let why = "Direct-to-controller communication is not supported with the current MetadataVersion.";
            return refuse(ErrorCode::UnsupportedVersion, why.to_owned());
        }
        // Kafka requires ALTER, not DESCRIBE, to discover the controllers (KIP-919).
        if listener.is_controller
            && let Err(error) = require_cluster(cx, Operation::Alter)
        {
            return refuse(error.code, message(&error).to_string());
        }
        if let Err((error, message)) = check_kind(here, request.endpoint_type) {
            let error = if cx.version < ENDPOINT_TYPES_FROM { ErrorCode::InvalidRequest } else { error };
            return refuse(error, message);
        }
        let (nodes, controller) = if listener.is_controller {
            let leader = cx.broker.quorum.leadership().borrow().leader;
            (controllers(&image, &listener.name), leader.unwrap_or(-1))
        } else {
            let nodes = brokers(&image, &listener.name, request.include_fenced_brokers);
            (nodes, cx.broker.some_broker(&image))
        };
        let controller_is_told = nodes.iter().any(|node| node.broker_id == BrokerId(controller));
        let operations = match request.include_cluster_authorized_operations {
            false => NOT_ASKED,
            true if cx.authorize(Operation::Describe, Resource::Cluster) => {
                cx.authorized_operations(Resource::Cluster)
            }
            true => 0,
        };
        let mut response = DescribeClusterResponse::default()
            .with_error_message(None)
            .with_cluster_id(text(&cx.broker.cluster_id))
            .with_controller_id(BrokerId(if controller_is_told { controller } else { -1 }))
            .with_brokers(nodes)
            .with_cluster_authorized_operations(operations);
        if let Some(notice) = request.unknown_tagged_fields.get(&HUNG_DISK_TAG)
            && cx.authorize(Operation::ClusterAction, Resource::Cluster)
        {
            cx.broker.replicas.on_hang_notice(notice, &image);
        }
        if let Some(query) = ReportQuery::of(&request).filter(|_| here == BROKERS) {
            // The report includes what the other two tags ask for.
            Box::pin(node_report::respond(cx, query)).await.add_to(&mut response);
            return response;
        }
        if request.unknown_tagged_fields.contains_key(&REMOTE_STORAGE_PROBLEM_TAG)
            && cx.authorize(Operation::Describe, Resource::Cluster)
            && let Some(problem) = cx.broker.replicas.tiering_problem()
        {
            response.unknown_tagged_fields.insert(REMOTE_STORAGE_PROBLEM_TAG, problem.into());
        }
        if request.unknown_tagged_fields.contains_key(&UNREADABLE_PARTITIONS_TAG)
            && cx.authorize(Operation::Describe, Resource::Cluster)
            && let Some(partitions) = cx.broker.replicas.unreadable_partitions(&cx.broker.image())
        {
            response.unknown_tagged_fields.insert(UNREADABLE_PARTITIONS_TAG, partitions.into());
        }
        if cx.version < ENDPOINT_TYPES_FROM { response } else { response.with_endpoint_type(here) }
    }
}

/// Returns the brokers that the sender should notify too, because its own metadata may be unreadable.
fn on_exit_notice(cx: &RequestContext, json: &[u8], image: &MetadataImage) -> DescribeClusterResponse {
    if let Err(error) = require_cluster(cx, Operation::ClusterAction) {
        return refuse(error.code, message(&error).to_string());
    }
    let Some(notice) = ExitNotice::decode(json) else {
        return refuse(ErrorCode::InvalidRequest, "The exit notice is malformed or too large".to_owned());
    };
    let recipients = serde_json::to_vec(&notice.recipients(image)).unwrap_or_default();
    if cx.broker.config.is_broker {
        cx.broker.replicas.exit_notices().record(notice, image);
    }
    DescribeClusterResponse::default().with_unknown_tagged_field(EXIT_NOTICE_TAG, recipients.into())
}

fn exchange_sync_latencies(cx: &RequestContext, json: &[u8]) -> DescribeClusterResponse {
    if let Err(error) = require_cluster(cx, Operation::ClusterAction) {
        return refuse(error.code, message(&error).to_string());
    }
    match cx.broker.replicas.on_sync_latencies(json) {
        Some(own) => DescribeClusterResponse::default().with_unknown_tagged_field(SYNC_LATENCY_TAG, own),
        None => refuse(
            ErrorCode::InvalidRequest,
            "The sync latencies are malformed, too large or from an unregistered broker".to_owned(),
        ),
    }
}

async fn report_compaction(cx: &RequestContext, json: &[u8]) -> DescribeClusterResponse {
    if let Err(error) = require_cluster(cx, Operation::ClusterAction) {
        return refuse(error.code, message(&error).to_string());
    }
    match cx.broker.replicas.report_compaction(json).await {
        Some(report) => {
            DescribeClusterResponse::default().with_unknown_tagged_field(COMPACTION_REPORT_TAG, report)
        }
        None => {
            refuse(ErrorCode::InvalidRequest, "The compaction query is malformed or too large".to_owned())
        }
    }
}

fn refuse(error: ErrorCode, message: String) -> DescribeClusterResponse {
    DescribeClusterResponse::default()
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_string(message)))
}

fn check_kind(here: i8, asked: i8) -> Result<(), (ErrorCode, String)> {
    let name = |kind: i8| if kind == CONTROLLERS { "CONTROLLER" } else { "BROKER" };
    if asked == here {
        Ok(())
    } else if asked != BROKERS && asked != CONTROLLERS {
        Err((ErrorCode::UnsupportedEndpointType, format!("Unsupported endpoint type {asked}")))
    } else {
        let (is, wanted) = (name(here), name(asked));
        let message = format!(
            "The request was sent to an endpoint of type {is}, but we wanted an endpoint of type {wanted}"
        );
        Err((ErrorCode::MismatchedEndpointType, message))
    }
}

fn brokers(image: &MetadataImage, listener: &str, with_fenced: bool) -> Vec<DescribeClusterBroker> {
    let shown = image.brokers().iter().filter(|broker| with_fenced || !broker.fenced);
    let reachable = shown.filter_map(|broker| Some((broker, broker.endpoint(listener)?)));
    let each = reachable.map(|(broker, endpoint)| {
        let rack = broker.rack.as_deref().map(text);
        node(broker.id, endpoint).with_rack(rack).with_is_fenced(broker.fenced)
    });
    each.collect()
}

fn controllers(image: &MetadataImage, listener: &str) -> Vec<DescribeClusterBroker> {
    let reachable = image.controllers().iter().filter_map(|controller| {
        let endpoint = controller.endpoints.iter().find(|endpoint| *endpoint.listener == *listener)?;
        Some(node(controller.id, endpoint))
    });
    reachable.collect()
}

fn node(id: i32, endpoint: &Endpoint) -> DescribeClusterBroker {
    DescribeClusterBroker::default()
        .with_broker_id(BrokerId(id))
        .with_host(text(&endpoint.host))
        .with_port(i32::from(endpoint.port))
        .with_rack(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_endpoint_must_be_that_of_the_listener() {
        assert_eq!(check_kind(BROKERS, BROKERS), Ok(()));
        assert_eq!(check_kind(CONTROLLERS, CONTROLLERS), Ok(()));
        let (code, message) = check_kind(BROKERS, CONTROLLERS).unwrap_err();
        assert_eq!(code, ErrorCode::MismatchedEndpointType);
        assert!(
            message.ends_with("of type BROKER, but we wanted an endpoint of type CONTROLLER"),
            "{message}"
        );
        assert_eq!(check_kind(BROKERS, 7).unwrap_err().0, ErrorCode::UnsupportedEndpointType);
    }
}
