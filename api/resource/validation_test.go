package resource

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"
)

// expect compares errors with the wanted one's text; "" wants none.
func expect(t *testing.T, name string, errs field.ErrorList, want string) {
	t.Helper()
	if want == "" {
		if len(errs) > 0 {
			t.Errorf("%s: refused: %v", name, errs.ToAggregate())
		}
		return
	}
	for _, err := range errs {
		if strings.Contains(err.Error(), want) {
			return
		}
	}
	t.Errorf("%s: got %v, want %q", name, errs.ToAggregate(), want)
}

// patched returns a defaulted sample with a YAML patch decoded over it.
func patched(t *testing.T, kind, patch string) runtime.Object {
	t.Helper()
	obj := samples(t)[kind]
	if err := yaml.UnmarshalStrict([]byte(patch), obj); err != nil {
		t.Fatalf("%s: %v", patch, err)
	}
	ForObject(obj).Default(obj)
	return obj
}

func TestValidate(t *testing.T) {
	for _, c := range []struct{ kind, patch, want string }{
		// Metadata.
		{"configmaps", `metadata: {name: Web}`, `metadata.name: Invalid value: "Web": a lowercase RFC 1123 subdomain must consist of`},
		{"configmaps", `metadata: {name: ""}`, `metadata.name: Required value: name or generateName is required`},
		{"configmaps", `metadata: {labels: {"a b": c}}`, `metadata.labels: Invalid value: "a b"`},
		{"configmaps", `metadata: {annotations: {"a/b/c": c}}`, `metadata.annotations: Invalid value`},
		{"configmaps", `metadata: {finalizers: ["a b"]}`, `metadata.finalizers`},
		{"configmaps", `metadata: {namespace: ""}`, `metadata.namespace: Required value`},
		{"nodes", `metadata: {namespace: default}`, `metadata.namespace: Forbidden: not allowed on this type`},
		{"namespaces", `metadata: {name: a.b}`, `metadata.name: Invalid value: "a.b"`},
		{"services", `metadata: {name: 1web}`, ""},
		{"services", `metadata: {name: a.b}`, `metadata.name: Invalid value: "a.b"`},
		// DaemonSets, StatefulSets, ReplicationControllers.
		{"daemonsets", `spec: {updateStrategy: {type: Sometimes}}`, `spec.updateStrategy: Unsupported value: "Sometimes"`},
		{"daemonsets", `spec: {updateStrategy: {rollingUpdate: {maxSurge: 1}}}`, `spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero`},
		{"daemonsets", `spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 0}}}`, `spec.updateStrategy.rollingUpdate.maxUnavailable: Required value: cannot be 0 when maxSurge is 0`},
		{"daemonsets", `spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 101%}}}`, `must not be greater than 100%`},
		{"daemonsets", `spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 0%, maxSurge: 100%}}}`, ""},
		{"daemonsets", `spec: {template: {spec: {restartPolicy: Never}}}`, `spec.template.spec.restartPolicy: Unsupported value: "Never"`},
		{"daemonsets", `spec: {template: {spec: {activeDeadlineSeconds: 1}}}`, `activeDeadlineSeconds in DaemonSet is not Supported`},
		{"daemonsets", `spec: {selector: {matchLabels: {app: other}}}`, "`selector` does not match template `labels`"},
		{"statefulsets", `metadata: {name: a.b}`, `metadata.name: Invalid value: "a.b"`},
		{"statefulsets", `metadata: {name: a234567890b234567890c234567890d234567890e234567890f23}`, `must be no more than 52 characters`},
		{"statefulsets", `spec: {podManagementPolicy: Never}`, `spec.podManagementPolicy: Invalid value: "Never": must be 'OrderedReady' or 'Parallel'`},
		{"statefulsets", `spec: {updateStrategy: {type: OnDelete}}`, `spec.updateStrategy.rollingUpdate: Invalid value`},
		{"statefulsets", `spec: {updateStrategy: {rollingUpdate: {partition: -1}}}`, `spec.updateStrategy.rollingUpdate.partition: Invalid value: -1`},
		{"statefulsets", `spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 0}}}`, `spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: 0: cannot be 0`},
		{"statefulsets", `spec: {ordinals: {start: -1}}`, `spec.ordinals.start: Invalid value: -1`},
		{"statefulsets", `spec: {serviceName: a.b}`, `spec.serviceName: Invalid value: "a.b"`},
		{"statefulsets", `spec: {persistentVolumeClaimRetentionPolicy: {whenScaled: Burn}}`, `spec.persistentVolumeClaimRetentionPolicy.whenScaled: Unsupported value: "Burn"`},
		{"statefulsets", `spec: {volumeClaimTemplates: [{metadata: {name: data}}]}`, `spec.volumeClaimTemplates`},
		{"replicationcontrollers", `spec: {selector: {app: other}}`, "`selector` does not match template `labels`"},
		{"replicationcontrollers", `spec: {replicas: -1}`, `spec.replicas: Invalid value: -1`},
		{"podtemplates", `template: {spec: {restartPolicy: Never}}`, ""},
		// ConfigMaps, Secrets, Events, Leases.
		{"configmaps", `data: {"a b": c}`, `data[a b]: Invalid value`},
		{"configmaps", `binaryData: {k: eA==}`, `data[k]: Invalid value: "k": duplicate of key present in binaryData`},
		{"secrets", `{type: kubernetes.io/tls, data: {tls.crt: eA==}}`, `data[tls.key]: Required value`},
		{"secrets", `{type: kubernetes.io/dockerconfigjson, data: {.dockerconfigjson: eA==}}`, `data[.dockerconfigjson]: Invalid value: "<secret contents redacted>": invalid JSON`},
		{"secrets", `{type: kubernetes.io/basic-auth}`, `data[username]: Required value`},
		{"secrets", `{type: helm.sh/release.v1}`, ``},
		{"events", `involvedObject: {namespace: other}`, `involvedObject.namespace: Invalid value: "other": does not match event.namespace`},
		{"events", `eventTime: "2026-03-01T12:00:00.000000Z"`, `reportingController: Required value`},
		{"leases", `spec: {leaseDurationSeconds: 0}`, `spec.leaseDurationSeconds: Invalid value: 0: must be greater than 0`},
		// Pods.
		{"pods", `spec: {containers: []}`, `spec.containers: Required value`},
		{"pods", `spec: {containers: [{name: a, image: ""}]}`, `spec.containers[0].image: Required value`},
		{"pods", `spec: {containers: [{name: a, image: " x"}]}`, `must not have leading or trailing whitespace`},
		{"pods", `spec: {containers: [{name: A, image: x}]}`, `spec.containers[0].name: Invalid value: "A"`},
		{"pods", `spec: {containers: [{name: a, image: x}, {name: a, image: x}]}`, `spec.containers[1].name: Duplicate value: "a"`},
		{"pods", `spec: {initContainers: [{name: web, image: x}]}`, `spec.initContainers[0].name: Duplicate value: "web"`},
		{"pods", `spec: {initContainers: [{name: i, image: x, livenessProbe: {exec: {command: [a]}}}]}`, `may not be set for init containers without restartPolicy=Always`},
		{"pods", `spec: {initContainers: [{name: i, image: x, restartPolicy: Always, livenessProbe: {exec: {command: [a]}}}]}`, ``},
		{"pods", `spec: {restartPolicy: Sometimes}`, `spec.restartPolicy: Unsupported value: "Sometimes": supported values: "Always", "OnFailure", "Never"`},
		{"pods", `spec: {dnsPolicy: None}`, `spec.dnsConfig.nameservers: Required value`},
		{"pods", `spec: {hostname: a.b}`, `spec.hostname: Invalid value: "a.b"`},
		{"pods", `spec: {activeDeadlineSeconds: 0}`, `spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647`},
		{"pods", `spec: {hostPID: true, shareProcessNamespace: true}`, `ShareProcessNamespace and HostPID cannot both be enabled`},
		{"pods", `spec: {containers: [{name: a, image: x, ports: [{containerPort: 0}]}]}`, `spec.containers[0].ports[0].containerPort: Required value`},
		{"pods", `spec: {containers: [{name: a, image: x, ports: [{containerPort: 70000}]}]}`, `containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive`},
		{"pods", `spec: {containers: [{name: a, image: x, ports: [{containerPort: 80, protocol: ICMP}]}]}`, `protocol: Unsupported value: "ICMP": supported values: "SCTP", "TCP", "UDP"`},
		{"pods", `spec: {containers: [{name: a, image: x, ports: [{containerPort: 1, hostPort: 9}, {containerPort: 2, hostPort: 9}]}]}`, `spec.containers[0].ports[1].hostPort: Duplicate value: "TCP//9"`},
		{"pods", `spec: {containers: [{name: a, image: x, env: [{name: "a=b"}]}]}`, `spec.containers[0].env[0].name: Invalid value: "a=b"`},
		{"pods", `spec: {containers: [{name: a, image: x, env: [{name: A, value: v, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]}]}`, "may not be specified when `value` is not empty"},
		{"pods", `spec: {containers: [{name: a, image: x, env: [{name: A, valueFrom: {fieldRef: {fieldPath: spec.nope}}}]}]}`, `fieldPath: Unsupported value: "spec.nope"`},
		{"pods", `spec: {containers: [{name: a, image: x, env: [{name: A, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}]}]}`, ``},
		{"pods", `spec: {containers: [{name: a, image: x, env: [{name: A, valueFrom: {secretKeyRef: {name: s}}}]}]}`, `valueFrom.secretKeyRef.key: Required value`},
		{"pods", `spec: {containers: [{name: a, image: x, envFrom: [{}]}]}`, "must specify one of: `configMapRef` or `secretRef`"},
		{"pods", `spec: {containers: [{name: a, image: x, volumeMounts: [{name: gone, mountPath: /x}]}]}`, `spec.containers[0].volumeMounts[0].name: Not found: "gone"`},
		{"pods", `spec: {volumes: [{name: v}], containers: [{name: a, image: x, volumeMounts: [{name: v, mountPath: /x}, {name: v, mountPath: /x}]}]}`, `mountPath: Invalid value: "/x": must be unique`},
		{"pods", `spec: {volumes: [{name: v}], containers: [{name: a, image: x, volumeMounts: [{name: v, mountPath: /x, subPath: ../etc}]}]}`, `subPath: Invalid value: "../etc": must not contain '..'`},
		{"pods", `spec: {volumes: [{name: v}, {name: v}]}`, `spec.volumes[1].name: Duplicate value: "v"`},
		{"pods", `spec: {volumes: [{name: v, emptyDir: {}, hostPath: {path: /x}}]}`, `may not specify more than 1 volume type`},
		{"pods", `spec: {volumes: [{name: v, configMap: {name: c, defaultMode: 9999}}]}`, `must be a number between 0 and 0777 (octal), both inclusive`},
		{"pods", `spec: {volumes: [{name: v, secret: {secretName: c, items: [{key: k, path: /abs}]}}]}`, `must be a relative path`},
		{"pods", `spec: {containers: [{name: a, image: x, resources: {requests: {cpu: 2}, limits: {cpu: 1}}}]}`, `spec.containers[0].resources.requests[cpu]: Invalid value: "2": must be less than or equal to cpu limit of 1`},
		{"pods", `spec: {containers: [{name: a, image: x, resources: {limits: {memory: -1Gi}}}]}`, `resources.limits[memory]: Invalid value: "-1Gi": must be greater than or equal to 0`},
		{"pods", `spec: {containers: [{name: a, image: x, resources: {limits: {ram: 1}}}]}`, `must be a standard resource for containers`},
		{"pods", `spec: {containers: [{name: a, image: x, resources: {limits: {example.org/gpu: 500m}}}]}`, `must be an integer`},
		{"pods", `spec: {containers: [{name: a, image: x, readinessProbe: {}}]}`, `readinessProbe: Required value: must specify a handler type`},
		{"pods", `spec: {containers: [{name: a, image: x, livenessProbe: {successThreshold: 2, tcpSocket: {port: 1}}}]}`, `livenessProbe.successThreshold: Invalid value: 2: must be 1`},
		{"pods", `spec: {containers: [{name: a, image: x, livenessProbe: {httpGet: {port: 0}}}]}`, `httpGet.port: Invalid value: 0`},
		{"pods", `spec: {containers: [{name: a, image: x, securityContext: {privileged: true, allowPrivilegeEscalation: false}}]}`, "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"},
		{"pods", `spec: {containers: [{name: a, image: x, securityContext: {runAsUser: -1}}]}`, `securityContext.runAsUser: Invalid value: -1`},
		{"pods", `spec: {tolerations: [{key: a, operator: Exists, value: b}]}`, `value must be empty when`},
		{"pods", `spec: {tolerations: [{key: a, effect: NoSchedule, tolerationSeconds: 3}]}`, `effect must be 'NoExecute' when`},
		{"pods", `spec: {tolerations: [{operator: Exists}]}`, ``},
		{"pods", `spec: {nodeSelector: {"a b": c}}`, `spec.nodeSelector: Invalid value: "a b"`},
		{"pods", `spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: In}]}]}}}}`, `must be specified when`},
		{"pods", `spec: {affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{labelSelector: {}}]}}}`, `topologyKey: Required value: can not be empty`},
		{"pods", `spec: {topologySpreadConstraints: [{maxSkew: 0, topologyKey: a, whenUnsatisfiable: DoNotSchedule}]}`, `maxSkew: Invalid value: 0: must be greater than zero`},
		{"pods", `spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: ScheduleAnyway, minDomains: 2}]}`, `can only use minDomains if whenUnsatisfiable=DoNotSchedule`},
		{"pods", `spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Perhaps}]}`, `nodeTaintsPolicy: Unsupported value: "Perhaps"`},
		{"pods", `spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule, matchLabelKeys: [b]}]}`, `must not be specified when labelSelector is not set`},
		{"pods", `spec: {affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a, labelSelector: {}, matchLabelKeys: [b], mismatchLabelKeys: [b]}]}}}`, `exists in both`},
		// Unsupported fields.
		{"pods", `spec: {runtimeClassName: ""}`, ``},
		{"pods", `spec: {hostUsers: false}`, ``},
		{"pods", `spec: {hostUsers: false, securityContext: {runAsUser: 65535, fsGroup: 65536}}`, `fsGroup: Invalid value: 65536: must be between 0 and 65535`},
		{"pods", `spec: {hostUsers: false, containers: [{name: a, image: x, securityContext: {runAsUser: 70000}}]}`, `runAsUser: Invalid value: 70000`},
		{"pods", `spec: {hostUsers: false, volumes: [{name: v, persistentVolumeClaim: {claimName: c}}], containers: [{name: a, image: x, volumeDevices: [{name: v, devicePath: /v}]}]}`, `volumeDevices: Forbidden`},
		{"pods", `spec: {hostUsers: false, volumes: [{name: v}], containers: [{name: a, image: x, securityContext: {privileged: true}, volumeMounts: [{name: v, mountPath: /v, mountPropagation: Bidirectional}]}]}`, `may not be Bidirectional`},
		{"pods", `spec: {hostUsers: true}`, ``},
		{"pods", `spec: {hostnameOverride: db.example.org}`, ``},
		{"pods", `spec: {hostnameOverride: Db}`, `spec.hostnameOverride: Invalid value: "Db"`},
		{"pods", `spec: {hostnameOverride: ""}`, `spec.hostnameOverride: Invalid value: ""`},
		{"pods", `spec: {hostnameOverride: db, hostNetwork: true}`, `spec.hostnameOverride: Forbidden: may not be specified when hostNetwork is true`},
		{"pods", `spec: {hostnameOverride: a1234567890123456789012345678901.b1234567890123456789012345678901}`, `spec.hostnameOverride: Too long: may not be more than 64 bytes`},
		{"pods", `spec: {os: {name: windows}}`, `spec.os.name: Forbidden: all nodes run Linux`},
		{"pods", `spec: {securityContext: {seLinuxOptions: {level: "s0:c1"}}}`, ``}, // as on any machine without SELinux
		{"pods", `spec: {securityContext: {seccompProfile: {type: Localhost, localhostProfile: a.json}}}`, ``},
		{"pods", `spec: {securityContext: {seccompProfile: {type: Localhost}}}`, `localhostProfile: Required`},
		{"pods", `spec: {securityContext: {seccompProfile: {type: Localhost, localhostProfile: a/../../b}}}`, `localhostProfile: Invalid`},
		{"pods", `spec: {securityContext: {seccompProfile: {type: Localhost, localhostProfile: /a}}}`, `localhostProfile: Invalid`},
		{"pods", `spec: {securityContext: {appArmorProfile: {type: Localhost, localhostProfile: a}}}`, ``},
		{"pods", `spec: {securityContext: {appArmorProfile: {type: Localhost}}}`, `localhostProfile: Required`},
		{"pods", `spec: {containers: [{name: a, image: x, securityContext: {appArmorProfile: {type: Localhost, localhostProfile: " a"}}}]}`, `padded with whitespace`},
		{"pods", `spec: {securityContext: {supplementalGroupsPolicy: Strict}}`, ``},
		{"pods", `spec: {volumes: [{name: v, persistentVolumeClaim: {}}]}`, `spec.volumes[0].persistentVolumeClaim.claimName: Required value`},
		{"pods", `spec: {volumes: [{name: v, ephemeral: {}}]}`, `spec.volumes[0].ephemeral.volumeClaimTemplate: Required value`},
		{"pods", `spec: {volumes: [{name: v, nfs: {server: "nas,sec=none", path: /x}}]}`, `spec.volumes[0].nfs.server: Invalid value`},
		{"persistentvolumeclaims", `spec: {accessModes: null}`, `spec.accessModes: Required value: at least 1 access mode is required`},
		{"persistentvolumeclaims", `spec: {accessModes: [ReadWriteOncePod, ReadWriteOnce]}`, `spec.accessModes: Forbidden: may not use ReadWriteOncePod with other access modes`},
		{"persistentvolumeclaims", `spec: {resources: {requests: {storage: "0"}}}`, `spec.resources[storage]: Invalid value: "0": must be greater than zero`},
		{"persistentvolumes", `spec: {volumeMode: Block}`, `spec.volumeMode: Forbidden: Block needs a csi volume, or a local one`},
		{"persistentvolumes", `spec: {hostPath: null}`, `spec: Required value: must specify a volume type`},
		{"persistentvolumes", `spec: {nfs: {server: nas, path: /x}}`, `spec.nfs: Forbidden: may not specify more than 1 volume type`},
		{"persistentvolumes", `spec: {persistentVolumeReclaimPolicy: Recycle}`, `spec.persistentVolumeReclaimPolicy: Forbidden: deprecated in Kubernetes`},
		{"persistentvolumes", `spec: {hostPath: null, local: {path: /mnt/d}}`, `spec.nodeAffinity: Required value: Local volume requires node affinity`},
		{"persistentvolumes", `spec: {hostPath: null, local: {path: ../etc}}`, `spec.local.path: Invalid value: "../etc": must not contain '..'`},
		{"persistentvolumes", `spec: {hostPath: null, local: {path: others}}`, `spec.local.path: Invalid value: "others": must be an absolute path`},
		{"storageclasses", `provisioner: ""`, `provisioner: Required value`},
		{"storageclasses", `{provisioner: example.com/a, allowedTopologies: [{matchLabelExpressions: [{key: zone}]}]}`, `allowedTopologies[0].matchLabelExpressions[0].values: Required value`},
		{"storageclasses", `provisioner: shepherd.io/local`, `volumeBindingMode: Invalid value: "Immediate": must be WaitForFirstConsumer`},
		{"pods", `spec: {volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: token}}]}}]}`, ``},
		{"pods", `spec: {volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: token, expirationSeconds: 599}}]}}]}`, `may not specify a duration less than 10 minutes`},
		{"pods", `spec: {volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: token, expirationSeconds: 4294967297}}]}}]}`, `may not specify a duration larger than 2^32 seconds`},
		{"pods", `spec: {volumes: [{name: v, emptyDir: {medium: Tape}}]}`, `spec.volumes[0].emptyDir.medium: Unsupported value`},
		{"pods", `spec: {volumes: [{name: v}], containers: [{name: a, image: x, volumeMounts: [{name: v, mountPath: /v, mountPropagation: Bidirectional}]}]}`, `volumeMounts[0].mountPropagation: Forbidden`},
		{"pods", `spec: {volumes: [{name: v}], containers: [{name: a, image: x, volumeMounts: [{name: v, mountPath: /v, recursiveReadOnly: Enabled}]}]}`, `may only be specified when readOnly is true`},
		{"pods", `spec: {containers: [{name: a, image: x, resources: {limits: {hugepages-2Mi: 4Mi}}}]}`, `spec.containers[0].resources: Forbidden: HugePages require cpu or memory`},
		{"pods", `spec: {containers: [{name: a, image: x, resources: {claims: [{name: c}]}}]}`, `spec.containers[0].resources.claims: Forbidden`},
		{"pods", `spec: {containers: [{name: a, image: x, ports: [{containerPort: 80, hostPort: 80}]}]}`, ``},
		{"pods", `spec: {hostNetwork: true, containers: [{name: a, image: x, ports: [{containerPort: 80, hostPort: 80}]}]}`, ``},
		{"pods", `spec: {containers: [{name: a, image: x, lifecycle: {stopSignal: SIGNOPE}}]}`, `lifecycle.stopSignal: Unsupported value: "SIGNOPE"`},
		{"pods", `spec: {containers: [{name: a, image: x, livenessProbe: {grpc: {port: 1, mode: Odd}}}]}`, `livenessProbe.grpc.mode: Unsupported value`},
		{"pods", `spec: {ephemeralContainers: [{name: a, image: x}]}`, `spec.ephemeralContainers: Forbidden`},
		// Sysctls.
		{"pods", `spec: {securityContext: {sysctls: [{name: kernel.shmmax, value: "1"}, {name: net/core/somaxconn, value: "1"}]}}`, ``},
		{"pods", `spec: {securityContext: {sysctls: [{name: foo-, value: "1"}]}}`, `spec.securityContext.sysctls[0].name: Invalid value: "foo-": must consist of`},
		{"pods", `spec: {securityContext: {sysctls: [{name: kernel.shmmax, value: "1"}, {name: "bar..", value: "1"}]}}`, `spec.securityContext.sysctls[1].name: Invalid value: "bar..": must consist of`},
		{"pods", `spec: {securityContext: {sysctls: [{name: net.core.somaxconn, value: "1"}, {name: net/core/somaxconn, value: "2"}]}}`, `sysctls[1].name: Duplicate value`},
		{"pods", `spec: {securityContext: {sysctls: [{name: kernel.panic, value: "1"}]}}`, `is not a namespaced sysctl`},
		{"pods", `spec: {hostNetwork: true, securityContext: {sysctls: [{name: net.core.somaxconn, value: "1"}]}}`, `may not be specified when 'hostNetwork' is true`},
		{"pods", `spec: {hostIPC: true, securityContext: {sysctls: [{name: kernel.sem, value: "1"}]}}`, `may not be specified when 'hostIPC' is true`},
		// Workloads.
		{"replicasets", `spec: {template: {spec: {containers: [{name: a, image: x, ports: [{containerPort: 80, hostPort: 80, hostIP: "fd00::1"}]}]}}}`, ``},
		{"deployments", `spec: {replicas: -1}`, `spec.replicas: Invalid value: -1: must be greater than or equal to 0`},
		{"deployments", `spec: {selector: {matchLabels: {app: other}}}`, "spec.template.metadata.labels: Invalid value: {\"app\":\"web\"}: `selector` does not match template `labels`"},
		{"deployments", `spec: {template: {spec: {restartPolicy: Never}}}`, `spec.template.spec.restartPolicy: Unsupported value: "Never": supported values: "Always"`},
		{"deployments", `spec: {strategy: {type: Recreate}}`, "spec.strategy.rollingUpdate: Forbidden: may not be specified when strategy `type` is 'Recreate'"},
		{"deployments", `spec: {strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 0%}}}`, "may not be 0 when `maxSurge` is 0"},
		{"deployments", `spec: {strategy: {rollingUpdate: {maxUnavailable: 101%}}}`, `must not be greater than 100%`},
		{"deployments", `spec: {strategy: {rollingUpdate: {maxSurge: some}}}`, `spec.strategy.rollingUpdate.maxSurge: Invalid value: "some"`},
		{"deployments", `spec: {minReadySeconds: 700}`, `must be greater than minReadySeconds`},
		{"deployments", `spec: {template: {spec: {containers: [{name: a, image: ""}]}}}`, `spec.template.spec.containers[0].image: Required value`},
		{"replicasets", `spec: {template: {metadata: {labels: {app: other}}}}`, "`selector` does not match template `labels`"},
		// Services.
		{"services", `spec: {ports: []}`, `spec.ports: Required value`},
		{"services", `spec: {ports: [], clusterIP: None, clusterIPs: [None]}`, ``},
		{"services", `spec: {ports: [{port: 80}, {port: 81, name: b}]}`, `spec.ports[0].name: Required value`},
		{"services", `spec: {ports: [{name: a, port: 80}, {name: b, port: 80}]}`, `spec.ports[1]: Duplicate value`},
		{"services", `spec: {ports: [{name: a, port: 80}, {name: b, port: 80, protocol: UDP}]}`, ``},
		{"services", `spec: {ports: [{port: 80, nodePort: 30000}]}`, "spec.ports[0].nodePort: Forbidden: may not be used when `type` is 'ClusterIP'"},
		{"services", `spec: {type: NodePort, ports: [{name: a, port: 80, nodePort: 30080}, {name: b, port: 81, nodePort: 30080}]}`, `spec.ports[1].nodePort: Duplicate value`},
		{"services", `spec: {type: Odd}`, `spec.type: Unsupported value: "Odd"`},
		{"services", `spec: {type: ExternalName}`, `spec.externalName: Required value`},
		{"services", `spec: {clusterIP: 1.2.3, clusterIPs: [1.2.3]}`, `spec.clusterIPs[0]: Invalid value: "1.2.3": must be a valid IP address`},
		{"services", `spec: {clusterIP: 1.2.3.4, clusterIPs: [1.2.3.5]}`, "first value must match `clusterIP`"},
		{"services", `spec: {type: NodePort, clusterIP: None, clusterIPs: [None]}`, `may not be set to 'None' for NodePort services`},
		{"services", `spec: {selector: {a: "b c"}}`, `spec.selector: Invalid value: "b c"`},
		{"services", `spec: {ports: [{port: 80, targetPort: "too-long-a-port-name"}]}`, `spec.ports[0].targetPort: Invalid value`},
		{"services", `spec: {loadBalancerSourceRanges: [1.2.3.4]}`, `spec.loadBalancerSourceRanges[0]: Invalid value: "1.2.3.4"`},
		{"services", `spec: {loadBalancerSourceRanges: [1.2.3.0/24]}`, "spec.loadBalancerSourceRanges: Forbidden: may only be used when `type` is 'LoadBalancer'"},
		{"services", `spec: {loadBalancerClass: a/b}`, "spec.loadBalancerClass: Forbidden: may only be used when `type` is 'LoadBalancer'"},
		{"services", `spec: {allocateLoadBalancerNodePorts: true}`, "spec.allocateLoadBalancerNodePorts: Forbidden"},
		{"services", `spec: {type: LoadBalancer, loadBalancerClass: "a b", externalTrafficPolicy: Cluster}`, `spec.loadBalancerClass: Invalid value: "a b"`},
		{"services", `spec: {externalIPs: [127.0.0.1], externalTrafficPolicy: Cluster}`, `spec.externalIPs[0]: Invalid value: "127.0.0.1": may not be in the loopback range`},
		{"services", `spec: {internalTrafficPolicy: Odd}`, `spec.internalTrafficPolicy: Unsupported value: "Odd"`},
		{"services", `spec: {externalTrafficPolicy: Local}`, `may only be set for externally-accessible services`},
		{"services", `spec: {sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 86401}}}`, `spec.sessionAffinityConfig.clientIP.timeoutSeconds: Invalid value: 86401`},
		{"services", `spec: {ipFamilies: [IPv5]}`, `spec.ipFamilies[0]: Unsupported value: "IPv5"`},
		{"services", `spec: {ipFamilies: [IPv6, IPv6]}`, `spec.ipFamilies[1]: Duplicate value`},
		{"services", `spec: {ipFamilyPolicy: PreferDualStack}`, ``},
		{"services", `spec: {clusterIP: 10.43.0.7, clusterIPs: [10.43.0.7, 10.43.0.8]}`, `may specify no more than one IP for each IP family`},
		// Nodes, EndpointSlices.
		{"nodes", `spec: {taints: [{key: a, effect: Odd}]}`, `spec.taints[0].effect: Unsupported value: "Odd"`},
		{"nodes", `spec: {taints: [{key: a, effect: NoSchedule}, {key: a, value: b, effect: NoSchedule}]}`, `spec.taints[1]: Duplicate value`},
		{"nodes", `spec: {podCIDR: nope, podCIDRs: [nope]}`, `spec.podCIDRs[0]: Invalid value: "nope": must be a valid CIDR value`},
		{"nodes", `spec: {podCIDR: 10.0.0.0/24, podCIDRs: [10.0.1.0/24]}`, "must match `podCIDR`"},
		{"nodes", `status: {capacity: {cpu: -1}}`, `status.capacity[cpu]: Invalid value`},
		{"endpointslices", `addressType: Odd`, `addressType: Unsupported value: "Odd"`},
		{"endpointslices", `endpoints: [{addresses: []}]`, `must contain at least 1 address`},
		{"endpointslices", `endpoints: [{addresses: [127.0.0.1]}]`, `may not be in the loopback range`},
		{"endpointslices", `endpoints: [{addresses: ["fd00::1"]}]`, `must be an IPv4 address`},
		{"endpointslices", `ports: [{name: a}, {name: a}]`, `ports[1].name: Duplicate value: "a"`},
		{"endpoints", `subsets: [{addresses: []}]`, "subsets[0]: Required value: must specify `addresses` or `notReadyAddresses`"},
		{"endpoints", `subsets: [{addresses: [{ip: 169.254.1.1}]}]`, `subsets[0].addresses[0].ip: Invalid value: "169.254.1.1": may not be in the link-local range`},
		{"endpoints", `subsets: [{notReadyAddresses: [{ip: 10.0.0.300}]}]`, `subsets[0].notReadyAddresses[0].ip: Invalid value`},
		{"endpoints", `subsets: [{addresses: [{ip: 010.0.0.1}]}]`, `without leading zeros`},
		{"endpoints", `subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 80}, {port: 81}]}]`, `subsets[0].ports[0].name: Required value`},
		{"endpoints", `subsets: []`, ``},
		// Policies.
		{"networkpolicies", `spec: {ingress: [{}], egress: [{}]}`, ``},
		{"networkpolicies", `spec: {podSelector: {matchLabels: {a: "b c"}}}`, `spec.podSelector.matchLabels: Invalid value: "b c"`},
		{"networkpolicies", `spec: {policyTypes: [Odd]}`, `spec.policyTypes[0]: Unsupported value: "Odd"`},
		{"networkpolicies", `spec: {policyTypes: [Ingress, Egress, Ingress]}`, `may not specify more than two policyTypes`},
		{"networkpolicies", `spec: {ingress: [{from: [{}]}]}`, `spec.ingress[0].from[0]: Required value: must specify a peer`},
		{"networkpolicies", `spec: {egress: [{to: [{podSelector: {}, ipBlock: {cidr: 10.0.0.0/8}}]}]}`, `spec.egress[0].to[0]: Forbidden: may not specify both ipBlock and another peer`},
		{"networkpolicies", `spec: {egress: [{to: [{ipBlock: {cidr: ""}}]}]}`, `spec.egress[0].to[0].ipBlock.cidr: Required value`},
		{"networkpolicies", `spec: {egress: [{to: [{ipBlock: {cidr: 10.0.0.0}}]}]}`, `ipBlock.cidr: Invalid value: "10.0.0.0"`},
		{"networkpolicies", `spec: {egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}]}`, ``},
		{"networkpolicies", `spec: {egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.0.0.0/8]}}]}]}`, "ipBlock.except[0]: Invalid value: \"10.0.0.0/8\": must be a strict subset of `cidr`"},
		{"networkpolicies", `spec: {egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [11.0.0.0/16]}}]}]}`, `must be a strict subset`},
		{"networkpolicies", `spec: {ingress: [{ports: [{port: 0}]}]}`, `spec.ingress[0].ports[0].port: Invalid value: 0`},
		{"networkpolicies", `spec: {ingress: [{ports: [{port: 80, endPort: 79}]}]}`, "must be greater than or equal to `port`"},
		{"networkpolicies", `spec: {ingress: [{ports: [{port: 80, endPort: 70000}]}]}`, `spec.ingress[0].ports[0].endPort: Invalid value: 70000`},
		{"networkpolicies", `spec: {ingress: [{ports: [{port: http, endPort: 81}]}]}`, "may not be specified when `port` is non-numeric"},
		{"networkpolicies", `spec: {ingress: [{ports: [{endPort: 81}]}]}`, "may not be specified when `port` is not specified"},
		{"networkpolicies", `spec: {ingress: [{ports: [{protocol: ICMP}]}]}`, `protocol: Unsupported value: "ICMP"`},
		// Ingresses.
		{"ingresses", `spec: {defaultBackend: null}`, "spec: Invalid value: null: either `defaultBackend` or `rules` must be specified"},
		{"ingresses", `spec: {defaultBackend: {service: null}}`, `spec.defaultBackend: Required value`},
		{"ingresses", `spec: {defaultBackend: {service: {name: web, port: {name: http}}}}`, `cannot set both port name & port number`},
		{"ingresses", `spec: {defaultBackend: {service: {name: web, port: {number: 0}}}}`, `spec.defaultBackend.service.port: Required value: port name or number is required`},
		{"ingresses", `spec: {defaultBackend: {resource: {kind: Bucket, name: b}}}`, `cannot set both resource and service backends`},
		{"ingresses", `spec: {rules: [{host: 10.0.0.1}]}`, `spec.rules[0].host: Invalid value: "10.0.0.1": must be a DNS name, not an IP address`},
		{"ingresses", `spec: {rules: [{host: "*.example.org"}, {host: "a.*.org"}]}`, `spec.rules[1].host: Invalid value: "a.*.org"`},
		{"ingresses", `spec: {rules: [{http: {paths: []}}]}`, `spec.rules[0].http.paths: Required value`},
		{"ingresses", `spec: {rules: [{http: {paths: [{path: /, backend: {service: {name: web, port: {number: 80}}}}]}}]}`, `pathType: Required value: pathType must be specified`},
		{"ingresses", `spec: {rules: [{http: {paths: [{pathType: Prefix, path: a, backend: {service: {name: web, port: {number: 80}}}}]}}]}`, `path: Invalid value: "a": must be an absolute path`},
		{"ingresses", `spec: {rules: [{http: {paths: [{pathType: Exact, path: "/a/../b", backend: {service: {name: web, port: {number: 80}}}}]}}]}`, `must not contain '/../'`},
		{"ingresses", `spec: {rules: [{http: {paths: [{pathType: Exact, path: "/a/.", backend: {service: {name: web, port: {number: 80}}}}]}}]}`, `cannot end with '/.'`},
		{"ingresses", `spec: {rules: [{http: {paths: [{pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}]}`, ``},
		{"ingresses", `spec: {tls: [{hosts: [a_b]}]}`, `spec.tls[0].hosts[0]: Invalid value: "a_b"`},
		{"ingresses", `{metadata: {annotations: {kubernetes.io/ingress.class: a}}, spec: {ingressClassName: b}}`, "must match `ingressClassName` when both are specified"},
		{"ingressclasses", `spec: {controller: edge}`, `spec.controller: Invalid value: "edge": must be a domain-prefixed path`},
		{"ingressclasses", `spec: {parameters: {kind: "", name: a}}`, `spec.parameters.kind: Required value`},
		{"ingressclasses", `spec: {parameters: {kind: K, name: a, scope: Namespace}}`, "spec.parameters.namespace: Required value: `parameters.scope` is set to 'Namespace'"},
		{"ingressclasses", `spec: {parameters: {kind: K, name: a, namespace: n}}`, "spec.parameters.namespace: Forbidden: `parameters.scope` is set to 'Cluster'"},
	} {
		obj := patched(t, c.kind, c.patch)
		expect(t, c.kind+" "+c.patch, ForObject(obj).Validate(obj), c.want)
	}
}

func TestValidateUpdate(t *testing.T) {
	for _, c := range []struct{ kind, patch, want string }{
		{"configmaps", `data: {k: other}`, ``},
		{"configmaps", `metadata: {uid: other}`, `metadata.uid: Invalid value: "other": field is immutable`},
		{"configmaps", `metadata: {creationTimestamp: "2020-01-01T00:00:00Z"}`, ``},
		{"secrets", `type: other`, `type: Invalid value: "other": field is immutable`},
		{"deployments", `spec: {selector: {matchLabels: {more: x}}, template: {metadata: {labels: {more: x}}}}`, `spec.selector: Invalid value`},
		{"deployments", `spec: {template: {metadata: {labels: {more: x}}}}`, ``},
		{"replicasets", `spec: {selector: {matchLabels: {more: x}}, template: {metadata: {labels: {more: x}}}}`, `spec.selector: Invalid value`},
		{"daemonsets", `spec: {selector: {matchLabels: {more: x}}, template: {metadata: {labels: {more: x}}}}`, `spec.selector: Invalid value`},
		{"statefulsets", `spec: {serviceName: other}`, `spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template'`},
		{"statefulsets", `spec: {replicas: 3, ordinals: {start: 1}, minReadySeconds: 1, revisionHistoryLimit: 1, template: {metadata: {labels: {more: x}}}}`, ``},
		{"controllerrevisions", `revision: 4`, ``},
		{"pods", `spec: {containers: [{name: web, image: "web:2"}]}`, ``},
		{"pods", `spec: {activeDeadlineSeconds: 5}`, ``},
		{"pods", `spec: {tolerations: [{operator: Exists}]}`, ``},
		{"pods", `metadata: {labels: {a: b}}`, ``},
		{"pods", `spec: {nodeName: w1}`, `changed: nodeName`},
		{"pods", `spec: {containers: [{name: web, image: "web:1", command: [a]}]}`, `changed: containers`},
		{"pods", `spec: {containers: [{name: web, image: x}, {name: b, image: x}]}`, `pod updates may not add or remove containers`},
		{"endpointslices", `{addressType: IPv6, endpoints: [{addresses: ["fd00::1"]}]}`, `addressType: Invalid value: "IPv6": field is immutable`},
		{"ingressclasses", `spec: {controller: example.com/other}`, `spec.controller: Invalid value: "example.com/other": field is immutable`},
		{"persistentvolumeclaims", `spec: {volumeName: disk, storageClassName: fast}`, ``},
		{"persistentvolumeclaims", `spec: {accessModes: [ReadWriteMany]}`, `spec: Forbidden: spec is immutable after creation except resources.requests`},
		{"persistentvolumeclaims", `spec: {resources: {requests: {storage: 2Gi}}}`, `for bound claims; changed: resources`},
		{"persistentvolumes", `spec: {hostPath: {path: /other}}`, `spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation`},
		{"persistentvolumes", `spec: {persistentVolumeReclaimPolicy: Delete}`, ``},
		{"storageclasses", `provisioner: example.com/other`, `provisioner: Forbidden: updates to provisioner are forbidden.`},
		{"nodes", `spec: {podCIDR: 10.42.9.0/24, podCIDRs: [10.42.9.0/24]}`, `node updates may not change podCIDR except from "" to valid`},
		{"namespaces", `metadata: {labels: {kubernetes.io/metadata.name: other}}`, ``}, // defaulting puts it back
	} {
		old := samples(t)[c.kind]
		old.SetResourceVersion("5")
		obj := patched(t, c.kind, c.patch)
		obj.(metav1.Object).SetResourceVersion("5")
		k := ForObject(obj)
		k.PrepareForUpdate(obj, old)
		expect(t, c.kind+" "+c.patch, updateErrors(k, obj, old), c.want)
	}
}

func TestSealedData(t *testing.T) {
	old := samples(t)["configmaps"].(*corev1.ConfigMap)
	old.Immutable, old.ResourceVersion = ptr.To(true), "5"
	for name, change := range map[string]func(*corev1.ConfigMap){
		"data":      func(c *corev1.ConfigMap) { c.Data["k"] = "other" },
		"unsealing": func(c *corev1.ConfigMap) { c.Immutable = nil },
	} {
		c := old.DeepCopy()
		change(c)
		expect(t, name, updateErrors(configMapKind, c, old), "field is immutable when `immutable` is set")
	}
	labelled := old.DeepCopy()
	labelled.Labels = map[string]string{"a": "b"}
	expect(t, "label", updateErrors(configMapKind, labelled, old), "")
}

func TestClusterIPIsImmutable(t *testing.T) {
	old := samples(t)["services"].(*corev1.Service)
	old.ResourceVersion = "5"
	given := old.DeepCopy()
	given.Spec.ClusterIP, given.Spec.ClusterIPs = "10.43.0.7", []string{"10.43.0.7"}
	expect(t, "first address", updateErrors(serviceKind, given, old), "")
	moved := given.DeepCopy()
	moved.Spec.ClusterIP, moved.Spec.ClusterIPs = "10.43.0.8", []string{"10.43.0.8"}
	expect(t, "another address", updateErrors(serviceKind, moved, given), "field is immutable")
}

func TestDeadlineAndGates(t *testing.T) {
	old := samples(t)["pods"].(*corev1.Pod)
	old.ResourceVersion = "5"
	old.Spec.ActiveDeadlineSeconds = ptr.To[int64](10)
	old.Spec.Tolerations = []corev1.Toleration{{Key: "a", Operator: corev1.TolerationOpExists}}
	for name, c := range map[string]struct {
		change func(*corev1.Pod)
		want   string
	}{
		"later deadline":  {func(p *corev1.Pod) { p.Spec.ActiveDeadlineSeconds = ptr.To[int64](11) }, "must be less than or equal to previous value"},
		"sooner deadline": {func(p *corev1.Pod) { p.Spec.ActiveDeadlineSeconds = ptr.To[int64](9) }, ""},
		"no deadline":     {func(p *corev1.Pod) { p.Spec.ActiveDeadlineSeconds = nil }, "must not update from a positive integer to nil value"},
		"lost toleration": {func(p *corev1.Pod) { p.Spec.Tolerations = nil }, "existing toleration can not be modified"},
		"added toleration": {func(p *corev1.Pod) {
			p.Spec.Tolerations = append(p.Spec.Tolerations, corev1.Toleration{Operator: corev1.TolerationOpExists})
		}, ""},
		"new gate": {func(p *corev1.Pod) { p.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "a/b"}} }, "only deletion is allowed"},
	} {
		p := old.DeepCopy()
		c.change(p)
		expect(t, name, updateErrors(podKind, p, old), c.want)
	}
}

func TestStatusValidation(t *testing.T) {
	d := samples(t)["deployments"].(*appsv1.Deployment)
	d.ResourceVersion = "5"
	bad := d.DeepCopy()
	bad.Status = appsv1.DeploymentStatus{Replicas: 1, ReadyReplicas: 2}
	expect(t, "deployment", deploymentKind.ValidateStatusUpdate(bad, d), "status.readyReplicas: Invalid value: 2: cannot be greater than status.replicas")
	p := samples(t)["pods"].(*corev1.Pod)
	p.ResourceVersion = "5"
	wrong := p.DeepCopy()
	wrong.Status.PodIPs = []corev1.PodIP{{IP: "nope"}}
	expect(t, "pod", podKind.ValidateStatusUpdate(wrong, p), `status.podIPs[0]: Invalid value: "nope"`)
	n := samples(t)["nodes"].(*corev1.Node)
	n.ResourceVersion = "5"
	odd := n.DeepCopy()
	odd.Status.Capacity = corev1.ResourceList{corev1.ResourcePods: apiresource.MustParse("1500m")}
	expect(t, "node", nodeKind.ValidateStatusUpdate(odd, n), "status.capacity[pods]: Invalid value")
}
