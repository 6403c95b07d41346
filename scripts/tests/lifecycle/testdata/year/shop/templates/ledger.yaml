# Like the usual images, the database starts anew on an empty volume.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ledger}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      nodeSelector: {disk: ssd}
      securityContext: {runAsUser: 999, runAsGroup: 999}
      containers:
      - name: postgres
        image: test/databases:1
        env: [{name: PGDATA, value: /data/pg}]
        command:
        - sh
        - -ec
        - |
          if [ ! -e $PGDATA/PG_VERSION ]; then
            initdb --data-checksums --no-locale --wal-segsize=1 --no-sync
            echo 'host all all all trust' >$PGDATA/pg_hba.conf
          fi
          exec postgres -k /tmp -c 'listen_addresses=*' -c shared_buffers=1MB -c max_wal_size=8MB -c min_wal_size=2MB
        resources: {requests: {cpu: 100m}}
        readinessProbe: {exec: {command: [pg_isready, -h, 127.0.0.1]}, timeoutSeconds: 5}
        lifecycle: {preStop: {exec: {command: [sh, -c, kill -INT 1]}}} # after SIGTERM it would wait for its clients
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: ledger}}]
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec: {type: LoadBalancer, selector: {app: ledger}, ports: [{port: 5432}]}
