apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sqlite}
spec: {storageClassName: replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
