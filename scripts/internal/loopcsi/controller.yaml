# The controller and its StorageClass, for the namespace kube-system.
# The tests fill in the values in braces.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: "${NAME}"}
provisioner: ${NAME}.csi.test
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
mountOptions: [commit=77]
parameters:
  csi.storage.k8s.io/node-stage-secret-name: stage
  csi.storage.k8s.io/node-stage-secret-namespace: kube-system
  csi.storage.k8s.io/node-publish-secret-name: publish
  csi.storage.k8s.io/node-publish-secret-namespace: kube-system
  csi.storage.k8s.io/node-expand-secret-name: expand
  csi.storage.k8s.io/node-expand-secret-namespace: kube-system
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: loopcsi}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: loopcsi}
rules:
- {apiGroups: [""], resources: [nodes], verbs: [get]}
- {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, update, delete]}
- {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [update]}
- {apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes], verbs: [get]}
- {apiGroups: [storage.k8s.io], resources: [volumeattachments], verbs: [list, watch, update]}
- {apiGroups: [storage.k8s.io], resources: [volumeattachments/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: loopcsi}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: loopcsi}
subjects: [{kind: ServiceAccount, name: loopcsi, namespace: kube-system}]
---
# A StatefulSet, because there is no leader election.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: controller}
spec:
  serviceName: controller
  selector: {matchLabels: {app: controller}}
  template:
    metadata: {labels: {app: controller}}
    spec:
      serviceAccountName: loopcsi
      nodeSelector: {rack: "${ZONE}"}
      containers:
      - name: driver
        image: e2e/loopcsi:1
        args: ["-name=${NAME}.csi.test"]
        securityContext: {runAsUser: 0}
        volumeMounts: [{name: cloud, mountPath: /cloud}]
      volumes: [{name: cloud, hostPath: {path: "${CLOUD}", type: Directory}}]
