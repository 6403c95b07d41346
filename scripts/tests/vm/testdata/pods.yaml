apiVersion: v1
kind: Pod
metadata: {name: memory}
spec:
  restartPolicy: Never
  containers:
  - {name: a, image: "vm/guest:1", args: [oom], resources: {limits: {memory: 32Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: processes}
spec:
  restartPolicy: Never
  containers:
  - {name: a, image: "vm/guest:1", args: [forks]}
---
apiVersion: v1
kind: Pod
metadata: {name: cpu}
spec:
  containers:
  - {name: a, image: "vm/guest:1", args: [sleep], resources: {limits: {cpu: 100m}}}
---
apiVersion: v1
kind: Pod
metadata: {name: sized}
spec:
  restartPolicy: Never
  subdomain: all
  setHostnameAsFQDN: true
  resources: {limits: {cpu: "1", memory: 64Mi}}
  volumes: [{name: huge, emptyDir: {medium: HugePages}}]
  containers:
  - name: a
    image: "vm/guest:1"
    args: [ask, read /proc/sys/kernel/hostname, read /sys/fs/cgroup/memory.max, read /sys/fs/cgroup/cpu.max, allocate /huge/a 4, allocate /huge/b 2]
    resources: {requests: {memory: 16Mi}, limits: {hugepages-2Mi: 4Mi}}
    volumeMounts: [{name: huge, mountPath: /huge}]
