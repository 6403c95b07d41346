# The node plugin for the nodes of one rack, which it reports as their zone.
# The tests fill in the values in braces.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: "${NAME}.csi.test"}
spec: {podInfoOnMount: true, volumeLifecycleModes: [Persistent, Ephemeral]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: "${NAME}-${ZONE}"}
spec:
  selector: {matchLabels: {app: "${NAME}-${ZONE}"}}
  template:
    metadata: {labels: {app: "${NAME}-${ZONE}"}}
    spec:
      nodeSelector: {rack: "${ZONE}"}
      tolerations: [{operator: Exists}]
      containers:
      - name: driver
        image: e2e/loopcsi:1
        args: ["-name=${NAME}.csi.test", "-node=$(NODE)", "-zone=${ZONE}", -attach-limit=3, -password=sesame]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        securityContext: {privileged: true, runAsUser: 0}
        volumeMounts:
        - {name: socket, mountPath: /csi}
        - {name: registration, mountPath: /registration}
        - {name: pods, mountPath: /var/lib/kubelet/pods, mountPropagation: Bidirectional}
        - {name: plugins, mountPath: /var/lib/kubelet/plugins, mountPropagation: Bidirectional}
        - {name: dev, mountPath: /host/dev}
        - {name: cloud, mountPath: /cloud}
      volumes:
      - {name: registration, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
      - {name: pods, hostPath: {path: /var/lib/kubelet/pods, type: Directory}}
      - {name: plugins, hostPath: {path: /var/lib/kubelet/plugins, type: Directory}}
      - {name: socket, hostPath: {path: "/var/lib/kubelet/plugins/${NAME}.csi.test", type: DirectoryOrCreate}}
      - {name: dev, hostPath: {path: /dev, type: Directory}}
      - {name: cloud, hostPath: {path: "${CLOUD}", type: Directory}}
