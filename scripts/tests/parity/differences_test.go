package parity

import (
	"regexp"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/resource"
)

// difference is a deliberate difference from Kubernetes. The manual prints what and why.
type difference struct {
	what, why string
	// cases is a regular expression for "Suite line case: KUBERNETES | SHEPHERD", where both
	// responses are without the facts that they share. It is empty if the test cannot see the difference.
	cases string
	// text, if set, must accept Shepherd's error message or warnings.
	text func(string) bool
}

var differences = []difference{
	{
		what:  "Fields that Shepherd cannot honor are rejected or get a warning; see [Fields](#fields).",
		why:   "A requirement that is silently ignored is found too late.",
		cases: `: 20. .*\| 422`, text: rejectsField,
	}, {
		what: "Some invalid values get a warning that ends in `(Kubernetes rejects this)` instead of an error: a finalizer without a domain, " +
			"an unknown `fsGroupChangePolicy`, an invalid name in an optional reference, changed quota scopes, and others.",
		why:   "Such objects work, so an error would only break a manifest that is in use.",
		cases: `: 4(00|22) \| 20`, text: isLenient,
	}, {
		what: "These are accepted without a warning: a PUT of a PodDisruptionBudget or RuntimeClass without `resourceVersion`; `clusterIPs` without `clusterIP`; " +
			"`loadBalancerSourceRanges` left over after a change of type; any `generation` or namespace phase, which the server overwrites.",
		why: "The intent is clear.",
		cases: `^((PodDisruptionBudget|RuntimeClass) full put manifest|Service headless spec.clusterIP|Service balanced spec.type|` +
			`ConfigMap full metadata.generation|Namespace full status.phase) \w+: 422 \| 20`,
	}, {
		what: "Validation is stricter for `hostIP`, `emptyDir.medium`, `nfs.server`, `local.path`, `topologyKey`, operands of `Gt` and `Lt`, " +
			"a pod's phase, duplicate claim templates, a negative `revisionHistoryLimit`, an empty Job selector, EndpointSlice ports, " +
			"a LimitRange's name and quantities, a Node's `podCIDRs` and conditions, resource names in a status, " +
			"an APIService's Service name, an empty `reclaimPolicy`, `nodeStageSecretRef`, and a malformed `resourceVersion` on create, except in a dry run.",
		why: "The values have no valid meaning. An error at the request is easier to fix than one on a node.",
		cases: `(\.hostIP wrong|\.medium wrong|nfs.server wrong|local.path wrong|topologyKey wrong|preference.*values\[0] \w+|` +
			`^Pod running status.phase wrong|volumeClaimTemplates twice|revisionHistoryLimit wrong|^Job manual spec.selector.*|^EndpointSlice full ports\[0].port \w+|` +
			`^LimitRange full (metadata.*|.*storage wrong)|^Node full (spec.podCIDRs|status.(capacity|allocatable|conditions)).*|reclaimPolicy empty|nodeStageSecretRef.*|` +
			`status.capacity wrong|^APIService .*service.name\w* wrong|metadata.resourceVersion wrong): 20. .*\| 4`,
	}, {
		what:  "A claim's `dataSource` that is neither a PersistentVolumeClaim nor a VolumeSnapshot is rejected, not dropped.",
		why:   "A typing error would restore an empty volume.",
		cases: `spec.dataSource.\w+ \w+: 201 -spec.dataSource .*\| 422`,
	}, {
		what: "Only `csi` and `local` volumes can have `volumeMode: Block`, and only `csi` volumes can be resized or modified; " +
			"those of Shepherd's own classes can grow. A claim of a `shepherd.io/local` class is rejected " +
			"if it has `volumeMode: Block`, a data source or a VolumeAttributesClass.",
		why:   "Nothing would carry out the request.",
		cases: `^csi hostPath block is: 201 .*\| 422`,
	}, {
		what:  "A CSINode's `status` is always empty.",
		why:   "Agents do not report storage health.",
		cases: `^(CSINode|csi) .*: 201 \| 201 status={}$`,
	}, {
		what:  "An empty `spec.resources` does not make a pod `BestEffort`.",
		why:   "Its containers' requests and limits still apply.",
		cases: `^Pod \S+ spec.resources \w+: 201 .*status.qosClass="BestEffort" \| 201`,
	}, {
		what:  "A resize may also change `resizePolicy`.",
		why:   "The policy matters only to a resize, and replacing the pod for it would defeat its purpose.",
		cases: `^pod-resize policy is: 422 \| 200`,
	}, {
		what: "These are rejected at once: an empty seccomp `localhostProfile`; a `HugePages` volume in a pod that requests no such pages; " +
			"IDs above 65535 and `Bidirectional` mounts with `hostUsers: false`.",
		why:   "No node could start the pod.",
		cases: `^Pod (confined \S+seccompProfile.localhostProfile empty|hugepages spec.containers\[0].resources (omit|empty)): 201 .*\| 422`,
	}, {
		what:  "If an update of a pod omits `spec.resources`, the pod keeps them.",
		why:   "They cannot be removed, and older clients drop the field.",
		cases: `^Pod shared spec.resources remove: 422 \| 200`,
	}, {
		what:  "An AppArmor annotation is not copied to `appArmorProfile`; see [pod fields](pods.md).",
		why:   "The field would keep an annotated pod off each node without AppArmor.",
		cases: `^pod-fields AppArmor annotation is: 201 (\S+appArmorProfile\S+ )+\| 201( warn\S+)?$`,
	}, {
		what:  "A dry run checks the range of a node port.",
		why:   "The real request would fail.",
		cases: `\.nodePort (wrong|huge): 201 .*\| 422`,
	}, {
		what:  "Malformed patches and objects get 400 or 422 where Kubernetes responds with 500.",
		why:   "The fault is the client's, and a retry cannot help.",
		cases: `: 500 \| 4(00|22)`,
	}, {
		what:  "A write to `/status` does not change labels, finalizers or owner references.",
		why:   "Permission to report a status should not move a pod into a Service or attract pods to a node.",
		cases: `label by status is: 200 metadata.labels.new="a" \| 200$`,
	}, {
		what: "Fields whose writer is unknown, as in objects that early releases stored, belong to `unrecorded-changes` instead of `before-first-apply`. An apply does not remove them, nor metadata that nobody owns; a patch does. " +
			"The tool named by the label `app.kubernetes.io/managed-by` may take over those fields and its own patches without a conflict.",
		why:   "Flux prunes all that `before-first-apply` owns, and Helm 4 continues the releases of Helm 3.",
		cases: `^first-apply labelled, over its own is: 409 \| 200`,
	}, {
		what: "Controllers own the spec fields, labels and annotations that they change, as `kube-controller-manager`. They and the agents own nothing in a pod or a status.",
		why:  "Those writes dominate a rollout, and no manifest competes for them.",
	}, {
		what: "The default `not-ready` and `unreachable` tolerations last for `--eviction-grace`, not 300 seconds. [Some pods](failures.md#what-happens-to-each-pod) stay longer.",
		why:  "Pods of a lost node are replaced sooner.",
	}, {
		what: "A ReplicaSet may have more pods than replicas: it [replaces the pods of a lost node](failures.md#replacements) without deleting them, and [moves pods](scheduling.md#rebalancing) to restore their spread.",
		why:  "Replicas are back in seconds, and a returned node does not stay empty.",
	}, {
		what: "During an [early failover](failures.md#a-lost-node), an endpoint with a hostname " +
			"is neither `ready` nor `serving`, but its own DNS name still resolves. " +
			"The slice's annotation `shepherd.io/kept-names` lists such addresses.",
		why: "Proxies such as Traefik must drop the pod, and no other pod stands in for that name.",
	}, {
		what: "Endpoints that never had a Service stay. Kubernetes deletes most of them when its controllers start.",
		why:  "Programs such as Patroni keep their state there.",
	}, {
		what: "On a cordoned node, the eviction of a Deployment's last available pod gets 429 until [a replacement is available](scheduling.md#drains).",
		why:  "A drain should not take a single replica down.",
	}, {
		what: "If a pull fails, the node [copies the image](images.md#copies-from-other-nodes) from another node or uses its cache. With `Always`, that needs a pod of the same revision, or an import. With `Never` it copies imported images, and with `IfNotPresent` those come before the registry.",
		why:  "A replacement must start without the registry.",
	}, {
		what: "With the reclaim policy Delete, a local or replicated volume stays `Released` [for 7 days](storage.md#a-claim-that-was-deleted-by-mistake) after its claim's deletion.",
		why:  "A deletion may be a mistake.",
	}, {
		what:  "A CronJob that names hours runs once when clocks change for summer time. A new schedule starts no Job for a time before the change.",
		why:   "A nightly job should run neither twice nor by surprise.",
		cases: `^CronJob \S+ spec\.(schedule|timeZone) .*: 200 .*shepherd\.io/schedule-changed=`,
	}, {
		what:  "A pod that gets defaults from a LimitRange has no annotation `kubernetes.io/limit-ranger`.",
		why:   "It is only a note. `kubectl describe limitrange` shows the defaults.",
		cases: `^limits request below it is: 201 metadata.annotations.kubernetes.io/limit-ranger="[^|]*" \| 201$`,
	}, {
		what: "A Node is created without the `not-ready` taint.",
		why:  "The scheduler reads the `Ready` condition itself.",
	}, {
		what: "If an update only omits the `hostPort`s of a `hostNetwork` template, the template keeps them.",
		why:  "The pods are the same, so no rollout starts.",
	}, {
		what:  "An image reference that is invalid and has no tag defaults to `imagePullPolicy: Always`.",
		why:   "It cannot be pulled under either policy, and a changed default would change stored templates.",
		cases: `\.image wrong: 201 (@PullPolicy="IfNotPresent" \| 201|\| 201 @PullPolicy="Always")$`,
	}, {
		what:  "The mounted service account token has `expirationSeconds: 3600`, not 3607.",
		why:   "In Kubernetes 3607 marks a token that may be extended to a year. Shepherd extends none.",
		cases: `automountServiceAccountToken wrong: 201 spec.volumes=\S*3607\S* \| 201 spec.volumes=\S*3600\S*$`,
	}, {
		what: "A new pod's token volume is named `kube-api-access-token`, without a random suffix.",
		why:  "Replicas then have equal specs, which a server decodes only once.",
	}, {
		what:  "In an IPv4 cluster, a headless Service without a selector defaults to `SingleStack`.",
		why:   "The cluster has one family. Endpoints of both families are served anyway.",
		cases: `^Service headless spec.selector\S* omit: 20.*DualStack" \| 20`,
	}, {
		what:  "`externalIPs` need `--external-ips` on servers and agents.",
		why:   "They let anyone who can write a Service intercept traffic (CVE-2020-8554).",
		cases: `^values external IP is: 201 .*\| 422`,
	}, {
		what:  "A CustomResourceDefinition without a name conflict is established in the response to its creation.",
		why:   "Every server serves it from the same commit on.",
		cases: `^CustomResourceDefinition \S+ (create is|spec.names.\w+ \w+): 201 (status\S+ )*\| 201 !?status\.`,
	}, {
		what:  "A PriorityLevelConfiguration maps to one of four fixed flows; a warning names it.",
		why:   "Flows share the server by weight and have no concurrency limit of their own.",
		cases: `^PriorityLevelConfiguration .*nominalConcurrencyShares`, text: func(text string) bool { return strings.Contains(text, "join the flow") },
	}, {
		what:  "A ValidatingAdmissionPolicy gets its status in the response to the write.",
		why:   "No separate controller is needed for it.",
		cases: `^ValidatingAdmissionPolicy .*: 20. (status={} )?\| 20. status.observedGeneration=.( status.typeChecking={})?$`,
	}, {
		what:  "These are rejected at once: a quota on a resource that is not counted, a sysctl that is not namespaced, a StatefulSet name above 52 characters, a Binding to a missing Node.",
		why:   "The quota would limit nothing, and the pods could not start.",
		cases: `^rules (uncounted quota|node sysctl|long set name) is: 201 .*\| 422`,
	}, {
		what:  "ServiceCIDR is read-only.",
		why:   "The server flag `--service-cidr` sets it.",
		cases: `^defaults service CIDR is: 201 .*\| 405`,
	}, {
		what: "Deprecated bookkeeping differs: no `deprecated.daemonset.template.generation`, no `selfLink`; " +
			"`autoscaling/v1` has further metrics and `behavior` in `shepherd.io/autoscaling-v2`, not in `autoscaling.alpha.kubernetes.io` annotations; " +
			"`deprecatedTopology` is stored; `currentCPUUtilizationPercentage` is read-only.",
		why: "Current fields carry the same information.",
		cases: `: 20. metadata.annotations.deprecated.daemonset\S+ \| 20.$|` +
			`(selfLink|deprecatedTopology|currentCPUUtilizationPercentage) \w+: 20. .*\| 20`,
	}, {
		what: "A HorizontalPodAutoscaler has a `generation`. A terminating Namespace or CustomResourceDefinition has `deletionGracePeriodSeconds: 0`. " +
			"The `generation` of a CustomResourceDefinition also rises when it is deleted or gets an empty `conversion.webhook`.",
		why: "Clients can treat them like other kinds.",
		cases: `^((HorizontalPodAutoscaler|later-defaults zero) .*: 20. \| 20. metadata.generation=.|` +
			`(Namespace|CustomResourceDefinition) \S+ (delete is|spec.conversion.webhook add): 200 \| 200( metadata.deletionGracePeriodSeconds=0)?( metadata.generation=2)?)$`,
	}, {
		what: "An update gets warnings only for what it changes. Endpoints get no deprecation warning. " +
			"Orphaning the pods of a ReplicationController gets a warning, as do an Ingress without an IngressClass, an unknown `format` in a schema, and a change that `managedFields` cannot record.",
		why: "A warning should call for action on that request.",
		cases: `^(Secret tls (label|annotate|put|put manifest) is: 200 warn\(tls\) \| 200|Endpoints .*: 20. warn\(v1 Endpoints.*\) \| 20.|` +
			`ServiceAccount full secrets\[0\].name remove: 200 \| 200 warn\(this change .* is not recorded in managedFields\)|` +
			`(ReplicationController full delete is|.*openAPIV3Schema.format \w+): 20. \| 20. warn.*)$`,
	}, {
		what:  "Fields that Kubernetes 1.34 lacks, or drops behind a feature gate, are validated and stored.",
		why:   "Shepherd uses the API types of a later version.",
		cases: `: 20. .*warn\(unknown field "@.*\||(allocatedResourcesStatus|extendedResourceClaimStatus|^Lease full spec.(strategy|preferredHolder)) \w+: 20`,
	},
}

// covers reports whether the difference explains why a case was not answered as wanted.
func (d difference) covers(name, want string, got result) bool {
	without := func(answer, other string) string {
		words, shared := strings.Fields(answer), strings.Fields(other)[1:]
		return strings.Join(slices.DeleteFunc(words, func(w string) bool { return slices.Contains(shared, w) }), " ")
	}
	return d.cases != "" && regexp.MustCompile(d.cases).MatchString(name+": "+without(want, got.answer)+" | "+without(got.answer, want)) &&
		(d.text == nil || d.text(got.text))
}

func rejectsField(message string) bool {
	return slices.ContainsFunc(resource.FieldEffects(), func(e resource.FieldEffect) bool {
		return e.Effect == "rejected" && strings.Contains(message, "Forbidden: "+e.Reason)
	})
}

func isLenient(warnings string) bool { return strings.Contains(warnings, "(Kubernetes rejects this)") }

// ownWarning reports whether a warning is about a wish that Shepherd does not follow.
func ownWarning(text string) bool {
	return strings.Contains(text, ": ignored: ") || strings.HasPrefix(text, "spec.ingressClassName: ")
}
