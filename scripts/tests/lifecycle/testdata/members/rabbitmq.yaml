# RabbitMQ with three members, for tests: it has no TLS, a known cookie and the user guest.
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members must find each other before they are Ready
  selector: {app: db}
---
apiVersion: v1
kind: Service
metadata: {name: db-client}
spec:
  selector: {app: db}
  ports: [{port: 5672}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: db}}
---
apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {cookie: only-for-tests}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: db}
data:
  enabled_plugins: "[rabbitmq_prometheus]." # the writer reads each member's Raft index there
  rabbitmq.conf: |
    loopback_users = none
    cluster_formation.peer_discovery_backend = classic_config
    cluster_formation.classic_config.nodes.0 = rabbit@db-0.db
    cluster_formation.classic_config.nodes.1 = rabbit@db-1.db
    cluster_formation.classic_config.nodes.2 = rabbit@db-2.db
    cluster_partition_handling = pause_minority
    raft.wal_max_size_bytes = 4000000
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  serviceName: db
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
      securityContext: {runAsUser: 999, runAsGroup: 999}
      terminationGracePeriodSeconds: 30
      volumes: [{name: config, configMap: {name: db}}]
      containers:
      - name: rabbitmq
        image: test/rabbitmq:1
        resources: {requests: {cpu: 300m}}
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: COOKIE, valueFrom: {secretKeyRef: {name: db, key: cookie}}}
        - {name: HOME, value: /tmp}
        - {name: RABBITMQ_NODENAME, value: rabbit@$(POD).db}
        - {name: RABBITMQ_USE_LONGNAME, value: "true"}
        - {name: RABBITMQ_MNESIA_BASE, value: /data}
        - {name: RABBITMQ_LOG_BASE, value: /tmp}
        - {name: RABBITMQ_LOGS, value: "-"}
        # Members give up a silent peer after 15 s instead of 60. The test's machines share their cores,
        # so each member has one scheduler, which is not bound to a core.
        # Without retries, a member hangs at its start if a peer is still connecting to the member's previous IP.
        - {name: ERL_FLAGS, value: -kernel net_ticktime 15 -kernel global_connect_retries 5 +S 1:1 +SDcpu 1:1 +fnu}
        - {name: RABBITMQ_SCHEDULER_BIND_TYPE, value: u}
        command:
        - sh
        - -ec
        - |
          (umask 077; echo $COOKIE >$HOME/.erlang.cookie)
          exec rabbitmq-server
        readinessProbe: {tcpSocket: {port: 5672}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /data}, {name: config, mountPath: /etc/rabbitmq}]
