# Alert rules for one cluster that is scraped as the job "ottla". Its backup processes are the job "ottla-backup".
groups:
  - name: ottla
    rules:
      - alert: NodeDown
        expr: up{job="ottla"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} does not respond to scrapes"
          description: "Start the node, or check its log."
      # These three rules cover every problem and warning of `ottla cluster health`, except the codes that have a rule of their own below.
      - alert: ClusterProblem
        expr: >-
          max by (job, code, runbook) (ottla_health_findings{severity="problem",
          code!~"BROKERS_DOWN|CONTROLLERS_LAGGING|CONTROLLERS_UNREACHABLE|NODE_STARTING",
          code!~"NO_ACTIVE_CONTROLLER|OFFLINE_PARTITIONS|UNDER_MIN_ISR|UNDER_REPLICATED|LOG_DIRECTORY_FAILED",
          code!~"MIRROR_FAILED|MIRROR_STALLED|MIRROR_SWITCH_STUCK|MIRROR_SOURCE_WRITTEN"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations: &finding
          summary: "The cluster has the finding {{ $labels.code }}"
          description: "Run ottla cluster health, and see docs/runbooks/{{ $labels.runbook }}.md."
      # A rolling restart causes these codes for a while.
      - alert: ClusterDegraded
        expr: max by (job, code, runbook) (ottla_health_findings{code=~"BROKERS_DOWN|CONTROLLERS_LAGGING|CONTROLLERS_UNREACHABLE|NODE_STARTING"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations: *finding
      # A node that cannot reach the addresses of outside clients always has TRIAL_SKIPPED.
      - alert: ClusterWarning
        expr: >-
          max by (job, code, runbook) (ottla_health_findings{severity="warning",
          code!~"TRIAL_SKIPPED|DISK_NEARLY_FULL|BALANCE_STALLED|MIRROR_SYNC_FAILING|CERTIFICATE_EXPIRING"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations: *finding
      - alert: HealthUnknown
        expr: up{job="ottla"} == 1 unless on (job, instance) ottla_health_findings
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports no findings: its diagnosis does not finish, or its release is older"
          description: "See docs/runbooks/checks-incomplete.md."
      - alert: NoActiveController
        expr: (sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) or 0 * count by (job) (up{job="ottla"})) != 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has {{ $value }} active controllers"
          description: "See docs/runbooks/no-active-controller.md."
      - alert: OfflinePartitions
        expr: sum by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: "See docs/runbooks/partition-offline.md."
      - alert: UnderMinIsrPartitions
        expr: sum by (job) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions reject writes with acks=all"
          description: "See docs/runbooks/under-replicated.md."
      - alert: UnderReplicatedPartitions
        expr: sum by (job) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions are under-replicated"
          description: "See docs/runbooks/under-replicated.md."
      - alert: UncleanLeaderElection
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "An unclean leader election may have lost records"
          description: "The active controller's log names the partitions."
      - alert: OfflineLogDirectory
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: {severity: critical}
        annotations:
          summary: "A log directory of {{ $labels.instance }} has failed"
          description: "See docs/runbooks/disk-failed.md."
      - alert: DiskAlmostFull
        expr: max by (job) (ottla_health_findings{code="DISK_NEARLY_FULL"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A disk is nearly full, or will be full within a day"
          description: "Run ottla cluster health, and see docs/runbooks/disk-full.md."
      - alert: SlowFsync
        expr: histogram_quantile(0.99, rate(ottla_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Syncs of {{ $labels.directory }} on {{ $labels.instance }} are slow"
          description: "See docs/runbooks/disk-hangs.md."
      - alert: ConsumerLag
        # A lag of no time consists of aborted records, which a read_committed consumer cannot commit.
        expr: >-
          max by (job, consumergroup, topic) (kafka_consumergroup_lag
          unless on (job, instance, consumergroup, topic, partition) ottla_consumergroup_lag_seconds == 0) > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is {{ $value }} records behind on {{ $labels.topic }}"
          description: "Run ottla groups describe to see its members."
      - alert: ConsumerLagSeconds
        expr: max by (job, consumergroup, topic) (ottla_consumergroup_lag_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is {{ $value | humanizeDuration }} behind on {{ $labels.topic }}"
          description: "Run ottla groups describe to see its members."
      - alert: BalanceStalled
        expr: max by (job) (ottla_health_findings{code="BALANCE_STALLED"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Partition moves or goals of the balancer make no progress"
          description: "See docs/runbooks/move-stalled.md."
      - alert: MirrorFailed
        expr: max by (job, mirror, topic) (ottla_mirror_topic_state{state="FAILED"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.topic }} in mirror {{ $labels.mirror }} has failed"
          description: "See docs/runbooks/mirror-failed.md."
      - alert: MirrorStalled
        expr: max by (job, mirror, topic) (ottla_mirror_retrying_partitions) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.topic }} in mirror {{ $labels.mirror }} cannot be copied"
          description: "See docs/runbooks/mirror-stalled.md."
      - alert: MirrorSyncFailing
        expr: max by (job, mirror) (ottla_mirror_sync_errors) > 0 and on (job) ottla_health_findings{code="MIRROR_SYNC_FAILING"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot sync topics, ACLs or groups"
          description: "See docs/runbooks/mirror-stalled.md."
      - alert: MirrorLagSeconds
        expr: max by (job, mirror, topic) (ottla_mirror_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} in mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind"
          description: "Run ottla mirror describe to see its state and the time left."
      - alert: MirrorSwitchStuck
        expr: max by (job, mirror, topic) (ottla_mirror_topic_state{state=~"DRAINING|SEALING|FENCED|TRUNCATING"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The switch of {{ $labels.topic }} in mirror {{ $labels.mirror }} has not finished"
          description: "See docs/runbooks/mirror-switch-stuck.md."
      - alert: MirrorSourceWritten
        expr: max by (job, mirror, topic) (ottla_mirror_written_after_promotion_records) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.topic }} in mirror {{ $labels.mirror }} was written at the source after its promotion"
          description: "See docs/runbooks/mirror-source-written.md."
      - alert: BackupTooOld
        expr: time() - ottla_backup_last_point_timestamp_seconds > 2 * ottla_backup_interval_seconds + 600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The backup at {{ $labels.instance }} has no recent restore point"
          description: "See docs/runbooks/backup-failing.md."
      # The second part covers a target that has vanished. Neither fires for a cluster that has no backup.
      - alert: BackupAbsent
        expr: >-
          (up{job="ottla-backup"} unless on (job, instance) ottla_backup_last_point_timestamp_seconds)
          or (absent(up{job="ottla-backup"}) and on () count(last_over_time(up{job="ottla-backup"}[7d])))
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "A backup process is down, or cannot list its store"
          description: "See docs/runbooks/backup-failing.md."
      - alert: BackupLostRecords
        expr: time() - ottla_backup_last_loss_timestamp_seconds < 3600
        labels: {severity: critical}
        annotations:
          summary: "The cluster deleted records before the backup at {{ $labels.instance }} had copied them"
          description: "See docs/runbooks/backup-failing.md."
      - alert: BackupPruneFailing
        expr: increase(ottla_backup_prune_failures_total[3h]) > 1.5
        labels: {severity: warning}
        annotations:
          summary: "The backup at {{ $labels.instance }} cannot delete old points"
          description: "See docs/runbooks/backup-failing.md."
      - alert: CertificateExpiresSoon
        expr: ottla_certificate_expiry_timestamp_seconds - time() < 14 * 86400 and on (job) ottla_health_findings{code=~"CERTIFICATE_EXPIR.*"} > 0
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.subject }} on {{ $labels.instance }} expires within 14 days"
          description: "See docs/runbooks/certificate-expiring.md."
