//! Listeners, connections, sockets.

use crate::config::property::properties;

const ONE_NODE: &str = "the connection timeout between nodes is not configurable";

properties! {
    /// Listeners, connections, sockets.
    pub(super) NETWORK;

    /// Addresses that clients and brokers connect to, if they differ from `listeners`.
    "advertised.listeners", List, Null, NonEmpty, ReadOnly;
    /// Time within which a client must complete the TLS handshake and the SASL authentication.
    "connection.authentication.timeout.ms", Int, Is("30000"), AtLeast(1), ReadOnly;
    /// How long a failed authentication waits for its response.
    "connection.failed.authentication.delay.ms", Int, Is("100"), AtLeast(0), ReadOnly;
    /// How long a connection may be idle before it is closed.
    "connections.max.idle.ms", Long, Is("600000"), Any, ReadOnly;
    /// Listeners that open before the authorizer is ready.
    "early.start.listeners", List, Null, Any, ReadOnly,
        ignored: "controller listeners open first, and the others when the node is ready";
    /// Maximum bytes of records in a Fetch response, whatever the client requests. A larger first batch is still returned.
    "fetch.max.bytes", Int, Is("57671680"), AtLeast(1024), ReadOnly;
    /// Listener for traffic between brokers.
    "inter.broker.listener.name", String, Null, Any, ReadOnly;
    /// Security protocol of each listener name. Unlike in Kafka, a change needs a restart.
    "listener.security.protocol.map", String,
        Is("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"), Any,
        PerBroker;
    /// Addresses to listen on, as `NAME://host:port`. Unlike in Kafka, a change needs a restart.
    "listeners", List, Is("PLAINTEXT://:9092"), NonEmpty, PerBroker;
    /// Maximum new connections in a second; further ones are delayed. Can be set per listener, as
    /// `listener.name.external.max.connection.creation.rate`.
    "max.connection.creation.rate", Int, Is("2147483647"), AtLeast(0), ClusterWide;
    /// Maximum connections to the broker; further ones wait. Above the limit, the longest idle client connections are
    /// closed. Can be set per listener, as `listener.name.external.max.connections`.
    "max.connections", Int, Is("2147483647"), AtLeast(0), ClusterWide;
    /// Maximum connections of one address at a time.
    "max.connections.per.ip", Int, Is("2147483647"), AtLeast(0), ClusterWide;
    /// Exceptions to `max.connections.per.ip`, as `host:number` separated by commas.
    "max.connections.per.ip.overrides", String, Is(""), Any, ClusterWide;
    /// Maximum number of fetch sessions.
    "max.incremental.fetch.session.cache.slots", Int, Is("1000"), AtLeast(0), ReadOnly;
    /// Maximum partitions in one DescribeTopicPartitions response.
    "max.request.partition.size.limit", Int, Is("2000"), AtLeast(1), ReadOnly;
    /// The memory that the node [divides among its buffers and caches](memory.md). With -1, that of its cgroups or machine.
    "memory.limit.bytes", Long, Is("-1"), AtLeast(-1), ReadOnly;
    /// Memory for requests, by default [derived](memory.md) from the memory limit. An explicit -1 turns the limit off.
    "queued.max.request.bytes", Long, Is("-1"), Any, ReadOnly;
    /// Requests that may wait before connections are read no more.
    "queued.max.requests", Int, Is("500"), AtLeast(1), ReadOnly,
        ignored: "there is no request queue: a connection handles one request at a time, or up to 64 Produce requests, within queued.max.request.bytes";
    /// Security protocol between brokers, if `inter.broker.listener.name` is not set.
    "security.inter.broker.protocol", String, Is("PLAINTEXT"),
        OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), ReadOnly;
    /// How long an attempt to connect to another node may take after many failures.
    "socket.connection.setup.timeout.max.ms", Long, Is("30000"), Any, ReadOnly, ignored: ONE_NODE;
    /// How long the first attempt to connect to another node may take.
    "socket.connection.setup.timeout.ms", Long, Is("10000"), Any, ReadOnly, ignored: ONE_NODE;
    /// Connections the system keeps waiting to be accepted.
    "socket.listen.backlog.size", Int, Is("50"), AtLeast(1), ReadOnly,
        ignored: "the backlog is 4096, capped by net.core.somaxconn";
    /// Size of a connection's receive buffer in the system; -1 leaves it to the system.
    "socket.receive.buffer.bytes", Int, Is("102400"), Any, ReadOnly,
        ignored: "receive buffers are sized by the kernel, or from a low memory limit";
    /// Maximum size of a request. Unless it is set, it is at most half of the [memory limit](memory.md).
    "socket.request.max.bytes", Int, Is("104857600"), AtLeast(1), ReadOnly;
    /// Socket send buffer size. With -1 the kernel autotunes it. So it does with the default value, unless the
    /// [memory limit](memory.md) is low.
    "socket.send.buffer.bytes", Int, Is("102400"), Any, ReadOnly;
}
