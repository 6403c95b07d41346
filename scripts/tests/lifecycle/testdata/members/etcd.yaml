# etcd with three members, for tests: it has no TLS and no authentication.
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
  type: NodePort # for the drill's probe
  selector: {app: db}
  ports: [{port: 2379}]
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
      terminationGracePeriodSeconds: 5
      containers:
      - name: etcd
        image: test/etcd:1
        command:
        - sh
        - -ec
        - |
          # The state matters only on an empty volume. db-client accepts connections while a member is Ready.
          state=new
          if [ ! -e /data/etcd/member ] && nc -w 10 db-client 2379 -e true; then state=existing; fi
          exec etcd --name $HOSTNAME --data-dir /data/etcd --pre-vote --logger zap \
            --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$HOSTNAME.db:2379 \
            --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://$HOSTNAME.db:2380 \
            --initial-cluster db-0=http://db-0.db:2380,db-1=http://db-1.db:2380,db-2=http://db-2.db:2380 \
            --initial-cluster-state $state
        readinessProbe: {httpGet: {path: /health, port: 2379}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 10}
        volumeMounts: [{name: data, mountPath: /data}]
