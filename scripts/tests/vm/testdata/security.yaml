apiVersion: v1
kind: Pod
metadata:
  name: apparmor
  annotations: {container.apparmor.security.beta.kubernetes.io/annotated: localhost/own}
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 0, appArmorProfile: {type: Localhost, localhostProfile: other}}
  containers:
  - name: own
    image: vm/guest:1
    args: [sleep]
    securityContext:
      appArmorProfile: {type: Localhost, localhostProfile: own}
      seccompProfile: {type: Localhost, localhostProfile: all.json}
      allowPrivilegeEscalation: false
  - name: annotated
    image: vm/guest:1
    args: [ask, read /proc/self/attr/current, write /file]
  - name: default
    image: vm/guest:1
    args: [ask, read /proc/self/attr/current, write /file, mount /etc]
    securityContext: {appArmorProfile: {type: RuntimeDefault}, capabilities: {add: [SYS_ADMIN]}}
  - name: unconfined
    image: vm/guest:1
    args: [ask, read /proc/self/attr/current, write /file, mount /etc]
    securityContext: {appArmorProfile: {type: Unconfined}, capabilities: {add: [SYS_ADMIN]}}
---
apiVersion: v1
kind: Pod
metadata: {name: plain}
spec:
  restartPolicy: Never
  containers:
  - {name: unnamed, image: vm/guest:1, args: [ask, read /proc/self/attr/current]}
  - {name: privileged, image: vm/guest:1, args: [ask, read /proc/self/attr/current], securityContext: {privileged: true}}
