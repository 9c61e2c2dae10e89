//! Metrics, telemetry, quota windows.

use super::security::PLUGIN;
use crate::config::property::properties;

const BUCKETS: &str = "replication throttles are token buckets, which have no windows";
const METRICS: &str = "metrics are served on http.listener";

properties! {
    /// Metrics, telemetry, quota windows.
    pub(super) METRIC_KEYS;

    /// Windows over which the rate of moves between directories is measured.
    "alter.log.dirs.replication.quota.window.num", Int, Is("11"), AtLeast(1), ReadOnly, ignored: BUCKETS;
    /// Length of such a window.
    "alter.log.dirs.replication.quota.window.size.seconds", Int, Is("1"), AtLeast(1), ReadOnly,
        ignored: BUCKETS;
    /// Class that decides which quota holds.
    "client.quota.callback.class", Class, Null, Any, ReadOnly, ignored: PLUGIN;
    /// Windows over which the rate of metadata changes is measured.
    "controller.quota.window.num", Int, Is("11"), AtLeast(1), ReadOnly;
    /// Length of such a window.
    "controller.quota.window.size.seconds", Int, Is("1"), AtLeast(1), ReadOnly;
    /// Health warnings that are not reported, each as `CODE` or `CODE:SUBJECT`. The subject is a topic, a directory or a setting, and may end in `*`.
    "health.silenced.warnings", List, Is(""), Any, ClusterWide;
    /// Whether the console takes credentials over HTTP without TLS from other machines, as behind a proxy that terminates TLS.
    "http.console.allow.plaintext.login", Boolean, Is("false"), Any, ReadOnly;
    /// Whether the console of a cluster without authentication serves other machines. Any client that reaches it can change everything.
    "http.console.allow.remote", Boolean, Is("false"), Any, ReadOnly;
    /// Host names under which browsers may open the console, besides localhost, IP addresses and the node's advertised hosts. `*.example.com` matches subdomains.
    "http.console.allowed.hosts", List, Is(""), Any, ReadOnly;
    /// Whether the HTTP listener serves the web console at `/console`.
    "http.console.enable", Boolean, Is("true"), Any, ReadOnly;
    /// How long a console session lasts without a request.
    "http.console.session.idle.ms", Long, Is("1800000"), AtLeast(1000), ReadOnly;
    /// How long a console session lasts after its login.
    "http.console.session.max.ms", Long, Is("43200000"), AtLeast(1000), ReadOnly;
    /// HOST:PORT for the console, `/metrics` and the health checks. Empty for no HTTP listener.
    "http.listener", String, Is(""), Any, ReadOnly;
    /// Whether the HTTP listener takes a free port if its own is in use, instead of failing the start.
    "http.listener.fallback", Boolean, Is("false"), Any, ReadOnly;
    /// Whether the HTTP listener also serves clients without TLS or a login while a running cluster is being secured. It has no effect once the node has an authorizer, or every broker listener authenticates its clients.
    "http.security.optional", Boolean, Is("false"), Any, ReadOnly;
    /// TLS and authentication on the HTTP listener, which reads its `ssl.*` and `sasl.*` settings with the prefix `listener.name.http.`.
    "http.security.protocol", String, Is("PLAINTEXT"),
        OneOfIgnoringCase(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), ReadOnly;
    /// IP addresses and CIDR ranges of reverse proxies whose `X-Forwarded-For` header names the client for ACLs, the audit log and the login limit.
    "http.trusted.proxies", List, Is(""), Any, ReadOnly;
    /// How often metrics reporters run.
    "kafka.metrics.polling.interval.secs", Int, Is("10"), AtLeast(1), ReadOnly, ignored: METRICS;
    /// Classes that report the older metrics.
    "kafka.metrics.reporters", List, Is(""), Any, ReadOnly, ignored: METRICS;
    /// Classes that report metrics.
    "metric.reporters", List, Is("org.apache.kafka.common.metrics.JmxReporter"), Any, ClusterWide,
        ignored: METRICS;
    /// How often a group coordinator computes the lag of its groups.
    "metrics.consumer.lag.interval.ms", Int, Is("5000"), AtLeast(100), ClusterWide;
    /// The most combinations of group and partition that one coordinator reports lag for.
    "metrics.consumer.lag.max.series", Int, Is("100000"), AtLeast(0), ClusterWide;
    /// Whether `/metrics` has the series of kafka_exporter. Disable it if you keep running that exporter.
    "metrics.kafka.exporter.enable", Boolean, Is("true"), Any, ClusterWide;
    /// Windows that a rate is calculated over.
    "metrics.num.samples", Int, Is("2"), AtLeast(1), ReadOnly, ignored: METRICS;
    /// Which metrics are recorded.
    "metrics.recording.level", String, Is("INFO"), Any, ReadOnly, ignored: METRICS;
    /// Length of such a window.
    "metrics.sample.window.ms", Long, Is("30000"), AtLeast(1), ReadOnly, ignored: METRICS;
    /// Windows over which clients' rates are measured.
    "quota.window.num", Int, Is("11"), AtLeast(1), ReadOnly;
    /// Length of such a window.
    "quota.window.size.seconds", Int, Is("1"), AtLeast(1), ReadOnly;
    /// Windows over which replication's rate is measured.
    "replication.quota.window.num", Int, Is("11"), AtLeast(1), ReadOnly, ignored: BUCKETS;
    /// Length of such a window.
    "replication.quota.window.size.seconds", Int, Is("1"), AtLeast(1), ReadOnly, ignored: BUCKETS;
    /// Maximum bytes of one push of a client's metrics.
    "telemetry.max.bytes", Int, Is("1048576"), AtLeast(1), ReadOnly;
}
