//! The metadata quorum and its log.

use crate::config::property::properties;

const CONTROLLERS: &str = "controllers use ottla's own Raft RPCs instead of KRaft's";
const SLOW_EVENTS: &str = "slow controller events are not logged";
const KAFKAS_TESTS: &str = "it exists only for Kafka's own tests";
const SNAPSHOTS: &str = "metadata that a snapshot covers is deleted as soon as it is not needed";

properties! {
    /// The metadata quorum and its log.
    pub(super) QUORUM;

    /// Names of the listeners that controllers use.
    "controller.listener.names", List, Required, Any, ReadOnly;
    /// Controller events that take longer are always logged.
    "controller.performance.always.log.threshold.ms", Long, Is("2000"), AtLeast(0), ReadOnly,
        internal, ignored: SLOW_EVENTS;
    /// How often the controller logs its slowest event.
    "controller.performance.sample.period.ms", Long, Is("60000"), AtLeast(100), ReadOnly, internal,
        ignored: SLOW_EVENTS;
    /// How long metadata records wait for company before they are written.
    "controller.quorum.append.linger.ms", Int, Is("25"), AtLeast(0), ReadOnly,
        ignored: "writes do not linger: records that arrive during a write share the next one";
    /// Whether a controller joins the voters automatically.
    "controller.quorum.auto.join.enable", Boolean, Is("false"), Any, ReadOnly;
    /// Addresses where the controllers can be found.
    "controller.quorum.bootstrap.servers", List, Is(""), Any, ReadOnly;
    /// Maximum rest between elections.
    "controller.quorum.election.backoff.max.ms", Int, Is("1000"), AtLeast(0), ReadOnly,
        ignored: CONTROLLERS;
    /// How long a controller waits for votes.
    "controller.quorum.election.timeout.ms", Int, Is("1000"), AtLeast(0), ReadOnly,
        ignored: "the election timeout is derived from controller.quorum.fetch.timeout.ms";
    /// Maximum bytes of metadata in one message between controllers.
    "controller.quorum.fetch.max.bytes", Int, Is("1048576"), AtLeast(1), ReadOnly, ignored: CONTROLLERS;
    /// Maximum bytes of a snapshot in one message between controllers.
    "controller.quorum.fetch.snapshot.max.bytes", Int, Is("1048576"), AtLeast(1), ReadOnly,
        ignored: CONTROLLERS;
    /// A controller starts an election after half of this time without contact from the quorum leader, or up to 1.5 times it if the
    /// leader's requests have been late.
    "controller.quorum.fetch.timeout.ms", Int, Is("2000"), AtLeast(0), ReadOnly;
    /// How long a controller waits for another's response.
    "controller.quorum.request.timeout.ms", Int, Is("2000"), AtLeast(0), ReadOnly,
        ignored: CONTROLLERS;
    /// How long a controller backs off after a failed request.
    "controller.quorum.retry.backoff.ms", Int, Is("20"), AtLeast(0), ReadOnly, ignored: CONTROLLERS;
    /// The static voters, as comma-separated `id@host:port`.
    "controller.quorum.voters", List, Is(""), Any, ReadOnly;
    /// How long a broker waits for a controller's response.
    "controller.socket.timeout.ms", Int, Is("30000"), Any, ReadOnly,
        ignored: "each RPC between nodes has its own timeout";
    /// How long deleted metadata files stay on disk.
    "internal.metadata.delete.delay.millis", Long, Is("60000"), Any, ReadOnly, internal,
        ignored: KAFKAS_TESTS;
    /// Segment size of the metadata log without the usual lower bound.
    "internal.metadata.log.segment.bytes", Int, Null, Any, ReadOnly, internal, ignored: KAFKAS_TESTS;
    /// Largest batch of the metadata log.
    "internal.metadata.max.batch.size.in.bytes", Int, Is("8388608"), Any, ReadOnly, internal,
        ignored: KAFKAS_TESTS;
    /// Bytes of metadata records after which a snapshot is written.
    "metadata.log.max.record.bytes.between.snapshots", Long, Is("20971520"), AtLeast(1), ReadOnly;
    /// How old the last snapshot may get while there are new records.
    "metadata.log.max.snapshot.interval.ms", Long, Is("3600000"), AtLeast(0), ReadOnly;
    /// Segment size of the metadata log.
    "metadata.log.segment.bytes", Int, Is("1073741824"), AtLeast(8_388_608), ReadOnly;
    /// Age of a metadata segment at which a new one begins.
    "metadata.log.segment.ms", Long, Is("604800000"), Any, ReadOnly,
        ignored: "the metadata log rolls by size";
    /// How often an idle controller writes a record that says nothing.
    "metadata.max.idle.interval.ms", Int, Is("500"), AtLeast(0), ReadOnly,
        ignored: "an idle controller writes no records";
    /// A controller keeps 10,000 entries of the metadata log behind its newest snapshot. It keeps none if this is 0, or if it is the
    /// only static voter.
    "metadata.max.retention.bytes", Long, Is("104857600"), Any, ReadOnly;
    /// How long metadata log and snapshots are kept.
    "metadata.max.retention.ms", Long, Is("604800000"), Any, ReadOnly, ignored: SNAPSHOTS;
}
