# This database and that of sqlite.yaml know nothing about replication. Each connects a command line client
# to the test, which sends the transactions and gets the acknowledgements.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999}
      terminationGracePeriodSeconds: 1
      containers:
      - name: postgres
        image: test/databases:1
        env: [{name: PGDATA, value: /data/pg}, {name: PGHOST, value: /tmp}]
        command:
        - sh
        - -ec
        - |
          [ -e /data/ready ] || { rm -rf $PGDATA; nc 10.99.0.1 9003 -e tar -C /data -x; test -e $PGDATA/PG_VERSION; sync; : >/data/ready; sync; }
          chmod 700 $PGDATA
          rm -f $PGDATA/postmaster.pid
          mkfifo /tmp/replies
          while sleep 0.5; do
            ! pg_isready -q || nc 10.99.0.1 9001 </tmp/replies | psql -qAt -v ON_ERROR_STOP=1 >/tmp/replies || true
          done &
          exec postgres -k /tmp -c listen_addresses= -c autovacuum=off -c shared_buffers=1MB -c max_wal_size=8MB -c min_wal_size=2MB -c recovery_init_sync_method=syncfs
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 96Mi}}}
---
# It begins as a local volume, and the test converts it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sqlite}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
