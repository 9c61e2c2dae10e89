# Alert rules for one cluster that is scraped as the job "ottla". Its backup processes are the job "ottla-backup".
# The scrape interval can be up to 2 minutes. compat-tests/test_alerts.py has the failures on which each rule must fire.
#
# Two patterns recur:
# - `unless idelta(...)` ignores a value until a second scrape confirms it. One sample outlasts a `for` that is shorter than the scrape interval.
# - `or on (job) ... ottla_health_findings` fires on the finding alone if no node exports the series that names or counts what is affected.
groups:
  - name: ottla
    rules:
      # The second part covers the loss of all targets. A single target also vanishes when its pod is replaced, so ClusterDegraded covers that.
      - alert: NodeDown
        expr: >-
          (up{job="ottla"} == 0 unless idelta(up{job="ottla"}[5m]) < 0)
          or (absent(up{job="ottla"}) and on () count(last_over_time(up{job="ottla"}[7d])))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.instance }}Node {{ . }} does not respond to scrapes{{ else }}No node is a scrape target{{ end }}"
          description: "Start the node, or check its log."
      # A node that keeps crashing may never be down for long enough to fire NodeDown.
      - alert: NodeRestarting
        expr: resets(process_cpu_seconds_total{job="ottla"}[30m]) >= 5
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} has restarted {{ $value }} times in 30 minutes"
          description: "See docs/runbooks/broker-down.md."
      # These four rules cover every finding of `ottla cluster health`, except the codes that have a rule of their own below.
      - alert: ClusterProblem
        expr: >-
          max by (job, code, runbook) (ottla_health_findings{severity="problem",
          code!~"BROKERS_DOWN|CONTROLLERS_LAGGING|CONTROLLERS_UNREACHABLE|NODE_STARTING",
          code!~"NO_ACTIVE_CONTROLLER|OFFLINE_PARTITIONS|UNDER_MIN_ISR|UNDER_REPLICATED|LOG_DIRECTORY_FAILED",
          code!~"UNDER_MIN_RACKS|RACK_OUT_OF_SERVICE",
          code!~"MIRROR_FAILED|MIRROR_STALLED|MIRROR_SWITCH_STUCK|MIRROR_SOURCE_WRITTEN"}
          unless idelta(ottla_health_findings{severity="problem"}[5m]) > 0) > 0
        for: 1m
        labels: {severity: critical}
        annotations: &finding
          summary: "The cluster has the finding {{ $labels.code }}"
          description: "Run ottla cluster health, and see docs/runbooks/{{ $labels.runbook }}.md."
      # A rolling restart causes these codes for a while. The second part covers a node that cannot reach the active controller.
      - alert: ClusterDegraded
        expr: >-
          max by (job, code, runbook) (ottla_health_findings{code=~"BROKERS_DOWN|CONTROLLERS_LAGGING|CONTROLLERS_UNREACHABLE|NODE_STARTING"}
          or (ottla_health_findings{code="NO_ACTIVE_CONTROLLER"} unless on (job) sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) != 1)) > 0
        for: 10m
        labels: {severity: warning}
        annotations: *finding
      - alert: ClusterWarning
        expr: >-
          max by (job, code, runbook) (ottla_health_findings{severity="warning",
          code!~"TRIAL_SKIPPED|DISK_NEARLY_FULL|BALANCE_STALLED|MIRROR_SYNC_FAILING|CERTIFICATE_EXPIRING|DEAD_LETTERS_UNWRITABLE"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations: *finding
      # A node that cannot reach the addresses of outside clients always has TRIAL_SKIPPED, which cannot be silenced.
      - alert: ClusterNotice
        expr: max by (job, code, runbook) (ottla_health_findings{severity="info"} or ottla_health_findings{code="TRIAL_SKIPPED"}) > 0
        for: 30m
        labels: {severity: info}
        annotations: *finding
      - alert: HealthUnknown
        expr: up{job="ottla"} == 1 unless on (job, instance) ottla_health_findings
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports no findings: its diagnosis does not finish, or its release is older"
          description: "See docs/runbooks/checks-incomplete.md."
      # Nodes are scraped at different times, so after a failover the sum is 0 or 2 for up to one scrape interval. A sum of 0 therefore counts
      # once a node confirms it, or after 5 minutes.
      - alert: NoActiveController
        expr: >-
          ((sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) or 0 * count by (job) (up{job="ottla"})) == 0
          unless (max by (job) (ottla_health_findings{code="NO_ACTIVE_CONTROLLER"}) == 0
          and max by (job) (max_over_time(kafka_controller_kafkacontroller_activecontrollercount[5m])) == 1))
          or sum by (job) (kafka_controller_kafkacontroller_activecontrollercount
          unless idelta(kafka_controller_kafkacontroller_activecontrollercount[5m]) > 0) > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has {{ $value }} active controllers"
          description: "See docs/runbooks/no-active-controller.md."
      # Only the active controller counts offline partitions, and only leaders count the next two. The value 0 stands for an unknown number.
      - alert: OfflinePartitions
        expr: >-
          sum by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
          or on (job) 0 * (max by (job) (ottla_health_findings{code="OFFLINE_PARTITIONS"}) > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ or $value "Some" }} partitions have no leader'
          description: "See docs/runbooks/partition-offline.md."
      - alert: UnderMinIsrPartitions
        expr: >-
          sum by (job) (kafka_server_replicamanager_underminisrpartitioncount) > 0
          or on (job) 0 * (max by (job) (ottla_health_findings{code="UNDER_MIN_ISR"}) > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ or $value "Some" }} partitions reject writes with acks=all'
          description: "See docs/runbooks/under-replicated.md."
      - alert: UnderMinRacksPartitions
        expr: >-
          sum by (job) (ottla_under_min_racks_partitions) > 0
          or on (job) 0 * (max by (job) (ottla_health_findings{code="UNDER_MIN_RACKS"}) > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ or $value "Some" }} partitions reject writes with acks=all, because their ISR lacks a rack'
          description: "See docs/runbooks/under-min-racks.md."
      - alert: RackOutOfService
        expr: >-
          sum by (job) (ottla_min_racks_waived_partitions) > 0
          or on (job) 0 * (max by (job) (ottla_health_findings{code="RACK_OUT_OF_SERVICE"}) > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ or $value "Some" }} partitions acknowledge records without one of their racks'
          description: "See docs/runbooks/rack-out-of-service.md."
      - alert: UnderReplicatedPartitions
        expr: >-
          sum by (job) (kafka_server_replicamanager_underreplicatedpartitions) > 0
          or on (job) 0 * (max by (job) (ottla_health_findings{code="UNDER_REPLICATED"}) > 0)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ or $value "Some" }} partitions are under-replicated'
          description: "See docs/runbooks/under-replicated.md."
      # A controller that has just started can elect before its first scrape, which increase() misses. The second part takes any count,
      # unless the same process already had it 10 minutes ago. Less CPU time than then shows a restart.
      - alert: UncleanLeaderElection
        expr: >-
          increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m]) > 0
          or (kafka_controller_controllerstats_uncleanleaderelections_total > 0
          unless (kafka_controller_controllerstats_uncleanleaderelections_total
          == last_over_time(kafka_controller_controllerstats_uncleanleaderelections_total[1d] offset 10m)
          unless process_cpu_seconds_total < last_over_time(process_cpu_seconds_total[1d] offset 10m)))
        labels: {severity: warning}
        annotations:
          summary: "An unclean leader election may have lost records"
          description: "The active controller's log names the partitions."
      - alert: OfflineLogDirectory
        expr: >-
          kafka_log_logmanager_offlinelogdirectorycount > 0
          or on (job) max by (job) (ottla_health_findings{code="LOG_DIRECTORY_FAILED"}) > 0
        labels: {severity: critical}
        annotations:
          summary: 'A log directory of {{ or $labels.instance "a broker" }} has failed'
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
      # A busy partition gains over 1,000 records between two commits. Aborted records, which a read_committed consumer cannot commit, have the age 0.
      - alert: ConsumerLag
        expr: >-
          max by (job, consumergroup, topic) (kafka_consumergroup_lag
          unless on (job, instance, consumergroup, topic, partition) ottla_consumergroup_lag_seconds < 60) > 1000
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
      - alert: QueueRecordTooOld
        expr: max by (job, group, topic) (ottla_share_group_oldest_unsettled_age_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.group }} has not settled a record of {{ $labels.topic }} that is {{ $value | humanizeDuration }} old"
          description: "See docs/runbooks/queue-not-moving.md."
      - alert: DeadLettersUnwritable
        expr: max by (job) (ottla_health_findings{code="DEAD_LETTERS_UNWRITABLE"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Share groups cannot write their dead letters"
          description: "Run ottla cluster health, and see docs/runbooks/dead-letters-unwritable.md."
      - alert: BalanceStalled
        expr: max by (job) (ottla_health_findings{code="BALANCE_STALLED"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Partition moves or goals of the balancer make no progress"
          description: "See docs/runbooks/move-stalled.md."
      - alert: MirrorFailed
        expr: >-
          max by (job, mirror, topic) (ottla_mirror_topic_state{state="FAILED"}) > 0
          or on (job) max by (job) (ottla_health_findings{code="MIRROR_FAILED"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.topic }}{{ . }} in mirror {{ $labels.mirror }}{{ else }}A mirrored topic{{ end }} has failed"
          description: "See docs/runbooks/mirror-failed.md."
      # A paused topic also retries while its source is down, and a request that hangs is not an error yet.
      - alert: MirrorStalled
        expr: >-
          max by (job, mirror, topic) (
          (ottla_mirror_retrying_partitions > 0 unless on (job, mirror, topic) ottla_mirror_topic_state{state=~"PAUSED|FAILED"})
          or (ottla_mirror_contact_age_seconds > 30 and on (job, mirror, topic) ottla_mirror_topic_state{state=~"MIRRORING|FORWARDING"}))
          or on (job) max by (job) (ottla_health_findings{code="MIRROR_STALLED"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.topic }}{{ . }} in mirror {{ $labels.mirror }}{{ else }}A mirrored topic{{ end }} cannot be copied"
          description: "See docs/runbooks/mirror-stalled.md."
      - alert: MirrorSyncFailing
        expr: >-
          (max by (job, mirror) (ottla_mirror_sync_errors) > 0 and on (job) ottla_health_findings{code="MIRROR_SYNC_FAILING"} > 0)
          or on (job) max by (job) (ottla_health_findings{code="MIRROR_SYNC_FAILING"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.mirror }}Mirror {{ . }}{{ else }}A mirror{{ end }} cannot sync topics, ACLs or groups"
          description: "See docs/runbooks/mirror-stalled.md."
      - alert: MirrorLagSeconds
        expr: max by (job, mirror, topic) (ottla_mirror_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} in mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind"
          description: "Run ottla mirror describe to see its state and the time left."
      - alert: MirrorSwitchStuck
        expr: >-
          max by (job, mirror, topic) (ottla_mirror_topic_state{state=~"DRAINING|SEALING|FENCED|TRUNCATING"}) > 0
          or on (job) max by (job) (ottla_health_findings{code="MIRROR_SWITCH_STUCK"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The switch of {{ with $labels.topic }}{{ . }} in mirror {{ $labels.mirror }}{{ else }}a mirrored topic{{ end }} has not finished"
          description: "See docs/runbooks/mirror-switch-stuck.md."
      - alert: MirrorSourceWritten
        expr: >-
          max by (job, mirror, topic) (ottla_mirror_written_after_promotion_records) > 0
          or on (job) max by (job) (ottla_health_findings{code="MIRROR_SOURCE_WRITTEN"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.topic }}{{ . }} in mirror {{ $labels.mirror }}{{ else }}A mirrored topic{{ end }} was written at the source after its promotion"
          description: "See docs/runbooks/mirror-source-written.md."
      # last_over_time() bridges the gaps of a process that keeps crashing. A first copy is exempt while it advances without a failure or a restart.
      # A point that is dated in the future would hide the age of the backup.
      - alert: BackupTooOld
        expr: >-
          (time() - last_over_time(ottla_backup_last_point_timestamp_seconds[10m]) > 2 * last_over_time(ottla_backup_interval_seconds[10m]) + 600
          unless (ottla_backup_last_point_timestamp_seconds == 0 and ottla_backup_failures_total == 0
          and rate(ottla_backup_copied_bytes_total[10m]) > 0 and resets(ottla_backup_copied_bytes_total[1h]) == 0))
          or ottla_backup_last_point_timestamp_seconds - time() > 600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The backup at {{ $labels.instance }} has no recent restore point, or one that is dated in the future"
          description: "See docs/runbooks/backup-failing.md."
      # BackupTooOld takes two intervals, which for a weekly backup is a week of failed attempts.
      - alert: BackupFailing
        expr: increase(ottla_backup_failures_total[30m]) > 0 unless increase(ottla_backup_points_total[30m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The backup at {{ $labels.instance }} keeps failing to add a restore point"
          description: "See docs/runbooks/backup-failing.md."
      # The second part covers the loss of all targets, and the third that of one of several. It counts them, because a replaced pod has a new
      # `instance`, and min_over_time() ignores an overlap of the two pods. No part fires for a cluster that has no backup.
      - alert: BackupAbsent
        expr: >-
          (up{job="ottla-backup"} unless on (job, instance) ottla_backup_last_point_timestamp_seconds)
          or (absent(up{job="ottla-backup"}) and on () count(last_over_time(up{job="ottla-backup"}[7d])))
          or count by (job) (up{job="ottla-backup"}) < max_over_time(min_over_time(count by (job) (up{job="ottla-backup"})[30m:10m])[1d:10m])
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "A backup process is down, or cannot list its store"
          description: "See docs/runbooks/backup-failing.md."
      # The timestamp shows a loss that precedes the first scrape. The counter shows one even if the backup's clock is behind.
      - alert: BackupLostRecords
        expr: >-
          time() - (max_over_time(ottla_backup_last_loss_timestamp_seconds[1h]) > 0) < 3600
          or increase(ottla_backup_lost_offsets_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The cluster deleted records before the backup at {{ $labels.instance }} had copied them"
          description: "See docs/runbooks/backup-failing.md."
      # A prune follows a point, at most once an hour, so the window for two failures grows with the interval. Above a day, one failure is enough.
      # The last part covers a process whose prunes have all failed: the first can precede the first scrape, which increase() misses.
      - alert: BackupPruneFailing
        expr: >-
          increase(ottla_backup_prune_failures_total[3h]) > 1.5
          or (increase(ottla_backup_prune_failures_total[14h]) > 1.5 and ottla_backup_interval_seconds > 3600)
          or (increase(ottla_backup_prune_failures_total[50h]) > 1.5 and ottla_backup_interval_seconds > 6 * 3600)
          or (increase(ottla_backup_prune_failures_total[8d]) > 0 and ottla_backup_interval_seconds > 86400)
          or (ottla_backup_prune_failures_total > 0 and ottla_backup_prune_failures_total >= ottla_backup_points_total and ottla_backup_interval_seconds > 3600)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backup at {{ $labels.instance }} cannot delete old points"
          description: "See docs/runbooks/backup-failing.md."
      # A CA in a trust store has no expiry series.
      - alert: CertificateExpiresSoon
        expr: >-
          (ottla_certificate_expiry_timestamp_seconds - time() < 14 * 86400 and on (job) ottla_health_findings{code=~"CERTIFICATE_EXPIR.*"} > 0)
          or on (job) max by (job) (ottla_health_findings{code="CERTIFICATE_EXPIRING"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.subject }}The certificate {{ . }} on {{ $labels.instance }}{{ else }}A certificate or its CA{{ end }} expires within 14 days"
          description: "See docs/runbooks/certificate-expiring.md."
