# SQLite on the claim of databases.yaml or replicated-claim.yaml.
apiVersion: apps/v1
kind: Deployment
metadata: {name: sqlite}
spec:
  selector: {matchLabels: {app: sqlite}}
  template:
    metadata: {labels: {app: sqlite}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: sqlite
        image: test/databases:1
        command:
        - sh
        - -ec
        - |
          mkfifo /tmp/replies
          while :; do
            nc 10.99.0.1 9002 </tmp/replies | sqlite3 -bail -cmd '.timeout 600000' /data/app.db >/tmp/replies || sleep 0.5
          done
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: sqlite}}]
