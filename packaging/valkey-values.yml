# Values for Valkey's chart, version 0.11: a fixed master and two replicas with confirmed grants. See docs/KUBERNETES.md.
#
# Set redislock.max-ttl-ms to your longest lease plus its cooldown. The servers refuse a longer lease.
# Keep that line: without it, two failures at once can stop all locks for 24 hours.
valkeyConfig: |-
  loadmodule /redis-lock/libredis_lock.so
  redislock.confirm-grants yes
  redislock.max-ttl-ms 600000
  repl-diskless-sync-delay 0
  appendonly yes
  save ""
  tcp-keepalive 10

# With replicas, the chart makes a StatefulSet, which stops the master before it starts the next one.
replica:
  enabled: true
  replicas: 2 # this number does not include the master
  persistence: {size: 8Gi}

podDisruptionBudget: {enabled: true, maxUnavailable: 1}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {app.kubernetes.io/name: valkey}}

auth:
  enabled: true
  usersExistingSecret: valkey-users
  aclUsers:
    # Do not limit this user. Valkey before 9.1.2 loads the AOF with its rights, so the module would refuse commits.
    default: {permissions: "~* &* +@all"}

# Clients reach a restarted master only after both probes have passed. The chart's own period is ten seconds.
startupProbe: {periodSeconds: 1, failureThreshold: 300}
# An update must not stop the next pod before a replica has connected, and the group has had a moment to settle.
# A new password in the secret reaches all pods at once, but not their servers. So a refused password counts as ready.
readinessProbe:
  enabled: true
  customProbe:
    periodSeconds: 1
    timeoutSeconds: 10
    exec:
      command:
        - sh
        - -c
        - |
          password=$(cat /valkey-users/default) || exit 1
          case "$(REDISCLI_AUTH="$password" valkey-cli ROLE 2>&1)" in
            master* | *WRONGPASS*) ;;
            *connected*) sleep 3 ;;
            *) exit 1 ;;
          esac

extraInitContainers:
  - name: redis-lock
    image: &image registry.example/redis-lock:0.10.0 # the Debian variant, in your registry
    command: [install, -m, "755", -t, /redis-lock]
    args:
      - /usr/local/lib/redis-lock/libredis_lock.so
      - /usr/local/bin/redis-lock
      - /usr/local/share/redis-lock/monitoring/redislock.lua
    securityContext: &restricted
      runAsUser: 1000
      runAsNonRoot: true
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
      seccompProfile: {type: RuntimeDefault}
    volumeMounts: [{name: redis-lock, mountPath: /redis-lock}]
  # With an empty volume, pod 0 would erase its replicas. This container fails until the volume has a copy of their data.
  - name: check-volume
    image: *image
    command: [bash, -c]
    args:
      - redis-lock-check-volume /data $HOSTNAME redis://${HOSTNAME%-*}-{0..2}.$(hostname -d)
    env:
      - {name: REDISCLI_AUTH, valueFrom: {secretKeyRef: {name: valkey-users, key: default}}}
    securityContext: *restricted
    volumeMounts: [{name: valkey-data, mountPath: /data, readOnly: true}]
extraVolumes:
  - {name: redis-lock, emptyDir: {}}
  - {name: valkey-users, secret: {secretName: valkey-users}}
extraVolumeMounts:
  - {name: redis-lock, mountPath: /redis-lock, readOnly: true}
  - {name: valkey-users, mountPath: /valkey-users, readOnly: true}

# The exporter runs only with `enabled: true`.
metrics:
  exporter:
    args: [--script=/redis-lock/redislock.lua]
    extraVolumeMounts: [{name: redis-lock, mountPath: /redis-lock, readOnly: true}]
    securityContext:
      runAsNonRoot: true
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
