# Input for promtool. Each alert must fire for a "bad" server, and none may fire for the server "good".
rule_files: [../../packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'redis_up{instance="good"}', values: 1x60}
      - {series: 'redis_up{instance="bad, without the module"}', values: 1x60}
      - {series: 'redis_script_values{instance="good", key="redislock_locks"}', values: 5x60}
      - {series: 'redis_script_values{instance="good", key="redislock_stopped"}', values: 0x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_stopped"}', values: 1x60}
      - {series: 'redis_script_values{instance="good", key="redislock_quarantine_left_ms"}', values: 90000 0x59}
      # A doubt of milliseconds shows the longest time that it can last.
      - {series: 'redis_script_values{instance="short doubt", key="redislock_quarantine_left_ms"}', values: 0x53 86402000 86402000 0x4}
      - {series: 'redis_script_values{instance="bad", key="redislock_quarantine_left_ms"}', values: 9000000-60000x60}
      - {series: 'redis_script_values{instance="good", key="redislock_one_holder"}', values: 0x3 1x57}
      - {series: 'redis_script_values{instance="without replicas", key="redislock_one_holder"}', values: -1x60}
      - {series: 'redis_script_values{instance="waits", key="redislock_one_holder"}', values: 2x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_one_holder"}', values: 0x60}
      - {series: 'redis_script_values{instance="good", key="redislock_unconfirmed_replies"}', values: 3x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_unconfirmed_replies"}', values: 3+1x60}
      - {series: 'redis_script_values{instance="good", key="redislock_grants_after_wait"}', values: 1+1x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_grants_after_wait"}', values: 1x60}
      - {series: 'redis_script_values{instance="good", key="redislock_longest_queue"}', values: 200x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_longest_queue"}', values: 100+5x60}
      - {series: 'redis_script_values{instance="good", key="redislock_refused_waits"}', values: 3x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_refused_waits"}', values: 3+1x60}
      - {series: 'redis_script_values{instance="good", key="redislock_expired_leases"}', values: 0x20 1x40}
      - {series: 'redis_script_values{instance="bad", key="redislock_expired_leases"}', values: 0+1x60}
      - {series: 'redis_script_values{instance="good", key="redislock_stale_guards"}', values: 3x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_stale_guards"}', values: 3+1x60}
      - {series: 'redis_script_values{instance="good", key="redislock_forced_breaks"}', values: 3x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_forced_breaks"}', values: 3+1x60}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - {labels: '{alertname="RedisLockForcedBreaks", instance="bad"}', value: 1}
          - {labels: '{alertname="RedisLockLeasesExpire", instance="bad"}', value: 1}
          - {labels: '{alertname="RedisLockNoData", instance="bad, without the module"}', value: 1}
          - {labels: '{alertname="RedisLockNoHandOver", instance="bad"}', value: 1}
          - {labels: '{alertname="RedisLockQuarantine", instance="bad"}', value: 1}
          - {labels: '{alertname="RedisLockQueueGrows", instance="bad"}', value: 1}
          - {labels: '{alertname="RedisLockStaleGuards", instance="bad"}', value: 1}
          - {labels: '{alertname="RedisLockStopped", instance="bad"}', value: 1}
          - {labels: '{alertname="RedisLockTwoHolders", instance="bad"}', value: 1}
          - {labels: '{alertname="RedisLockUnconfirmed", instance="bad"}', value: 1}
          - {labels: '{alertname="RedisLockWaitsRefused", instance="bad"}', value: 1}
  - name: restarts and evictions
    interval: 1m
    input_series:
      - {series: 'redis_script_values{instance="good", key="redislock_lease_file"}', values: 1x20}
      - {series: 'redis_script_values{instance="replica", key="redislock_lease_file"}', values: -1x20}
      - {series: 'redis_script_values{instance="full disk", key="redislock_lease_file"}', values: 1x9 0 1x9}
      - {series: 'redis_script_values{instance="good", key="redislock_forgotten"}', values: 0x8 40 2 0x9}
      - {series: 'redis_script_values{instance="long leases", key="redislock_forgotten"}', values: 3x10 0x9}
      - {series: 'redis_script_values{instance="replica", key="redislock_forgotten"}', values: 3x20}
      - {series: 'redis_instance_info{instance="replica", role="slave"}', values: 1x20}
      - {series: 'redis_script_values{instance="short wait", key="redislock_quarantine_left_ms"}', values: 0x9 33000 0x9}
      - {series: 'redis_script_values{instance="short wait", key="redislock_quarantine_cause"}', values: 0x9 7 0x9}
      # It gets one alert, not RedisLockQuarantine too.
      - {series: 'redis_script_values{instance="long wait", key="redislock_quarantine_left_ms"}', values: 720000-60000x12 0x7}
      - {series: 'redis_script_values{instance="long wait", key="redislock_quarantine_cause"}', values: 7x11 0x8}
      - {series: 'redis_script_values{instance="doubt", key="redislock_quarantine_left_ms"}', values: 720000-60000x12 0x7}
      - {series: 'redis_script_values{instance="doubt", key="redislock_quarantine_cause"}', values: 4x11 0x8}
    promql_expr_test:
      - expr: count by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RedisLockCrashWait", instance="long wait"}', value: 1}
          - {labels: '{alertname="RedisLockCrashWait", instance="short wait"}', value: 1}
          - {labels: '{alertname="RedisLockForgottenHolds", instance="long leases"}', value: 1}
          - {labels: '{alertname="RedisLockNoLeaseFile", instance="full disk"}', value: 1}
          - {labels: '{alertname="RedisLockQuarantine", instance="doubt"}', value: 1}
      # Each alert ends with its cause.
      - expr: ALERTS
        eval_time: 12m
        exp_samples: []
    alert_rule_test:
      - alertname: RedisLockCrashWait
        eval_time: 9m
        exp_alerts:
          - exp_labels: {instance: long wait, key: redislock_quarantine_left_ms}
            exp_annotations:
              summary: long wait grants no locks for 3m 0s, because a machine has crashed, or a lease file was damaged
              description: If no client holds a lock, run CONFIG SET redislock.allow-second-holder yes, and then no.
  - name: failovers
    interval: 1m
    input_series:
      # One scrape sees each of these.
      - {series: 'redis_script_values{instance="usual pause", key="redislock_quarantine_left_ms"}', values: 0x4 39000 0x14}
      - {series: 'redis_script_values{instance="usual pause", key="redislock_quarantine_cause"}', values: 0x4 2 0x14}
      - {series: 'redis_script_values{instance="restarted replica", key="redislock_late_replicas"}', values: 0x4 1 0x14}
      - {series: 'redis_script_values{instance="good", key="redislock_watched_by"}', values: 1x20}
      # Each of these gets one alert.
      - {series: 'redis_script_values{instance="long pause", key="redislock_quarantine_left_ms"}', values: 720000-60000x12 0x7}
      - {series: 'redis_script_values{instance="long pause", key="redislock_quarantine_cause"}', values: 2x11 0x8}
      - {series: 'redis_script_values{instance="cut off", key="redislock_quarantine_left_ms"}', values: 315360000000x11 0x8}
      - {series: 'redis_script_values{instance="cut off", key="redislock_quarantine_cause"}', values: 8x11 0x8}
      - {series: 'redis_script_values{instance="cut off", key="redislock_late_replicas"}', values: 1x11 0x8}
      - {series: 'redis_script_values{instance="returned", key="redislock_quarantine_left_ms"}', values: 315360000000x11 0x8}
      - {series: 'redis_script_values{instance="returned", key="redislock_quarantine_cause"}', values: 9x11 0x8}
      - {series: 'redis_script_values{instance="late", key="redislock_late_replicas"}', values: 1x11 0x8}
      - {series: 'redis_script_values{instance="late", key="redislock_quarantine_cause"}', values: 0x20}
      - {series: 'redis_script_values{instance="renamed", key="redislock_watched_by"}', values: 3x11 1x8}
      - {series: 'redis_script_values{instance="evicts", key="redislock_one_holder"}', values: 3x11 1x8}
    promql_expr_test:
      - expr: count by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RedisLockLateReplica", instance="late"}', value: 1}
          - {labels: '{alertname="RedisLockLongPause", instance="long pause"}', value: 1}
          - {labels: '{alertname="RedisLockMisconfigured", instance="evicts"}', value: 1}
          - {labels: '{alertname="RedisLockNoWitnesses", instance="cut off"}', value: 1}
          - {labels: '{alertname="RedisLockOldMaster", instance="returned"}', value: 1}
          - {labels: '{alertname="RedisLockUnnamedSentinels", instance="renamed"}', value: 1}
      - expr: ALERTS
        eval_time: 12m
        exp_samples: []
    alert_rule_test:
      - alertname: RedisLockLongPause
        eval_time: 9m
        exp_alerts:
          - exp_labels: {instance: long pause, key: redislock_quarantine_left_ms}
            exp_annotations:
              summary: long pause grants no locks for another 3m 0s, because it may lack leases of its old master
              description: If the old master is down, and no client holds a lock, run CONFIG SET redislock.allow-second-holder yes, and then no.
  - name: waiters without a hand-over
    interval: 1m
    input_series:
      # The packages wait with QUEUE, so no connection waits.
      - {series: 'redis_script_values{instance="stuck", key="redislock_waiters"}', values: 0x180}
      - {series: 'redis_script_values{instance="stuck", key="redislock_queued"}', values: 2x180}
      - {series: 'redis_script_values{instance="stuck", key="redislock_longest_queue"}', values: 2x180}
      - {series: 'redis_script_values{instance="stuck", key="redislock_extends"}', values: 9x180}
      - {series: 'redis_instance_info{instance="stuck", role="master"}', values: 1x180}
      - {series: 'redis_script_values{instance="leader", key="redislock_waiters"}', values: 2x180}
      - {series: 'redis_script_values{instance="leader", key="redislock_longest_queue"}', values: 2x180}
      - {series: 'redis_script_values{instance="leader", key="redislock_grants_after_wait"}', values: 1x180}
      - {series: 'redis_script_values{instance="leader", key="redislock_extends"}', values: 0+6x180}
      # It extends its lease every nine minutes.
      - {series: 'redis_script_values{instance="slow leader", key="redislock_longest_queue"}', values: 1x180}
      - series: 'redis_script_values{instance="slow leader", key="redislock_extends"}'
        values: 1x8 2x8 3x8 4x8 5x8 6x8 7x8 8x8 9x8 10x8 11x8 12x8 13x8 14x8 15x8 16x8 17x8 18x8 19x8 20x8 21x8
      - {series: 'redis_script_values{instance="leader that died", key="redislock_longest_queue"}', values: 1x180}
      - {series: 'redis_script_values{instance="leader that died", key="redislock_extends"}', values: 0+1x100 100x79}
      # With redislock.replicate-queue, a replica has the queues, but counts nothing.
      - {series: 'redis_script_values{instance="replica", key="redislock_longest_queue"}', values: 101+1x180}
      - {series: 'redis_script_values{instance="replica", key="redislock_extends"}', values: 0x180}
      - {series: 'redis_instance_info{instance="replica", role="slave"}', values: 1x180}
    promql_expr_test:
      - expr: count by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[3h]))
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="RedisLockNoHandOver", instance="stuck"}', value: 1}
          - {labels: '{alertname="RedisLockNoHandOver", instance="leader that died"}', value: 1}
  - name: families without a hand-over
    interval: 1m
    input_series:
      - {series: 'redis_script_values{instance="busy", key="redislock_longest_queue"}', values: 5x60}
      - {series: 'redis_script_values{instance="busy", key="redislock_grants_after_wait"}', values: 0+9x60}
      - {series: 'redis_script_values{instance="busy", key="lockstats_waiters", family="report", db="0"}', values: 2x60}
      - {series: 'redis_script_values{instance="busy", key="lockstats_waited", family="report", db="0"}', values: 3x60}
      - {series: 'redis_script_values{instance="busy", key="lockstats_extensions", family="report", db="0"}', values: 4x60}
      # The same name moves in another database, and on another server.
      - {series: 'redis_script_values{instance="busy", key="lockstats_waiters", family="report", db="1"}', values: 2x60}
      - {series: 'redis_script_values{instance="busy", key="lockstats_waited", family="report", db="1"}', values: 0+1x60}
      - {series: 'redis_script_values{instance="other", key="lockstats_waiters", family="report", db="0"}', values: 2x60}
      - {series: 'redis_script_values{instance="other", key="lockstats_waited", family="report", db="0"}', values: 0+1x60}
      # LOCK.STATS RESET sets the counter back.
      - {series: 'redis_script_values{instance="busy", key="lockstats_waiters", family="order:*", db="0"}', values: 5x60}
      - {series: 'redis_script_values{instance="busy", key="lockstats_waited", family="order:*", db="0"}', values: 0+7x20 0+7x39}
      - {series: 'redis_script_values{instance="busy", key="lockstats_waiters", family="leader", db="0"}', values: 2x60}
      - {series: 'redis_script_values{instance="busy", key="lockstats_waited", family="leader", db="0"}', values: 1x60}
      - {series: 'redis_script_values{instance="busy", key="lockstats_extensions", family="leader", db="0"}', values: 1x8 2x8 3x8 4x8 5x8 6x8 7x8}
      - {series: 'redis_script_values{instance="busy", key="lockstats_waiters", family="idle", db="0"}', values: 0x60}
      - {series: 'redis_script_values{instance="busy", key="lockstats_waited", family="idle", db="0"}', values: 1x60}
      # Nothing moves on this server. It gets one alert, not a second one without the family.
      - {series: 'redis_script_values{instance="still", key="redislock_longest_queue"}', values: 1x60}
      - {series: 'redis_script_values{instance="still", key="lockstats_waiters", family="job:*", db="2"}', values: 1x60}
      # The scrape config of this server does not split the key.
      - {series: 'redis_script_values{instance="unsplit", key="redislock_longest_queue"}', values: 1x60}
      - {series: 'redis_script_values{instance="unsplit", key="lockstats_waiters 0 report"}', values: 1x60}
    promql_expr_test:
      - expr: count by (instance, family, db) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{instance="busy", family="report", db="0"}', value: 1}
          - {labels: '{instance="still", family="job:*", db="2"}', value: 1}
          - {labels: '{instance="unsplit"}', value: 1}
    alert_rule_test:
      - alertname: RedisLockNoHandOver
        eval_time: 1h
        exp_alerts:
          - exp_labels: {instance: busy, key: lockstats_waiters, family: report, db: 0}
            exp_annotations:
              summary: Clients of busy have waited for "report" in database 0 for ten minutes without a hand-over
          - exp_labels: {instance: still, key: lockstats_waiters, family: 'job:*', db: 2}
            exp_annotations:
              summary: Clients of still have waited for "job:*" in database 2 for ten minutes without a hand-over
          - exp_labels: {instance: unsplit, key: redislock_longest_queue}
            exp_annotations:
              summary: Clients of unsplit have waited for ten minutes without a hand-over
  - name: holders that extend their leases
    interval: 1m
    input_series:
      # Other locks of this family change hands.
      - {series: 'redis_script_values{instance="a", key="lockstats_blocking_hold_us", family="hung:*", db="0"}', values: 0+60000000x60}
      - {series: 'redis_script_values{instance="a", key="lockstats_waiters", family="hung:*", db="0"}', values: 2x60}
      - {series: 'redis_script_values{instance="a", key="lockstats_waited", family="hung:*", db="0"}', values: 0+9x60}
      - {series: 'redis_script_values{instance="a", key="lockstats_extensions", family="hung:*", db="0"}', values: 0+6x60}
      # Its waiters time out, so only each fourth scrape sees one.
      - series: 'redis_script_values{instance="a", key="lockstats_blocking_hold_us", family="impatient", db="0"}'
        values: 0x9 660e6 0x2 900e6 0x2 1140e6 0x2 1380e6 0x2 1620e6 0x33
      - {series: 'redis_script_values{instance="a", key="lockstats_blocking_hold_us", family="one waiter", db="0"}', values: 0x19 1200e6 0x39}
      # Each job takes nine minutes, and others always wait.
      - series: 'redis_script_values{instance="a", key="lockstats_blocking_hold_us", family="busy", db="0"}'
        values: 0+60000000x9 0+60000000x9 0+60000000x9 0+60000000x9 0+60000000x9 0+60000000x9
      - {series: 'redis_script_values{instance="a", key="lockstats_blocking_hold_us", family="leader", db="0"}', values: 0+60000000x60}
      - {series: 'redis_script_values{instance="a", key="lockstats_blocking_hold_us", family="mail:leader:*", db="0"}', values: 0+60000000x60}
      - {series: 'redis_script_values{instance="a", key="lockstats_blocking_hold_us", family="leaderboard", db="0"}', values: 0+60000000x60}
      # Two parts of the rule find this one, and it gets one alert.
      - {series: 'redis_script_values{instance="a", key="lockstats_blocking_hold_us", family="dead", db="0"}', values: 0+60000000x60}
      - {series: 'redis_script_values{instance="a", key="lockstats_waiters", family="dead", db="0"}', values: 1x60}
    promql_expr_test:
      - expr: count by (family) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{family="hung:*"}', value: 1}
          - {labels: '{family="impatient"}', value: 1}
          - {labels: '{family="leaderboard"}', value: 1}
          - {labels: '{family="dead"}', value: 1}
