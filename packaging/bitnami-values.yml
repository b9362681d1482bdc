# Values for Bitnami's Redis chart at the git tag redis/23.1.1: three servers with Sentinel and confirmed grants.
# See docs/KUBERNETES.md.
#
# Set redislock.max-ttl-ms to your longest lease plus its cooldown. The servers refuse a longer lease.
# Keep that line: without it, two failures at once can stop all locks for 24 hours.
commonConfiguration: |-
  loadmodule /redis-lock/libredis_lock.so
  redislock.confirm-grants yes
  redislock.max-ttl-ms 600000
  repl-diskless-sync-delay 0
  appendonly yes
  save ""
  tcp-keepalive 10

# Bitnami has moved the chart's images to bitnamilegacy. If your release runs a newer Redis, keep your images.
image: {repository: bitnamilegacy/redis, tag: 8.2.1-debian-12-r0}

sentinel:
  enabled: true
  image: {repository: bitnamilegacy/redis-sentinel, tag: 8.2.1-debian-12-r0}
  downAfterMilliseconds: 3000
  failoverTimeout: 10000
  # The chart's own hook, and a pause. A master that stops holds back all writes until the sentinel in its pod names
  # the next master. If that sentinel has gone before the master asks, clients hang for 22 seconds.
  lifecycleHooks:
    preStop:
      exec:
        command: [/bin/bash, -c, /opt/bitnami/scripts/start-scripts/prestop-sentinel.sh; sleep 5]

replica:
  replicaCount: 3 # with Sentinel, this number includes the master
  pdb: {create: true, maxUnavailable: 1}
  podAntiAffinityPreset: soft
  initContainers:
    - name: redis-lock
      image: &image registry.example/redis-lock:0.10.0 # the Debian variant, in your registry
      command: [install, -m, "755", -t, /redis-lock]
      args:
        - /usr/local/lib/redis-lock/libredis_lock.so
        - /usr/local/bin/redis-lock
        - /usr/local/share/redis-lock/monitoring/redislock.lua
      securityContext: &restricted
        runAsUser: 1001
        runAsNonRoot: true
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
        seccompProfile: {type: RuntimeDefault}
      volumeMounts: [{name: redis-lock, mountPath: /redis-lock}]
    # A master with an empty volume would erase its replicas. This container fails until the sentinels have replaced it.
    - name: check-volume
      image: *image
      command: [bash, -c]
      args:
        - redis-lock-check-volume /data $HOSTNAME redis://${HOSTNAME%-*}-{0..2}.$(hostname -d)
      env:
        - name: REDISCLI_AUTH
          valueFrom:
            secretKeyRef:
              name: '{{ include "redis.secretName" . }}'
              key: '{{ include "redis.secretPasswordKey" . }}'
              optional: true
      securityContext: *restricted
      volumeMounts: [{name: redis-data, mountPath: /data, readOnly: true}]
  extraVolumes: [{name: redis-lock, emptyDir: {}}]
  extraVolumeMounts: [{name: redis-lock, mountPath: /redis-lock, readOnly: true}]

# The exporter runs only with `enabled: true`.
metrics:
  image: {repository: bitnamilegacy/redis-exporter, tag: 1.76.0-debian-12-r0}
  extraArgs: {script: /redis-lock/redislock.lua}
  extraVolumeMounts: [{name: redis-lock, mountPath: /redis-lock, readOnly: true}]
