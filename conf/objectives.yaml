# The objectives of an ensemble over 30 days, for Prometheus: docs/monitoring.md#objectives.
#
#   objective      good                                 at least
#   availability   a member accepts writes              99.9 % of the time
#   write          answered within 50 ms                95 % of the writes
#   read           answered within 10 ms                95 % of the reads
#   watch          sent within 200 ms of the commit     95 % of the events
#
# To change a share, change its budget below. A time must be a bucket's bound (`le`) of the histogram.
groups:
  - name: zkd-objectives
    interval: 15s  # the dashboards count 15 s for each sample of ensemble:zkd_available
    rules:
      # 1 or 0. A member that cannot be scraped has no metrics: its `up` of 0 stands for it.
      - record: ensemble:zkd_available
        expr: max by (job, env, ensemble) (zkd_accepting_writes or up{job="zkd"})

      # The share that may be bad.
      - record: objective:zkd_budget:ratio
        expr: vector(0.001)
        labels: {objective: availability}
      - record: objective:zkd_budget:ratio
        expr: vector(0.05)
        labels: {objective: write}
      - record: objective:zkd_budget:ratio
        expr: vector(0.05)
        labels: {objective: read}
      - record: objective:zkd_budget:ratio
        expr: vector(0.05)
        labels: {objective: watch}

      # All events and the bad ones, per second. For availability an event is a second.
      - record: objective:zkd_events:rate2m
        expr: group by (job, env, ensemble) (ensemble:zkd_available)
        labels: {objective: availability}
      - record: objective:zkd_bad:rate2m
        expr: 1 - ensemble:zkd_available
        labels: {objective: availability}
      - record: objective:zkd_events:rate2m
        expr: sum by (job, env, ensemble) (rate(zkd_write_latency_seconds_count[2m]))
        labels: {objective: write}
      - record: objective:zkd_bad:rate2m
        expr: |-
          sum by (job, env, ensemble) (
            rate(zkd_write_latency_seconds_count[2m])
            - ignoring (le) rate(zkd_write_latency_seconds_bucket{le="0.05"}[2m]))
        labels: {objective: write}
      - record: objective:zkd_events:rate2m
        expr: sum by (job, env, ensemble) (rate(zkd_read_latency_seconds_count[2m]))
        labels: {objective: read}
      - record: objective:zkd_bad:rate2m
        expr: |-
          sum by (job, env, ensemble) (
            rate(zkd_read_latency_seconds_count[2m])
            - ignoring (le) rate(zkd_read_latency_seconds_bucket{le="0.01"}[2m]))
        labels: {objective: read}
      - record: objective:zkd_events:rate2m
        expr: sum by (job, env, ensemble) (rate(zkd_watch_delivery_seconds_count[2m]))
        labels: {objective: watch}
      - record: objective:zkd_bad:rate2m
        expr: |-
          sum by (job, env, ensemble) (
            rate(zkd_watch_delivery_seconds_count[2m])
            - ignoring (le) rate(zkd_watch_delivery_seconds_bucket{le="0.2"}[2m]))
        labels: {objective: watch}

      # Burn rates: at 1 the budget lasts exactly 30 days, at 5 six days. Absent without events.
      - record: objective:zkd_burn:rate5m
        expr: |-
          sum_over_time(objective:zkd_bad:rate2m[5m]) / (sum_over_time(objective:zkd_events:rate2m[5m]) > 0)
          / on (objective) group_left objective:zkd_budget:ratio
      - record: objective:zkd_burn:rate1h
        expr: |-
          sum_over_time(objective:zkd_bad:rate2m[1h]) / (sum_over_time(objective:zkd_events:rate2m[1h]) > 0)
          / on (objective) group_left objective:zkd_budget:ratio

      - alert: ZkdAvailabilityBurns
        # For short outages that repeat. A long one has paged as ZkdQuorumLost.
        expr: |-
          objective:zkd_burn:rate1h{objective="availability"} > 5 and objective:zkd_burn:rate5m > 5
          unless on (job, env, ensemble) max_over_time(ALERTS{alertname="ZkdQuorumLost", alertstate="firing"}[10m])
        for: 6m  # longer than the short window: one election does not page
        labels: {severity: critical}
        annotations:
          summary: "short outages of {{ $labels.ensemble }} use its error budget {{ $value | printf \"%.0f\" }} times too fast"
          action: "look for elections, restarts and stalls on the dashboard On call"
          runbook: docs/runbooks/on-call.md#an-objective-is-at-risk
      - alert: ZkdLatencyBurns
        expr: |-
          objective:zkd_burn:rate1h{objective!="availability"} > 5 and objective:zkd_burn:rate5m > 5
          and avg_over_time(objective:zkd_events:rate2m[1h]) > 0.1
        for: 15m  # longer than the alerts that name a cause
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.ensemble }} uses the budget of its {{ $labels.objective }} latency {{ $value | printf \"%.0f\" }} times too fast"
          action: "find the slow member and the slow part on the dashboard Debug"
          runbook: docs/runbooks/on-call.md#an-objective-is-at-risk

  - name: zkd-objectives-long
    interval: 2m  # these read many samples
    rules:
      - record: objective:zkd_burn:rate6h
        expr: |-
          sum_over_time(objective:zkd_bad:rate2m[6h]) / (sum_over_time(objective:zkd_events:rate2m[6h]) > 0)
          / on (objective) group_left objective:zkd_budget:ratio
      - record: objective:zkd_burn:rate3d
        expr: |-
          sum_over_time(objective:zkd_bad:rate2m[3d]) / (sum_over_time(objective:zkd_events:rate2m[3d]) > 0)
          / on (objective) group_left objective:zkd_budget:ratio
      - record: objective:zkd_burn:rate30d
        expr: |-
          sum_over_time(objective:zkd_bad:rate2m[30d]) / (sum_over_time(objective:zkd_events:rate2m[30d]) > 0)
          / on (objective) group_left objective:zkd_budget:ratio

      - alert: ZkdBudgetErodes
        # More than a minute of outage, or 60 slow events: with a short history one would be enough.
        expr: |-
          objective:zkd_burn:rate3d > 1 and objective:zkd_burn:rate6h > 1
          and sum_over_time(objective:zkd_bad:rate2m[6h]) > 4
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.ensemble }} misses its objective `{{ $labels.objective }}` if the last three days continue"
          action: "find the hours that used the budget on the dashboard Executive"
          runbook: docs/runbooks/on-call.md#an-objective-is-at-risk
