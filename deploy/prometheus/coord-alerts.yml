# Alerts for clusters scraped under the job name "coord".
groups:
  - name: coord
    rules:
      - alert: CoordMemberDown
        expr: up{job="coord"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not responding"

      - alert: CoordDown
        expr: max by (cluster) (up{job="coord"}) == 0 or absent(up{job="coord"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No member is responding: the cluster cannot serve reads or writes"

      - alert: CoordNoLeader
        expr: max by (cluster) (coord_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader, and cannot accept writes"

      - alert: CoordMemberCutOff
        expr: coord_has_leader == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no leader"

      - alert: CoordLeaderChangesOften
        expr: increase(coord_leader_changes_total[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} leader changes in 15 minutes: check the disks and the network"

      - alert: CoordMemoryNearlyFull
        expr: >-
          coord_memory_data_bytes / (coord_memory_data_limit_bytes > 0) > 0.8
          or coord_memory_used_bytes / (coord_memory_limit_bytes > 0) > 0.9
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The memory of {{ $labels.instance }} is {{ $value | humanizePercentage }} full"

      - alert: CoordMemoryFull
        expr: max by (cluster) (max_over_time(coord_memory_alarm[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The cluster is out of memory: new keys and jobs are rejected"

      - alert: CoordCertificateExpires
        expr: coord_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.port }} {{ $labels.kind }} of {{ $labels.instance }} expires within 14 days"

      - alert: CoordCertificateExpiresNow
        expr: coord_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.port }} {{ $labels.kind }} of {{ $labels.instance }} expires within 2 days"

      # Members report continuous backups; coord-backup.service reports through the node exporter.
      - alert: CoordBackupTooOld
        expr: >-
          time() - max by (cluster) (coord_backup_timestamp_seconds{kind!="continuous"}) > 3 * 3600
          or time() - max by (cluster) (coord_backup_timestamp_seconds{kind="continuous"}) > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "No recent backup is known to have succeeded"

      - alert: CoordBackupDamaged
        expr: max by (cluster) (coord_backup_check_faults) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last verification of a backup failed; run `coord backup verify PLACE --publish` to see how to fix it"

      - alert: CoordBackupNotVerified
        expr: time() - max by (cluster) (coord_backup_check_timestamp_seconds) > 32 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A continuous backup has not been verified for more than a day; run `coord backup verify PLACE --publish`"

      - alert: CoordDiskSpaceShort
        expr: coord_space_alarms > 0
        labels: {severity: critical}
        annotations:
          summary: "A member is short of disk space: writes that add data are rejected"

      - alert: CoordDiskFillsUp
        expr: predict_linear(coord_disk_free_bytes[4h], 4 * 3600) < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours at the current rate"

      - alert: CoordDiskSlow
        expr: coord_log_sync_slow == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow: half of its writes take over 0.1 s"

      - alert: CoordMemberInTrouble
        expr: coord_trouble == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is degraded ({{ $labels.kind }}): run coord doctor"

      - alert: CoordDiskUneven
        expr: >-
          histogram_quantile(0.99, rate(coord_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of disk sync time on {{ $labels.instance }} is {{ $value }} s"

      - alert: CoordLinkBroken
        expr: coord_peer_silent_seconds > 5 or coord_peer_connected == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} and {{ $labels.peer }} cannot reach each other"

      - alert: CoordPacketsLost
        expr: >-
          rate(coord_peer_packets_resent_total[1m]) > 0.05 * rate(coord_peer_packets_sent_total[1m])
          and rate(coord_peer_packets_resent_total[1m]) > 0.15
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Packets from {{ $labels.instance }} to {{ $labels.peer }} are being lost"

      - alert: CoordMemberBehind
        expr: coord_peer_behind_entries > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is {{ $value }} entries behind the leader"

      - alert: CoordWritesFail
        expr: rate(coord_proposals_failed_total[15m]) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} writes per second are failing on {{ $labels.instance }}"

      - alert: CoordLoopStalls
        expr: coord_longest_turn_seconds > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of {{ $labels.instance }} was blocked for {{ $value }} s"

  - name: coord-jobs
    rules:
      - alert: CoordJobsUncounted
        expr: >-
          count by (cluster) (coord_worker_slots or up{job="coord-workers"})
          unless count by (cluster) (coord_workers)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No worker is the steward: delayed jobs, limits, schedules and gates are stalled"

      # The steward runs the same checks as `coord doctor`, so these alerts end when the problem is fixed or acknowledged.
      # The checks have their own time thresholds; `for` only covers a scrape with outdated counts.
      - alert: CoordJobsWaitLong
        expr: >-
          max by (cluster, name) (coord_problems{kind=~"queue|celery",problem=~"waiting|unserved|deadlocked"})
        for: 1m
        labels: {severity: warning, queue: "{{ $labels.name }}"}
        annotations:
          summary: "Jobs in queue {{ $labels.name }} are stalled: run coord doctor"
          console: "/queues/{{ $labels.name }}"

      - alert: CoordJobsDie
        expr: >-
          max by (cluster, name) (coord_problems{problem="dead"})
        labels: {severity: warning, queue: "{{ $labels.name }}"}
        annotations:
          summary: "{{ $labels.name }} has dead jobs"
          console: "/errors?queue={{ $labels.name }}"

      - alert: CoordJobsSuspended
        expr: >-
          max by (cluster, name) (coord_problems{problem="suspended"})
        for: 5m
        labels: {severity: warning, queue: "{{ $labels.name }}"}
        annotations:
          summary: "Durable jobs in queue {{ $labels.name }} are waiting for a fix or a decision"
          console: "/errors?queue={{ $labels.name }}"

      - alert: CoordSchedulesLate
        expr: sum by (cluster) (coord_problems{problem="late"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} schedules are late in starting their runs"
          console: "/schedules"

      - alert: CoordRunsLost
        expr: sum by (cluster) (coord_problems{problem=~"missed|expired"})
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} schedules or queues have missed or expired work"
          console: "/"

      - alert: CoordScheduleSkips
        expr: >-
          max by (cluster, name) (coord_problems{problem="skipping"})
        for: 1m
        labels: {severity: warning, schedule: "{{ $labels.name }}"}
        annotations:
          summary: "Schedule {{ $labels.name }} is skipping runs, because its previous run has not finished"
          console: "/schedules/{{ $labels.name }}"

      # A run can miss its deadline and catch up between two scrapes.
      - alert: CoordDeadlineMissed
        expr: >-
          max by (cluster, schedule) (
          label_replace(coord_problems{problem="overdue"}, "schedule", "$1", "name", "(.*)")
          or increase(coord_schedule_deadlines_missed_total[15m]) > 0)
        labels: {severity: critical}
        annotations:
          summary: "A run of {{ $labels.schedule }} has missed its deadline"
          console: "/schedules/{{ $labels.schedule }}"

      - alert: CoordPipelineFailed
        expr: >-
          max by (cluster, name) (coord_problems{problem="failed"})
        labels: {severity: warning, pipeline: "{{ $labels.name }}"}
        annotations:
          summary: "{{ $value }} runs of pipeline {{ $labels.name }} have failed"
          console: "/pipelines"

      - alert: CoordPipelineStalled
        expr: >-
          max by (cluster, name) (coord_problems{kind="pipeline",problem="stalled"})
        labels: {severity: warning, pipeline: "{{ $labels.name }}"}
        annotations:
          summary: "Pipeline {{ $labels.name }} has not advanced for a day"
          console: "/pipelines"

      - alert: CoordOutboxRelayDown
        expr: >-
          max by (cluster, name) (coord_problems{problem="relay_down"})
        for: 5m
        labels: {severity: critical, outbox: "{{ $labels.name }}"}
        annotations:
          summary: "The relay of {{ $labels.name }} is failing or not running: its jobs are not being enqueued"

      - alert: CoordOutboxStuck
        expr: >-
          max by (cluster, name) (coord_problems{kind="outbox",problem!="relay_down"})
        for: 10m
        labels: {severity: warning, outbox: "{{ $labels.name }}"}
        annotations:
          summary: "Rows in outbox {{ $labels.name }} are not being enqueued: run coord outbox status"

      # Uses the maximum over five minutes, because each finished job briefly frees some of the quota.
      - alert: CoordQuotaFull
        expr: >-
          max by (cluster, name) (max_over_time(coord_problems{problem="full"}[5m]))
        labels: {severity: warning, quota: "{{ $labels.name }}"}
        annotations:
          summary: "The quota {{ $labels.name }} is full: new jobs are refused, or their producers wait"

      - alert: CoordQuotaNearlyFull
        expr: >-
          max by (cluster, name) (coord_problems{problem="nearly_full"})
        for: 5m
        labels: {severity: warning, quota: "{{ $labels.name }}"}
        annotations:
          summary: "The quota {{ $labels.name }} is more than 80 % used"

      # All problems that have no alert above, such as a gate that is stuck.
      - alert: CoordProblem
        expr: >-
          max by (cluster, kind, name, problem) (
          coord_problems{kind!~"outbox|pipeline|quota",problem!~"waiting|unserved|deadlocked|dead|suspended|late|missed|expired|skipping|overdue"}
          or coord_problems{problem="conflict"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }}: {{ $labels.problem }}; run coord doctor"
          console: "/"
