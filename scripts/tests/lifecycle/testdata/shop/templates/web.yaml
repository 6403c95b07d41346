# A web pod is ready only while it finds PostgreSQL by name, and the password of the Secret is accepted.
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data:
  orders: |
    #!/bin/sh
    if rows=$(psql -h postgres -U postgres -At -c "select string_agg(id, ',' order by id) from orders" 2>&1); then
      printf 'Content-Type: text/plain\r\n\r\norders: %s\n' "$rows"
    else
      printf 'Status: 500\r\n\r\n%s\n' "$rows"
    fi
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {password: {{ .Values.password | sha256sum }}}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 999, runAsGroup: 999}
      containers:
      - name: web
        image: {{ .Values.image }}
        command: [httpd, -f, -p, "8080", -h, /www]
        env: [{name: PGPASSWORD, valueFrom: {secretKeyRef: {name: postgres, key: password}}}]
        readinessProbe: {exec: {command: [psql, -h, postgres, -U, postgres, -c, select 1]}, periodSeconds: 3, timeoutSeconds: 10}
        volumeMounts: [{name: scripts, mountPath: /www/cgi-bin}]
      volumes: [{name: scripts, configMap: {name: web, defaultMode: 0755}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: billing}
spec:
  schedule: 0 0 1 1 *
  suspend: {{ .Values.suspend | default false }}
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: billing, image: {{ .Values.image }}, command: [sh, -c, exit]}]
