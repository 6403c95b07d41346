# NATS JetStream with three members, for tests: it has no TLS and no authentication.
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
  ports: [{port: 4222}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: db}}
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
      terminationGracePeriodSeconds: 10
      containers:
      - name: nats
        image: test/nats:1
        resources: {requests: {cpu: 100m}}
        command:
        - sh
        - -ec
        - |
          exec nats-server --name $HOSTNAME --jetstream --store_dir /data --http_port 8222 \
            --cluster_name db --cluster nats://0.0.0.0:6222 --cluster_advertise $HOSTNAME.db:6222 \
            --routes nats://db-0.db:6222,nats://db-1.db:6222,nats://db-2.db:6222
        readinessProbe: {httpGet: {path: /healthz, port: 8222}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 10}
        volumeMounts: [{name: data, mountPath: /data}]
