apiVersion: v1
kind: Secret
metadata: {name: app, namespace: NAMESPACE}
stringData: {user: app, dropped: later}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: NAMESPACE}
spec: {storageClassName: NAMESPACE, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, csi: {driver: disk.example.com, volumeHandle: NAMESPACE}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: bound, namespace: NAMESPACE}
spec: {storageClassName: NAMESPACE, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: default-class, namespace: NAMESPACE}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: app, namespace: NAMESPACE}
spec: {type: NodePort, selector: {app: app}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: NAMESPACE}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec: {containers: [{name: app, image: "app:1"}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: app, namespace: NAMESPACE}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: "app:1"}]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: app, namespace: NAMESPACE}
spec: {containers: [{name: app, image: "app:1"}]}
---
apiVersion: example.com/v1
kind: Gadget
metadata: {name: app, namespace: NAMESPACE}
spec: {size: 1}
