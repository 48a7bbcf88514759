# Alertmanager configuration for zkd: docs/monitoring.md. Replace the two webhooks with your own receivers.
route:
  receiver: ticket
  group_by: [alertname, env, ensemble]  # one notification for all members with the same alert
  group_wait: 1m
  group_interval: 5m
  repeat_interval: 1d
  routes:
    - matchers: [severity = critical]
      receiver: page
      group_wait: 30s
      repeat_interval: 1h
    - matchers: [severity = info]
      receiver: discard

receivers:
  - name: page
    webhook_configs:
      - url: http://localhost:5001/page
  - name: ticket
    webhook_configs:
      - url: http://localhost:5001/ticket
  - name: discard

# While the alert for a cause is firing, the alerts for its consequences are suppressed. Nothing suppresses ZkdQuorumLost.
inhibit_rules:
  # In the whole ensemble.
  - source_matchers: [alertname = ZkdQuorumLost]
    target_matchers:
      - alertname =~ "Zkd(NoLeader|MemberDown|MemberSlow|LeaderFlaps|FollowerLags|WritesSlow|RequestsQueue|SyncsPending|SessionsExpire|ReconnectFlood|AvailabilityBurns|LatencyBurns|BudgetErodes|BackupFails)"
    equal: [env, ensemble]
  - source_matchers: ['alertname =~ "Zkd(MemberDown|MemberSlow|NoLeader|ProcessHangs|DiskFull|DiskSlow)"']
    target_matchers: [alertname = ZkdFollowerLags]
    equal: [env, ensemble]
  - source_matchers: ['alertname =~ "Zkd(ProcessHangs|DiskFull|LeaderFlaps)"']
    target_matchers: [alertname = ZkdMemberSlow]
    equal: [env, ensemble]
  - source_matchers: [alertname = ZkdMemberSlow]
    target_matchers: [alertname = ZkdDiskSlow]
    equal: [env, ensemble]
  - source_matchers: ['alertname =~ "Zkd(QuorumLost|MemberDown|MemberSlow|NoLeader|ProcessHangs|ProcessesRestart|SyncsPending)"']
    target_matchers: [alertname = ZkdProblem, 'code =~ "member_silent|member_down|quorum_at_risk|network_slow"']
    equal: [env, ensemble]
  - source_matchers: ['alertname =~ "Zkd(DiskFull|HistoryFails|AuditFails)"']
    target_matchers: [alertname = ZkdProblem, 'code =~ "task_failing|disk_limited|inodes_exhausted"']
    equal: [env, ensemble]
  # The clients of a member that is down or has restarted move to the others.
  - source_matchers: ['alertname =~ "Zkd(MemberDown|Restarted|LeaderFlaps)"']
    target_matchers: ['alertname =~ "Zkd(ReconnectFlood|ManyConnections|SessionsExpire)"']
    equal: [env, ensemble]
  # A member that has restarted catches up.
  - source_matchers: [alertname = ZkdRestarted]
    target_matchers: [alertname = ZkdFollowerLags]
    equal: [env, ensemble]
  - source_matchers: [alertname = ZkdProcessesRestart]
    target_matchers: [alertname = ZkdLeaderFlaps]
    equal: [env, ensemble]
  - source_matchers: ['alertname =~ "Zkd(LeaderFlaps|ProcessesRestart|ProcessHangs)"']
    target_matchers: ['alertname =~ "Zkd(AvailabilityBurns|BudgetErodes)"', objective = availability]
    equal: [env, ensemble]
  - source_matchers: ['alertname =~ "Zkd(DiskSlow|MemberSlow|ProcessHangs)"']
    target_matchers: ['alertname =~ "Zkd(RequestsQueue|SyncsPending|WritesSlow)"']
    equal: [env, ensemble]
  - source_matchers: ['alertname =~ "Zkd(RequestsQueue|SyncsPending)"']
    target_matchers: [alertname = ZkdWritesSlow]
    equal: [env, ensemble]
  - source_matchers: ['alertname =~ "Zkd(DiskSlow|MemberSlow|ProcessHangs|RequestsQueue|SyncsPending|WritesSlow|WatchStorm|MemoryPressure)"']
    target_matchers: ['alertname =~ "Zkd(LatencyBurns|BudgetErodes)"', objective != availability]
    equal: [env, ensemble]
  - source_matchers: ['alertname =~ "Zkd(AvailabilityBurns|LatencyBurns)"']
    target_matchers: [alertname = ZkdBudgetErodes]
    equal: [env, ensemble, objective]
  - source_matchers: [alertname = ZkdTenantRefused]
    target_matchers: [alertname = ZkdTenantNearLimit]
    equal: [env, ensemble, tenant]

  # On one member.
  - source_matchers: [alertname = ZkdOutOfMemory]
    target_matchers: ['alertname =~ "Zkd(ProcessesRestart|MemoryLow|MemoryPressure)"']
    equal: [env, ensemble, instance]
  - source_matchers: [alertname = ZkdDiverged]
    target_matchers: [alertname = ZkdDataPutAside]
    equal: [env, ensemble, instance]
  - source_matchers: [alertname = ZkdMemoryLow]
    target_matchers: ['alertname =~ "Zkd(MemoryPressure|ConnectionsRefused)"']
    equal: [env, ensemble, instance]
  - source_matchers: [alertname = ZkdDiskFull]
    target_matchers: ['alertname =~ "Zkd(DiskFullSoon|DiskLow|NoLeader|ProcessesRestart|HistoryFails|HistoryShort|BackupFails)"']
    equal: [env, ensemble, instance]
  - source_matchers: [alertname = ZkdDiskFullSoon]
    target_matchers: [alertname = ZkdDiskLow]
    equal: [env, ensemble, instance]
  - source_matchers: ['alertname =~ "Zkd(ProcessesRestart|ProcessHangs)"']
    target_matchers: ['alertname =~ "Zkd(MemberDown|NoLeader)"']
    equal: [env, ensemble, instance]
  - source_matchers: [alertname = ZkdProcessesRestart]
    target_matchers: [alertname = ZkdProcessHangs]
    equal: [env, ensemble, instance]
  - source_matchers: [alertname = ZkdOpenFilesLow]
    target_matchers: [alertname = ZkdConnectionsRefused]
    equal: [env, ensemble, instance]
  - source_matchers: [alertname = ZkdBackupOld]
    target_matchers: ['alertname =~ "ZkdBackup(Fails|Unverified)"']
    equal: [env, ensemble, instance]
  - source_matchers: [alertname = ZkdBackupDamaged]
    target_matchers: [alertname = ZkdBackupUnverified]
    equal: [env, ensemble, instance]
