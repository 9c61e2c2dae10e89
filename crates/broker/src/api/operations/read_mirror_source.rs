//! ReadMirrorSource: sends a client's request to the source of a mirror.
//!
//! The request runs with the mirror's credentials. So it is decoded and restricted to reading, and records are returned only to a client
//! that may read their copy.

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, Request};

use super::alter_mirror::failed;
use crate::admin::configs::ConfigKind;
use crate::admin::items::item_error;
use crate::admin::{AdminError, Target};
use crate::api::controller_gate::require_cluster;
use crate::api::errors::invalid_request;
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::schema::api::{
    ApiVersionsRequest, DescribeAclsRequest, DescribeConfigsRequest, FetchRequest, ListGroupsRequest,
    ListOffsetsRequest, MetadataRequest, OffsetFetchRequest,
};
use crate::schema::messages::mirror::{MirrorResponse, ReadMirrorSourceRequest};
use crate::schema::mirror::Mirror;
use crate::security::acl::{Operation, Resource};
use crate::telemetry::text::escaped;
use crate::types::ErrorCode;
use crate::wire::guard;

/// The last version that names its topics, which the authorization needs.
const FETCH_VERSION: i16 = 12;
const FETCH_WAIT_MS_MAX: i32 = 5000;
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Key 10044.
pub(crate) struct ReadMirrorSource;

impl Api for ReadMirrorSource {
    type Request = ReadMirrorSourceRequest;
    type Response = MirrorResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: ReadMirrorSourceRequest) -> MirrorResponse {
        let body = Box::pin(run(cx, &request)).await;
        body.map_or_else(|error| failed(&error), |json| MirrorResponse { json, ..MirrorResponse::default() })
    }
}

async fn run(cx: &RequestContext, request: &ReadMirrorSourceRequest) -> Result<Bytes, ApiError> {
    // This right already lets a client choose what the mirror copies.
    require_cluster(cx, Operation::Alter)?;
    let mirror = cx.broker.image().mirror(&request.mirror).ok_or(ErrorCode::ResourceNotFound)?;
    let call = Call { cx, request, mirror: &mirror };
    match request.api_key {
        ApiVersionsRequest::KEY => {
            let mirroring = cx.services().mirroring().ok_or(ErrorCode::BrokerNotAvailable)?;
            let versions = mirroring.relay.versions(&mirror, call.target()).await.map_err(source_error)?;
            encode(&versions, request.api_version)
        }
        MetadataRequest::KEY => {
            call.send(call.decode::<MetadataRequest>()?.with_allow_auto_topic_creation(false)).await
        }
        FetchRequest::KEY if request.api_version == FETCH_VERSION => call.send(call.consumer_fetch()?).await,
        ListOffsetsRequest::KEY => {
            let mut list: ListOffsetsRequest = call.decode()?;
            list.replica_id.0 = list.replica_id.0.min(-1);
            call.send(list).await
        }
        DescribeConfigsRequest::KEY => {
            let mut describe: DescribeConfigsRequest = call.decode()?;
            describe.resources.retain(|it| it.resource_type == ConfigKind::Topic as i8);
            call.send(describe).await
        }
        ListGroupsRequest::KEY => call.send(call.decode::<ListGroupsRequest>()?).await,
        OffsetFetchRequest::KEY => call.send(call.decode::<OffsetFetchRequest>()?).await,
        DescribeAclsRequest::KEY => call.send(call.decode::<DescribeAclsRequest>()?).await,
        key => Err(invalid_request(format!("API {key} v{} is not sent to a source.", request.api_version))),
    }
}

struct Call<'a> {
    cx: &'a RequestContext,
    request: &'a ReadMirrorSourceRequest,
    mirror: &'a Mirror,
}

impl Call<'_> {
    fn target(&self) -> Target {
        if self.request.broker < 0 { Target::Any } else { Target::Broker(self.request.broker) }
    }

    fn decode<R: Request>(&self) -> Result<R, ApiError> {
        let (version, mut body) = (self.request.api_version, self.request.body.clone());
        if body.len() > REQUEST_BYTES_MAX {
            return Err(invalid_request(format!("The request is larger than {REQUEST_BYTES_MAX} bytes.")));
        }
        let limits = guard::Limits { memory: 2 * REQUEST_BYTES_MAX, ..guard::Limits::default() };
        guard::check(R::KEY, version, &body, &limits).map_err(|error| invalid_request(error.to_string()))?;
        Decodable::decode(&mut body, version).map_err(|error| invalid_request(error.to_string()))
    }

    /// A replica id would move the source's high watermark, and a session id could be the copier's.
    fn consumer_fetch(&self) -> Result<FetchRequest, ApiError> {
        let (fetch, image) = (self.decode::<FetchRequest>()?, self.cx.broker.image());
        for topic in &fetch.topics {
            if !self.cx.authorize(Operation::Read, Resource::Topic(&topic.topic)) {
                return Err(ErrorCode::TopicAuthorizationFailed.into());
            }
            let entry = image.mirrored_topic(image.topics().id_of(&topic.topic));
            if entry.is_none_or(|it| it.mirror != self.mirror.name) {
                return Err(ApiError::new(
                    ErrorCode::UnknownTopicOrPartition,
                    "The mirror has no such topic.",
                ));
            }
        }
        let mirroring = self.cx.services().mirroring().ok_or(ErrorCode::BrokerNotAvailable)?;
        Ok(FetchRequest::default()
            .with_max_wait_ms(fetch.max_wait_ms.min(FETCH_WAIT_MS_MAX))
            .with_min_bytes(fetch.min_bytes)
            .with_max_bytes(fetch.max_bytes.min(mirroring.relay.fetch_bytes_max()))
            .with_isolation_level(fetch.isolation_level)
            .with_topics(fetch.topics))
    }

    async fn send<R: Request + Sync>(&self, request: R) -> Result<Bytes, ApiError>
    where
        R::Response: Send,
    {
        let mirroring = self.cx.services().mirroring().ok_or(ErrorCode::BrokerNotAvailable)?;
        let version = self.request.api_version;
        let response = mirroring.relay.call(self.mirror, self.target(), version, &request).await;
        encode(&response.map_err(source_error)?, version)
    }
}

fn encode(response: &impl Encodable, version: i16) -> Result<Bytes, ApiError> {
    let mut body = BytesMut::with_capacity(response.compute_size(version).unwrap_or(0));
    response.encode(&mut body, version).map_err(|error| invalid_request(error.to_string()))?;
    Ok(body.freeze())
}

fn source_error(error: AdminError) -> ApiError {
    let error = item_error(error);
    ApiError::new(error.code, escaped(&error.message.unwrap_or_default()).into_owned())
}
