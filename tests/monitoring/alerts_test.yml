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
      - {series: 'redis_script_values{instance="bad", key="redislock_one_holder"}', values: 0x60}
      - {series: 'redis_script_values{instance="good", key="redislock_unconfirmed_replies"}', values: 3x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_unconfirmed_replies"}', values: 3+1x60}
      - {series: 'redis_script_values{instance="good", key="redislock_waiters"}', values: 7x60}
      - {series: 'redis_script_values{instance="bad", key="redislock_waiters"}', values: 7x60}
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
