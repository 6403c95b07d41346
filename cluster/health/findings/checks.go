package findings

import (
	"errors"
	"slices"
)

// check declares one check. Its name is in the keys of its findings, so it is kept forever.
type check struct {
	name string
	// effect is that of the findings that have none of their own.
	effect string
	// needs are the inputs without which the check is unknown. It also reads uses, if it can get them.
	needs, uses []*Input
	// from are the leader's probes that it reads. It is unknown until they have run.
	from Sources
	// when says for which states the check is made.
	when func(*State) bool
	// run is nil if another part makes the findings.
	run func(*view, *results)
	// basic says that every cluster has the check, so it is unknown when no server responds.
	basic bool
}

// hasObjects is for the checks of what the leader knows best. A client takes those from the leader's report.
func hasObjects(s *State) bool { return s.Base == nil && s.Missing["status"] == nil }

// hasStatus is for the checks of servers and agents. A client repeats them with what the machines have told it.
func hasStatus(s *State) bool { return s.Status != nil }

func always(*State) bool { return true }

// The names that several files use.
const (
	operationCheck  = "operation"
	nodeCheck       = "node"
	siteCheck       = "site"
	podNetworkCheck = "pod-network"
	notifyCheck     = "notify"
)

func inputs(list ...*Input) []*Input { return list }

// These inputs belong together.
var (
	workloadInputs = slices.Concat(controllerInputs, inputs(podInput, eventInput, nodeInput))
	storageInputs  = inputs(claimInput, volumeInput, storageClassInput)
	routeInputs    = slices.Concat(
		inputs(ingressInput, ingressClassInput, ingressRecordInput, serviceInput),
		inputs(gatewayInput, gatewayClassInput, httpRouteInput), otherRouteInputs)
	serviceInputs = slices.Concat(workloadInputs, inputs(serviceInput, endpointSliceInput))
	memberInputs  = slices.Concat(workloadInputs, storageInputs, inputs(budgetInput))
)

// checks has every check. The loaders of a State read its inputs.
var checks = []check{
	{run: relayObserved, when: always},

	// Workloads and their data.
	{
		name: workloadCheck, run: checkWorkloads, when: hasObjects, basic: true,
		needs: inputs(podInput), uses: workloadInputs,
	},
	{
		name: "unsupported", run: checkUnmetNeeds, when: hasObjects, uses: workloadInputs,
		effect: "the workload runs without doing its job",
	},
	{
		name: variablesCheck, run: checkVariables, when: hasObjects, uses: workloadInputs,
		effect: "a pod gets the new values whenever it restarts, so replicas can differ",
	},
	{name: replicaCheck, run: checkReplicas, when: hasObjects, uses: inputs(volumeInput, nodeInput)},
	{
		name: claimCheck, from: FromAgents, when: hasObjects, needs: inputs(claimInput),
		uses: slices.Concat(memberInputs, inputs(namespaceInput)),
		run: func(v *view, out *results) {
			checkClaims(v, out)
			checkSplitClaims(v, out)
			checkUnusedCopies(v, out)
		},
	},
	{
		name: claimSpaceCheck, run: checkClaimSpace, from: FromAgents, when: hasObjects,
		uses: slices.Concat(storageInputs, inputs(podInput, nodeInput)),
	},
	{
		name: "attachment", run: checkAttachments, when: hasObjects, needs: inputs(attachmentInput, nodeInput),
		effect: "the pod that needs the volume cannot start",
	},
	{
		name: volumeBackupCheck, run: checkVolumeBackups, from: FromServers, when: hasObjects,
		uses: slices.Concat(memberInputs, inputs(importInput)),
	},
	{
		name: "webhook", run: checkWebhooks, from: FromWebhooks, when: hasObjects, uses: slices.Concat(serviceInputs, webhookInputs),
		effect: "every request that the webhook selects is refused",
	},

	// What the loss of a node would cost.
	{
		name: "spread", run: fromForecast(checkSpread), when: hasObjects, basic: true,
		needs: inputs(nodeInput, podInput), uses: memberInputs,
		effect: "the loss of one node would take the workload down",
	},
	{
		name: "capacity", run: fromForecast(checkCapacity), when: hasObjects, basic: true,
		needs: inputs(nodeInput, podInput), uses: slices.Concat(workloadInputs, storageInputs),
		effect: "the loss of a node would leave workloads short of pods",
	},
	{
		name: "hostpath", run: checkHostPaths, when: hasObjects, uses: slices.Concat(workloadInputs, storageInputs),
		effect: "the pod may start without its data",
	},
	{name: "image", run: checkImages, when: hasObjects, uses: inputs(importInput, podInput, nodeInput)},

	// Addresses and sites.
	{
		name: "load-balancer", run: checkBalancers, when: hasObjects, uses: inputs(serviceInput, nodeInput, eventInput),
		effect: "clients may not reach the Service at every node",
	},
	{
		name: vipCheck, run: checkVIPs, when: hasObjects, needs: inputs(serviceInput, nodeInput), uses: serviceInputs,
		effect: "clients may not reach the address",
	},
	{
		name: "ingress", run: checkIngresses, when: hasObjects, uses: slices.Concat(routeInputs, inputs(nodeInput)),
		effect: "sites may not be served as intended",
	},
	{name: siteCheck, run: checkSites, from: FromSites, when: hasObjects, uses: slices.Concat(routeInputs, serviceInputs)},
	{name: serviceCheck, run: checkServices, when: hasObjects, uses: slices.Concat(routeInputs, serviceInputs)},
	{
		name: certificateCheck, run: checkSiteCertificates, when: hasObjects,
		needs: inputs(ingressInput), uses: slices.Concat(routeInputs, inputs(issuedInput)),
	},

	// Nodes.
	{
		name: nodeCheck, run: checkNodes, when: hasObjects, basic: true,
		needs: inputs(nodeInput), uses: slices.Concat(memberInputs, routeInputs, inputs(importInput)),
		effect: "pods may fail or not start there",
	},
	{name: nodeDiskCheck, run: checkNodeDisks, from: FromAgents, when: hasObjects, uses: inputs(nodeInput)},
	{
		name: "dns", run: checkClusterDNS, when: hasStatus, basic: true, uses: inputs(nodeInput),
		effect: "the node's pods cannot resolve Services",
	},
	{
		name: "dns-upstream", run: checkUpstreamDNS, when: hasStatus, basic: true, uses: inputs(nodeInput),
		effect: "the node's pods cannot resolve external names",
	},
	{
		name: podNetworkCheck, run: checkPodNetwork, from: FromMembers, when: hasStatus, basic: true, uses: inputs(nodeInput),
		effect: "connections between the pods of these nodes fail",
	},

	// Servers.
	{name: "quorum", run: checkQuorum, from: FromMembers, when: always},
	{
		name: "server", run: checkServers, from: FromMembers, when: hasStatus, uses: inputs(nodeInput),
		effect: "the cluster has less reserve for the next failure",
	},
	{
		name: "server-links", run: checkLinks, from: fromDiagnoses, when: hasStatus, basic: true, uses: inputs(nodeInput),
		effect: "these servers cannot replicate to each other",
	},
	{
		name: "fsync", run: checkDisks, from: fromDiagnoses, when: hasStatus, basic: true,
		effect: "writes are slow or fail, and leaders may change",
	},
	{
		name: "disk-space", run: checkDisks, from: fromDiagnoses, when: hasStatus, basic: true,
		effect: "the server stops accepting writes when its disk is full",
	},
	{name: "repair", run: checkRepairs, from: fromDiagnoses, when: hasStatus, effect: "the disk may lose more data"},
	{
		name: "lost-writes", run: checkLostWrites, from: fromDiagnoses, when: hasStatus,
		effect: "the cluster has forgotten the changes after that copy",
	},
	{
		name: "settings", run: checkSettings, from: fromDiagnoses, when: hasStatus,
		effect: "the cluster's behaviour depends on which server leads",
	},
	{name: "failover", run: checkEarlyFailover, from: fromDiagnoses, when: hasStatus},
	{
		name: "storage-quota", run: checkStorageQuota, from: fromDiagnoses, when: hasStatus,
		effect: "writes are rejected once the quota is reached",
	},
	{run: relayServerInputs, when: hasStatus},
	{
		name: "backup", run: checkBackups, from: fromDiagnoses, when: hasStatus, basic: true,
		effect: "a restore would lose more than was planned, or have no backup",
	},

	// All machines, and the cluster as a whole.
	{
		name: "clock", run: checkClocks, from: FromMembers, when: hasStatus, basic: true, uses: inputs(nodeInput),
		effect: "the dates in logs and certificates disagree",
	},
	{
		name: "certificate", run: checkCertificates, from: fromDiagnoses, when: always, basic: true, uses: inputs(nodeInput),
		effect: "its connections fail once the certificate is not valid",
	},
	{
		name: "version", run: checkVersions, from: FromMembers, when: hasStatus, basic: true, uses: inputs(nodeInput),
		effect: "the features of the newer release are not in use yet",
	},
	{name: "pending", run: checkRestore, when: hasObjects, effect: "this does not finish by itself"},
	{name: notifyCheck, run: checkNotificationTargets, when: hasObjects},

	// The chain makes these findings, and its inputs are declared here.
	{
		name: operationCheck, uses: slices.Concat(serviceInputs, storageInputs),
		effect: "pods or servers are interrupted while it lasts",
	},

	// This one stands for the checks that lack a source.
	{name: awaitedCheck},

	// A client observes these, or a server reports them.
	{name: "access", effect: "the holder can do more than the role suggests"},
	{name: "api", effect: "clients without failover depend on one machine"},
	{name: "api-address", from: fromDiagnoses},
	{name: "api-address-route", from: fromDiagnoses},
	{name: "audit-log", from: fromDiagnoses, effect: "requests are served, but their audit events are lost"},
	{name: "ca-rotation", from: fromDiagnoses, effect: "no machine can join, and the old CA may still be accepted"},
	{name: "clone", from: fromDiagnoses, effect: "the cluster runs without the clone, which has the cluster's keys"},
	{name: "data-dir", from: fromDiagnoses, effect: "the server would not find its data after a restart"},
	{name: "oidc", from: fromDiagnoses, effect: "OIDC tokens are refused unless their signing key is known already"},
}

var errNoServer = errors.New("no server responds")

// perform runs the check, or records why it cannot be made.
func (c *check) perform(v *view, found *ledger) {
	out := &results{check: c.name, maintenance: v.Maintenance, awaited: c.from&v.Awaited != 0, ledger: found}
	if c.basic && v.Missing["status"] != nil {
		out.unknown("cluster", errNoServer)
	}
	if c.run == nil || !c.when(v.State) {
		return
	}
	if err := v.missing(c.needs...); err != nil {
		out.unknown("cluster", err)
		return
	}
	c.run(v, out)
}

func effectOf(f *Finding) string {
	switch {
	case f.Effect != "":
		return f.Effect
	case f.Status == Unknown:
		return "a problem here would go unnoticed"
	}
	for i := range checks {
		if c := &checks[i]; c.name == f.Check && c.effect != "" {
			return c.effect
		}
	}
	return "the cluster runs without what this check covers"
}

// relayObserved records what only the client can find.
func relayObserved(v *view, out *results) {
	for _, f := range v.Observed {
		topic{out: out, of: f}.add(f.Status, f.Message, f.Remedy)
	}
}
