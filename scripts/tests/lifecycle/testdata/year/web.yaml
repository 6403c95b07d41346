# A web application. The test replaces APP, and adds a copy for the application shop to the chart.
apiVersion: apps/v1
kind: Deployment
metadata: {name: APP}
spec:
  replicas: 1
  selector: {matchLabels: {app: APP}}
  template:
    metadata: {labels: {app: APP}}
    spec:
      containers:
      - name: web
        image: test/web:1
        env: [{name: RELEASE, value: "{{ .Release.Revision }}"}]
        resources: {requests: {cpu: 100m}}
        readinessProbe: {httpGet: {path: /healthz, port: 8080}}
        lifecycle: {preStop: {sleep: {seconds: 2}}}
---
apiVersion: v1
kind: Service
metadata: {name: APP}
spec: {selector: {app: APP}, ports: [{port: 80, targetPort: 8080}]}
---
