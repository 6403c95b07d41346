# Valid objects. The test omits, breaks and changes each of their fields, and adds those that no sample has.
# A status is written through the subresource. Times are in 2020, to tell them from the servers' own.
- apiVersion: v1
  kind: ConfigMap
  metadata:
    name: full
    generateName: full-
    labels: {app: web}
    annotations: {note: text}
    finalizers: [example.com/keep]
    ownerReferences: [{apiVersion: v1, kind: Secret, name: owner, uid: owner, controller: true, blockOwnerDeletion: true}]
  data: {key: value}
  binaryData: {bytes: YWJj}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: sealed}, immutable: true, data: {key: value}}
- {apiVersion: v1, kind: Secret, metadata: {name: opaque}, type: Opaque, immutable: true, data: {key: YWJj}, stringData: {text: abc}}
- {apiVersion: v1, kind: Secret, metadata: {name: tls}, type: kubernetes.io/tls, data: {tls.crt: YWJj, tls.key: YWJj}}
- {apiVersion: v1, kind: Secret, metadata: {name: registry}, type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: "{}"}}
- {apiVersion: v1, kind: Secret, metadata: {name: login}, type: kubernetes.io/basic-auth, stringData: {username: me}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: full}, automountServiceAccountToken: true, secrets: [{name: key, namespace: other}], imagePullSecrets: [{name: key}]}
- apiVersion: v1
  kind: Namespace
  metadata: {name: full, labels: {pod-security.kubernetes.io/warn: baseline}}
  spec: {finalizers: [example.com/keep]}
  status: {phase: Active, conditions: [&condition {type: Ready, status: "True", reason: Fine, message: text, lastTransitionTime: &time "2020-01-01T00:00:00Z"}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: container}
  spec:
    containers:
    - name: main
      image: web:1
      imagePullPolicy: Never
      command: [run]
      args: [fast]
      workingDir: /work
      stdin: true
      terminationMessagePath: /end
      terminationMessagePolicy: File
      ports: [{name: http, containerPort: 80, hostPort: 8080, hostIP: 192.0.2.1, protocol: UDP}]
      resources: {limits: {cpu: "2", memory: 2Gi, example.com/gpu: "1"}, requests: {cpu: "1", memory: 1Gi}}
      resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]
    initContainers: [{name: sidecar, image: web, restartPolicy: Always}]
- apiVersion: v1
  kind: Pod
  metadata: {name: env}
  spec:
    containers:
    - name: main
      image: web:1
      env:
      - {name: A, value: text}
      - {name: B, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}
      - {name: C, valueFrom: {resourceFieldRef: {containerName: main, resource: limits.cpu, divisor: 1m}}}
      - {name: D, valueFrom: {configMapKeyRef: {name: config, key: key, optional: true}}}
      - {name: E, valueFrom: {secretKeyRef: {name: secret, key: key, optional: false}}}
      envFrom: [{prefix: P, configMapRef: {name: config, optional: false}}, {secretRef: {name: secret, optional: true}}]
- apiVersion: v1
  kind: Pod
  metadata: {name: rules}
  spec:
    containers:
    - name: main
      image: web:1
      restartPolicy: Never
      restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
      env: [{name: A, valueFrom: {fileKeyRef: {volumeName: config, path: app.env, key: KEY, optional: true}}}]
    volumes: [{name: config, emptyDir: {}}]
- apiVersion: v1
  kind: Pod
  metadata: {name: probes}
  spec:
    os: {name: linux}
    terminationGracePeriodSeconds: 20
    containers:
    - name: main
      image: web:1
      livenessProbe:
        httpGet: {path: /ok, port: 80, host: web, scheme: HTTPS, httpHeaders: [{name: Key, value: text}]}
        initialDelaySeconds: 1
        timeoutSeconds: 2
        periodSeconds: 3
        successThreshold: 1
        failureThreshold: 5
        terminationGracePeriodSeconds: 6
      readinessProbe: {tcpSocket: {port: http, host: web}}
      startupProbe: {grpc: {port: 90, service: health}}
      lifecycle: {postStart: {exec: {command: [run]}}, preStop: {sleep: {seconds: 5}}, stopSignal: SIGINT}
- apiVersion: v1
  kind: Pod
  metadata: {name: security}
  spec:
    shareProcessNamespace: true
    hostPID: false
    securityContext:
      runAsUser: 1
      runAsGroup: 1
      runAsNonRoot: true
      fsGroup: 1
      fsGroupChangePolicy: Always
      supplementalGroups: [2]
      supplementalGroupsPolicy: Merge
      seLinuxChangePolicy: Recursive
      seLinuxOptions: {level: s0}
      sysctls: [{name: net.core.somaxconn, value: "9"}]
      seccompProfile: {type: RuntimeDefault}
      appArmorProfile: {type: Unconfined}
    containers:
    - name: main
      image: web:1
      securityContext:
        capabilities: {add: [NET_ADMIN], drop: [ALL]}
        privileged: false
        allowPrivilegeEscalation: false
        procMount: Default
        appArmorProfile: {type: Unconfined}
- apiVersion: v1
  kind: Pod
  metadata: {name: volumes}
  spec:
    containers:
    - name: main
      image: web:1
      volumeMounts: [{name: a, mountPath: /a, subPath: sub, readOnly: true, recursiveReadOnly: Enabled, mountPropagation: None}]
    volumes:
    - {name: a, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
    - {name: b, hostPath: {path: /b, type: Directory}}
    - {name: c, persistentVolumeClaim: {claimName: data, readOnly: true}}
    - {name: d, nfs: {server: files, path: /d}}
    - {name: e, ephemeral: {volumeClaimTemplate: {metadata: {labels: {app: web}}, spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
- apiVersion: v1
  kind: Pod
  metadata: {name: csi}
  spec:
    containers: [{name: main, image: "web:1", volumeDevices: [{name: a, devicePath: /dev/a}]}]
    volumes:
    - {name: a, persistentVolumeClaim: {claimName: data}}
    - {name: b, csi: {driver: disks.example.com, readOnly: true, fsType: ext4, volumeAttributes: {size: small}, nodePublishSecretRef: {name: key}}}
- apiVersion: v1
  kind: Pod
  metadata: {name: confined}
  spec:
    hostUsers: false
    setHostnameAsFQDN: true
    securityContext:
      supplementalGroupsPolicy: Strict
      seccompProfile: {type: Localhost, localhostProfile: profiles/web.json}
      appArmorProfile: {type: Localhost, localhostProfile: web}
    containers: [{name: main, image: "web:1", securityContext: {procMount: Unmasked}}]
- apiVersion: v1
  kind: Pod
  metadata: {name: mounts}
  spec:
    containers: [{name: main, image: "web:1", securityContext: {privileged: true}, volumeMounts: [{name: a, mountPath: /a, mountPropagation: Bidirectional}, {name: b, mountPath: /b, subPath: sub}]}]
    volumes: [{name: a, hostPath: {path: /a}}, {name: b, image: {reference: "data:1", pullPolicy: Never}}]
- apiVersion: v1
  kind: Pod
  metadata: {name: shared}
  spec:
    resources: {limits: {cpu: "2", memory: 2Gi}, requests: {cpu: "1", memory: 1Gi}}
    containers: [{name: main, image: "web:1", resources: {requests: {cpu: 500m}}}]
- apiVersion: v1
  kind: Pod
  metadata: {name: hugepages}
  spec:
    containers: [{name: main, image: "web:1", resources: {limits: {memory: 1Gi, hugepages-2Mi: 4Mi}, requests: {hugepages-2Mi: 4Mi}}}]
    volumes: [{name: a, emptyDir: {medium: HugePages-2Mi}}]
- apiVersion: v1
  kind: Pod
  metadata: {name: files}
  spec:
    containers: &containers [{name: main, image: "web:1"}]
    volumes:
    - {name: a, configMap: {name: config, defaultMode: 256, items: [{key: key, path: file, mode: 256}]}}
    - {name: b, secret: {secretName: secret, defaultMode: 256}}
    - {name: c, downwardAPI: {items: [{path: a, fieldRef: {fieldPath: metadata.labels}}, {path: b, resourceFieldRef: {containerName: main, resource: limits.memory, divisor: 1Mi}}]}}
    - name: d
      projected:
        sources:
        - secret: {name: secret, items: [{key: key, path: a}]}
        - configMap: {name: config, items: [{key: key, path: b}]}
        - downwardAPI: {items: [{path: c, fieldRef: {fieldPath: metadata.name}}]}
        - serviceAccountToken: {audience: api, expirationSeconds: 600, path: token}
- apiVersion: v1
  kind: Pod
  metadata: {name: nodes}
  spec:
    containers: *containers
    schedulingGates: [{name: wait}]
    nodeSelector: {disk: ssd}
    tolerations: [{key: key, operator: Equal, value: value, effect: NoExecute, tolerationSeconds: 5}]
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchExpressions: [&in {key: zone, operator: In, values: [a]}], matchFields: [{key: metadata.name, operator: In, values: [one]}]}]
        preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: cores, operator: Gt, values: ["1"]}]}}]
- apiVersion: v1
  kind: Pod
  metadata: {name: peers, labels: {hash: abc, team: red}}
  spec:
    containers: *containers
    affinity:
      podAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: zone, labelSelector: &selector {matchLabels: {app: web}}, namespaces: [other], namespaceSelector: {matchExpressions: [*in]}, matchLabelKeys: [hash]}
      podAntiAffinity:
        preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: zone, labelSelector: *selector, mismatchLabelKeys: [team]}}]
    topologySpreadConstraints:
    - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *selector, minDomains: 2, nodeAffinityPolicy: Honor, nodeTaintsPolicy: Honor, matchLabelKeys: [hash]}
- apiVersion: v1
  kind: Pod
  metadata: {name: spec}
  spec:
    containers: [{name: main, image: "web:1", ports: [{containerPort: 80}]}]
    hostNetwork: true
    restartPolicy: Never
    activeDeadlineSeconds: 60
    dnsPolicy: None
    dnsConfig: {nameservers: [192.0.2.1], searches: [example.com], options: [{name: ndots, value: "2"}]}
    hostname: web
    subdomain: all
    hostAliases: [{ip: 192.0.2.1, hostnames: [db]}]
    imagePullSecrets: [{name: registry}]
    readinessGates: [{conditionType: example.com/ready}]
    serviceAccountName: default
    schedulerName: other
    priority: 0
    preemptionPolicy: PreemptLowerPriority
    enableServiceLinks: false
- apiVersion: v1
  kind: Pod
  metadata: {name: running}
  spec: {nodeName: one, containers: *containers}
  status:
    phase: Running
    qosClass: BestEffort
    conditions: [*condition]
    hostIP: 192.0.2.1
    hostIPs: [{ip: 192.0.2.1}]
    podIP: 192.0.2.2
    podIPs: [{ip: 192.0.2.2}]
    startTime: *time
    containerStatuses: [{name: main, image: "web:1", imageID: id, ready: true, restartCount: 1, state: {running: {startedAt: *time}}, lastState: {terminated: {exitCode: 1}}}]
- apiVersion: v1
  kind: PodTemplate
  metadata: {name: full}
  template:
    metadata: {labels: {app: web}, annotations: {note: text}}
    spec:
      containers: [{name: main, image: "web:1", resources: {limits: {cpu: "1"}}}]
      serviceAccountName: web
      priorityClassName: high
      preemptionPolicy: Never
      runtimeClassName: fast
      overhead: {cpu: "1"}
- apiVersion: v1
  kind: ReplicationController
  metadata: {name: full}
  spec: {replicas: 2, selector: {app: web}, template: &template {metadata: {labels: {app: web}}, spec: {containers: *containers}}}
  status: &replicas {replicas: 2, readyReplicas: 2, availableReplicas: 2, conditions: [*condition]}
- {apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: full}, spec: {replicas: 2, selector: *selector, template: *template}, status: *replicas}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: full}
  spec:
    replicas: 2
    selector: *selector
    template: *template
    strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 10%}}
    minReadySeconds: 1
    revisionHistoryLimit: 2
    progressDeadlineSeconds: 60
  status: *replicas
- apiVersion: apps/v1
  kind: DaemonSet
  metadata: {name: full}
  spec:
    selector: *selector
    template: {metadata: {labels: {app: web}}, spec: {hostNetwork: true, containers: [{name: main, image: "web:1", ports: [{containerPort: 80}]}]}}
    updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 2}}
  status: {numberReady: 1, conditions: [*condition]}
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: full}
  spec:
    replicas: 2
    serviceName: web
    selector: *selector
    template: *template
    podManagementPolicy: Parallel
    updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1, maxUnavailable: 2}}
    volumeClaimTemplates: [{metadata: {name: data}, spec: *claim}]
    persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
    ordinals: {start: 1}
  status: *replicas
- {apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: full}, revision: 1, data: {key: value}}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: indexed}
  spec:
    template: &once {spec: {restartPolicy: Never, containers: *containers}}
    completionMode: Indexed
    completions: 4
    parallelism: 2
    backoffLimitPerIndex: 1
    maxFailedIndexes: 2
    podReplacementPolicy: Failed
    podFailurePolicy:
      rules:
      - {action: FailJob, onExitCodes: {containerName: main, operator: In, values: [1]}}
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
    successPolicy: {rules: [{succeededIndexes: 0-2, succeededCount: 1}]}
  status: {startTime: *time, active: 1, ready: 1, succeeded: 1, failed: 1, completedIndexes: "0", failedIndexes: "1", uncountedTerminatedPods: {succeeded: [a], failed: [b]}, conditions: [*condition]}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: manual}
  spec:
    suspend: true
    manualSelector: true
    selector: *selector
    managedBy: example.com/queue
    template: {metadata: {labels: {app: web}}, spec: {restartPolicy: OnFailure, nodeSelector: {disk: ssd}, containers: *containers}}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: full}
  spec: {schedule: "0 * * * *", timeZone: UTC, concurrencyPolicy: Forbid, jobTemplate: {metadata: {labels: {app: web}}, spec: {template: *once}}}
  status: {lastScheduleTime: *time, active: [{name: job}]}
- apiVersion: v1
  kind: Service
  metadata: {name: inner}
  spec:
    type: ClusterIP
    selector: {app: web}
    ports: [{name: http, port: 80, targetPort: 8080, protocol: UDP, appProtocol: http}]
    ipFamilies: [IPv4]
    ipFamilyPolicy: PreferDualStack
    internalTrafficPolicy: Local
    sessionAffinity: ClientIP
    sessionAffinityConfig: {clientIP: {timeoutSeconds: 10800}}
- apiVersion: v1
  kind: Service
  metadata: {name: balanced}
  spec:
    type: LoadBalancer
    ports: [{port: 80, nodePort: 30010}]
    externalTrafficPolicy: Local
    healthCheckNodePort: 30020
    allocateLoadBalancerNodePorts: true
    loadBalancerIP: 192.0.2.2
    loadBalancerClass: example.com/lb
    loadBalancerSourceRanges: [192.0.2.0/24]
  status: {conditions: [*condition], loadBalancer: {ingress: [{ip: 192.0.2.2, ipMode: Proxy, hostname: lb, ports: [{port: 80, protocol: TCP}]}]}}
- {apiVersion: v1, kind: Service, metadata: {name: headless}, spec: {clusterIP: None, clusterIPs: [None], selector: {app: web}, ports: [{port: 80, targetPort: 81}]}}
- {apiVersion: v1, kind: Service, metadata: {name: alias}, spec: {type: ExternalName, externalName: example.com}}
- apiVersion: v1
  kind: Endpoints
  metadata: {name: full}
  subsets:
  - addresses: [{ip: 192.0.2.1, hostname: web, nodeName: one, targetRef: {kind: Pod, name: web}}]
    notReadyAddresses: [{ip: 192.0.2.5}]
    ports: [&port {name: http, port: 80, protocol: UDP, appProtocol: http}]
- apiVersion: discovery.k8s.io/v1
  kind: EndpointSlice
  metadata: {name: full}
  addressType: IPv4
  endpoints: [{addresses: [192.0.2.1], conditions: {ready: true}, hostname: web, nodeName: one, zone: a, hints: {forZones: [{name: a}], forNodes: [{name: one}]}}]
  ports: [*port]
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: full}
  spec:
    ingressClassName: edge
    defaultBackend: {resource: {apiGroup: example.com, kind: Bucket, name: files}}
    tls: [{hosts: [example.com], secretName: tls}]
    rules: [{host: example.com, http: {paths: [{path: /a, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  status: {loadBalancer: {ingress: [{ip: 192.0.2.1, hostname: lb, ports: [{port: 80, protocol: TCP}]}]}}
- apiVersion: networking.k8s.io/v1
  kind: IngressClass
  metadata: {name: full}
  spec: {controller: example.com/edge, parameters: {apiGroup: example.com, kind: Config, name: edge, scope: Namespace, namespace: other}}
- {apiVersion: networking.k8s.io/v1, kind: IPAddress, metadata: {name: 192.0.2.1}, spec: {parentRef: {group: example.com, resource: gateways, namespace: other, name: edge}}}
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: full}
  spec:
    podSelector: *selector
    policyTypes: [Ingress, Egress]
    ingress: [{ports: [{protocol: UDP, port: 80, endPort: 90}], from: [{podSelector: *selector, namespaceSelector: *selector}]}]
    egress: [{ports: [{port: http}], to: [{ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.0/28]}}]}]
- apiVersion: v1
  kind: Event
  metadata: {name: plain}
  involvedObject: {kind: Pod, namespace: event, name: web}
  reason: Started
  message: text
  type: Normal
  count: 1
  source: {component: agent, host: one}
  firstTimestamp: *time
- apiVersion: v1
  kind: Event
  metadata: {name: timed}
  involvedObject: {kind: Pod, namespace: event, name: web}
  eventTime: &micro "2020-01-01T00:00:00.000000Z"
  reportingComponent: example.com/agent
  reportingInstance: one
  action: Start
  reason: Started
  series: {count: 2, lastObservedTime: *micro}
- apiVersion: events.k8s.io/v1
  kind: Event
  metadata: {name: new}
  regarding: {kind: Pod, namespace: event, name: web}
  related: {kind: Node, name: one}
  eventTime: *micro
  reportingController: example.com/agent
  reportingInstance: one
  action: Start
  reason: Started
  note: text
  type: Normal
  series: {count: 2, lastObservedTime: *micro}
- apiVersion: v1
  kind: LimitRange
  metadata: {name: full}
  spec:
    limits:
    - {type: Container, min: {cpu: "1"}, defaultRequest: {cpu: "2"}, default: {cpu: "3"}, max: {cpu: "4"}, maxLimitRequestRatio: {cpu: "4"}}
    - {type: PersistentVolumeClaim, max: {storage: 1Gi}}
- apiVersion: v1
  kind: ResourceQuota
  metadata: {name: full}
  spec: {hard: {pods: "2", requests.cpu: "1"}, scopes: [NotTerminating], scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}}
  status: {hard: {pods: "2"}, used: {pods: "1"}}
- apiVersion: v1
  kind: Node
  metadata: {name: full}
  spec: {podCIDR: 10.42.9.0/24, podCIDRs: [10.42.9.0/24], providerID: metal, unschedulable: true, taints: [{key: key, value: value, effect: NoSchedule}]}
  status:
    capacity: {cpu: "2", pods: "10"}
    allocatable: {cpu: "1"}
    conditions: [*condition]
    addresses: [{type: InternalIP, address: 192.0.2.1}]
    nodeInfo: {architecture: amd64}
    images: [{names: [web], sizeBytes: 1}]
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: local}
  spec:
    capacity: {storage: 1Gi}
    accessModes: [ReadWriteOnce]
    persistentVolumeReclaimPolicy: Delete
    storageClassName: fast
    volumeMode: Filesystem
    claimRef: {namespace: other, name: data}
    local: {path: /data}
    nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [*in]}]}}
  status: {phase: Bound}
- {apiVersion: v1, kind: PersistentVolume, metadata: {name: nfs}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteMany], mountOptions: [hard], nfs: {server: files, path: /data}}}
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: csi}
  spec:
    capacity: {storage: 1Gi}
    accessModes: [ReadWriteOnce]
    volumeMode: Block
    mountOptions: [noatime]
    volumeAttributesClassName: gold
    csi:
      driver: disks.example.com
      volumeHandle: disk-1
      readOnly: true
      fsType: ext4
      volumeAttributes: {size: small}
      controllerPublishSecretRef: &key {namespace: other, name: key}
      nodeStageSecretRef: *key
      nodePublishSecretRef: *key
      nodeExpandSecretRef: *key
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: restored}
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: 1Gi}}
    volumeMode: Block
    volumeAttributesClassName: gold
    dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: night}
  status:
    allocatedResources: {storage: 2Gi}
    allocatedResourceStatuses: {storage: NodeResizePending}
    currentVolumeAttributesClassName: silver
    modifyVolumeStatus: {targetVolumeAttributesClassName: gold, status: InProgress}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: populated}
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, dataSourceRef: {apiGroup: example.com, kind: Backup, name: night}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: full}
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, selector: *selector, storageClassName: fast, volumeMode: Filesystem, volumeName: data}
  status: {phase: Bound, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, conditions: [*condition]}
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: full}
  provisioner: example.com/disks
  parameters: {speed: fast}
  mountOptions: [hard]
  reclaimPolicy: Retain
  volumeBindingMode: WaitForFirstConsumer
  allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [a]}]}]
  allowVolumeExpansion: true
- apiVersion: storage.k8s.io/v1
  kind: CSIDriver
  metadata: {name: full}
  spec:
    attachRequired: false
    podInfoOnMount: true
    volumeLifecycleModes: [Ephemeral]
    storageCapacity: true
    fsGroupPolicy: File
    tokenRequests: [{audience: cloud, expirationSeconds: 600}]
    requiresRepublish: true
    seLinuxMount: true
    nodeAllocatableUpdatePeriodSeconds: 10
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: full}
  spec: {drivers: [{name: disks.example.com, nodeID: i-1, topologyKeys: [example.com/zone], allocatable: {count: 8}}]}
- {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: {name: full}, storageClassName: fast, nodeTopology: *selector, capacity: 2Gi, maximumVolumeSize: 1Gi}
- apiVersion: storage.k8s.io/v1
  kind: VolumeAttachment
  metadata: {name: full}
  spec: {attacher: disks.example.com, nodeName: one, source: {persistentVolumeName: disk}}
  status: {attached: true, attachmentMetadata: {device: /dev/a}, attachError: {time: *time, message: text, errorCode: 8}, detachError: {message: text}}
- {apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: full}, driverName: disks.example.com, parameters: {iops: "500"}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: {name: resources}
  spec:
    scaleTargetRef: &target {apiVersion: apps/v1, kind: Deployment, name: web}
    minReplicas: 2
    maxReplicas: 5
    metrics:
    - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
    - {type: ContainerResource, containerResource: {name: memory, container: main, target: &average {type: AverageValue, averageValue: "5"}}}
    behavior: {scaleUp: {stabilizationWindowSeconds: 5, selectPolicy: Min, tolerance: 50m, policies: [{type: Pods, value: 1, periodSeconds: 10}]}}
  status: {currentReplicas: 2, desiredReplicas: 2, conditions: [*condition]}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: {name: custom}
  spec:
    scaleTargetRef: *target
    maxReplicas: 5
    metrics:
    - {type: Pods, pods: {metric: {name: rate, selector: *selector}, target: *average}}
    - {type: Object, object: {describedObject: *target, metric: {name: rate}, target: {type: Value, value: "5"}}}
    - {type: External, external: {metric: {name: rate}, target: *average}}
- apiVersion: autoscaling/v1
  kind: HorizontalPodAutoscaler
  metadata: {name: old}
  spec: {scaleTargetRef: *target, minReplicas: 2, maxReplicas: 5, targetCPUUtilizationPercentage: 50}
  status: {currentReplicas: 2, desiredReplicas: 2}
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: {name: full}
  spec: {minAvailable: 1, selector: *selector, unhealthyPodEvictionPolicy: AlwaysAllow}
  status: {disruptionsAllowed: 1, currentHealthy: 2, desiredHealthy: 1, expectedPods: 2, conditions: [*condition]}
- {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: full}, spec: {holderIdentity: me, leaseDurationSeconds: 15, renewTime: *micro, leaseTransitions: 1}}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: full}, value: 10, preemptionPolicy: Never, description: text}
- apiVersion: node.k8s.io/v1
  kind: RuntimeClass
  metadata: {name: full}
  handler: runc
  overhead: {podFixed: {cpu: "1"}}
  scheduling: {nodeSelector: {disk: ssd}, tolerations: [{key: key, operator: Exists}]}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: full}, rules: [{apiGroups: [apps], resources: [deployments], resourceNames: [web], verbs: [get]}]}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: full}, rules: [{nonResourceURLs: [/metrics], verbs: [get]}], aggregationRule: {clusterRoleSelectors: [*selector]}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: full}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
  subjects: &subjects [{apiGroup: rbac.authorization.k8s.io, kind: User, name: me}, {kind: ServiceAccount, namespace: other, name: web}]
- {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: full}, roleRef: {kind: ClusterRole, name: reader}, subjects: *subjects}
- apiVersion: certificates.k8s.io/v1
  kind: CertificateSigningRequest
  metadata: {name: full}
  spec:
    signerName: example.com/signer
    expirationSeconds: 600
    usages: [client auth]
    request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTU1FQUNBUUF3RFRFTE1Ba0dBMVVFQXd3Q2JXVXdLakFGQmdNclpYQURJUUFKaCsxYkJZUk5FUTVqYXd2aQpxNE9nbVdmUk5Wd1VPclUzREROTmNYdWZBYUFBTUFVR0F5dGxjQU5CQUVodEM4MDdDWlNsWW1SVlp3NUhaaVgyCmU1ZTkrVExzZXJ3RVlmR0hKNHk3NGVNcmFuUWtCM1FnU0E3R01CUi9jSXViU3JKOUxrL01EbG5ZMkx6akJ3TT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
  status: {conditions: [*condition]}
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingWebhookConfiguration
  metadata: {name: full}
  webhooks:
  - name: check.example.com
    clientConfig: {service: {namespace: other, name: hook, path: /check, port: 8443}, caBundle: YWJj}
    rules: &rules [{operations: [CREATE], apiGroups: [none.example.com], apiVersions: [v1], resources: [things], scope: Namespaced}]
    failurePolicy: Ignore
    matchPolicy: Exact
    namespaceSelector: *selector
    objectSelector: *selector
    sideEffects: None
    timeoutSeconds: 5
    admissionReviewVersions: [v1]
    matchConditions: &always [{name: always, expression: "true"}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingWebhookConfiguration
  metadata: {name: full}
  webhooks: [{name: change.example.com, clientConfig: {url: "https://127.0.0.1/never-called"}, rules: *rules, sideEffects: None, admissionReviewVersions: [v1], reinvocationPolicy: IfNeeded}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicy
  metadata: {name: full}
  spec:
    paramKind: {apiVersion: v1, kind: ConfigMap}
    matchConstraints: {resourceRules: *rules, matchPolicy: Exact, objectSelector: *selector}
    failurePolicy: Ignore
    matchConditions: *always
    variables: [{name: one, expression: "1"}]
    validations: [{expression: "true", message: text, messageExpression: "'text'", reason: Forbidden}]
    auditAnnotations: [{key: key, valueExpression: "'text'"}]
  status: {observedGeneration: 1, conditions: [*condition]}
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicyBinding
  metadata: {name: full}
  spec: {policyName: none, validationActions: [Deny], paramRef: {name: config, namespace: other, parameterNotFoundAction: Allow}, matchResources: {excludeResourceRules: *rules}}
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingAdmissionPolicy
  metadata: {name: full}
  spec:
    matchConstraints: {resourceRules: *rules}
    failurePolicy: Ignore
    reinvocationPolicy: Never
    mutations:
    - {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}
    - {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/a'}]"}}
- {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingAdmissionPolicyBinding, metadata: {name: full}, spec: {policyName: none, paramRef: {selector: *selector, parameterNotFoundAction: Deny}}}
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: FlowSchema
  metadata: {name: full}
  spec:
    priorityLevelConfiguration: {name: workload-low}
    matchingPrecedence: 500
    distinguisherMethod: {type: ByUser}
    rules:
    - subjects: [{kind: User, user: {name: me}}, {kind: Group, group: {name: us}}, {kind: ServiceAccount, serviceAccount: {namespace: other, name: web}}]
      resourceRules: [{verbs: [get], apiGroups: [apps], resources: [deployments], namespaces: [other], clusterScope: false}]
      nonResourceRules: [{verbs: [get], nonResourceURLs: [/metrics]}]
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: PriorityLevelConfiguration
  metadata: {name: full}
  spec:
    type: Limited
    limited: {nominalConcurrencyShares: 5, lendablePercent: 10, borrowingLimitPercent: 10, limitResponse: {type: Queue, queuing: {queues: 16, handSize: 4, queueLengthLimit: 10}}}
- apiVersion: apiregistration.k8s.io/v1
  kind: APIService
  metadata: {name: v1.extra.example.com}
  spec: {group: extra.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 10, insecureSkipTLSVerify: true, service: {namespace: other, name: absent, port: 8443}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: widgets.example.com}
  spec:
    group: example.com
    scope: Namespaced
    names: {plural: widgets, singular: widget, kind: Widget, listKind: WidgetList, shortNames: [wd], categories: [all]}
    conversion: {strategy: None}
    versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
      additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .size}]
      selectableFields: [{jsonPath: .size}]
      schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer, default: 1, x-kubernetes-validations: [{rule: self > 0}]}}}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: converts.example.com}
  spec:
    group: example.com
    scope: Cluster
    names: {plural: converts, kind: Convert}
    conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: other, name: absent, path: /convert, port: 8443}}}}
    versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, externalDocs: {description: text}}}}]
