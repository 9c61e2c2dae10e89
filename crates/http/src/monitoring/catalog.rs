//! Every metric, declared once. `docs/reference/metrics.md` is generated from this file.
//!
//! The `kafka_` names are those that Strimzi's JMX exporter rules and kafka_exporter produce, so existing dashboards and alerts apply.

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
    /// For Kafka's names that Prometheus reserves for summaries, and for its counters without `_total`.
    Untyped,
}

pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
}

macro_rules! metrics {
    ($($title:literal $intro:literal { $(#[doc = $help:literal] $id:ident: $kind:ident $name:literal [$($label:ident),*];)* })*) => {
        $($(#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
        pub(super) const $id: &Metric =
            &Metric { name: $name, kind: Kind::$kind, labels: &[$(stringify!($label)),*], help: $help };)*)*

        /// The title, the introduction and the metrics of each section of the reference page.
        #[cfg(test)]
        const SECTIONS: &[(&str, &str, &[&Metric])] = &[$(($title, $intro, &[$($id),*])),*];
    };
}

metrics! {
    "Topics" "Each series exists once for each topic, and once without the label as the broker's total." {
        /// Bytes appended as the leader.
        BYTES_IN: Counter "kafka_server_brokertopicmetrics_bytesin_total" [topic];
        /// Bytes of records sent to consumers.
        BYTES_OUT: Counter "kafka_server_brokertopicmetrics_bytesout_total" [topic];
        /// Records appended as the leader.
        MESSAGES_IN: Counter "kafka_server_brokertopicmetrics_messagesin_total" [topic];
        /// Partition appends that were requested.
        PRODUCE_REQUESTS: Counter "kafka_server_brokertopicmetrics_totalproducerequests_total" [topic];
        /// Partition reads that were requested, without the idle partitions that a fetch session skips.
        FETCH_REQUESTS: Counter "kafka_server_brokertopicmetrics_totalfetchrequests_total" [topic];
        /// Partition appends that failed, except for stale client metadata.
        FAILED_PRODUCE_REQUESTS: Counter "kafka_server_brokertopicmetrics_failedproducerequests_total" [topic];
        /// Partition reads that failed with a storage error.
        FAILED_FETCH_REQUESTS: Counter "kafka_server_brokertopicmetrics_failedfetchrequests_total" [topic];
        /// Bytes appended as a follower.
        REPLICATION_BYTES_IN: Counter "kafka_server_brokertopicmetrics_replicationbytesin_total" [topic];
        /// Bytes of records sent to followers.
        REPLICATION_BYTES_OUT: Counter "kafka_server_brokertopicmetrics_replicationbytesout_total" [topic];
        /// Always 0, as in Kafka 4: there is one message format.
        PRODUCE_CONVERSIONS: Counter "kafka_server_brokertopicmetrics_producemessageconversions_total" [];
        /// Always 0, as in Kafka 4: there is one message format.
        FETCH_CONVERSIONS: Counter "kafka_server_brokertopicmetrics_fetchmessageconversions_total" [];
    }
    "Tiered storage" "These series exist on brokers with tiered storage. Only a partition's leader counts it in the gauges." {
        /// Bytes of segments copied to remote storage.
        REMOTE_COPY_BYTES: Counter "kafka_server_brokertopicmetrics_remotecopybytes_total" [topic];
        /// Attempts to copy a segment.
        REMOTE_COPY_REQUESTS: Counter "kafka_server_brokertopicmetrics_remotecopyrequests_total" [topic];
        /// Failed attempts to copy a segment.
        REMOTE_COPY_ERRORS: Counter "kafka_server_brokertopicmetrics_remotecopyerrors_total" [topic];
        /// Bytes of records read from remote storage or its cache.
        REMOTE_FETCH_BYTES: Counter "kafka_server_brokertopicmetrics_remotefetchbytes_total" [topic];
        /// Partition reads from remote storage or its cache.
        REMOTE_FETCH_REQUESTS: Counter "kafka_server_brokertopicmetrics_remotefetchrequests_total" [topic];
        /// Failed partition reads from remote storage.
        REMOTE_FETCH_ERRORS: Counter "kafka_server_brokertopicmetrics_remotefetcherrors_total" [topic];
        /// Attempts to delete a remote segment.
        REMOTE_DELETE_REQUESTS: Counter "kafka_server_brokertopicmetrics_remotedeleterequests_total" [topic];
        /// Failed attempts to delete a remote segment.
        REMOTE_DELETE_ERRORS: Counter "kafka_server_brokertopicmetrics_remotedeleteerrors_total" [topic];
        /// Bytes of closed segments that are not in remote storage yet.
        REMOTE_COPY_LAG_BYTES: Gauge "kafka_server_brokertopicmetrics_remotecopylagbytes" [topic];
        /// Closed segments that are not in remote storage yet.
        REMOTE_COPY_LAG_SEGMENTS: Gauge "kafka_server_brokertopicmetrics_remotecopylagsegments" [topic];
        /// Bytes of segments in remote storage.
        REMOTE_LOG_BYTES: Gauge "kafka_server_brokertopicmetrics_remotelogsizebytes" [topic];
        /// 0 while the store fails or is slow, or tiering fails for another reason. `ottla cluster health` names the cause.
        REMOTE_STORAGE_HEALTHY: Gauge "ottla_remote_storage_healthy" [];
        /// Bytes in the cache of remote data.
        REMOTE_CACHE_BYTES: Gauge "ottla_remote_storage_cache_bytes" [];
    }
    "Balancing" "The broker that plans the moves reports these series as of its last round. Until all nodes are upgraded, it reports only the first." {
        /// 1 while the mode `on` or a goal waits, as for an outage or an upgrade. `ottla cluster health` names the cause.
        BALANCE_PAUSED: Gauge "ottla_balance_paused" [];
        /// The busiest broker's `bytes`, `traffic` or `leaders`, divided by the mean.
        BALANCE_IMBALANCE: Gauge "ottla_balance_imbalance_ratio" [kind];
        /// Goals that are `active`, `waiting` or `stalled`.
        BALANCE_GOALS: Gauge "ottla_balance_goals" [state];
        /// Moves that the balancer has started and that are not stalled.
        BALANCE_RUNNING_MOVES: Gauge "ottla_balance_running_moves" [];
        /// Moves that make no progress.
        BALANCE_STALLED_MOVES: Gauge "ottla_balance_stalled_moves" [];
        /// Partitions that have yet to get other replicas or another leader, including those that are moving.
        BALANCE_REMAINING_MOVES: Gauge "ottla_balance_remaining_moves" [];
        /// Bytes left to copy.
        BALANCE_REMAINING_BYTES: Gauge "ottla_balance_remaining_bytes" [];
        /// The copy rate of all moves.
        BALANCE_RATE: Gauge "ottla_balance_bytes_per_second" [];
        /// The estimated time until the moves end. It is absent while nothing is being copied.
        BALANCE_ETA: Gauge "ottla_balance_eta_seconds" [];
        /// Bytes that `ottla cluster balance` would copy. It is 0 unless the mode is `advise`.
        BALANCE_ADVISED_BYTES: Gauge "ottla_balance_advised_bytes" [];
    }
    "Mirroring" "These series exist while the cluster has a mirror. The first four come from the mirror's coordinator. In the others, each broker covers the partitions that it leads, and omits unknown values and `STOPPED` topics." {
        /// 1, with the topic's state as a label.
        MIRROR_STATE: Gauge "ottla_mirror_topic_state" [mirror, topic, state];
        /// Offsets that the source has gained since the topic was promoted.
        MIRROR_SOURCE_WRITES: Gauge "ottla_mirror_written_after_promotion_records" [mirror, topic];
        /// Current errors in the sync of topics, settings, ACLs and groups.
        MIRROR_SYNC_ERRORS: Gauge "ottla_mirror_sync_errors" [mirror];
        /// The time since the last complete sync of group offsets.
        MIRROR_GROUPS_AGE: Gauge "ottla_mirror_group_sync_age_seconds" [mirror];
        /// Offsets left to copy, as of the last contact with the source.
        MIRROR_LAG_RECORDS: Gauge "ottla_mirror_lag_records" [mirror, topic];
        /// How far the slowest partition is behind. It grows while the source is unreachable.
        MIRROR_LAG_SECONDS: Gauge "ottla_mirror_lag_seconds" [mirror, topic];
        /// The copy rate of the last few seconds.
        MIRROR_RATE: Gauge "ottla_mirror_bytes_per_second" [mirror, topic];
        /// The copied share of the offsets, from 0 to 1.
        MIRROR_PROGRESS: Gauge "ottla_mirror_progress_ratio" [mirror, topic];
        /// The estimated time to catch up. It is unknown while the lag does not shrink.
        MIRROR_ETA: Gauge "ottla_mirror_eta_seconds" [mirror, topic];
        /// The longest time since a partition had contact with the source.
        MIRROR_CONTACT_AGE: Gauge "ottla_mirror_contact_age_seconds" [mirror, topic];
        /// Partitions whose leader is retrying after an error.
        MIRROR_RETRYING: Gauge "ottla_mirror_retrying_partitions" [mirror, topic];
    }
    "REST API" "These series exist on a broker with a [REST listener](rest-api.md)." {
        /// HTTP requests by the template of their path, which is `other` for an unknown one, and the status of their response.
        REST_REQUESTS: Counter "ottla_rest_requests_total" [route, status];
        /// Long polls and streams in progress.
        REST_WAITING: Gauge "ottla_rest_waiting_requests" [];
    }
    "Schema registry" "The first series exists for topics whose records this broker has [validated](../guides/record-validation.md), and the others once it has used the registry." {
        /// Records by the result of schema validation: `valid`, `invalid` or `unchecked`. A retried batch can count again.
        VALIDATED_RECORDS: Counter "ottla_schema_validation_records_total" [topic, result];
        /// 0 while this broker cannot read `_schemas`, or has not loaded it yet.
        REGISTRY_HEALTHY: Gauge "ottla_schema_registry_healthy" [];
        /// 1 on the leader of `_schemas`, which carries out all writes.
        REGISTRY_LEADER: Gauge "ottla_schema_registry_leader" [];
        /// The next offset of `_schemas` that this broker replays.
        REGISTRY_OFFSET: Gauge "ottla_schema_registry_offset" [];
        /// Subjects in all contexts.
        REGISTRY_SUBJECTS: Gauge "ottla_schema_registry_subjects" [];
        /// Versions, including soft-deleted ones.
        REGISTRY_VERSIONS: Gauge "ottla_schema_registry_versions" [];
        /// Bytes that count against the registry's size limit.
        REGISTRY_STORED_BYTES: Gauge "ottla_schema_registry_stored_bytes" [];
        /// Bytes in the cache of parsed schemas.
        REGISTRY_CACHE_BYTES: Gauge "ottla_schema_registry_cache_bytes" [];
        /// Writes to the registry.
        REGISTRY_WRITES: Counter "ottla_schema_registry_writes_total" [];
        /// Writes to the registry that failed.
        REGISTRY_FAILED_WRITES: Counter "ottla_schema_registry_failed_writes_total" [];
        /// Times that this broker had to read `_schemas` again from the start.
        REGISTRY_RELOADS: Counter "ottla_schema_registry_reloads_total" [];
        /// Records of `_schemas` that this broker has read and does not serve. Its log gives the causes.
        REGISTRY_SKIPPED_RECORDS: Gauge "ottla_schema_registry_skipped_records" [];
    }
    "Replicas" "As in Kafka, the `kafka_cluster_partition_` series are 0 on followers. `min.insync.replicas` is capped at the replication factor." {
        /// Partitions that this broker leads.
        LEADER_COUNT: Gauge "kafka_server_replicamanager_leadercount" [];
        /// Replicas on this broker.
        PARTITION_COUNT: Gauge "kafka_server_replicamanager_partitioncount" [];
        /// Partitions led here whose ISR is smaller than the replication factor.
        UNDER_REPLICATED: Gauge "kafka_server_replicamanager_underreplicatedpartitions" [];
        /// Partitions led here whose ISR is smaller than min.insync.replicas.
        UNDER_MIN_ISR: Gauge "kafka_server_replicamanager_underminisrpartitioncount" [];
        /// Partitions led here whose ISR has exactly min.insync.replicas members.
        AT_MIN_ISR: Gauge "kafka_server_replicamanager_atminisrpartitioncount" [];
        /// Partitions led here whose first open transaction has had no write for transaction.max.timeout.ms plus 5 minutes. A log that is unused since the start is not counted.
        LATE_TRANSACTIONS: Gauge "kafka_server_replicamanager_partitionswithlatetransactionscount" [];
        /// Producer ids in memory, counted once for each replica on this broker. A log that is unused since the start is not counted.
        PRODUCER_IDS: Gauge "kafka_server_replicamanager_produceridcount" [];
        /// ISR shrinks of partitions led here.
        ISR_SHRINKS: Counter "kafka_server_replicamanager_isrshrinks_total" [];
        /// ISR expansions of partitions led here.
        ISR_EXPANDS: Counter "kafka_server_replicamanager_isrexpands_total" [];
        /// The most offsets by which a follower on this broker is behind its leader's high watermark.
        FETCHER_MAX_LAG: Gauge "kafka_server_replicafetchermanager_maxlag" [clientId];
        /// Fetches per second of the slowest replica fetcher.
        FETCHER_MIN_RATE: Gauge "kafka_server_replicafetchermanager_minfetchrate" [clientId];
        /// Incremental fetch sessions.
        FETCH_SESSIONS: Gauge "kafka_server_fetchsessioncache_numincrementalfetchsessions" [];
        /// 1 if the ISR is smaller than min.insync.replicas.
        PARTITION_UNDER_MIN_ISR: Gauge "kafka_cluster_partition_underminisr" [topic, partition];
        /// 1 if the ISR has exactly min.insync.replicas members.
        PARTITION_AT_MIN_ISR: Gauge "kafka_cluster_partition_atminisr" [topic, partition];
        /// 1 if the ISR is smaller than the replication factor.
        PARTITION_UNDER_REPLICATED: Gauge "kafka_cluster_partition_underreplicated" [topic, partition];
        /// The replication factor.
        PARTITION_REPLICAS: Gauge "kafka_cluster_partition_replicascount" [topic, partition];
        /// The offsets between the last stable offset and the high watermark. A leader omits a log that is unused since the start.
        PARTITION_STABLE_LAG: Gauge "kafka_cluster_partition_laststableoffsetlag" [topic, partition];
        /// Bytes in the replica's segments.
        LOG_SIZE: Gauge "kafka_log_log_size" [topic, partition];
        /// The log start offset.
        LOG_START_OFFSET: Gauge "kafka_log_log_logstartoffset" [topic, partition];
        /// The log end offset.
        LOG_END_OFFSET: Gauge "kafka_log_log_logendoffset" [topic, partition];
    }
    "Disks" "" {
        /// Log directories that have failed.
        OFFLINE_LOG_DIRS: Gauge "kafka_log_logmanager_offlinelogdirectorycount" [];
        /// Free space for a log or metadata directory.
        DISK_FREE: Gauge "ottla_disk_free_bytes" [directory];
        /// The size of the file system of a log or metadata directory.
        DISK_SIZE: Gauge "ottla_disk_size_bytes" [directory];
        /// The time to sync the journal or a partition's log.
        FSYNC_DURATION: Histogram "ottla_fsync_duration_seconds" [directory];
        /// Memory that holds recent large appends, out of log.tail.bytes.
        TAIL_MEMORY: Gauge "ottla_log_tail_bytes" [directory];
        /// Bytes that the process has read from storage.
        DISK_READ: Untyped "kafka_server_kafkaserver_linux_disk_read_bytes" [];
        /// Bytes that the process has written to storage.
        DISK_WRITE: Untyped "kafka_server_kafkaserver_linux_disk_write_bytes" [];
    }
    "Log cleaner" "The last passes are one for each of `log.cleaner.threads`." {
        /// The highest use of the cleaner's buffer in the last passes.
        CLEANER_BUFFER_UTILIZATION: Gauge "kafka_log_logcleaner_max_buffer_utilization_percent" [];
        /// The bytes that the last passes wrote, as a percentage of those that they read.
        CLEANER_RECOPY: Gauge "kafka_log_logcleaner_cleaner_recopy_percent" [];
        /// The duration of the longest of the last passes.
        CLEANER_CLEAN_TIME: Gauge "kafka_log_logcleaner_max_clean_time_secs" [];
        /// The most by which the last passes exceeded max.compaction.lag.ms.
        CLEANER_DELAY: Gauge "kafka_log_logcleaner_max_compaction_delay_secs" [];
        /// Always 0: a failed pass ends no thread.
        CLEANER_DEAD_THREADS: Gauge "kafka_log_logcleaner_deadthreadcount" [];
        /// The highest dirty ratio of a log at the cleaner's last scan.
        CLEANER_MAX_DIRTY: Gauge "kafka_log_logcleanermanager_max_dirty_percent" [];
        /// The time since the cleaner last scanned the logs. Kafka has it in milliseconds.
        CLEANER_SINCE_LAST_RUN: Gauge "kafka_log_logcleanermanager_time_since_last_run_seconds" [];
        /// Logs whose last pass failed.
        UNCLEANABLE_PARTITIONS: Untyped "kafka_log_logcleanermanager_uncleanable_partitions_count" [logDirectory];
        /// The uncompacted bytes of those logs.
        UNCLEANABLE_BYTES: Gauge "kafka_log_logcleanermanager_uncleanable_bytes" [logDirectory];
        /// Logs that keep expired tombstones or transaction markers until other replicas have compacted them.
        CLEANER_HELD_PARTITIONS: Gauge "ottla_log_cleaner_held_partitions" [];
    }
    "Requests" "`request` is an API name, `FetchConsumer` or `FetchFollower`; `Fetch` is the sum of those two. Each `…timems` series also has a `_count`. Quantiles and idle fractions cover the last one to two minutes, or more if scrapes are rarer." {
        /// Completed requests.
        REQUESTS: Counter "kafka_network_requestmetrics_requests_total" [request, version];
        /// Error codes in responses, including NONE.
        REQUEST_ERRORS: Counter "kafka_network_requestmetrics_errors_total" [request, error];
        /// The time from the arrival of a request until its response is written.
        REQUEST_DURATION: Histogram "ottla_request_duration_seconds" [request];
        /// Milliseconds from the arrival of a request until its handler starts.
        REQUEST_QUEUE_TIME: Untyped "kafka_network_requestmetrics_requestqueuetimems" [request, quantile];
        /// Requests measured.
        REQUEST_QUEUE_COUNT: Untyped "kafka_network_requestmetrics_requestqueuetimems_count" [request];
        /// Milliseconds that the handler runs before it first waits.
        LOCAL_TIME: Untyped "kafka_network_requestmetrics_localtimems" [request, quantile];
        /// Requests measured.
        LOCAL_COUNT: Untyped "kafka_network_requestmetrics_localtimems_count" [request];
        /// Milliseconds that a request waits for replicas, the disk, records or another node.
        REMOTE_TIME: Untyped "kafka_network_requestmetrics_remotetimems" [request, quantile];
        /// Requests measured.
        REMOTE_COUNT: Untyped "kafka_network_requestmetrics_remotetimems_count" [request];
        /// Milliseconds that a response waits to be written.
        RESPONSE_QUEUE_TIME: Untyped "kafka_network_requestmetrics_responsequeuetimems" [request, quantile];
        /// Requests measured.
        RESPONSE_QUEUE_COUNT: Untyped "kafka_network_requestmetrics_responsequeuetimems_count" [request];
        /// Milliseconds to write a response.
        RESPONSE_SEND_TIME: Untyped "kafka_network_requestmetrics_responsesendtimems" [request, quantile];
        /// Requests measured.
        RESPONSE_SEND_COUNT: Untyped "kafka_network_requestmetrics_responsesendtimems_count" [request];
        /// Milliseconds from the arrival of a request until its response is written.
        TOTAL_TIME: Untyped "kafka_network_requestmetrics_totaltimems" [request, quantile];
        /// Requests measured.
        TOTAL_COUNT: Untyped "kafka_network_requestmetrics_totaltimems_count" [request];
        /// Connections and other tasks that are ready and wait for a thread.
        REQUEST_QUEUE_SIZE: Gauge "kafka_network_requestchannel_requestqueuesize" [];
        /// Responses that wait for their sockets.
        RESPONSE_QUEUE_SIZE: Gauge "kafka_network_requestchannel_responsequeuesize" [];
        /// Bytes of requests in memory, out of queued.max.request.bytes.
        REQUEST_MEMORY_USED: Gauge "kafka_network_socketserver_memorypoolused" [];
        /// Connections that are not read because their requests wait for memory.
        REQUEST_MEMORY_WAITING: Gauge "ottla_request_memory_waiting_connections" [];
        /// The time that requests have waited for memory. While it rises, the broker is slowing its clients down.
        REQUEST_MEMORY_WAIT: Counter "ottla_request_memory_wait_seconds_total" [];
        /// The fraction of time that the request threads are idle, from 0 to 1.
        HANDLER_IDLE: Gauge "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent" [];
        /// The same fraction, because the same threads serve the network.
        NETWORK_IDLE: Gauge "kafka_network_socketserver_networkprocessoravgidle_percent" [];
        /// Open connections. networkProcessor is always 0.
        CONNECTIONS: Untyped "kafka_server_socket_server_metrics_connection_count" [listener, networkProcessor];
        /// Open connections by client software.
        CONNECTIONS_SOFTWARE: Gauge "kafka_server_socket_server_metrics_connections_software" [listener, networkProcessor, clientSoftwareName, clientSoftwareVersion];
    }
    "Controller" "Every controller reports these. The cluster's counts are 0 on standby controllers, so they can be summed." {
        /// 1 on the active controller.
        ACTIVE_CONTROLLER: Gauge "kafka_controller_kafkacontroller_activecontrollercount" [];
        /// Partitions without a leader.
        OFFLINE_PARTITIONS: Gauge "kafka_controller_kafkacontroller_offlinepartitionscount" [];
        /// Partitions that reject acks=all writes, because their ISR has fewer racks than min.insync.racks.
        UNDER_MIN_RACKS: Gauge "ottla_under_min_racks_partitions" [];
        /// Partitions that acknowledge records in fewer racks than min.insync.racks, because a rack is out of service or catching up.
        RACKS_WAIVED: Gauge "ottla_min_racks_waived_partitions" [];
        /// Partitions whose leader is not the preferred replica.
        PREFERRED_IMBALANCE: Gauge "kafka_controller_kafkacontroller_preferredreplicaimbalancecount" [];
        /// Topics in the cluster.
        GLOBAL_TOPICS: Gauge "kafka_controller_kafkacontroller_globaltopiccount" [];
        /// Partitions in the cluster.
        GLOBAL_PARTITIONS: Gauge "kafka_controller_kafkacontroller_globalpartitioncount" [];
        /// Brokers that are not fenced.
        ACTIVE_BROKERS: Gauge "kafka_controller_kafkacontroller_activebrokercount" [];
        /// Brokers that are registered and fenced.
        FENCED_BROKERS: Gauge "kafka_controller_kafkacontroller_fencedbrokercount" [];
        /// Milliseconds since this standby controller last received a request from the leader.
        LAST_APPLIED_LAG: Gauge "kafka_controller_kafkacontroller_lastappliedrecordlagms" [];
        /// Decisions of this controller that could not be applied.
        METADATA_ERRORS: Gauge "kafka_controller_kafkacontroller_metadataerrorcount" [];
        /// Milliseconds that an event waits in the controller's queue.
        EVENT_QUEUE_TIME: Untyped "kafka_controller_controllereventmanager_eventqueuetimems" [quantile];
        /// Milliseconds to process an event, without the commit.
        EVENT_PROCESSING_TIME: Untyped "kafka_controller_controllereventmanager_eventqueueprocessingtimems" [quantile];
        /// Unclean leader elections by this controller.
        UNCLEAN_ELECTIONS: Counter "kafka_controller_controllerstats_uncleanleaderelections_total" [];
    }
    "Metadata quorum" "The gauges have both spellings that are in use." {
        /// The leader's id, or -1.
        RAFT_LEADER: Gauge "kafka_server_raftmetrics_current_leader" [];
        /// The leader's id, or -1.
        RAFT_LEADER_ALIAS: Gauge "kafka_server_raft_metrics_current_leader" [];
        /// The quorum epoch.
        RAFT_EPOCH: Gauge "kafka_server_raftmetrics_current_epoch" [];
        /// The quorum epoch.
        RAFT_EPOCH_ALIAS: Gauge "kafka_server_raft_metrics_current_epoch" [];
        /// The controller that this one voted for, or -1.
        RAFT_VOTE: Gauge "kafka_server_raftmetrics_current_vote" [];
        /// The controller that this one voted for, or -1.
        RAFT_VOTE_ALIAS: Gauge "kafka_server_raft_metrics_current_vote" [];
        /// The offset after the last applied record.
        RAFT_HIGH_WATERMARK: Gauge "kafka_server_raftmetrics_high_watermark" [];
        /// The offset after the last applied record.
        RAFT_HIGH_WATERMARK_ALIAS: Gauge "kafka_server_raft_metrics_high_watermark" [];
        /// The log end offset of the metadata log.
        RAFT_LOG_END: Gauge "kafka_server_raftmetrics_log_end_offset" [];
        /// The log end offset of the metadata log.
        RAFT_LOG_END_ALIAS: Gauge "kafka_server_raft_metrics_log_end_offset" [];
        /// The mean milliseconds to commit a batch as the leader.
        RAFT_COMMIT_LATENCY: Gauge "kafka_server_raftmetrics_commit_latency_avg" [];
        /// The mean milliseconds to commit a batch as the leader.
        RAFT_COMMIT_LATENCY_ALIAS: Gauge "kafka_server_raft_metrics_commit_latency_avg" [];
        /// Records per second that this node commits as the leader.
        RAFT_APPEND_RATE: Gauge "kafka_server_raftmetrics_append_records_rate" [];
        /// Records per second that this node commits as the leader.
        RAFT_APPEND_RATE_ALIAS: Gauge "kafka_server_raft_metrics_append_records_rate" [];
        /// Records per second that this node receives from the leader.
        RAFT_FETCH_RATE: Gauge "kafka_server_raftmetrics_fetch_records_rate" [];
        /// Records per second that this node receives from the leader.
        RAFT_FETCH_RATE_ALIAS: Gauge "kafka_server_raft_metrics_fetch_records_rate" [];
        /// 1, with the state as the label.
        RAFT_STATE: Gauge "kafka_server_raftmetrics_current_state" [current_state];
        /// Bytes of responses to this node's quorum requests.
        RAFT_BYTES_IN: Counter "kafka_server_raftchannelmetrics_incoming_byte_total" [];
        /// Bytes of this node's quorum requests.
        RAFT_BYTES_OUT: Counter "kafka_server_raftchannelmetrics_outgoing_byte_total" [];
        /// Quorum requests sent.
        RAFT_REQUESTS: Counter "kafka_server_raftchannelmetrics_request_total" [];
        /// Quorum responses received.
        RAFT_RESPONSES: Counter "kafka_server_raftchannelmetrics_response_total" [];
    }
    "Groups" "A group's coordinator reports it." {
        /// Classic groups.
        GROUPS: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroups" [];
        /// Classic groups in the state Stable.
        GROUPS_STABLE: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsstable" [];
        /// Classic groups in the state Empty.
        GROUPS_EMPTY: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsempty" [];
        /// Classic groups in the state Dead.
        GROUPS_DEAD: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsdead" [];
        /// Classic groups in the state PreparingRebalance.
        GROUPS_PREPARING: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance" [];
        /// Classic groups in the state CompletingRebalance.
        GROUPS_COMPLETING: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance" [];
        /// Groups of every protocol.
        GROUPS_BY_TYPE: Gauge "ottla_groups" [protocol, state];
        /// The age of the first unconsumed batch outside aborted and open transactions, or 0 if there is none.
        GROUP_LAG_SECONDS: Gauge "ottla_consumergroup_lag_seconds" [consumergroup, topic, partition];
        /// Committed offsets and share partitions without series, because of metrics.consumer.lag.max.series.
        OMITTED_OFFSETS: Gauge "ottla_consumergroup_omitted_offsets" [];
    }
    "Share groups" "A group's coordinator reports it, whether or not it has members. The [queue reference](queues.md) defines the figures." {
        /// Unsettled records. The state is waiting, in_flight, backing_off or awaiting_dead_letter.
        QUEUE_RECORDS: Gauge "ottla_share_group_records" [group, topic, partition, state];
        /// Records in the group's dead-letter topic.
        QUEUE_DEAD: Gauge "ottla_share_group_dead_letters" [group, dead_letter_topic];
        /// Records written to that topic, including those that have been deleted.
        QUEUE_DEAD_WRITTEN: Counter "ottla_share_group_dead_letters_written_total" [group, dead_letter_topic];
        /// The age of the oldest unsettled record, or 0 if there is none.
        QUEUE_AGE: Gauge "ottla_share_group_oldest_unsettled_age_seconds" [group, topic, partition];
    }
    "Transactions" "A transaction's coordinator counts it every `metrics.consumer.lag.interval.ms`." {
        /// Transactional ids by the state of their last transaction.
        TRANSACTIONS: Gauge "ottla_transactions" [state];
        /// The age of the oldest transaction that is not complete, or 0.
        TRANSACTION_AGE: Gauge "ottla_transaction_max_age_seconds" [];
        /// Transactions that are ending and have a partition without a leader.
        TRANSACTIONS_AWAITING_LEADER: Gauge "kafka_coordinator_transaction_transactionmarkerchannelmanager_unknowndestinationqueuesize" [];
    }
    "Quotas" "Moving averages over about 10 s, for up to 1,000 active clients with each quota. A label is empty if all users or all client ids share the quota." {
        /// Bytes per second that count against producer_byte_rate.
        QUOTA_PRODUCE_RATE: Gauge "kafka_server_produce_byte_rate" [user, client_id];
        /// The average throttle time of a produce, in milliseconds.
        QUOTA_PRODUCE_THROTTLE: Gauge "kafka_server_produce_throttle_time" [user, client_id];
        /// Bytes per second that count against consumer_byte_rate.
        QUOTA_FETCH_RATE: Gauge "kafka_server_fetch_byte_rate" [user, client_id];
        /// The average throttle time of a fetch, in milliseconds.
        QUOTA_FETCH_THROTTLE: Gauge "kafka_server_fetch_throttle_time" [user, client_id];
        /// The percentage of one thread that counts against request_percentage.
        QUOTA_REQUEST_TIME: Gauge "kafka_server_request_request_time" [user, client_id];
        /// The average throttle time from request_percentage, in milliseconds.
        QUOTA_REQUEST_THROTTLE: Gauge "kafka_server_request_throttle_time" [user, client_id];
        /// The average throttle time of the requests that exceed controller_mutation_rate, in milliseconds.
        QUOTA_MUTATION_THROTTLE: Gauge "kafka_server_controllermutation_throttle_time" [user, client_id];
    }
    "kafka_exporter" "Each series comes from one node: the active controller, the partition leader or the group coordinator. `metrics.kafka.exporter.enable=false` omits them." {
        /// Brokers that are not fenced.
        BROKERS: Gauge "kafka_brokers" [];
        /// 1 for each of those brokers.
        BROKER_INFO: Gauge "kafka_broker_info" [id, address];
        /// The number of partitions.
        TOPIC_PARTITIONS: Gauge "kafka_topic_partitions" [topic];
        /// The leader's id, or -1.
        TOPIC_LEADER: Gauge "kafka_topic_partition_leader" [topic, partition];
        /// The number of replicas.
        TOPIC_REPLICAS: Gauge "kafka_topic_partition_replicas" [topic, partition];
        /// The size of the ISR.
        TOPIC_ISR: Gauge "kafka_topic_partition_in_sync_replica" [topic, partition];
        /// 1 if the preferred replica is the leader.
        TOPIC_PREFERRED: Gauge "kafka_topic_partition_leader_is_preferred" [topic, partition];
        /// 1 if the ISR is smaller than the replication factor.
        TOPIC_UNDER_REPLICATED: Gauge "kafka_topic_partition_under_replicated_partition" [topic, partition];
        /// The high watermark.
        TOPIC_CURRENT_OFFSET: Gauge "kafka_topic_partition_current_offset" [topic, partition];
        /// The log start offset.
        TOPIC_OLDEST_OFFSET: Gauge "kafka_topic_partition_oldest_offset" [topic, partition];
        /// The committed offset, or -1.
        GROUP_OFFSET: Gauge "kafka_consumergroup_current_offset" [consumergroup, topic, partition];
        /// The high watermark minus the greater of the committed offset and the log start offset, or -1 without a commit.
        GROUP_LAG: Gauge "kafka_consumergroup_lag" [consumergroup, topic, partition];
        /// The sum of the committed offsets.
        GROUP_OFFSET_SUM: Untyped "kafka_consumergroup_current_offset_sum" [consumergroup, topic];
        /// The sum of the known lags. An offline partition keeps its last known high watermark.
        GROUP_LAG_SUM: Untyped "kafka_consumergroup_lag_sum" [consumergroup, topic];
        /// The number of members.
        GROUP_MEMBERS: Gauge "kafka_consumergroup_members" [consumergroup];
    }
    "Client metrics" "What clients push (KIP-714). `name` is the client's metric name, and `attributes` has its labels as `key=value` pairs." {
        /// The last value of a client's gauge.
        CLIENT_VALUE: Gauge "ottla_client_value" [client_id, client_instance_id, name, attributes];
        /// The sum of the pushes of a client's counter.
        CLIENT_TOTAL: Counter "ottla_client_events_total" [client_id, client_instance_id, name, attributes];
        /// Client instances that have asked for their subscription.
        CLIENT_INSTANCES: Gauge "ottla_client_instances" [];
        /// Pushed data points that exceeded a limit.
        CLIENT_DROPPED: Counter "ottla_client_dropped_points_total" [];
    }
    "Node" "" {
        /// 1 starting, 2 recovery, 3 running, 6 controlled shutdown, 7 shutting down.
        BROKER_STATE: Gauge "kafka_server_kafkaserver_brokerstate" [];
        /// 1, with the version as the label.
        BUILD_INFO: Gauge "ottla_build_info" [version];
        /// 1 if the node's last diagnosis has this [finding](findings.md#as-a-metric), otherwise 0.
        HEALTH_FINDINGS: Gauge "ottla_health_findings" [code, severity, runbook];
        /// When a certificate in a listener's key store expires, as a Unix time.
        CERTIFICATE_EXPIRY: Gauge "ottla_certificate_expiry_timestamp_seconds" [listener, subject];
        /// CPU time.
        PROCESS_CPU: Counter "process_cpu_seconds_total" [];
        /// Resident memory.
        PROCESS_MEMORY: Gauge "process_resident_memory_bytes" [];
        /// Open file descriptors.
        PROCESS_FILES: Gauge "process_open_fds" [];
        /// The limit on open file descriptors.
        PROCESS_FILES_MAX: Gauge "process_max_fds" [];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page() -> String {
        let mut page = "# Metrics\n\n<!-- Generated from crates/http/src/monitoring/catalog.rs by `cargo dev regen`. -->\n\n\
            `/metrics` serves these series. [Monitoring](../guides/monitoring.md) explains the setup and the limits.\n\
            Names that end in `_total` are counters, and those that end in `_duration_seconds` are histograms. The others are gauges or untyped.\n"
            .to_owned();
        for (title, intro, metrics) in SECTIONS {
            page += &format!("\n## {title}\n\n{intro}\n\n").replace("\n\n\n\n", "\n\n");
            page += "| Name | Labels | Meaning |\n|---|---|---|\n";
            let listed: Vec<_> = metrics.iter().filter(|it| !it.name.ends_with("timems_count")).collect();
            for synonyms in listed.chunk_by(|a, b| a.help == b.help && a.labels == b.labels) {
                let names: Vec<_> = synonyms.iter().map(|it| format!("`{}`", it.name)).collect();
                let (labels, help) = (synonyms[0].labels.join(", "), synonyms[0].help);
                page += &format!("| {} | {labels} |{help} |\n", names.join(", "));
            }
        }
        page
    }

    #[test]
    #[allow(clippy::disallowed_methods)] // The page is not a node's storage.
    fn the_metrics_page_is_fresh() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(path, page()).unwrap();
        }
        assert!(std::fs::read_to_string(path).unwrap() == page(), "run `cargo dev regen`");
    }

    #[test]
    fn names_are_unique_and_only_counters_end_in_total() {
        let mut names = std::collections::BTreeSet::new();
        for metric in SECTIONS.iter().flat_map(|(_, _, metrics)| *metrics) {
            assert!(names.insert(metric.name), "{} is declared twice", metric.name);
            assert_eq!(
                metric.name.ends_with("_total"),
                matches!(metric.kind, Kind::Counter),
                "{}",
                metric.name
            );
        }
    }
}
