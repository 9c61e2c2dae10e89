//! [`NodeApiVersionsRequest`]: ApiVersions as one node sends it to another.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;

message! {
    /// Version 5 of [`ApiVersionsRequest`](super::ApiVersionsRequest), with a tagged field that Kafka and older releases ignore.
    NodeApiVersionsRequest [5] flexible [3+] {
        client_software_name: StrBytes, [3+];
        client_software_version: StrBytes, [3+];
        cluster_id: Option<StrBytes>, [5+], null [5+];
        node_id: i32, [5+], default -1;
        membership_proof: Bytes, [5+], tag 10000 [5+];
    }
}

wire_message! {
    request NodeApiVersionsRequest, key 18,
    response super::api_versions_response::ApiVersionsResponse
}
