# Fixed cases; see testCase in case_test.go. A container without an image has plain:1.
- name: nested-mounts
  objects:
  - {kind: ConfigMap, metadata: {name: nested}, data: {key: old, removed: old}}
  - {kind: Secret, metadata: {name: nested}, stringData: {key: old}}
  updates:
  - {kind: ConfigMap, metadata: {name: nested}, data: {key: new, added: new}}
  - {kind: Secret, metadata: {name: nested}, stringData: {key: new}}
  updated: [/etc/app/..TIME/key, /etc/app/inner/..TIME/key]
  pod:
    spec:
      volumes: [{name: outer, configMap: {name: nested}}, {name: inner, secret: {secretName: nested}}]
      containers:
      - name: web
        volumeMounts:
        - {name: inner, mountPath: /etc/app/inner}
        - {name: outer, mountPath: /etc/app}
        - {name: outer, mountPath: /etc/pinned, subPath: key}
- name: file-in-config
  pod:
    spec:
      volumes: [{name: outer, configMap: {name: config}}, {name: inner, secret: {secretName: secret}}]
      containers:
      - {name: web, volumeMounts: [{name: outer, mountPath: /etc/app}, {name: inner, mountPath: /etc/app/password, subPath: password}]}
- name: missing-subpath
  pod:
    spec:
      volumes: [{name: scratch, emptyDir: {}}, {name: optional, secret: {secretName: missing, optional: true}}]
      containers:
      - name: web
        volumeMounts:
        - {name: scratch, mountPath: /data, subPath: a/b, readOnly: true}
        - {name: optional, mountPath: /etc/tls, subPath: tls.crt}
        - {name: optional, mountPath: /etc/all}
- name: subpath-of-the-root
  pod:
    spec:
      volumes: [{name: scratch, emptyDir: {}}]
      containers: [{name: web, env: [{name: DIR, value: .}], volumeMounts: [{name: scratch, mountPath: /data, subPathExpr: $(DIR)}]}]
- name: probe-variables
  exec: true
  pod:
    spec:
      containers:
      - name: web
        tty: true
        args: ["$(open $$ $(DB"]
        env: [{name: DB, value: shop}, {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
        readinessProbe: {exec: {command: [/inspector, "@readiness", $(DB), $(NAME), $$]}, periodSeconds: 2, timeoutSeconds: 120}
        lifecycle: {postStart: {exec: {command: [/inspector, "@postStart", $(DB)]}}}
- name: fsgroup-after-root # the second run finds the files that root has added in the first
  twice: true
  plans: {root: {writes: [/data]}}
  pod:
    spec:
      securityContext: {fsGroup: 2000}
      volumes: [{name: data, persistentVolumeClaim: {claimName: fsgroup-after-root}}]
      initContainers: [{name: root, volumeMounts: [{name: data, mountPath: /data}]}]
      containers: [{name: web, securityContext: {runAsUser: 1000}, volumeMounts: [{name: data, mountPath: /data}]}]
- name: fsgroup-of-objects
  pod:
    spec:
      securityContext: {fsGroup: 2000, runAsUser: 1000}
      volumes:
      - {name: config, configMap: {name: config}}
      - {name: secret, secret: {secretName: secret, defaultMode: 0400}}
      - {name: memory, emptyDir: {medium: Memory}}
      - {name: meta, downwardAPI: {items: [{path: annotations, fieldRef: {fieldPath: metadata.annotations}}]}}
      containers:
      - name: web
        volumeMounts:
        - {name: config, mountPath: /config}
        - {name: secret, mountPath: /secret}
        - {name: memory, mountPath: /memory}
        - {name: meta, mountPath: /meta}
- name: dns # the node's resolv.conf has "search lab.test ."
  plans:
    web:
      queries:
      - host db
      - host www
      - host a.peers
      - host kubernetes.default
      - A db.parity.svc.cluster.local.
      - A DB.Parity.svc.cluster.local.
      - AAAA db.parity.svc.cluster.local.
      - MX db.parity.svc.cluster.local.
      - SRV db.parity.svc.cluster.local.
      - SRV _sql-port._tcp.db.parity.svc.cluster.local.
      - SRV _stats._tcp.db.parity.svc.cluster.local.
      - PTR 1.1.96.10.in-addr.arpa.
      - A peers.parity.svc.cluster.local.
      - A a.peers.parity.svc.cluster.local.
      - A c.peers.parity.svc.cluster.local.
      - A 192-0-2-22.peers.parity.svc.cluster.local.
      - SRV _gossip._tcp.peers.parity.svc.cluster.local.
      - PTR 21.2.0.192.in-addr.arpa.
      - PTR 22.2.0.192.in-addr.arpa.
      - A empty.parity.svc.cluster.local.
      - A outside.parity.svc.cluster.local.
      - CNAME outside.parity.svc.cluster.local.
      - A 192-0-2-1.parity.pod.cluster.local.
      - A missing.parity.svc.cluster.local.
      - A parity.svc.cluster.local.
      - A svc.cluster.local.
      - SOA cluster.local.
      - TXT dns-version.cluster.local.
      - A www.lab.test.
      - AAAA www.lab.test.
      - A slow.lab.test.
      - A missing.lab.test.
  pod: {spec: {containers: [{name: web}]}}
- name: dns-behind-a-cluster-ip
  plans:
    web:
      queries:
      - host db-0.db
      - host 192-0-2-32.db
      - A db-0.db.parity.svc.cluster.local.
      - AAAA db-0.db.parity.svc.cluster.local.
      - A db-2.db.parity.svc.cluster.local.
      - A 192-0-2-31.db.parity.svc.cluster.local.
      - A 192-0-2-32.db.parity.svc.cluster.local.
      - A 192-0-2-33.db.parity.svc.cluster.local.
      - A 192-0-2-22.db.parity.svc.cluster.local.
      - A db.parity.svc.cluster.local.
      - SRV _sql-port._tcp.db.parity.svc.cluster.local.
      - PTR 31.2.0.192.in-addr.arpa.
      - PTR 32.2.0.192.in-addr.arpa.
  pod: {spec: {containers: [{name: web}]}}
- name: binary-secret-in-a-variable
  objects: [{kind: Secret, metadata: {name: binary}, data: {key: Yf9i}}] # a, the byte 0xff, b
  pod: {spec: {containers: [{name: web, env: [{name: KEY, valueFrom: {secretKeyRef: {name: binary, key: key}}}]}]}}
- name: dns-of-the-node
  plans: {web: {queries: [host www]}}
  pod: {spec: {dnsPolicy: Default, containers: [{name: web}]}}
- name: own-service-and-port
  plans: {web: {listens: [80], dials: ["10.96.1.2:80", "10.99.0.1:11080", "127.0.0.1:80"]}}
  pod:
    metadata: {labels: {app: self}}
    spec: {containers: [{name: web, securityContext: {runAsUser: 1000}, ports: [{name: http, containerPort: 80, hostPort: 11080}]}]}
- name: hostname-on-the-host-network
  pod: {spec: {hostNetwork: true, hostname: own, subdomain: peers, containers: [{name: web}]}}
- name: long-fqdn-on-the-host-network
  pod:
    spec:
      {hostNetwork: true, hostname: a-name-that-makes-the-whole-name-too-long, subdomain: peers, setHostnameAsFQDN: true, containers: [{name: web}]}
- name: debugger
  debugger:
    name: debugger
    targetContainerName: web
    env:
    - {name: OWN, valueFrom: {resourceFieldRef: {resource: requests.cpu}}}
    - {name: WEB, valueFrom: {resourceFieldRef: {resource: limits.memory, containerName: web}}}
  pod: {spec: {containers: [{name: web, resources: {limits: {memory: 128Mi}}}]}}
- name: order
  plans: {proxy: {listens: [8080]}, logs: {listens: [8081]}}
  pod:
    spec:
      readinessGates: [{conditionType: example.com/gate}]
      initContainers:
      - name: proxy
        restartPolicy: Always
        startupProbe: {httpGet: {port: 8080, path: /startup}, periodSeconds: 1, timeoutSeconds: 120, failureThreshold: 100}
      - {name: migrate}
      - {name: logs, restartPolicy: Always, lifecycle: {preStop: {httpGet: {port: 8081, path: /preStop}}}}
      containers:
      - name: web
        resources: {requests: {memory: 512Mi}}
        lifecycle: {postStart: {exec: {command: [/inspector, "@postStart"]}}, preStop: {exec: {command: [/inspector, "@preStop"]}}}
      - {name: cache, resources: {requests: {memory: 256Mi}}}
- name: unready
  plans: {proxy: {listens: [8080], fails: readiness}, web: {listens: [8081], fails: readiness}}
  pod:
    spec:
      priorityClassName: system-node-critical
      initContainers:
      - {name: proxy, restartPolicy: Always, readinessProbe: {httpGet: {port: 8080, path: /readiness}, periodSeconds: 2, timeoutSeconds: 120}}
      containers: [{name: web, readinessProbe: {httpGet: {port: 8081, path: /readiness}, periodSeconds: 2, timeoutSeconds: 120}}]
- name: failed-hook
  plans: {web: {fails: postStart}}
  pod: {spec: {restartPolicy: Never, containers: [{name: web, lifecycle: {postStart: {exec: {command: [/inspector, "@postStart"]}}}}]}}
- name: unhealthy-and-graceful # it exits with 0 when its liveness probe has failed
  plans: {web: {attempts: [-1, -1], fails: liveness}}
  pod:
    spec:
      restartPolicy: OnFailure
      containers:
      - name: web
        livenessProbe: {exec: {command: [/inspector, "@liveness"]}, periodSeconds: 2, timeoutSeconds: 120, failureThreshold: 1}
- name: restarts
  plans: {web: {attempts: [42, 1, -1], message: "why\n"}}
  pod: {spec: {containers: [{name: web, terminationMessagePath: relative}]}}
- {name: comment-in-passwd, pod: {spec: {containers: [{name: web, image: "linked:1"}]}}}
- name: killed
  deadline: true
  plans: {web: {stopCode: -1}}
  pod: {spec: {terminationGracePeriodSeconds: 5, containers: [{name: web}]}}
- name: missing-volume
  blocked: true
  pod:
    spec:
      volumes: [{name: config, configMap: {name: missing}}]
      containers: [{name: web, volumeMounts: [{name: config, mountPath: /config}]}]
- name: files-over-links-and-proc
  pod:
    spec:
      volumes: [{name: file, hostPath: {path: /var/lib/cases/files-over-links-and-proc/host/key}}]
      containers:
      - {name: web, image: "dangling:1", volumeMounts: [{name: file, mountPath: /etc/localtime}, {name: file, mountPath: /proc/cpuinfo}]}
- name: propagation
  pod:
    spec:
      volumes: [{name: host, hostPath: {path: /var/lib/cases/propagation/host}}]
      containers:
      - name: web
        securityContext: {privileged: true}
        volumeMounts:
        - {name: host, mountPath: /both, mountPropagation: Bidirectional}
        - {name: host, mountPath: /recursive, readOnly: true, recursiveReadOnly: IfPossible}
- name: file-capability
  pod:
    spec:
      containers:
      - name: web
        image: capable:1
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}}
- {name: refused-file-capability, pod: {spec: {containers: [{name: web, image: "capable:1", securityContext: {capabilities: {drop: [ALL]}}}]}}}
- {name: program-of-root, pod: {spec: {containers: [{name: web, image: "owners:1"}]}}}
- name: odd-capabilities
  pod: {spec: {containers: [{name: web, securityContext: {capabilities: {add: [NET_BIND, NET_RAW], drop: [NET_RAW, NONE]}}}]}}
- {name: prefixed-capability, pod: {spec: {containers: [{name: web, securityContext: {capabilities: {add: [CAP_NET_ADMIN]}}}]}}}
- {name: group-of-the-image, pod: {spec: {containers: [{name: web, image: "grouped:1"}]}}}
- {name: group-of-the-user, pod: {spec: {containers: [{name: web, image: "alpine:1", securityContext: {runAsGroup: 3000}}]}}}
- {name: unknown-user, pod: {spec: {containers: [{name: web, image: "unknown:1"}]}}}
- {name: reset-entrypoint, pod: {spec: {containers: [{name: web, image: "reset:1"}]}}}
- {name: no-command, pod: {spec: {containers: [{name: web, image: "empty:1"}]}}}
- {name: no-image, pod: {spec: {containers: [{name: web, image: "absent:1", imagePullPolicy: Never}]}}}
- name: volumes-of-the-image
  pod:
    spec:
      volumes: [{name: data, emptyDir: {}}]
      containers: [{name: web, image: "volumes:1", securityContext: {readOnlyRootFilesystem: true}, volumeMounts: [{name: data, mountPath: /data}]}]
- name: unsafe-sysctl
  pod: {spec: {securityContext: {sysctls: [{name: net.core.somaxconn, value: "1024"}]}, containers: [{name: web}]}}
