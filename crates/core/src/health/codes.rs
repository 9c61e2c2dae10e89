//! The codes of cluster findings. Scripts depend on their names, and docs/reference/findings.md lists them.

/// Whether the operator must act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Problem,
    Warning,
    Info,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Severity::Problem => "problem",
            Severity::Warning => "warning",
            Severity::Info => "info",
        }
    }
}

/// What all findings with one code have in common.
pub struct CodeInfo {
    pub name: &'static str,
    pub severity: Severity,
    /// The name of a page in docs/runbooks.
    pub runbook: &'static str,
    pub cause: &'static str,
    pub next_step: &'static str,
}

macro_rules! codes {
    ($($code:ident = $name:literal, $severity:ident, $runbook:literal, $cause:literal, $next_step:literal;)*) => {
        /// Findings are shown in this order: by severity, and causes before their effects.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $($code,)*
        }

        impl Code {
            pub const ALL: &[Code] = &[$(Code::$code,)*];

            pub fn info(self) -> CodeInfo {
                match self {
                    $(Code::$code => CodeInfo {
                        name: $name,
                        severity: Severity::$severity,
                        runbook: $runbook,
                        cause: $cause,
                        next_step: $next_step,
                    },)*
                }
            }
        }
    };
}

codes! {
    NodeStarting = "NODE_STARTING", Problem, "broker-down",
        "This node has not caught up with the cluster metadata yet",
        "Wait, or check another node.";
    NodeExited = "NODE_EXITED", Problem, "broker-down",
        "Nodes have exited after a fatal error",
        "Resolve the error, then start the node.";
    NoActiveController = "NO_ACTIVE_CONTROLLER", Problem, "no-active-controller",
        "No active controller responds, so no leader is elected and no ISR changes",
        "If the evidence names no cause, start any controller that has stopped, and check that a majority can reach each other.";
    ControllerAddressWrong = "CONTROLLER_ADDRESS_WRONG", Problem, "controller-addresses-changed",
        "Controllers have moved, or their addresses lead to other nodes",
        "Correct the addresses or their DNS records.";
    ControllersEmpty = "CONTROLLERS_EMPTY", Problem, "controllers-started-empty",
        "Controllers run without their metadata, so they cannot elect a leader",
        "Restore their directories, and start any stopped controller. Do not empty a directory that has metadata.";
    ControllerDiskLost = "CONTROLLER_DISK_LOST", Problem, "controller-disk-lost",
        "The quorum has a leader, but voters run with an empty or replaced metadata directory",
        "Unless they rejoin by themselves, remove them from the voters and add them again.";
    ControllersUnreachable = "CONTROLLERS_UNREACHABLE", Problem, "no-active-controller",
        "Controllers cannot be reached at their known addresses",
        "They may have stopped or moved. If one has exited, its last log line has the cause. If it runs, request its /health/cluster.";
    BrokersDown = "BROKERS_DOWN", Problem, "broker-down",
        "Brokers are fenced or not registered",
        "If one has exited, its last log line has the cause. Start those that have stopped. Restart one that runs but was unregistered. If one is gone for good, replace its replicas and unregister it with `ottla cluster decommission`.";
    LogDirectoryFailed = "LOG_DIRECTORY_FAILED", Problem, "disk-failed",
        "Log directories have failed and are offline",
        "Repair or replace the disks.";
    DiskFull = "DISK_FULL", Problem, "disk-full",
        "Log directories have no space left",
        "Free disk space.";
    DiskHung = "DISK_HUNG", Problem, "disk-hangs",
        "Disk operations do not finish",
        "Check the devices and their file systems.";
    ReplicaMoveInterrupted = "REPLICA_MOVE_INTERRUPTED", Problem, "replica-move-interrupted",
        "A disk was lost while replicas were moving off it",
        "Restore the disk or use the copy before any unclean election.";
    LogDirectoryMissing = "LOG_DIRECTORY_MISSING", Problem, "disk-replaced",
        "Partitions without a leader were stored on a disk that is missing",
        "Start another former ISR member, or mount the disk again.";
    LogFilesMissing = "LOG_FILES_MISSING", Problem, "files-missing",
        "Files of logs are missing",
        "Restore the files, or let another replica lead.";
    OnlyReplicaCorrupt = "ONLY_REPLICA_CORRUPT", Problem, "corrupt-only-replica",
        "Replicas are corrupt, and no other replica is in the ISR",
        "Bring back another replica, or repair the log.";
    ReplicaCorrupt = "REPLICA_CORRUPT", Problem, "corrupt-replica",
        "Replicas are corrupt, and wait for repair from another ISR member",
        "Wait for the repair, and check the disks.";
    LogOffline = "LOG_OFFLINE", Problem, "disk-failed",
        "Logs are offline after a storage error",
        "Search the broker's log for the partition's name.";
    OfflinePartitions = "OFFLINE_PARTITIONS", Problem, "partition-offline",
        "Partitions have no leader, and cannot be read or written",
        "Run `ottla explain partition` for one of them.";
    UnreadablePartitions = "UNREADABLE_PARTITIONS", Problem, "partition-offline",
        "Leaders have a missing, corrupt or outdated log",
        "Run `ottla explain partition` for one of them.";
    UnderMinIsr = "UNDER_MIN_ISR", Problem, "under-replicated",
        "Partitions are under min.insync.replicas, and reject acks=all writes",
        "Run `ottla explain partition` for one of them.";
    UnderMinRacks = "UNDER_MIN_RACKS", Problem, "under-min-racks",
        "Partitions have fewer racks in their ISR than min.insync.racks, and reject acks=all writes",
        "Run `ottla explain partition` for one of them.";
    RackOutOfService = "RACK_OUT_OF_SERVICE", Problem, "rack-out-of-service",
        "The controllers have waived min.insync.racks, so new records are in fewer racks than it asks for",
        "Bring the rack or its link back. Until it has caught up, do not stop the rack that serves.";
    ConnectionLimitReached = "CONNECTION_LIMIT_REACHED", Problem, "clients-failing",
        "Brokers are at max.connections, so new clients wait or time out",
        "Raise the limit with `ottla configs set`, or stop the clients that leak connections.";
    BrokersUnreachable = "BROKERS_UNREACHABLE", Problem, "broker-down",
        "Brokers are registered, but do not respond",
        "Check that they run, that their disks do not hang, and that their addresses are reachable.";
    CertificateExpired = "CERTIFICATE_EXPIRED", Problem, "certificate-expiring",
        "Listeners use certificates that have expired or are not valid yet, so peers reject new connections",
        "Check the node's clock, and renew the certificates. If the files are already new, search the node's log for the rejected reload.";
    TrialFailed = "TRIAL_FAILED", Problem, "clients-failing",
        "Requests that clients need fail",
        "Resolve the error that the evidence names. The broker's log may have more.";
    HangingTransaction = "HANGING_TRANSACTION", Problem, "hanging-transaction",
        "Transactions that no coordinator will end block read_committed consumers",
        "Run `ottla explain partition`, which prints the command that aborts them.";
    RemoteObjectCorrupt = "REMOTE_OBJECT_CORRUPT", Problem, "remote-object-corrupt",
        "Objects in remote storage are missing or corrupt",
        "Restore the objects.";
    RemoteStorageFailed = "REMOTE_STORAGE_FAILED", Problem, "remote-storage-unavailable",
        "Remote storage operations fail or are slow",
        "Resolve the error before the local disks fill.";
    UnderReplicated = "UNDER_REPLICATED", Problem, "under-replicated",
        "Partitions are under-replicated",
        "Run `ottla explain partition` for one of them.";
    ControllersLagging = "CONTROLLERS_LAGGING", Problem, "no-active-controller",
        "Controllers are down, or more than 5 s behind the quorum leader",
        "If one has exited, its last log line has the cause. Start those that have stopped, and check the network of the others.";
    MirrorFailed = "MIRROR_FAILED", Problem, "mirror-failed",
        "Mirrored topics have failed, and are no longer copied",
        "Run `ottla mirror describe`, and resolve the cause.";
    MirrorStalled = "MIRROR_STALLED", Problem, "mirror-stalled",
        "Mirrored partitions cannot reach their source, or cannot copy from it",
        "Restore the access to the source. Copying then continues by itself.";
    MirrorSwitchStuck = "MIRROR_SWITCH_STUCK", Problem, "mirror-switch-stuck",
        "A promotion, failover or failback has not finished, so its topics accept no writes",
        "Run `ottla mirror describe`, which shows what the topics wait for.";
    MirrorSourceWritten = "MIRROR_SOURCE_WRITTEN", Problem, "mirror-source-written",
        "Producers wrote to the source after a promotion, and this cluster lacks those records",
        "Move the producers to this cluster, and recover the records.";
    MirrorSchemaClash = "MIRROR_SCHEMA_CLASH", Problem, "mirror-schema-clash",
        "Schema ids name other schemas here than at a mirror's source, so copied records can decode wrongly",
        "Decode the copies with the source's registry, and keep only one registry writable.";
    SchemaRegistryUnavailable = "SCHEMA_REGISTRY_UNAVAILABLE", Problem, "schemas-unavailable",
        "Brokers cannot read _schemas, and serve only the schemas that they already know",
        "Bring the topic or its leader back. Do not register the schemas again.";
    DiskNearlyFull = "DISK_NEARLY_FULL", Warning, "disk-full",
        "Disks are nearly full, or will be full within a day",
        "Lower the retention, enlarge the disks, or move replicas with `ottla cluster balance`.";
    ClockSkew = "CLOCK_SKEW", Warning, "clock-skew",
        "The clocks of nodes differ by more than 30 s, so records can be deleted early or rejected",
        "Correct the wrong clock, and check the time synchronization of its machine.";
    TopicsAtRisk = "TOPICS_AT_RISK", Warning, "topics-at-risk",
        "One failure would take topics offline, or stop their acks=all writes",
        "Give them more replicas than min.insync.replicas, in several racks.";
    RacksIncomplete = "RACKS_INCOMPLETE", Warning, "topics-at-risk",
        "Only some brokers have a rack, which stops balancing and can put all replicas in one rack",
        "Set broker.rack on every broker or on none, and restart those that change.";
    RacksNotSpanned = "RACKS_NOT_SPANNED", Warning, "topics-at-risk",
        "Partitions have their replicas in fewer racks than they could",
        "Run `ottla cluster balance` once the brokers of the other racks are online.";
    NoWitness = "NO_WITNESS", Warning, "topics-at-risk",
        "The controllers would lose their majority with one site, and could not waive min.insync.racks",
        "Run one controller in each site, and one in a third place. Compare that with `ottla cluster controllers list`.";
    LeaderRackUnknown = "LEADER_RACK_UNKNOWN", Warning, "settings-ignored",
        "Leaders should be in a rack that no broker has, so the setting has no effect",
        "Compare the setting with the racks in `ottla cluster describe`, and correct or delete it.";
    SettingsDiffer = "SETTINGS_DIFFER", Warning, "settings-ignored",
        "Settings differ between nodes, so the cluster's behaviour depends on which node leads",
        "Compare their files and `ottla configs describe --broker ID`, and give every node the same value.";
    SettingIgnored = "SETTING_IGNORED", Warning, "settings-ignored",
        "Settings in the configuration of nodes have no effect",
        "Correct or remove them, and restart the node.";
    BrokerUnregistered = "BROKER_UNREGISTERED", Warning, "broker-down",
        "This broker is running, but was decommissioned or unregistered",
        "Stop it, or restart it to use it again.";
    CertificateExpiring = "CERTIFICATE_EXPIRING", Warning, "certificate-expiring",
        "Certificates in use expire within 14 days",
        "Renew the certificates. If the files are already new, search the node's log for the rejected reload.";
    TopicCreationBlocked = "TOPIC_CREATION_BLOCKED", Warning, "clients-failing",
        "Topics that are created on first use cannot be created, but no client has needed them recently",
        "Resolve the error before a client needs them.";
    DeadLettersUnwritable = "DEAD_LETTERS_UNWRITABLE", Warning, "dead-letters-unwritable",
        "Share groups cannot write dead letters, so those records stay unsettled and will stop their queues",
        "Create, configure or repair the dead-letter topic. The leaders keep trying.";
    LagSeriesOmitted = "LAG_SERIES_OMITTED", Warning, "checks-incomplete",
        "Groups have no lag metrics, so no lag alert can fire for them",
        "Delete abandoned groups, or raise metrics.consumer.lag.max.series.";
    SchemasTopicMisconfigured = "SCHEMAS_TOPIC_MISCONFIGURED", Warning, "schemas-unavailable",
        "The topic _schemas has settings that can lose schemas",
        "Correct the topic.";
    MirrorSyncFailing = "MIRROR_SYNC_FAILING", Warning, "mirror-stalled",
        "Mirrors cannot sync topics, settings, ACLs or group offsets",
        "Resolve the error. The mirror keeps trying.";
    MirrorIncomplete = "MIRROR_INCOMPLETE", Warning, "mirror-incomplete",
        "Mirrors select topics or groups that they do not copy",
        "Resolve the cause, or exclude them with `ottla mirror alter`.";
    RestoreUnfinished = "RESTORE_UNFINISHED", Warning, "restore-unfinished",
        "Topics are read-only, because their restore from a backup has not finished",
        "Unless `ottla backup restore` is still running, run the same command again, or delete the topics.";
    ResourceShortage = "RESOURCE_SHORTAGE", Warning, "too-many-open-files",
        "Nodes ran out of file descriptors, threads or memory in the last minute",
        "Raise the limit.";
    TombstoneRemovalHeld = "TOMBSTONE_REMOVAL_HELD", Warning, "under-replicated",
        "Expired tombstones and transaction markers are kept, because some replicas have not compacted the records before them",
        "Start or upgrade the brokers that are named, and check their log cleaners. If one is gone for good, reassign its replicas.";
    BalanceStalled = "BALANCE_STALLED", Warning, "move-stalled",
        "Partition moves or goals of the balancer make no progress",
        "Resolve the cause that the evidence names. They then continue by themselves.";
    RequestsRejected = "REQUESTS_REJECTED", Warning, "clients-failing",
        "Brokers recently rejected or throttled requests",
        "Unless that is intended, correct the clients or the limits. `ottla explain cluster` names the clients.";
    StaleMetadata = "STALE_METADATA", Warning, "no-active-controller",
        "Leaders, ISRs and broker states are the last known ones, and may be stale",
        "Check again when a controller is active.";
    Incomplete = "INCOMPLETE", Warning, "checks-incomplete",
        "Some checks could not run, so a cause may be missing",
        "Resolve what the evidence names, then check again.";
    LimitedEvidence = "LIMITED_EVIDENCE", Warning, "checks-incomplete",
        "The state of some brokers' disks, logs and transactions is unknown",
        "Check the logs of these brokers.";
    TrialSkipped = "TRIAL_SKIPPED", Warning, "checks-incomplete",
        "Some requests that clients need could not be tried",
        "Grant the permissions that the evidence names, or run `ottla cluster health` with a client's address and settings.";
    StrayLogs = "STRAY_LOGS", Info, "restore-stray-log",
        "Log directories hold stray logs, which no partition uses",
        "Delete them unless their records are needed.";
    StrayRemoteSegments = "STRAY_REMOTE_SEGMENTS", Info, "stray-remote-segments",
        "Remote segments that no log uses were found in the last day",
        "Delete them unless their records are needed.";
    SchemaRecordsSkipped = "SCHEMA_RECORDS_SKIPPED", Info, "schemas-unavailable",
        "The schema registry skipped records of _schemas, so schemas or settings may be missing",
        "The brokers' logs give the offsets and the causes. Import the versions that are missing.";
    BalanceWaitsForUpgrade = "BALANCE_WAITS_FOR_UPGRADE", Info, "move-stalled",
        "Balancing waits for the upgrade of nodes that run an older release",
        "Finish the upgrade. Until then the cluster accepts no goal, and starts no move by itself.";
    BalancePaused = "BALANCE_PAUSED", Info, "move-stalled",
        "Balancing is paused",
        "It resumes by itself when the cause has ended. `ottla cluster balance --status` shows what is left to do.";
    BrokerCordoned = "BROKER_CORDONED", Info, "move-stalled",
        "Running brokers are empty and cordoned, so they get no replicas",
        "Stop a broker that was meant to leave. To use it, run `ottla configs delete --broker ID cordoned.log.dirs`.";
    BalanceAdvised = "BALANCE_ADVISED", Info, "move-stalled",
        "Moving replicas or leaders would balance the cluster",
        "Run `ottla cluster balance`, or set cluster.balance.mode=on to balance continuously.";
}

impl Code {
    pub fn named(name: &str) -> Option<Code> {
        Code::ALL.iter().copied().find(|code| code.info().name == name)
    }

    /// True for the warnings that make the status `unknown`.
    pub fn is_missing_evidence(self) -> bool {
        matches!(self, Code::Incomplete | Code::LimitedEvidence | Code::TrialSkipped)
    }

    /// The name in the `problems` of `ottla cluster health`.
    pub fn problem_kind(self) -> String {
        match self {
            Code::BrokersDown => "fenced_brokers".to_owned(),
            Code::LogDirectoryFailed => "offline_log_directories".to_owned(),
            _ => self.reason_code(),
        }
    }

    /// The name in the `reasons` and `warnings` of `/health/cluster`.
    pub fn reason_code(self) -> String {
        let name = match self {
            Code::NodeStarting => "starting",
            Code::LogDirectoryFailed => "log_directory_offline",
            Code::DiskFull => "log_directory_full",
            Code::UnderMinIsr => "under_min_isr_partitions",
            Code::UnderReplicated => "under_replicated_partitions",
            Code::BrokersUnreachable => "unreachable_brokers",
            Code::RemoteStorageFailed => "remote_storage",
            Code::ControllersLagging => "lagging_voters",
            Code::Incomplete => "failed_checks",
            _ => self.info().name,
        };
        name.to_ascii_lowercase()
    }
}
