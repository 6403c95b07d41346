# Redis with three members and their Sentinels, for tests: it has no TLS and no authentication.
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
  ports: [{port: 26379}]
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
      - name: redis
        image: test/redis:1
        resources: {requests: {cpu: 100m}}
        env: [{name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}]
        command:
        - sh
        - -ec
        - |
          cd /data
          domain=db.$NAMESPACE.svc.cluster.local
          self=$HOSTNAME.$domain
          ask_sentinels() {
            for peer in db-0 db-1 db-2; do
              timeout 5 redis-cli -h $peer.db -p 26379 sentinel get-master-addr-by-name db | grep -F $domain && break
            done
          }
          # A primary that returns during a failover takes writes that are then lost, and an empty one erases
          # its replicas. So it waits for its successor. db-client accepts connections while a member is Ready.
          while primary=$(ask_sentinels) && [ $primary = $self ]; do
            [ ! -e sentinel.conf ] || nc -w 10 db-client 26379 -e true || break
            sleep 1
          done

          # Redis and Sentinel record each failover in their files, so only an empty volume gets new ones.
          if [ ! -e sentinel.conf ]; then
            primary=${primary:-db-0.$domain}
            cat >redis.conf <<END
          protected-mode no
          appendonly yes
          appendfsync always
          repl-diskless-sync-delay 0
          replica-announce-ip $self
          END
            # With a fixed ID, the other Sentinels do not count a lost one beside its successor.
            cat >sentinel.new <<END
          sentinel myid $(echo $self | sha1sum | cut -c-40)
          sentinel resolve-hostnames yes
          sentinel announce-hostnames yes
          sentinel announce-ip $self
          sentinel monitor db $primary 6379 2
          sentinel down-after-milliseconds db 5000
          sentinel failover-timeout db 5000
          END
          fi
          if [ "$primary" ] && [ $primary != $self ]; then
            sed -i -e '/^replicaof /d' -e "1i replicaof $primary 6379" redis.conf
          fi
          [ -e sentinel.conf ] || mv sentinel.new sentinel.conf
          exec redis-server /data/redis.conf
        readinessProbe: # a replica that has its primary's data, or a primary that has a replica
          exec: {command: [sh, -c, 'redis-cli info replication | grep -qE "master_link_status:up|state=online"']}
          periodSeconds: 2
          timeoutSeconds: 5
          failureThreshold: 10
        volumeMounts: [{name: data, mountPath: /data}]
      - name: sentinel
        image: test/redis:1
        resources: {requests: {cpu: 100m}}
        command:
        - sh
        - -ec
        - |
          # After a restore or a power cut, only the primary has all writes. No failover may come before its start.
          until redis-cli info replication | grep -qE 'master_link_status:up|state=online'; do sleep 1; done
          exec redis-sentinel /data/sentinel.conf
        readinessProbe: {tcpSocket: {port: 26379}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /data}]
