# One Vault server with its data in a claim. TestPrograms sets the image.
apiVersion: v1
kind: ServiceAccount
metadata: {name: vault}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: vault}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:auth-delegator"}
subjects: [{kind: ServiceAccount, name: vault, namespace: vault}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: vault}
data:
  server.json: '{"listener": {"tcp": {"address": ":8200", "tls_disable": true}}, "storage": {"file": {"path": "/data"}}, "disable_mlock": true}'
---
apiVersion: v1
kind: Service
metadata: {name: vault}
spec: {selector: {app: vault}, ports: [{port: 8200}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: vault}
spec:
  selector: {matchLabels: {app: vault}}
  template:
    metadata: {labels: {app: vault}}
    spec:
      serviceAccountName: vault
      securityContext: {fsGroup: 1000}
      volumes: [{name: config, configMap: {name: vault}}]
      containers:
      - name: vault
        image: vault
        args: [vault, server, -config=/config/server.json]
        env: [{name: VAULT_ADDR, value: "http://127.0.0.1:8200"}]
        volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
        readinessProbe: {httpGet: {path: /v1/sys/health, port: 8200}, periodSeconds: 2}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
