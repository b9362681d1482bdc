# Alerts for Prometheus. docs/MONITORING.md explains how to respond to each alert.
groups:
  - name: redislock
    rules:
      - alert: RedisLockStopped
        expr: redis_script_values{key="redislock_stopped"} == 1
        annotations:
          summary: "{{ $labels.instance }} grants no locks after an internal error"
      # redislock.lua lists the numbers of the causes. Those that this rule leaves out have their own alerts.
      - alert: RedisLockQuarantine
        expr: >
          redis_script_values{key="redislock_quarantine_left_ms"} > 0
          unless ignoring (key) redis_script_values{key="redislock_quarantine_cause"} == 2
          unless ignoring (key) redis_script_values{key="redislock_quarantine_cause"} >= 7 <= 9
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has granted no locks for five minutes: see redislock_quarantine_cause and redislock_doubt_reason in INFO"
      # The usual pause after a failover ends within 39 seconds, and needs nobody.
      - alert: RedisLockLongPause
        expr: >
          redis_script_values{key="redislock_quarantine_left_ms"} / 1000 > 0
          and ignoring (key) redis_script_values{key="redislock_quarantine_cause"} == 2
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} grants no locks for another {{ $value | humanizeDuration }}, because it may lack leases of its old master"
          description: If the old master is down, and no client holds a lock, run CONFIG SET redislock.allow-second-holder yes, and then no.
      # A master also has this cause for some seconds after a start or a stall.
      - alert: RedisLockNoWitnesses
        expr: redis_script_values{key="redislock_quarantine_cause"} == 8
        for: 30s
        annotations:
          summary: "{{ $labels.instance }} grants and extends no locks, because it may have been replaced"
          description: >-
            The stop lasts until it hears from all its replicas or most sentinels, or in a cluster from most masters.
            If no other server is the master or can become it, run CONFIG SET redislock.allow-second-holder yes, and then no.
      - alert: RedisLockOldMaster
        expr: redis_script_values{key="redislock_quarantine_cause"} == 9
        for: 30s
        annotations:
          summary: "{{ $labels.instance }} grants no locks, because it had left its old master, which may still grant them"
          description: >-
            The stop lasts until the old master follows this server, and for up to 30 seconds more.
            If the old master is down for good, and no client holds a lock, run CONFIG SET redislock.allow-second-holder yes, and then no.
      # A master drops a late replica within seconds, unless its witnesses are missing too.
      - alert: RedisLockLateReplica
        expr: >
          redis_script_values{key="redislock_late_replicas"} > 0
          unless ignoring (key) redis_script_values{key="redislock_quarantine_cause"} == 8
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} refuses commits, guarded writes and long leases, because a replica is late"
          description: >-
            The stop lasts until the replica catches up, or the witnesses vouch for this master.
            If no other server is the master or can become it, run CONFIG SET redislock.allow-second-holder yes, and then no.
      - alert: RedisLockUnnamedSentinels
        expr: >
          redis_script_values{key="redislock_watched_by"} == 3
          unless on (instance) redis_instance_info{role="slave"}
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} cannot tell its sentinels from other clients, so it stops whenever a replica is missing"
          description: Do not rename CLIENT or CLUSTER, and give the sentinels' user +client|setname.
      # For some seconds after a failover, the old master can still have a replica.
      - alert: RedisLockMisconfigured
        expr: redis_script_values{key="redislock_one_holder"} == 3
        for: 30s
        annotations:
          summary: "{{ $labels.instance }} neither grants nor confirms locks, because a setting does not fit confirmed grants"
          description: The stop lasts until you mend what redislock_one_holder in INFO names. redis-lock doctor prints the command.
      # The cause 7 is `crash`. This wait usually lasts half a minute, so the alert has no delay.
      - alert: RedisLockCrashWait
        expr: >
          redis_script_values{key="redislock_quarantine_left_ms"} / 1000 > 0
          and ignoring (key) redis_script_values{key="redislock_quarantine_cause"} == 7
        annotations:
          summary: "{{ $labels.instance }} grants no locks for {{ $value | humanizeDuration }}, because a machine has crashed, or a lease file was damaged"
          description: If no client holds a lock, run CONFIG SET redislock.allow-second-holder yes, and then no.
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
          summary: "Confirmed grants on {{ $labels.instance }} do not have two working replicas: see redislock_one_holder in INFO"
      - alert: RedisLockUnconfirmed
        expr: increase(redis_script_values{key="redislock_unconfirmed_replies"}[10m]) > 0
        for: 10m
        annotations:
          summary: "No replica of {{ $labels.instance }} confirms locks in time"
      # The first part finds a family in which nothing moves. The second part finds one lock that has not changed hands for ten
      # minutes, although its holder may extend the lease. It bridges gaps between waiters that time out, and leaves out leaders,
      # whose standbys wait for ever: give yours a pattern, and add it to `family!~`. The third part watches each server that
      # exports no families. All count the waiters with BLOCK and with QUEUE. A replica can have queues, but counts no
      # grants or extensions.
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
