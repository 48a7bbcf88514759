# Alerts for Prometheus on what zkd exports (metricsProvider.httpPort). Put the file into rule_files.
# Each says what to do. `runbook` is the page of zkd's documentation with the details. To make it a link
# in Alertmanager, put the address of your copy of the documentation before it:
#     sed 's|runbook: |runbook_url: https://wiki.example/zkd/|' alerts.yaml
groups:
  - name: zkd
    rules:
      - alert: ZkdDiskLow
        expr: zkd_disk_free_bytes < 1073741824
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "less than 1 GiB is free in {{ $labels.directory }}"
          action: "free some space or move the folder; at 0 writes are refused, reads still work"
          runbook: docs/runbooks/disk-full.md
      - alert: ZkdDiskFullSoon
        expr: zkd_disk_full_seconds < 4 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.directory }} is full within four hours at the present rate"
          action: "free some space; look for what grows: zkd_log_bytes, zkd_tree_bytes, snapshots"
          runbook: docs/runbooks/disk-full.md
      - alert: ZkdOpenFilesLow
        expr: open_file_descriptor_count > 0.8 * max_file_descriptor_count
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a process of {{ $labels.instance }} has most of its open files in use"
          action: "raise LimitNOFILE= or `ulimit -Hn`: new clients are refused soon, the others stay"
          runbook: docs/operations.md
      - alert: ZkdSequenceCeiling
        expr: zkd_sequence_highest > 0.8 * 2147483647
        labels: {severity: warning}
        annotations:
          summary: "a counter of sequential names nears its end {{ $labels.path }}"
          action: "create sequential znodes below another parent: after 2147483647 names are negative. The log names the path: sequence.ceiling"
          runbook: docs/metrics.md
      - alert: ZkdCertificateEnds
        expr: zkd_certificate_expiry_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "a certificate in {{ $labels.file }} ends within two weeks"
          action: "put a new one there (zkd tls renew): it is taken without a restart"
          runbook: docs/tls.md
      - alert: ZkdFilesExposed
        expr: zkd_exposed_files{right="read"} > 0
        labels: {severity: warning}
        annotations:
          summary: "every user of the machine may read files of the server, which keeps it from its next start"
          action: "zkd doctor files CONFIG on that machine names the command that mends it"
          runbook: docs/security.md#files-and-keys
      - alert: ZkdTreeDamaged
        expr: increase(zkd_tree_damage_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "something stored in the tree does not agree with its checksum"
          action: "zkd check, then zkd restore SNAPSHOT --keep-log"
          runbook: docs/recovery.md
      - alert: ZkdDiverged
        expr: increase(zkd_divergences_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "a member's tree was not that of the ensemble; a snapshot replaces it by itself"
          action: "zkd doctor digest; read diverged-*.json in dataDir; test the machine's memory"
          runbook: docs/recovery.md
      - alert: ZkdNoLeader
        expr: increase(zkd_leaderless_seconds_total[2m]) > 30
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has had no leader for half a minute"
          action: "start the servers that are away: a majority must see each other"
          runbook: docs/runbooks/quorum-loss.md
      - alert: ZkdLeaderFlaps
        expr: increase(looking_count[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has looked for a new leader more than three times in an hour"
          action: "look for a slow disk, a full processor or a broken network at the leader"
          runbook: docs/runbooks/leader-flapping.md
      - alert: ZkdSessionsExpire
        expr: sum by (instance) (rate(zkd_sessions_expired_total[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "more than one session a second expires"
          action: "look at the clients' machines and the network to them; then at stalls of this server"
          runbook: docs/runbooks/session-expiry.md
      - alert: ZkdWritesSlow
        expr: |-
          histogram_quantile(0.99, sum by (instance, le) (rate(zkd_write_latency_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one write of a hundred takes over half a second at {{ $labels.instance }}"
          action: "see request.slow in the log: it says where the time goes"
          runbook: docs/runbooks/slow-writes.md
      - alert: ZkdDiskSlow
        expr: |-
          histogram_quantile(0.99, sum by (instance, le) (rate(zkd_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one commit of a hundred takes over 100 ms on the disk of {{ $labels.instance }}"
          action: "give dataLogDir a disk of its own; a leader with such a disk slows all clients"
          runbook: docs/runbooks/slow-writes.md
      - alert: ZkdFollowerLags
        expr: zkd_follower_lag_txns > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "server {{ $labels.sid }} is far behind its leader"
          action: "look at its disk and the network to it"
          runbook: docs/runbooks/slow-writes.md
      - alert: ZkdWatchStorm
        expr: rate(zkd_watch_events_total[5m]) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sends more than 10,000 watch events a second"
          action: "see zkd_top_path_watches for the nodes that too many clients watch"
          runbook: docs/runbooks/watches.md
      - alert: ZkdStartWillBeSlow
        expr: zkd_log_backlog_txns > 5000000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the tree on disk is far behind the log: the next start replays it"
          action: "look at the disk of dataDir, and at what writes so much"
          runbook: docs/runbooks/slow-start.md
      - alert: ZkdProcessesRestart
        expr: sum by (instance) (increase(zkd_process_starts_total[15m])) > 5
        labels: {severity: critical}
        annotations:
          summary: "processes of {{ $labels.instance }} die again and again"
          action: "see process.died in the log, and the kernel's log for out of memory"
          runbook: docs/runbooks/out-of-memory.md
      - alert: ZkdBackupOld
        expr: zkd_backup_age_seconds > 26 * 3600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has made no good backup for more than a day"
          action: "see whether the timer or service runs; zkd backup CONFIG shows the error"
          runbook: docs/runbooks/backup-fails.md
      - alert: ZkdBackupFails
        expr: zkd_backup_failed > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the last backup of {{ $labels.instance }} failed"
          action: "read the error in dataDir/backup/last-backup.json; the next good backup catches up"
          runbook: docs/runbooks/backup-fails.md
      - alert: ZkdBackupUnverified
        expr: zkd_backup_verify_age_seconds > 9 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the backup of {{ $labels.instance }} has not been verified for nine days"
          action: "run zkd backup verify CONFIG, and enable zkd-backup-verify@.timer"
          runbook: docs/runbooks/backup-fails.md
      - alert: ZkdBackupDamaged
        expr: zkd_backup_verify_failed > 0
        labels: {severity: critical}
        annotations:
          summary: "the backup of {{ $labels.instance }} could not be restored"
          action: "zkd backup verify CONFIG names the file; remove it, and zkd backup CONFIG sends it again"
          runbook: docs/runbooks/backup-fails.md
