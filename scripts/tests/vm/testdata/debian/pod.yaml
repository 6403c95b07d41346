---
apiVersion: v1
kind: Pod
metadata: {name: NAME, labels: {app: NAME}}
spec:
  nodeName: NODE
  hostname: pod # so that the name of its Service is not in /etc/hosts
  terminationGracePeriodSeconds: 120
  securityContext: {runAsUser: 1000, runAsGroup: 1000}
  #SPEC
  volumes: [{name: notes, hostPath: {path: /notes}}]
  containers:
  - name: web
    image: vm/busybox:1
    resources: {limits: {memory: 64Mi}}
    volumeMounts: [{name: notes, mountPath: /notes}]
    command:
    - /busybox
    - sh
    - -c
    - |
      trap 'trap "" TERM; echo term $(wget -qO- http://10.0.0.1:8000) >>/notes/NAME; echo NAME >>/notes/order; exit 0' TERM
      echo start >>/notes/NAME
      echo NAME >/tmp/index.html
      /busybox httpd -f -p 8080 -h /tmp -r NAME &
      while :; do sleep 1000 & wait; done
    lifecycle:
      preStop:
        exec:
          command:
          - /busybox
          - sh
          - -c
          - |
            while wget -qO- http://NAME; do sleep 1; done
            sleep SECONDS
            echo left-service $(wget -qO- http://outside.example.:8000) >>/notes/NAME
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {type: NodePort, selector: {app: NAME}, ports: [{port: 80, targetPort: 8080}]}
