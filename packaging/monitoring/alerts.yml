# Alerts for Prometheus. docs/MONITORING.md explains how to respond to each alert.
groups:
  - name: redislock
    rules:
      - alert: RedisLockStopped
        expr: redis_script_values{key="redislock_stopped"} == 1
        annotations:
          summary: "{{ $labels.instance }} grants no locks after an internal error"
      - alert: RedisLockQuarantine
        expr: >
          redis_script_values{key="redislock_quarantine_left_ms"} > 0
          unless ignoring (key) redis_script_values{key="redislock_quarantine_cause"} == 7
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has granted no locks for five minutes: see redislock_quarantine_cause and redislock_doubt_reason in INFO"
      # The cause 7 is `crash`. This wait usually lasts half a minute, so the alert has no delay.
      - alert: RedisLockCrashWait
        expr: >
          redis_script_values{key="redislock_quarantine_left_ms"} / 1000 > 0
          and ignoring (key) redis_script_values{key="redislock_quarantine_cause"} == 7
        annotations:
          summary: "{{ $labels.instance }} grants no locks for {{ $value | humanizeDuration }}, because its machine has crashed, or its lease file was damaged"
      - alert: RedisLockNoLeaseFile
        expr: redis_script_values{key="redislock_lease_file"} == 0
        annotations:
          summary: "{{ $labels.instance }} grants and extends no locks, because it cannot use its lease file"
      # Most forgotten holds end within seconds, when their owners release them. A replica also counts deleted locks.
      - alert: RedisLockForgottenHolds
        expr: >
          redis_script_values{key="redislock_forgotten"} > 0
          unless on (instance) redis_instance_info{role="slave"}
        for: 5m
        annotations:
          summary: "Forgotten holds on {{ $labels.instance }} have kept keys closed for five minutes: {{ $value }} now"
      # A master that only waits has the value 2, and RedisLockQuarantine reports it.
      - alert: RedisLockTwoHolders
        expr: redis_script_values{key="redislock_one_holder"} == 0
        for: 5m
        annotations:
          summary: "Confirmed grants on {{ $labels.instance }} lack a replica, or cannot keep their promise: see redislock_one_holder in INFO"
      - alert: RedisLockUnconfirmed
        expr: increase(redis_script_values{key="redislock_unconfirmed_replies"}[10m]) > 0
        for: 10m
        annotations:
          summary: "No replica of {{ $labels.instance }} confirms locks in time"
      # The first part finds a family in which nothing moves. The second part finds one lock that has not changed hands for ten
      # minutes, although its holder may extend the lease. It bridges gaps between waiters that time out, and leaves out leaders,
      # whose standbys wait for ever: add the families of yours to `family!~`. The third part watches each server that exports no
      # families. All count the waiters with BLOCK and with QUEUE. A replica can have queues, but counts no grants or extensions.
      #
      # The alert misses a hung holder of a semaphore whose other permits keep changing hands.
      # If waiters time out, the alert fires only if Prometheus sees a waiter at least every five minutes.
      - alert: RedisLockNoHandOver
        expr: >
          (
            redis_script_values{key="lockstats_waiters"} > 0
            unless ignoring (key) increase(redis_script_values{key="lockstats_waited"}[10m]) > 0
            unless ignoring (key) increase(redis_script_values{key="lockstats_extensions"}[10m]) > 0
          ) or ignoring (key) (
            max_over_time(redis_script_values{key="lockstats_blocking_hold_us", family!~"(.*[^a-z])?leader([^a-z].*)?"}[5m]) > 600e6
          ) or (
            redis_script_values{key="redislock_longest_queue"} > 0
            unless on (instance) redis_script_values{key="lockstats_waiters"}
            unless on (instance) increase(redis_script_values{key="redislock_grants_after_wait"}[10m]) > 0
            unless on (instance) increase(redis_script_values{key="redislock_extends"}[10m]) > 0
            unless on (instance) redis_instance_info{role="slave"}
          )
        for: 10m
        annotations:
          summary: >-
            Clients of {{ $labels.instance }} have waited
            {{ if $labels.db }}for "{{ $labels.family }}" in database {{ $labels.db }} {{ end -}}
            for ten minutes without a hand-over
      - alert: RedisLockQueueGrows
        expr: >
          redis_script_values{key="redislock_longest_queue"} > 100
          and deriv(redis_script_values{key="redislock_longest_queue"}[10m]) > 0
          unless on (instance) redis_instance_info{role="slave"}
        for: 10m
        annotations:
          summary: "{{ $value }} clients of {{ $labels.instance }} wait for the same lock, and their number grows"
      - alert: RedisLockWaitsRefused
        expr: increase(redis_script_values{key="redislock_refused_waits"}[10m]) > 0
        annotations:
          summary: "Clients of {{ $labels.instance }} cannot wait for locks: they get QUEUEFULL"
      - alert: RedisLockLeasesExpire
        expr: increase(redis_script_values{key="redislock_expired_leases"}[15m]) > 0
        for: 30m
        annotations:
          summary: "Leases on {{ $labels.instance }} have been expiring for half an hour"
      - alert: RedisLockStaleGuards
        expr: increase(redis_script_values{key="redislock_stale_guards"}[10m]) > 0
        annotations:
          summary: "Clients of {{ $labels.instance }} tried to write after they had lost their locks"
      - alert: RedisLockForcedBreaks
        expr: increase(redis_script_values{key="redislock_forced_breaks"}[10m]) > 0
        annotations:
          summary: "Somebody deleted or overwrote held locks on {{ $labels.instance }}"
      - alert: RedisLockNoData
        expr: redis_up == 1 unless on (instance) redis_script_values{key="redislock_locks"}
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} does not report its locks: is the module loaded?"
