# Prometheus alerting rules for zkd: docs/monitoring.md. Add this file and objectives.yaml to
# rule_files. They assume the job `zkd` and the labels `env` and `ensemble`, as in prometheus.yml.
#
# zkd_problem is the verdict that `zkd status` and the console show. Each member exports it for all members;
# own="true" marks its own problems. The other rules need a longer time, a label that the verdict lacks, or a
# member that cannot be scraped.
#
# severity: critical is a page, warning a ticket; info only suppresses other alerts (alertmanager.yml).
# `runbook` is a page in zkd's manual. To turn it into a link in Alertmanager, prefix it with the URL
# of your copy of the manual:
#     sed 's|runbook: |runbook_url: https://wiki.example/zkd/|' alerts.yaml
#
# Equivalents of Apache ZooKeeper's example alerts:
#     server down                  ZkdMemberDown, ZkdQuorumLost
#     connections, watches, files  ZkdConnectionsRefused, ZkdManyConnections, ZkdManyWatches, ZkdOpenFilesLow
#     leader election              ZkdLeaderFlaps; a single election needs no action
#     fsync or snapshot time       ZkdDiskSlow, ZkdStartWillBeSlow
#     average latency              ZkdWritesSlow, ZkdLatencyBurns; avg_latency and max_latency cover the whole uptime
#     JVM memory                   ZkdMemoryLow
#     znodes, data size            ZkdTenantNearLimit and the disk alerts, because the tree is stored on disk
groups:
  - name: zkd
    rules:
      # --- members and quorum ---
      - alert: ZkdQuorumLost
        # A member that cannot be scraped has no metrics, so its `up` value of 0 is used instead.
        expr: max by (job, env, ensemble) (zkd_accepting_writes or up{job="zkd"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "no member of ensemble {{ $labels.ensemble }} accepts writes"
          action: "run zkd status to see which members are up, and start the others: a majority must be able to reach each other"
          runbook: docs/runbooks/quorum-loss.md
      - alert: ZkdNoLeader
        expr: max without (code, severity) (zkd_problem{code=~"no_leader|not_serving|writes_wait|disk_full", own="true"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is running, but has accepted no writes for a minute"
          action: "run zkd status for the reason; election.unreachable in the log lists the members that it cannot reach"
          runbook: docs/runbooks/quorum-loss.md
      - alert: ZkdMemberDown
        expr: up{job="zkd"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          action: "start the member or replace its host: until then, the ensemble tolerates one failure fewer"
          runbook: docs/runbooks/does-not-start.md
      - alert: ZkdNotScraped
        expr: absent(up{job="zkd"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus has no targets in the job zkd, so it cannot detect a dead ensemble"
          action: "name the scrape job zkd, and list every member in it"
          runbook: docs/monitoring.md#set-up-prometheus
      - alert: ZkdLeaderFlaps
        # Only the winner counts an election, so a flapping follower does not add to the sum.
        # increase() extrapolates: 3.5 separates three from four.
        # The second term is for members that run Apache ZooKeeper, and includes handovers.
        expr: |-
          sum by (job, env, ensemble) (
            increase(zkd_failovers_total[1h]) or increase(leader_unavailable_time_count[1h])) > 3.5
        labels: {severity: critical}
        annotations:
          summary: "ensemble {{ $labels.ensemble }} has elected a leader more than three times in an hour"
          action: "check the former leaders for a slow disk, a saturated CPU or network problems"
          runbook: docs/runbooks/leader-flapping.md
      - alert: ZkdFollowerLags
        expr: max by (job, env, ensemble, member) (zkd_problem{code="member_lags"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "server {{ $labels.member }} is more than 10,000 transactions behind its leader"
          action: "check the follower's disk and its network link"
          runbook: docs/runbooks/slow-writes.md
      - alert: ZkdMemberSlow
        # The cause may change, and a slow leader becomes a member that stands aside.
        expr: max by (job, env, ensemble, member) (zkd_problem{code=~"member_disk_slow|member_cpu_slow|member_network_slow|leader_unreachable|standing_aside"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "server {{ $labels.member }} is slower than the other members of {{ $labels.ensemble }}"
          action: "run zkd status on any member: it says whether the disk, the network or the CPU is the likely cause"
          runbook: docs/runbooks/slow-writes.md
      - alert: ZkdPluginNotRunning
        # Any member's verdict counts, because the plugin can be the member's own metrics exporter.
        expr: max by (job, env, ensemble, member) (zkd_problem{code="plugin_not_running"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a plugin of ensemble {{ $labels.ensemble }} is not running{{ with $labels.member }} on server {{ . }}{{ end }}"
          action: "run zkd plugins on that server's host: it names the plugin and the reason"
          runbook: docs/diagnosis.md#a-plugin-is-not-running
      - alert: ZkdProblem
        # Every code that has no alert of its own, also one that a later release adds.
        expr: |-
          max by (job, env, ensemble, member, code) (zkd_problem{
            code!~"audit_dropped|audit_stalled|backlog|backup_damaged|backup_failed|backup_old|certificate",
            code!~"connections_refused|data_put_aside|disk_full|disk_full_soon|disk_low|disk_slow|diverged|files_exposed",
            code!~"files_low|leader_flaps|leader_unreachable|login_trouble|member_cpu_slow|member_disk_slow|member_lags",
            code!~"member_network_slow|member_not_serving|memory_low|no_leader|not_serving|process_died|process_silent",
            code!~"plugin_not_running|requests_throttled|revocation|sequence_ceiling|sessions_expire|standing_aside|tenant_near_limit",
            code!~"tree_damaged|tree_full|watch_storm|writes_slow|writes_wait"}) > 0
        for: 15m  # longer than the alerts that identify a cause
        labels: {severity: warning}
        annotations:
          summary: "ensemble {{ $labels.ensemble }} has the problem {{ $labels.code }}{{ with $labels.member }} on server {{ . }}{{ end }}"
          action: "run zkd status on any member: it describes the problem and the remedy"
          runbook: docs/diagnosis.md#problems

      # --- processes ---
      - alert: ZkdRestarted
        expr: max without (process) (increase(zkd_process_starts_total[10m])) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} or one of its processes started in the last ten minutes"
          action: "none if the restart was planned; otherwise, look for process.died in the log"
          runbook: docs/runbooks/out-of-memory.md
      - alert: ZkdProcessesRestart
        expr: max without (process) (increase(zkd_process_starts_total[15m])) > 3.5
        labels: {severity: critical}
        annotations:
          summary: "a process of {{ $labels.instance }} has started more than three times in 15 minutes"
          action: "look for process.died in the log, and for out-of-memory kills in the kernel log"
          runbook: docs/runbooks/out-of-memory.md
      - alert: ZkdProcessHangs
        expr: zkd_problem{code="process_silent", own="true"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "a process of {{ $labels.instance }} has not responded for a minute"
          action: "zkd status identifies the process; if it is the storage process, check the disk"
          runbook: docs/runbooks/slow-writes.md
      - alert: ZkdOutOfMemory
        expr: increase(zkd_oom_kills_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "the kernel killed a process in the cgroup of {{ $labels.instance }}: out of memory"
          action: "raise the memory limit, or lower cache.bytes"
          runbook: docs/runbooks/out-of-memory.md
      - alert: ZkdMemoryLow
        expr: zkd_problem{code="memory_low", own="true"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is using more than 90% of its memory limit"
          action: "raise the limit, or lower cache.bytes: at 95%, new sessions are refused"
          runbook: docs/runbooks/out-of-memory.md#with-a-memory-limit
      - alert: ZkdMemoryPressure
        expr: rate(zkd_pressure_full_seconds_total{resource="memory"}[5m]) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is stalled on memory more than 10% of the time"
          action: "free memory on the host, and keep the server out of swap"
          runbook: docs/runbooks/out-of-memory.md#swap-and-pressure
      - alert: ZkdOpenFilesLow
        expr: zkd_problem{code="files_low", own="true"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a process of {{ $labels.instance }} is using more than 80% of its open file limit"
          action: "raise LimitNOFILE= or `ulimit -Hn`: at the limit, new clients are refused, but existing clients stay connected"
          runbook: docs/runbooks/clients-refused.md

      # --- latency and queues ---
      - alert: ZkdWritesSlow
        expr: histogram_quantile(0.99, rate(zkd_write_latency_seconds_bucket[5m])) > 0.5
        for: 12m  # longer than ZkdDiskSlow, which identifies a cause
        labels: {severity: warning}
        annotations:
          summary: "p99 write latency on {{ $labels.instance }} exceeds 500 ms"
          action: "request.slow in the log shows where the time is spent"
          runbook: docs/runbooks/slow-writes.md
      - alert: ZkdDiskSlow
        expr: histogram_quantile(0.99, rate(zkd_fsync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 fsync time on {{ $labels.instance }} exceeds 100 ms"
          action: "put dataLogDir on a dedicated disk; a slow disk on the leader slows all clients"
          runbook: docs/runbooks/slow-writes.md
      - alert: ZkdRequestsQueue
        # 500 is half of globalOutstandingLimit.
        expr: |-
          avg_over_time(outstanding_requests[2m]) > 500
          or (rate(throttled_ops[2m]) or rate(throttled_ops_total[2m])) > 0
        for: 11m
        labels: {severity: warning}
        annotations:
          summary: "more than 500 requests are outstanding on {{ $labels.instance }}, or some are refused because they have waited too long"
          action: "clients are sending more than the ensemble can commit: check zkd_top_user_requests"
          runbook: docs/runbooks/slow-writes.md
      - alert: ZkdSyncsPending
        expr: avg_over_time(pending_syncs[2m]) > 10
        for: 11m
        labels: {severity: warning}
        annotations:
          summary: "more than ten sync requests are waiting for a quorum on the leader, {{ $labels.instance }}"
          action: "check the followers' disks and network links"
          runbook: docs/runbooks/slow-writes.md

      # --- clients ---
      - alert: ZkdSessionsExpire
        expr: sum without (reason) (rate(zkd_sessions_expired_total[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "more than one session is expiring per second"
          action: "check the client hosts and their network, then check this server for stalls"
          runbook: docs/runbooks/session-expiry.md
      - alert: ZkdReconnectFlood
        # With metrics.counter.names=3.10 the names of Apache ZooKeeper's counters end in _total.
        expr: (rate(connection_request_count[2m]) or rate(connection_request_count_total[2m])) > 50
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "more than 50 clients per second are connecting to {{ $labels.instance }}"
          action: "find the client that reconnects in a loop; limit it with address.connections.rate"
          runbook: docs/runbooks/clients-refused.md
      - alert: ZkdConnectionsRefused
        expr: (rate(connection_rejected[2m]) or rate(connection_rejected_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing connections because of a limit"
          action: "client.refused in the log shows the client and the limit"
          runbook: docs/runbooks/clients-refused.md
      - alert: ZkdManyConnections
        expr: num_alive_connections > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has more than 10,000 connections"
          action: "run zkd sessions, and look for a client that leaks connections"
          runbook: docs/runbooks/clients-refused.md
      - alert: ZkdManyEphemerals
        expr: max by (job, env, ensemble) (ephemerals_count) > 100000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "ensemble {{ $labels.ensemble }} has more than 100,000 ephemeral znodes"
          action: "find the session that leaks them: when it ends, all are deleted in one transaction"
          runbook: docs/runbooks/session-expiry.md
      - alert: ZkdManyWatches
        expr: watch_count > 500000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has more than 500,000 watches"
          action: "find the client that sets them; limit it with watch.limit.connection"
          runbook: docs/runbooks/watches.md
      - alert: ZkdWatchStorm
        expr: rate(zkd_watch_events_total[5m]) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is sending more than 10,000 watch events per second"
          action: "check zkd_top_path_watches for znodes that too many clients watch"
          runbook: docs/runbooks/watches.md
      - alert: ZkdSequenceCeiling
        expr: zkd_problem{code="sequence_ceiling", own="true"} > 0
        labels: {severity: warning}
        annotations:
          summary: "a sequence counter has used 80% of its range"
          action: "create sequential znodes under another parent: after 2147483647, the numbers turn negative. sequence.ceiling in the log shows the path"
          runbook: docs/metrics.md#how-to-read-the-values

      # --- tenants ---
      - alert: ZkdTenantRefused
        expr: |-
          max by (job, env, ensemble, tenant) (
            rate(zkd_tenant_writes_refused_total[2m]) > 0 or rate(zkd_tenant_watches_refused_total[2m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "writes or watches of tenant {{ $labels.tenant }} keep being refused by a limit"
          action: "tenant.refused in the log shows the limit; raise it, or have the application clean up"
          runbook: docs/runbooks/clients-refused.md
      - alert: ZkdTenantNearLimit
        expr: |-
          max by (job, env, ensemble, tenant) (
            zkd_tenant_znodes / zkd_tenant_znodes_limit > 0.9
            or zkd_tenant_bytes / zkd_tenant_bytes_limit > 0.9
            or zkd_tenant_watches / zkd_tenant_watches_limit > 0.9)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "tenant {{ $labels.tenant }} is using more than 90% of its limit on znodes, bytes or watches"
          action: "run zkd tenants to see which limit; raise it, or have the application clean up"
          runbook: docs/runbooks/clients-refused.md
      - alert: ZkdTenantThrottled
        expr: max by (job, env, ensemble, tenant) (rate(zkd_tenant_waits_total[2m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "requests of tenant {{ $labels.tenant }} keep being delayed by its rate limit"
          action: "find out why the tenant sends so many requests, or raise tenant.NAME.requests"
          runbook: docs/runbooks/clients-refused.md

      # --- disk and data ---
      - alert: ZkdDiskFull
        # A server whose disk is full frees its reserve of 8 MB.
        expr: zkd_disk_free_bytes < 16 * 1024 * 1024 or ignoring (directory) zkd_tree_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.directory `the tree` }} on {{ $labels.instance }} is full"
          action: "run zkd status; delete znodes with zkd shell deleteall, or free some space: writes resume automatically"
          runbook: docs/runbooks/disk-full.md
      - alert: ZkdDiskFullSoon
        expr: zkd_disk_full_seconds < 4 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.directory }} will be full within four hours at the current rate"
          action: "free some space, and check what is growing: zkd_log_bytes, zkd_tree_bytes, snapshots"
          runbook: docs/runbooks/disk-full.md
      - alert: ZkdDiskLow
        expr: zkd_problem{code="disk_low", own="true"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a volume of {{ $labels.instance }} has less than 1 GiB free"
          action: "free some space or move the directory; on a full disk, writes that grow the tree are refused"
          runbook: docs/runbooks/disk-full.md
      - alert: ZkdStartWillBeSlow
        expr: zkd_problem{code="backlog", own="true"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the next start would replay more than 5 million transactions from the log"
          action: "check the disk that holds dataDir, and find the source of the writes"
          runbook: docs/runbooks/slow-start.md
      - alert: ZkdTreeDamaged
        expr: increase(zkd_tree_damage_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "data in the tree does not match its checksum"
          action: "run zkd check, then zkd restore SNAPSHOT --keep-log"
          runbook: docs/repair.md#the-tree-is-damaged
      - alert: ZkdDiverged
        expr: increase(zkd_divergences_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "a member's tree differed from the ensemble's; it is replaced automatically from a snapshot"
          action: "run zkd doctor digest, read diverged-*.json in dataDir, and test the host's memory"
          runbook: docs/repair.md#a-members-tree-differs
      - alert: ZkdDataPutAside
        expr: zkd_problem{code="data_put_aside", own="true"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} had committed data that its leader lacks, and has set it aside"
          action: "member.data_put_aside in the log shows the command that recovers the data"
          runbook: docs/repair.md#data-was-put-aside
      - alert: ZkdHistoryFails
        expr: increase(zkd_history_errors_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its history: point-in-time restore will have a gap"
          action: "history.failed in the log gives the reason; check dataDir/history"
          runbook: docs/runbooks/backup-fails.md
      - alert: ZkdHistoryShort
        expr: zkd_history_shortfall_seconds > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the history on {{ $labels.instance }} covers less time than history.retain specifies"
          action: "raise the size in history.retain, lower its duration, or free disk space"
          runbook: docs/undo.md#retention

      # --- logins, certificates and files ---
      - alert: ZkdLoginTrouble
        expr: zkd_problem{code="login_trouble", own="true"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "logins on {{ $labels.instance }} fail or are at risk"
          action: "run zkd config check CONFIG --connect on that host: it asks the directory or the provider"
          runbook: docs/runbooks/logins-fail.md
      - alert: ZkdAuditFails
        expr: increase(zkd_audit_dropped_total[10m]) > 0 or zkd_audit_stalled > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the audit sink {{ $labels.sink }} on {{ $labels.instance }} has lost events or makes no progress"
          action: "the server log gives the reason; check the sink's disk or receiver"
          runbook: docs/runbooks/audit-log.md
      - alert: ZkdCertificateEnds
        expr: zkd_problem{code="certificate", own="true"} > 0
        labels: {severity: warning}
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires within two weeks"
          action: "zkd tls check shows the file; replace the certificate (zkd tls renew); no restart is needed"
          runbook: docs/tls.md#certificate-rotation
      - alert: ZkdRevocationList
        expr: zkd_problem{code="revocation", own="true"} > 0 or increase(zkd_revocation_list_misses_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "a revocation list of {{ $labels.instance }} is missing, expires soon, has expired, or names a certificate in the server's stores"
          action: "run zkd tls check CONFIG on that host, and install the list that it names, or that of the CA of the clients in client.tls_refused; no restart is needed"
          runbook: docs/tls.md#revocation
      - alert: ZkdFilesExposed
        expr: zkd_problem{code="files_exposed", own="true"} > 0
        labels: {severity: warning}
        annotations:
          summary: "any user can read or write the files of {{ $labels.instance }}"
          action: "run zkd doctor files CONFIG on that host: it prints the command that fixes the permissions"
          runbook: docs/security.md#files-and-keys

      # --- backups ---
      - alert: ZkdBackupOld
        expr: zkd_problem{code="backup_old", own="true"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has had no successful backup for more than a day"
          action: "check that the timer or service is running; run zkd backup CONFIG to see the error"
          runbook: docs/runbooks/backup-fails.md
      - alert: ZkdBackupFails
        expr: zkd_problem{code="backup_failed", own="true"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the last backup of {{ $labels.instance }} failed"
          action: "read the error in dataDir/backup/last-backup.json; the next successful backup catches up"
          runbook: docs/runbooks/backup-fails.md
      - alert: ZkdBackupShort
        expr: zkd_backup_shortfall_seconds > 0
        labels: {severity: warning}
        annotations:
          summary: "the backup of {{ $labels.instance }} has a gap within backup.keep.transactions"
          action: "zkd backup list CONFIG shows the gap; back up more often, or raise history.retain"
          runbook: docs/runbooks/backup-fails.md
      - alert: ZkdBackupAmbiguous
        expr: zkd_backup_ambiguous > 0
        labels: {severity: warning}
        annotations:
          summary: "a copy of {{ $labels.instance }}, or another ensemble, has written to its backup"
          action: "stop the wrong server's backups, then run zkd backup --take-over on the right server"
          runbook: docs/runbooks/backup-fails.md
      - alert: ZkdBackupUnverified
        expr: zkd_backup_verify_age_seconds > 9 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the backup of {{ $labels.instance }} has not been verified for nine days"
          action: "run zkd backup verify CONFIG, and enable zkd-backup-verify@.timer"
          runbook: docs/runbooks/backup-fails.md
      - alert: ZkdBackupDamaged
        expr: zkd_problem{code="backup_damaged", own="true"} > 0
        labels: {severity: critical}
        annotations:
          summary: "the backup of {{ $labels.instance }} could not be restored"
          action: "run zkd backup verify CONFIG to find the damaged file, remove it, and run zkd backup CONFIG to send it again"
          runbook: docs/runbooks/backup-fails.md
