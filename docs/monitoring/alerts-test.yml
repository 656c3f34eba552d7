# promtool test rules docs/monitoring/alerts-test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster is quiet
    interval: 1m
    input_series:
      - { series: 'up{job="raftq",instance="a"}', values: "1x180" }
      - { series: 'up{job="raftq",instance="b"}', values: "1x180" }
      - { series: 'raftq_has_leader{instance="a"}', values: "1x180" }
      - { series: 'raftq_last_backup_seconds{instance="a"}', values: "0+60x180" }
      - { series: 'raftq_has_leader{instance="b"}', values: "1x180" }
      - { series: 'raftq_term{instance="a"}', values: "7x180" }
      - { series: 'raftq_member_healthy{instance="a",member="2"}', values: "1x180" }
      - { series: 'raftq_member_reachable{instance="a",member="2"}', values: "1x180" }
      - { series: 'raftq_disk_free_bytes{instance="a"}', values: "80000000000x180" }
      - { series: 'raftq_disk_low_bytes{instance="a"}', values: "512000000x180" }
      - { series: 'raftq_output_lost_bytes_total{instance="a"}', values: "0x180" }
      - { series: 'raftq_log_sync_seconds_sum{instance="a"}', values: "0+0.4x180" }
      - { series: 'raftq_log_sync_seconds_count{instance="a"}', values: "0+50x180" }
      - { series: 'raftq_wall_clock_ahead_seconds{instance="a",member="2"}', values: "-0.1x180" }
      - { series: 'raftq_certificate_expires_seconds{instance="a",use="api"}', values: "2592000x180" }
      - { series: 'raftq_certificate_reload_failed{instance="a"}', values: "0x180" }
      - { series: 'raftq_insecure{instance="a"}', values: "0x180" }
      - { series: 'raftq_health_problems{instance="a",code="all_paused",level="critical"}', values: "_x30 1x60 stale" }
      - { series: 'raftq_version{instance="a",version="0.5.0"}', values: "1x180" }
      - { series: 'raftq_queue_oldest_waiting_seconds{instance="a",queue="etl"}', values: "20x180" }
      - { series: 'raftq_jobs{instance="a",status="buried"}', values: "2x180" }
      - { series: 'raftq_jobs_ended_total{instance="a",status="success"}', values: "0+100x180" }
      - { series: 'raftq_jobs_given_up_total{instance="a",reason="exit_nonzero"}', values: "0+5x180" }
      - { series: 'raftq_jobs_given_up_total{instance="a",reason="lost_contact"}', values: "0x180" }
      - { series: 'raftq_leases_expired_total{instance="a"}', values: "0x180" }
      - { series: 'raftq_schedule_next_slot_seconds{instance="a",schedule="nightly"}', values: "86400x180" }
      - { series: 'raftq_last_backup_seconds{instance="a"}', values: "0x180" }
    promql_expr_test:
      - expr: count(ALERTS)
        eval_time: 3h
        exp_samples: []

  - name: nobody is woken by a node that is added and needs some minutes to catch up
    interval: 1m
    input_series:
      - { series: 'up{job="raftq",instance="a"}', values: "1x180" }
      - { series: 'up{job="raftq",instance="d"}', values: "_x60 1x120" }
      - { series: 'raftq_has_leader{instance="a"}', values: "1x180" }
      - { series: 'raftq_last_backup_seconds{instance="a"}', values: "0+60x180" }
      - { series: 'raftq_has_leader{instance="d"}', values: "_x60 0 1x119" }
      - { series: 'raftq_term{instance="a"}', values: "7x180" }
      - { series: 'raftq_term{instance="d"}', values: "_x60 0 7x119" }
      - { series: 'raftq_member_healthy{instance="a",member="4"}', values: "_x60 0x5 1x115" }
      - { series: 'raftq_member_reachable{instance="a",member="4"}', values: "_x60 0 1x119" }
      - { series: 'raftq_left_out_index{instance="a"}', values: "812x180" }
      - { series: 'raftq_left_out_index{instance="d"}', values: "_x60 0 812x119" }
      - { series: 'raftq_log_sync_seconds_sum{instance="d"}', values: "_x60 0 10 10x118" }
      - { series: 'raftq_log_sync_seconds_count{instance="d"}', values: "_x60 0 20 20x118" }
      - { series: 'raftq_queue_oldest_waiting_seconds{instance="a",queue="etl"}', values: "20x180" }
      - { series: 'raftq_queue_oldest_waiting_seconds{instance="d",queue="etl"}', values: "_x60 90000x3 20x117" }
      - { series: 'raftq_jobs{instance="a",status="buried"}', values: "7x180" }
      - { series: 'raftq_jobs{instance="d",status="buried"}', values: "_x60 0 3 7x118" }
      - { series: 'raftq_jobs_ended_total{instance="a",status="success"}', values: "800000+100x180" }
      - { series: 'raftq_jobs_ended_total{instance="d",status="success"}', values: "_x60 0 400000 806200+100x118" }
      - { series: 'raftq_jobs_given_up_total{instance="a",reason="exit_nonzero"}', values: "20+5x180" }
      - { series: 'raftq_jobs_given_up_total{instance="a",reason="lost_contact"}', values: "20x180" }
      - { series: 'raftq_jobs_given_up_total{instance="d",reason="exit_nonzero"}', values: "_x60 0+5x120" }
      - { series: 'raftq_jobs_given_up_total{instance="d",reason="lost_contact"}', values: "_x60 0x120" }
      - { series: 'raftq_leases_expired_total{instance="a"}', values: "50x180" }
      - { series: 'raftq_leases_expired_total{instance="d"}', values: "_x60 0x120" }
      - { series: 'raftq_schedule_next_slot_seconds{instance="a",schedule="nightly"}', values: "86400x180" }
      - { series: 'raftq_schedule_next_slot_seconds{instance="d",schedule="gone"}', values: "_x60 60 stale" }
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[3h]))
        eval_time: 3h
        exp_samples: []

  # b was down for an hour and has an old state at first. Then a, which led, is restarted, and b leads.
  - name: nobody is woken by nodes that are restarted
    interval: 1m
    input_series:
      - { series: 'up{job="raftq",instance="a"}', values: "1x79 0 1x100" }
      - { series: 'up{job="raftq",instance="b"}', values: "1x59 0 1x120" }
      - { series: 'raftq_has_leader{instance="a"}', values: "1x79 stale 0 1x99" }
      - { series: 'raftq_last_backup_seconds{instance="a"}', values: "0+60x180" }
      - { series: 'raftq_has_leader{instance="b"}', values: "1x59 stale 1x120" }
      - { series: 'raftq_term{instance="a"}', values: "7x79 stale 7 8x99" }
      - { series: 'raftq_term{instance="b"}', values: "7x59 stale 7x20 8x100" }
      - { series: 'raftq_member_reachable{instance="a",member="2"}', values: "1x59 0 1x19 stale" }
      - { series: 'raftq_member_reachable{instance="b",member="1"}', values: "_x80 0 1x99" }
      - { series: 'raftq_member_healthy{instance="a",member="2"}', values: "1x59 0 1x19 stale" }
      - { series: 'raftq_queue_oldest_waiting_seconds{instance="a",queue="etl"}', values: "20x79 stale 20x100" }
      - { series: 'raftq_queue_oldest_waiting_seconds{instance="b",queue="etl"}', values: "20x59 stale 4000 20x119" }
      - { series: 'raftq_jobs{instance="a",status="buried"}', values: "2x79 stale 2x100" }
      - { series: 'raftq_jobs{instance="b",status="buried"}', values: "2x59 stale 9 2x119" }
      - { series: 'raftq_jobs_ended_total{instance="a",status="success"}', values: "800000+100x78 stale 808000+100x99" }
      - { series: 'raftq_jobs_ended_total{instance="b",status="success"}', values: "800000+100x58 stale 806000+100x119" }
      - { series: 'raftq_jobs_given_up_total{instance="a",reason="exit_nonzero"}', values: "400+5x78 stale 0+5x99" }
      - { series: 'raftq_jobs_given_up_total{instance="b",reason="exit_nonzero"}', values: "900+5x58 stale 0+5x119" }
      - { series: 'raftq_jobs_given_up_total{instance="a",reason="lost_contact"}', values: "20x79 stale 0x100" }
      - { series: 'raftq_jobs_given_up_total{instance="b",reason="lost_contact"}', values: "30x59 stale 0x120" }
      - { series: 'raftq_leases_expired_total{instance="a"}', values: "50x79 stale 0x100" }
      - { series: 'raftq_leases_expired_total{instance="b"}', values: "70x59 stale 0x120" }
      - { series: 'raftq_schedule_next_slot_seconds{instance="a",schedule="nightly"}', values: "86400x79 stale 86400x100" }
      - { series: 'raftq_schedule_next_slot_seconds{instance="b",schedule="nightly"}', values: "86400x59 stale 60 86400x119" }
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[3h]))
        eval_time: 3h
        exp_samples: []

  # c hears of nothing any more: of kicked jobs, of jobs that were taken, or of a schedule that was removed. The leader
  # changes while it is away.
  - name: a node that is cut off is the only thing that is told
    interval: 1m
    input_series:
      - { series: 'up{job="raftq",instance="a"}', values: "1x180" }
      - { series: 'up{job="raftq",instance="c"}', values: "1x180" }
      - { series: 'raftq_has_leader{instance="a"}', values: "1x180" }
      - { series: 'raftq_last_backup_seconds{instance="a"}', values: "0+60x180" }
      - { series: 'raftq_has_leader{instance="c"}', values: "1x30 0x150" }
      - { series: 'raftq_member_reachable{instance="a",member="3"}', values: "1x30 0x59 stale" }
      - { series: 'raftq_member_reachable{instance="b",member="3"}', values: "_x89 0x90" }
      - { series: 'raftq_member_healthy{instance="b",member="3"}', values: "_x89 0x90" }
      - { series: 'raftq_queue_oldest_waiting_seconds{instance="a",queue="etl"}', values: "20x180" }
      - { series: 'raftq_queue_oldest_waiting_seconds{instance="c",queue="etl"}', values: "20x30 20+60x150" }
      - { series: 'raftq_jobs{instance="a",status="buried"}', values: "2x30 0x150" }
      - { series: 'raftq_jobs{instance="c",status="buried"}', values: "2x180" }
      - { series: 'raftq_schedule_next_slot_seconds{instance="a",schedule="nightly"}', values: "86400x180" }
      - { series: 'raftq_schedule_next_slot_seconds{instance="c",schedule="hourly"}', values: "3600x180" }
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[3h]))
        eval_time: 3h
        exp_samples:
          - { labels: '{alertname="RaftqMemberUnreachable"}', value: 1 }
      # It goes on through the change of the leader.
      - expr: ALERTS{alertstate="firing"}
        eval_time: 90m
        exp_samples:
          - labels: 'ALERTS{alertname="RaftqMemberUnreachable",alertstate="firing",member="3",severity="page"}'
            value: 1

  - name: no leader, and one node that does not answer
    interval: 1m
    input_series:
      - { series: 'up{job="raftq",instance="a"}', values: "1x40" }
      - { series: 'up{job="raftq",instance="b"}', values: "0x40" }
      - { series: 'raftq_has_leader{instance="a"}', values: "0x40" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="RaftqNoLeader"}', value: 1 }
          - { labels: '{alertname="RaftqNodeDown"}', value: 1 }

  # b was added some minutes ago.
  - name: everything that needs a person soon
    interval: 1m
    input_series:
      - { series: 'raftq_term{instance="a"}', values: "7+1x60" }
      - { series: 'raftq_has_leader{instance="a"}', values: "1x60" }
      - { series: 'raftq_member_healthy{instance="a",member="3"}', values: "0x60" }
      - { series: 'raftq_member_reachable{instance="a",member="3"}', values: "1x60" }
      - { series: 'raftq_member_reachable{instance="a",member="2"}', values: "0x60" }
      - { series: 'raftq_output_lost_bytes_total{instance="a"}', values: "0+1000x60" }
      - { series: 'raftq_disk_free_bytes{instance="a"}', values: "600000000x60" }
      - { series: 'raftq_disk_low_bytes{instance="a"}', values: "512000000x60" }
      - { series: 'raftq_log_sync_seconds_sum{instance="a"}', values: "0+40x60" }
      - { series: 'raftq_log_sync_seconds_count{instance="a"}', values: "0+50x60" }
      - { series: 'raftq_wall_clock_ahead_seconds{instance="a",member="2"}', values: "-12x60" }
      - { series: 'raftq_certificate_expires_seconds{instance="a",use="api"}', values: "864000x60" }
      - { series: 'raftq_certificate_reload_failed{instance="a"}', values: "1x60" }
      - { series: 'raftq_left_out_index{instance="a"}', values: "0x40 812x20" }
      - { series: 'raftq_insecure{instance="a"}', values: "1x60" }
      - { series: 'raftq_health_problems{instance="a",code="nearly_full",level="warning"}', values: "1x60" }
      - { series: 'raftq_health_problems{instance="a",code="tokens_expiring",level="warning"}', values: "1x60" }
      - { series: 'raftq_queue_oldest_waiting_seconds{instance="a",queue="etl"}', values: "4000x60" }
      - { series: 'raftq_jobs{instance="a",status="buried"}', values: "2+1x60" }
      - { series: 'raftq_health_problems{instance="a",code="worker_trouble",level="warning"}', values: "1x60" }
      - { series: 'raftq_health_problems{instance="a",code="no_worker",level="critical",queue="etl"}', values: "1x60" }
      - { series: 'raftq_jobs_ended_total{instance="a",status="success"}', values: "800000+2x60" }
      - { series: 'raftq_jobs_ended_total{instance="b",status="success"}', values: "_x42 0 800086+2x17" }
      - { series: 'raftq_jobs_given_up_total{instance="a",reason="exit_nonzero"}', values: "0+1x60" }
      - { series: 'raftq_jobs_given_up_total{instance="a",reason="start_failed"}', values: "0x40 1x20" }
      - { series: 'raftq_leases_expired_total{instance="a"}', values: "0+1x60" }
      - { series: 'raftq_workers_losing_output{instance="a"}', values: "1x60" }
      - { series: 'raftq_schedule_next_slot_seconds{instance="a",schedule="nightly"}', values: "60x60" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="RaftqLeaderChanges"}', value: 1 }
          - { labels: '{alertname="RaftqMemberUnreachable"}', value: 1 }
          - { labels: '{alertname="RaftqMemberBehind"}', value: 1 }
          - { labels: '{alertname="RaftqOutputLost"}', value: 1 }
          - { labels: '{alertname="RaftqWorkerLosesOutput"}', value: 1 }
          - { labels: '{alertname="RaftqDiskFillsUp"}', value: 1 }
          - { labels: '{alertname="RaftqQueueFillsUp"}', value: 1 }
          - { labels: '{alertname="RaftqTokenEnds"}', value: 1 }
          - { labels: '{alertname="RaftqSlowDisk"}', value: 1 }
          - { labels: '{alertname="RaftqWrongClock"}', value: 1 }
          - { labels: '{alertname="RaftqCertificateEnds"}', value: 1 }
          - { labels: '{alertname="RaftqCertificateReloadFailed"}', value: 1 }
          - { labels: '{alertname="RaftqFails"}', value: 1 }
          - { labels: '{alertname="RaftqInsecure"}', value: 1 }
          - { labels: '{alertname="RaftqJobsWait"}', value: 1 }
          - { labels: '{alertname="RaftqNoWorkers"}', value: 1 }
          - { labels: '{alertname="RaftqWorkerTroubled"}', value: 1 }
          - { labels: '{alertname="RaftqJobsFail"}', value: 1 }
          - { labels: '{alertname="RaftqJobsLost"}', value: 1 }
          - { labels: '{alertname="RaftqJobsBuried"}', value: 1 }
          - { labels: '{alertname="RaftqLeasesExpire"}', value: 1 }
          - { labels: '{alertname="RaftqScheduleMissed"}', value: 1 }

  # The machine of a lacks something, and b leads from the second half hour on.
  - name: a pool in trouble is told of as long as its node leads
    interval: 1m
    input_series:
      - { series: 'raftq_has_leader{instance="a"}', values: "1x60" }
      - { series: 'raftq_has_leader{instance="b"}', values: "1x60" }
      - { series: 'raftq_health_problems{instance="a",code="worker_trouble",level="warning"}', values: "1x29 stale" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="RaftqWorkerTroubled"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []

  # Node a cannot copy its output. Node b restarts, and verifies its copies within ten minutes.
  - name: output without a second copy is reported only if it lasts
    interval: 1m
    input_series:
      - { series: 'up{job="raftq",instance="a"}', values: "1x90" }
      - { series: 'up{job="raftq",instance="b"}', values: "1x90" }
      - { series: 'raftq_output_unreplicated{instance="a"}', values: "12x90" }
      - { series: 'raftq_output_unreplicated{instance="b"}', values: "0x59 5000x10 0x19" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - { labels: '{alertname="RaftqOutputUnreplicated",instance="a"}', value: 1 }

  - name: a single node needs no second copy of its output
    interval: 1m
    input_series:
      - { series: 'up{job="raftq",instance="a"}', values: "1x90" }
      - { series: 'raftq_output_unreplicated{instance="a"}', values: "1+1x90" }
    promql_expr_test:
      - expr: count(ALERTS)
        eval_time: 90m
        exp_samples: []

  - name: no backup for hours, and the node that knew of the last one is down
    interval: 1m
    input_series:
      - { series: 'raftq_has_leader{instance="b"}', values: "1x400" }
      - { series: 'raftq_last_backup_seconds{instance="a"}', values: "3600x70 _x330" }
      - { series: 'raftq_last_backup_seconds{instance="b"}', values: "60x400" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 239m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 245m
        exp_samples:
          - { labels: '{alertname="RaftqNoBackup"}', value: 1 }

  - name: there never was a backup
    interval: 1m
    input_series:
      - { series: 'raftq_has_leader{instance="a"}', values: "1x200" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 179m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 185m
        exp_samples:
          - { labels: '{alertname="RaftqNeverBackedUp"}', value: 1 }

  - name: what was forgotten after an upgrade
    interval: 1m
    input_series:
      - { series: 'raftq_has_leader{instance="a"}', values: "1x1560" }
      - { series: 'raftq_last_backup_seconds{instance="a"}', values: "0+60x1560" }
      - { series: 'raftq_health_problems{instance="a",code="closed",level="critical"}', values: "1x1560" }
      - { series: 'raftq_version{instance="a",version="0.5.0"}', values: "1x1560" }
      - { series: 'raftq_version{instance="b",version="0.4.0"}', values: "1x1560" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - { labels: '{alertname="RaftqClosed"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - { labels: '{alertname="RaftqClosed"}', value: 1 }
          - { labels: '{alertname="RaftqVersionsDiffer"}', value: 1 }

  # The leader's error changes after five minutes. Node b is cut off and keeps reporting the old state.
  - name: a failing queue is reported at once with its error, until it recovers
    interval: 1m
    input_series:
      - { series: 'raftq_has_leader{instance="a"}', values: "1x30" }
      - { series: 'raftq_has_leader{instance="b"}', values: "0x30" }
      - { series: 'raftq_queue_failing{instance="a",queue="mail",error="503 Service Unavailable"}', values: "_x2 1x4 stale" }
      - { series: 'raftq_queue_failing{instance="a",queue="mail",error="timeout"}', values: "_x7 1x4 stale" }
      - { series: 'raftq_queue_failing{instance="b",queue="etl",error="timeout"}', values: "1x30" }
    alert_rule_test:
      - eval_time: 2m
        alertname: RaftqAttemptsFail
        exp_alerts:
          - exp_labels: { severity: ticket, queue: mail }
            exp_annotations:
              summary: "Most attempts in queue mail fail: 503 Service Unavailable"
              help: "operations/monitoring.md#failing-queues"
    promql_expr_test:
      - expr: count by (queue) (count_over_time(ALERTS{alertname="RaftqAttemptsFail"}[15m]))
        eval_time: 11m
        exp_samples:
          - { labels: '{queue="mail"}', value: 1 }
      - expr: count(ALERTS{alertname="RaftqAttemptsFail"})
        eval_time: 12m
        exp_samples: []

  - name: a suspected GPU, and an overload or a shortage of memory only if it lasts
    interval: 1m
    input_series:
      - { series: 'raftq_has_leader{instance="a"}', values: "1x30" }
      - { series: 'raftq_gpu_suspected{instance="a",worker="gpu-1",gpu="3"}', values: "1x30" }
      - { series: 'raftq_overload_rejections_total{instance="a"}', values: "0 0 50x13 100+50x15" }
      - { series: 'raftq_request_memory_shortages_total{instance="a"}', values: "0 0 50x13 100+50x15" }
    promql_expr_test:
      - expr: count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="RaftqGpuSuspected"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="RaftqGpuSuspected"}', value: 1 }
          - { labels: '{alertname="RaftqOverloaded"}', value: 1 }
          - { labels: '{alertname="RaftqRequestMemoryShort"}', value: 1 }

  - name: a health problem is reported by its level, unless it is brief or deliberate
    interval: 1m
    input_series:
      - { series: 'raftq_health_problems{instance="a",code="job_unclaimed",level="critical",queue="mail"}', values: "1x10" }
      - { series: 'raftq_health_problems{instance="a",code="schedule_blocked",level="warning"}', values: "1x10" }
      - { series: 'raftq_health_problems{instance="a",code="worker_silent",level="warning"}', values: "1x10" }
      - { series: 'raftq_health_problems{instance="a",code="members_change",level="warning"}', values: "1x2 stale" }
      - { series: 'raftq_health_problems{instance="a",code="queue_paused",level="warning",queue="etl"}', values: "1x10" }
    promql_expr_test:
      - expr: count by (alertname, code, severity) (max_over_time(ALERTS{alertstate="firing"}[10m]))
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="RaftqUnhealthy",code="job_unclaimed",severity="page"}', value: 1 }
          - { labels: '{alertname="RaftqUnhealthy",code="schedule_blocked",severity="ticket"}', value: 1 }
          - { labels: '{alertname="RaftqUnhealthy",code="worker_silent",severity="ticket"}', value: 1 }
