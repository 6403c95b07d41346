# A rewritten site, a second name for the protected application, and a CronJob.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: portal
  annotations: {nginx.ingress.kubernetes.io/rewrite-target: /$2}
spec:
  ingressClassName: shepherd
  rules:
  - host: portal.internal
    http:
      paths:
      - {path: /app(/|$)(.*), pathType: ImplementationSpecific, backend: {service: {name: portal, port: {number: 80}}}}
---
apiVersion: v1
kind: Secret
metadata: {name: staff}
stringData: {auth: "staff:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: vault.staff
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: staff
    nginx.ingress.kubernetes.io/rewrite-target: /
spec:
  ingressClassName: shepherd
  rules:
  - host: vault.staff.internal
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: vault, port: {number: 80}}}}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "* * * * *"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          containers: [{name: report, image: "test/databases:1", command: [sh, -c, "true"]}]
