# A Git repository, and a pod that logs in to Vault.
apiVersion: v1
kind: Pod
metadata: {name: git, labels: {app: git}}
spec:
  containers:
  - name: git
    image: git
    args: [sh, -ec, "git init -q -b main /tmp/shop; exec git daemon --export-all --base-path=/tmp"]
    readinessProbe: {tcpSocket: {port: 9418}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: git}
spec: {selector: {app: git}, ports: [{port: 9418}]}
---
apiVersion: v1
kind: Pod
metadata: {name: app}
spec:
  containers:
  - name: app
    image: vault
    args: [sleep, "3600"]
    env: [{name: VAULT_ADDR, value: "http://vault.vault.svc:8200"}]
