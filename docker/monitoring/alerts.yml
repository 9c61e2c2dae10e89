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
          description: "Run ottla cluster health to find the missing replicas."
      - alert: UnderReplicatedPartitions
        expr: sum by (job) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions are under-replicated"
          description: "Run ottla cluster health to find the missing replicas."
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
        expr: ottla_disk_free_bytes / ottla_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} has less than 10% free"
          description: "See docs/runbooks/disk-full.md."
      - alert: SlowFsync
        expr: histogram_quantile(0.99, rate(ottla_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Syncs of {{ $labels.directory }} on {{ $labels.instance }} are slow"
          description: "See docs/runbooks/disk-hangs.md."
      - alert: ConsumerLag
        expr: max by (job, consumergroup, topic) (kafka_consumergroup_lag) > 1000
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
        expr: max by (job) (ottla_balance_stalled_moves) > 0 or max by (job) (ottla_balance_goals{state="stalled"}) > 0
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
        expr: max by (job, mirror) (ottla_mirror_sync_errors) > 0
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
        expr: ottla_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.subject }} on {{ $labels.instance }} expires within 14 days"
          description: "Replace the key store file. The node reloads it without a restart."
