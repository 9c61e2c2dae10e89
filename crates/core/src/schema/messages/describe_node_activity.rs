//! [`DescribeNodeActivityRequest`], a private RPC: the traffic of a broker and the clients that are connected to it.

use std::sync::Arc;

message! {
    /// Asks for the counters, and for the `clients_max` oldest connections with `client_filter` in one of their texts, ignoring case.
    /// `with_remote_sizes` adds the sizes of the tiered partitions that the broker leads: those of `topic`, or all if it is empty.
    DescribeNodeActivityRequest [0] flexible [0+] {
        clients_max: i32, [0+];
        client_filter: String, [0+];
        with_remote_sizes: bool, [0+];
        topic: String, [0+];
    }
}

message! {
    /// The counts of bytes, records and requests are cumulative since the broker started. The lag is that of the groups that the broker
    /// coordinates. A broker without an HTTP listener is not monitored: it reports only bytes, records and sizes.
    DescribeNodeActivityResponse [0] flexible [0+] {
        error_code: i16, [0+];
        is_monitored: bool, [0+];
        taken_at: i64, [0+];
        bytes_in: i64, [0+];
        bytes_out: i64, [0+];
        records_in: i64, [0+];
        produce_requests: i64, [0+];
        fetch_requests: i64, [0+];
        connections: i64, [0+];
        lag_records: i64, [0+];
        lag_seconds_max: f64, [0+];
        produce_latency: Vec<LatencyBucket>, [0+];
        fetch_latency: Vec<LatencyBucket>, [0+];
        matching_clients: i32, [0+];
        clients: Vec<ConnectedClient>, [0+];
        remote_sizes: Vec<RemoteSize>, [0+];
    }
}

structure! {
    /// The bytes of a partition in remote storage.
    RemoteSize {
        topic: Arc<str>, [0+];
        partition: i32, [0+];
        bytes: i64, [0+];
    }
}

structure! {
    /// The requests that took less than `upper_bound_us`, and at least the bound of the next lower bucket. Empty buckets are left out.
    LatencyBucket {
        upper_bound_us: i64, [0+];
        count: i64, [0+];
    }
}

structure! {
    /// An open connection. A text is empty if the client has not sent it.
    #[doc(hidden)]
    ConnectedClient {
        principal: String, [0+];
        address: String, [0+];
        listener: String, [0+];
        client_id: String, [0+];
        software_name: String, [0+];
        software_version: String, [0+];
        connected_at: i64, [0+];
    }
}

wire_message! { request DescribeNodeActivityRequest, key 10027, response DescribeNodeActivityResponse }
wire_message! { response DescribeNodeActivityResponse }
