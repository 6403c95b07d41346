# Two databases under constant writes. Like the usual images, each starts anew on an empty volume.
# A transaction adds one row to orders, and counts it in total.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      nodeSelector: {disk: ssd}
      tolerations: [{key: databases, operator: Exists}]
      securityContext: {runAsUser: 999, runAsGroup: 999}
      terminationGracePeriodSeconds: 1
      containers:
      - name: postgres
        image: test/databases:1
        env: [{name: PGDATA, value: /data/pg}, {name: PGHOST, value: /tmp}]
        command:
        - sh
        - -ec
        - |
          [ -e $PGDATA/PG_VERSION ] || initdb --data-checksums --no-locale --wal-segsize=1 --no-sync
          write() {
            until psql -qc 'create table if not exists orders (id int primary key, note text); create table if not exists total as select 0 n'; do sleep 1; done
            while sleep 0.05; do
              echo "with t as (update total set n = n + 1 returning n) insert into orders select n, repeat(md5(n::text), 50) from t;"
            done | psql -q -v ON_ERROR_STOP=1
          }
          write &
          exec postgres -k /tmp -c listen_addresses= -c shared_buffers=1MB -c max_wal_size=8MB -c min_wal_size=2MB
        readinessProbe: {exec: {command: [psql, -c, select from total]}, periodSeconds: 10, timeoutSeconds: 10}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sqlite}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sqlite}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: sqlite}}
  template:
    metadata: {labels: {app: sqlite}}
    spec:
      nodeSelector: {kubernetes.io/hostname: c}
      terminationGracePeriodSeconds: 1
      containers:
      - name: sqlite
        image: test/databases:1
        command:
        - sh
        - -ec
        - |
          sqlite3 /data/app.db 'pragma journal_mode=wal; create table if not exists orders (id integer primary key, note); create table if not exists total as select 0 n'
          while sleep 0.05; do
            echo "begin; update total set n = n + 1; insert into orders select n, randomblob(2000) from total; commit;"
          done | sqlite3 -bail -cmd '.timeout 60000' -cmd 'pragma wal_autocheckpoint=10' /data/app.db
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: sqlite}}]
