# Alerts for clusters scraped under the job name "coord".
groups:
  - name: coord
    rules:
      - alert: CoordMemberDown
        expr: up{job="coord"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"

      - alert: CoordDown
        expr: max by (cluster) (up{job="coord"}) == 0 or absent(up{job="coord"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No member answers: nothing can be read or written"

      - alert: CoordNoLeader
        expr: max by (cluster) (coord_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No member knows a leader: nothing can be written"

      - alert: CoordMemberCutOff
        expr: coord_has_leader == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows no leader"

      - alert: CoordLeaderChangesOften
        expr: increase(coord_leader_changes_total[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} leader changes in 15 minutes: look at the disks and the network"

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
          summary: "The memory is full: new keys and jobs are refused"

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
          summary: "The last check of a backup has failed; `coord backup verify PLACE --publish` names the step that helps"

      - alert: CoordBackupNotVerified
        expr: >-
          max by (cluster) (coord_backup_timestamp_seconds{kind="continuous"})
          unless max by (cluster) (coord_backup_check_timestamp_seconds) > time() - 6 * 3600
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "A continuous backup was not checked for more than a day; run `coord backup verify PLACE --publish`"

      - alert: CoordDiskSpaceShort
        expr: coord_space_alarms > 0
        labels: {severity: critical}
        annotations:
          summary: "A member is short of disk space: only reads and deletes are served"

      - alert: CoordDiskFillsUp
        expr: predict_linear(coord_disk_free_bytes[4h], 4 * 3600) < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full in four hours"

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
          summary: "{{ $labels.instance }} steps back ({{ $labels.kind }}): run coord doctor"

      - alert: CoordDiskUneven
        expr: >-
          histogram_quantile(0.99, rate(coord_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One in a hundred writes takes the disk of {{ $labels.instance }} {{ $value }} s"

      - alert: CoordLinkBroken
        expr: coord_peer_silent_seconds > 5 or coord_peer_connected == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} and {{ $labels.peer }} do not reach each other"

      - alert: CoordPacketsLost
        expr: >-
          rate(coord_peer_packets_resent_total[1m]) > 0.05 * rate(coord_peer_packets_sent_total[1m])
          and rate(coord_peer_packets_resent_total[1m]) > 0.15
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Packets from {{ $labels.instance }} to {{ $labels.peer }} are lost"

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
          summary: "{{ $value }} writes a second fail at {{ $labels.instance }}"

      - alert: CoordLoopStalls
        expr: coord_longest_turn_seconds > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The loop of {{ $labels.instance }} answered nobody for {{ $value }} s"

  - name: coord-jobs
    rules:
      - alert: CoordJobsUncounted
        expr: >-
          count by (cluster) (coord_worker_slots or up{job="coord-workers"})
          unless count by (cluster) (coord_workers)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No worker is steward: delays, limits, schedules and gates stand still"

      - alert: CoordJobsWaitLong
        expr: max by (cluster, queue) (coord_queue_oldest_ready_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job of {{ $labels.queue }} has waited for {{ $value }} s for a worker"
          console: "/queues/{{ $labels.queue }}"

      # An empty queue may have no series, so its first sample can already count dead jobs.
      - alert: CoordJobsDie
        expr: >-
          max by (cluster, queue) (delta(coord_jobs{state="dead"}[15m])) > 0
          or (max by (cluster, queue) (coord_jobs{state="dead"}) > 0
          unless on (cluster, queue) coord_jobs{state="dead"} offset 15m > 0)
          and on (cluster) coord_workers offset 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs of {{ $labels.queue }} were given up in 15 minutes"
          console: "/errors?queue={{ $labels.queue }}"

      - alert: CoordJobsSuspended
        expr: max by (cluster, queue) (coord_jobs_suspended) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} durable jobs of {{ $labels.queue }} wait for a fix or a decision"
          console: "/errors?queue={{ $labels.queue }}"

      - alert: CoordSchedulesLate
        expr: max by (cluster) (coord_schedules_late) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} schedules are due and do not fire"
          console: "/schedules"

      - alert: CoordScheduleSkips
        expr: max by (cluster, schedule) (coord_schedule_skipped_in_a_row) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.schedule }} has skipped {{ $value }} due times in a row"
          console: "/schedules/{{ $labels.schedule }}"

      - alert: CoordDeadlineMissed
        expr: >-
          max by (cluster, schedule) (coord_schedule_overdue) > 0
          or max by (cluster, schedule) (increase(coord_schedule_deadlines_missed_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "A run of {{ $labels.schedule }} has missed its deadline"
          console: "/schedules/{{ $labels.schedule }}"

      - alert: CoordPipelineFailed
        expr: max by (cluster, pipeline) (coord_pipelines_failed) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} runs of pipeline {{ $labels.pipeline }} have failed"
          console: "/pipelines"

      - alert: CoordPipelineStalled
        expr: max by (cluster, pipeline) (coord_pipelines_stalled) > 0
        labels: {severity: warning}
        annotations:
          summary: "Pipeline {{ $labels.pipeline }} has not advanced for a day"
          console: "/pipelines"

      - alert: CoordOutboxRelayDown
        expr: >-
          time() - max by (cluster, outbox) (coord_outbox_report_timestamp_seconds) > 180
          or max by (cluster, outbox) (coord_outbox_relay_failing) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The relay of {{ $labels.outbox }} fails or does not run: its jobs are not enqueued"

      - alert: CoordOutboxStuck
        expr: max by (cluster, outbox) (coord_outbox_oldest_row_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A row of {{ $labels.outbox }} has waited for {{ $value }} s: run coord outbox status"

      # Each job that ends makes room for a moment.
      - alert: CoordQuotaFull
        expr: max by (cluster, quota) (max_over_time(coord_quota_full[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The quota {{ $labels.quota }} is full: new jobs are refused, or their producers wait"

      - alert: CoordQuotaNearlyFull
        expr: max by (cluster, quota) (coord_quota_used / coord_quota_max) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The quota {{ $labels.quota }} is {{ $value | humanizePercentage }} used"
