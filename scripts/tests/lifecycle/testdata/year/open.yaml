# An open route below the protected site of others.yaml.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: vault.open
  annotations: {nginx.ingress.kubernetes.io/limit-rps: "100"}
spec:
  ingressClassName: shepherd
  rules:
  - host: vault.staff.internal
    http: {paths: [{path: /api, pathType: Prefix, backend: {service: {name: vault, port: {number: 80}}}}]}
