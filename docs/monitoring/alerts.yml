# Alerts for Prometheus, if the nodes are scraped as job "raftq":
#
#   rule_files: [alerts.yml]
#   scrape_configs:
#     - job_name: raftq
#       scheme: https                                              # without TLS, leave out this line and the next
#       tls_config: { ca_file: /etc/raftq/api-ca.pem }
#       authorization: { credentials_file: /etc/prometheus/raftq-token }    # leave it out if the cluster asks for no tokens
#       static_configs: [{ targets: ["10.0.0.1:7401", "10.0.0.2:7401", "10.0.0.3:7401"] }]
#
# The user of Prometheus must be able to read the token: raftq token create prometheus --role read > raftq-token
# The token expires after a year, and RaftqTokenEnds fires two weeks earlier.
#
# The rules take all series of the name for one cluster. With several clusters in one Prometheus, give each a copy of the
# rules that selects its own job.
#
# `help` names the page that says what to do, and its part. The pages are in docs/, and in /usr/share/doc/raftq/ on each
# machine with the package. alerts-test.yml plays each alert.
#
# Rules on raftq_health_problems agree with `raftq status`. The other rules cover trends, early warnings, details that
# need their own labels, and failures that the leader cannot report.
#
# All nodes hold the same queue. But one that was added or restarted has an old state until it has caught up, and one that
# is cut off keeps it. So rules about the queue take the highest number of the nodes that know a leader, and only then
# look at how it has changed.
groups:
  - name: raftq
    rules:
      - alert: RaftqNoLeader
        expr: max(raftq_has_leader) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: No node leads. Nothing is accepted and no job is handed out.
          help: "operations/runbooks.md#two-of-three-are-down"

      - alert: RaftqNodeDown
        expr: up{job="raftq"} == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not answer. With three nodes, the next loss stops the cluster."
          help: "operations/runbooks.md#one-machine-is-down"

      - alert: RaftqMemberUnreachable
        # The nodes answer Prometheus all the same. Otherwise RaftqNodeDown says it.
        expr: max by (member) (raftq_member_reachable) == 0 unless on () min(up{job="raftq"}) == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Node {{ $labels.member }} does not answer the leader. `raftq cluster status` says why. With three nodes, the next loss stops the cluster.
          help: "operations/runbooks.md#one-machine-is-down"

      - alert: RaftqUnhealthy
        # An operator chose the problems on the first line. The others that are excluded have their own rules.
        expr: >-
          max by (code, level, queue) (raftq_health_problems{code!~"queue_paused|pool_off",
          code!~"no_leader|member_silent|member_behind|disks_low|disks_full|clocks|full|nearly_full|closed|all_paused",
          code!~"no_worker|worker_trouble|attempts_failing|gpu_suspected|overloaded|tokens_expiring|fault|buried"}) > 0
        for: 5m
        labels: { severity: '{{ if eq $labels.level "critical" }}page{{ else }}ticket{{ end }}' }
        annotations:
          summary: The health check reports {{ $labels.code }}. `raftq status` shows the cause and the remedy.
          help: "operations/monitoring.md#health-problems"

      - alert: RaftqLeaderChanges
        expr: increase(max(raftq_term)[15m:15s]) > 3
        labels: { severity: ticket }
        annotations:
          summary: The leader has changed {{ $value | humanize }} times in 15 minutes.
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqMemberBehind
        # The delay lets a new or restarted member catch up.
        expr: max by (member) (raftq_member_healthy) == 0 unless max by (member) (raftq_member_reachable) == 0
        for: 10m
        labels: { severity: page }
        annotations:
          summary: Node {{ $labels.member }} responds, but does not store new entries. With three nodes, the next loss stops the cluster.
          help: "operations/runbooks.md#one-machine-is-down"

      - alert: RaftqDiskFillsUp
        expr: raftq_disk_free_bytes < 2 * raftq_disk_low_bytes
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left. New jobs are refused when a majority has half of that."
          help: "operations/runbooks.md#a-disk-is-full"

      - alert: RaftqOutputLost
        expr: increase(raftq_output_lost_bytes_total[15m]) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has no room for what commands write, and has dropped {{ $value | humanize1024 }}B of it."
          help: "reference/output-storage.md#output-storage"

      - alert: RaftqOutputUnreplicated
        # A single node has nowhere to copy its output, and a restarted node needs time to verify its copies.
        expr: raftq_output_unreplicated > 0 and on () count(up{job="raftq"}) > 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The output of {{ $value | humanize }} attempts on {{ $labels.instance }} has no verified copy on another node."
          help: "reference/output-storage.md#output-replication"

      - alert: RaftqWorkerLosesOutput
        expr: max(raftq_workers_losing_output and on (instance) raftq_has_leader == 1) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} workers have dropped output of their commands; `raftq worker list --json` shows them with loses_output."
          help: "reference/output-storage.md#output-storage"

      - alert: RaftqQueueFillsUp
        expr: max(raftq_health_problems{code=~"full|nearly_full"}) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The number of unfinished jobs is near its limit. New ones are refused when the cluster has `--live-jobs-max` of `raftq policy`."
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqClosed
        # The range bridges a change of the leader, which would otherwise restart the two hours.
        expr: max(max_over_time(raftq_health_problems{code=~"closed|all_paused"}[2m])) > 0
        for: 2h
        labels: { severity: ticket }
        annotations:
          summary: For two hours new jobs have been refused, or all queues were paused. `raftq status` says who wanted that.
          help: "operations/maintenance.md#drain-and-pause"

      - alert: RaftqVersionsDiffer
        expr: count(count by (version) (raftq_version)) > 1
        for: 1d
        labels: { severity: ticket }
        annotations:
          summary: The nodes run different versions. Some were not restarted after the last upgrade.
          help: "operations/upgrades.md#upgrades"

      - alert: RaftqSlowDisk
        expr: rate(raftq_log_sync_seconds_sum[5m]) / rate(raftq_log_sync_seconds_count[5m]) > 0.1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanizeDuration }} to write to its disk. Each acknowledgement waits for that."
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqWrongClock
        expr: max by (member) (abs(raftq_wall_clock_ahead_seconds)) > 5
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: The clock of node {{ $labels.member }} is {{ $value | humanizeDuration }} off. Schedules stop if no majority agrees to within 10 s.
          help: "operations/runbooks.md#a-clock-is-wrong"

      - alert: RaftqCertificateEnds
        # Tools that renew certificates by themselves have mostly done so by then.
        expr: min by (instance, use) (raftq_certificate_expires_seconds) - time() < 14 * 86400
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The certificate `{{ $labels.use }}` of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}. After that nobody can connect."
          help: "operations/certificates.md#automatic-renewal"

      - alert: RaftqCertificateReloadFailed
        expr: max by (instance) (raftq_certificate_reload_failed) == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} can't use its new certificates, and keeps the old ones until they end. Its log says why."
          help: "operations/certificates.md#automatic-renewal"

      - alert: RaftqTokenEnds
        expr: max(raftq_health_problems{code="tokens_expiring"}) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: A token expires within two weeks. Find it with `raftq token list`, and renew it with `raftq token renew`.
          help: "operations/tokens.md#tokens"

      - alert: RaftqFails
        # A node that is new, or was away, hears of it later than the others.
        expr: max(raftq_health_problems{code="fault"}) > 0 or min(changes(raftq_left_out_index[1h])) > 0
        labels: { severity: ticket }
        annotations:
          summary: raftq itself fails on something, and leaves it out. The log of each node says on what; please report it.
          help: "operations/runbooks.md#a-request-that-raftq-fails-on"

      - alert: RaftqInsecure
        # Leave this out if you have said `insecure = true` because nobody else reaches your network.
        expr: max by (instance) (raftq_insecure) == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Whoever reaches {{ $labels.instance }} can run commands there.
          help: "operations/security.md#from-a-running-cluster-to-a-secure-one"

      - alert: RaftqJobsWait
        expr: max by (queue) (raftq_queue_oldest_waiting_seconds and on (instance) raftq_has_leader == 1) > 3600
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A job of queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}. `raftq why ID` says for what."
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqNoWorkers
        expr: max by (queue) (raftq_health_problems{code="no_worker"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Jobs wait in queue {{ $labels.queue }}, and no worker serves them. `raftq status` says which worker to start.
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqWorkerTroubled
        expr: max(raftq_health_problems{code="worker_trouble"}) > 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: A worker failed to start jobs that ran on other workers. `raftq status` shows the worker and the cause.
          help: "guides/failed-jobs.md#missing-programs-and-directories"

      - alert: RaftqAttemptsFail
        # The nodes apply the rule of `raftq status`. The error is not a label of the alert, because it can change.
        expr: max by (queue) (raftq_queue_failing and on (instance) raftq_has_leader == 1) == 1
        labels: { severity: ticket }
        annotations:
          summary: >-
            Most attempts in queue {{ $labels.queue }} fail:
            {{ with printf "raftq_queue_failing{queue=%q}" $labels.queue | query }}{{ . | first | label "error" }}{{ end }}
          help: "operations/monitoring.md#failing-queues"

      - alert: RaftqGpuSuspected
        expr: max by (worker, gpu) (raftq_gpu_suspected and on (instance) raftq_has_leader == 1) == 1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: >-
            Jobs fail on GPU {{ $labels.gpu }} of worker {{ $labels.worker }} and then succeed elsewhere. Take it out of service with
            `raftq pause --worker {{ $labels.worker }} --gpus {{ $labels.gpu }}`.
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqOverloaded
        expr: sum(rate(raftq_overload_rejections_total[3m])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The leader is overloaded and rejects some submissions.
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqRequestMemoryShort
        expr: rate(raftq_request_memory_shortages_total[3m]) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has too little memory for its requests, so large ones wait or are rejected."
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqJobsFail
        # One for nine that succeed.
        expr: >-
          9 * sum(max by (reason) (rate(raftq_jobs_given_up_total[15m])))
          > rate(max(raftq_jobs_ended_total{status="success"})[15m:1m])
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: More than a tenth of the jobs fail. `raftq list --state failed` shows them.
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqJobsLost
        expr: >-
          max by (reason) (increase(raftq_jobs_given_up_total{reason=~"lost_contact|start_failed|resources_impossible"}[1h]))
          > 0
        labels: { severity: ticket }
        annotations:
          summary: "Jobs were given up that may be all right ({{ $labels.reason }}): workers were lost, can't start commands, or are too small."
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqJobsBuried
        # Leave this out where commands fail every day and nobody minds.
        expr: delta(max(raftq_jobs{status="buried"} and on (instance) raftq_has_leader == 1)[1h:1m]) > 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: Jobs have failed or were put on hold. `raftq list --state failed,on-hold` shows them.
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqLeasesExpire
        expr: max(increase(raftq_leases_expired_total[15m])) > 10
        labels: { severity: ticket }
        annotations:
          summary: Workers die or are cut off. Their jobs run again.
          help: "operations/monitoring.md#what-to-watch"

      - alert: RaftqScheduleMissed
        # A drain postpones all runs, and has its own rule.
        expr: >-
          time() - max by (schedule) (raftq_schedule_next_slot_seconds and on (instance) raftq_has_leader == 1) > 120
          unless on () raftq_health_problems{code="closed"} > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: Schedule {{ $labels.schedule }} is {{ $value | humanizeDuration }} late.
          help: "operations/runbooks.md#a-clock-is-wrong"

      - alert: RaftqNoBackup
        # The timer makes one every hour. Each node knows only the backups that it was told of, so the newest counts, also that
        # of a node that is down.
        expr: time() - max(max_over_time(raftq_last_backup_seconds[7d])) > 3 * 3600
        labels: { severity: ticket }
        annotations:
          summary: The last backup is {{ $value | humanizeDuration }} old.
          help: "operations/backup.md#automatic-backups"

      - alert: RaftqNeverBackedUp
        expr: max(raftq_has_leader) == 1 unless max(max_over_time(raftq_last_backup_seconds[7d]))
        for: 3h
        labels: { severity: ticket }
        annotations:
          summary: No node knows of a backup within the last seven days.
          help: "operations/backup.md#automatic-backups"
