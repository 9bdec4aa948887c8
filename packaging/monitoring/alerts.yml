# Prometheus alert rules. Scrape each cluster as one job; see docs/guides/monitoring.md.
# The server averages the rates of readers, so the alerts about a loss do not wait any longer.
groups:
  - name: daybook-readers
    rules:
      - alert: DaybookReaderWillLoseData
        expr: min by (job, kind, reader) (daybook_reader_until_loss_seconds and ignoring (status) daybook_reader_status{status="at_risk"} == 1)
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.reader }} will lose data in {{ $value | humanizeDuration }}"
          description: "Make the reader faster, or raise the retention. See `daybook status`."

      - alert: DaybookReaderLostData
        expr: max by (job, kind, reader) (daybook_reader_status{status="lost"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.reader }} has lost records"
          description: "Records were removed before it read them. `daybook status` shows how many."

      - alert: DaybookReaderStalled
        expr: max by (job, kind, reader) (daybook_reader_status{status="stalled"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.reader }} does not advance"
          description: "`daybook status` shows the cause."

      - alert: DaybookStuck
        expr: max by (job, kind) (daybook_stuck) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Items of the kind {{ $labels.kind }} are stuck"
          description: "`daybook status` shows the command that resolves each one."

      - alert: DaybookContractMissed
        expr: min by (job, topic, clause) (daybook_contract_met) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Topic {{ $labels.topic }} misses its {{ $labels.clause }} contract"
          description: "`daybook check` shows the numbers and the fix."

  - name: daybook-members
    rules:
      - alert: DaybookDown
        expr: up == 0 and on (job, instance) last_over_time(daybook_shard_info[1d])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: "Check the process, and the credentials of Prometheus."

      - alert: DaybookShardFailed
        expr: daybook_shard_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} accepts no writes after a disk failure"
          description: "Repair or replace the disk, then restart the member."

      - alert: DaybookDiskFull
        expr: daybook_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: "Add space, or trim or delete a topic."

      - alert: DaybookDiskWillFill
        expr: predict_linear(daybook_disk_available_bytes[1h], 6 * 3600) < 0 and daybook_disk_available_bytes < 0.4 * daybook_disk_size_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within 6 hours"
          description: "Add space, or lower the retention."

      - alert: DaybookNoLeader
        expr: daybook_cluster_has_leader == 0 or daybook_replicas_unavailable > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: "See `daybook cluster status`."

      - alert: DaybookVotersBehind
        expr: daybook_cluster_voters_behind > 0 or daybook_replicas_behind > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A voter is unreachable or does not keep up"
          description: "See `daybook cluster status`."

      - alert: DaybookLostRevocations
        expr: daybook_lost_revocations > 0
        labels: {severity: critical}
        annotations:
          summary: "A promotion has restored rights that had been revoked"
          description: "Run `daybook cluster lost-writes` on this member, repeat the revocations, and then use --delete."

      - alert: DaybookSecretsUnreadable
        expr: daybook_secrets_unreadable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "This server lacks the key of stored secrets, so their sources and sinks cannot run on it"
          description: "See `daybook cluster status`."

      - alert: DaybookStandbysBehind
        expr: daybook_cluster_standbys_behind > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A standby is unreachable or does not keep up"
          description: "See `daybook cluster status`."

      - alert: DaybookStandbyLag
        expr: daybook_cluster_standby_lag_seconds > 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No standby has the writes of the last {{ $value | humanizeDuration }}"
          description: "They would be lost with the primary region. Check the link between the regions, and `daybook cluster status`."

      - alert: DaybookStatesDiffer
        expr: increase(daybook_cluster_states_different_total[1h]) > 0 or (daybook_cluster_states_different_total > 0 unless daybook_cluster_states_different_total offset 1h)
        labels: {severity: critical}
        annotations:
          summary: "The state of {{ $labels.instance }} differed from that of another member"
          description: "Check the hardware, and report a bug."

      - alert: DaybookDamagedFiles
        expr: daybook_damaged_files > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damage that is not repaired"
          description: "Its log names the files."

      - alert: DaybookClockWrong
        expr: daybook_clock_error_seconds != 0 or daybook_retention_paused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is in doubt"
          description: "Check the time synchronization of all members."

      - alert: DaybookSqlDown
        expr: daybook_sql_process_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The SQL process of {{ $labels.instance }} does not answer"
          description: "Its views and sinks do not advance. See its log."

      - alert: DaybookObjectStorageFailing
        expr: daybook_tier_failing == 1 or daybook_tier_missing_chunks > 0 or increase(daybook_tier_damaged_reads_total[1h]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a problem with its bucket"
          description: "Its log names the cause."

      - alert: DaybookAuditRecordsDropped
        expr: increase(daybook_audit_records_dropped_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped audit records"
          description: "Check that the cluster accepts writes."

      - alert: DaybookCertificateExpires
        expr: daybook_tls_certificate_expiry_seconds - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 7 days"
          description: "Replace its files. The server reloads them."
