# An open route beside the protected path of others.yaml.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: vault.open
  annotations: {nginx.ingress.kubernetes.io/use-regex: "true", nginx.ingress.kubernetes.io/limit-rps: "100"}
spec:
  ingressClassName: shepherd
  rules:
  - host: vault.staff.internal
    http:
      paths: [{path: /(.*), pathType: ImplementationSpecific, backend: {service: {name: vault, port: {number: 80}}}}]
