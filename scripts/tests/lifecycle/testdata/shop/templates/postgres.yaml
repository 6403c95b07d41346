apiVersion: v1
kind: Secret
metadata: {name: postgres}
stringData: {password: {{ .Values.password | quote }}}
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec: {selector: {app: postgres}, ports: [{port: 5432}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  serviceName: postgres
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      securityContext: {runAsUser: 999, runAsGroup: 999}
      containers:
      - name: postgres
        image: {{ .Values.image }}
        # As with the official image, the password counts only for an empty volume.
        command:
        - sh
        - -ec
        - |
          if [ ! -e $PGDATA/PG_VERSION ]; then
            echo "$POSTGRES_PASSWORD" >/tmp/password
            initdb --no-locale --wal-segsize=1 --pwfile=/tmp/password
            echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
          fi
          exec postgres -k /tmp -c 'listen_addresses=*'
        env:
        - {name: PGDATA, value: /data/pg}
        - {name: POSTGRES_PASSWORD, valueFrom: {secretKeyRef: {name: postgres, key: password}}}
        readinessProbe: {exec: {command: [pg_isready, -h, 127.0.0.1]}, periodSeconds: 2, timeoutSeconds: 10}
        lifecycle: {preStop: {exec: {command: [sh, -c, kill -INT 1]}}}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
