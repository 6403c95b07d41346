package controllerparity

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

const (
	hostKey = "kubernetes.io/hostname"
	zoneKey = "topology.kubernetes.io/zone"
	// rackKey is the one topology in which the nodes of other cases have no domain.
	rackKey = "$.example.com/rack"

	requiredTerms  = "requiredDuringSchedulingIgnoredDuringExecution"
	preferredTerms = "preferredDuringSchedulingIgnoredDuringExecution"

	// maxTurns is how many pods come one after the other in a case that they do not change.
	maxTurns = 3
)

// placementGenerator builds one case.
type placementGenerator struct {
	*rand.Rand
	*placement
	nodes     []string
	imageSize string
}

// generatePlacement takes the themes in turn.
func generatePlacement(seed uint64) *placement {
	g := &placementGenerator{Rand: rand.New(rand.NewPCG(seed, 7)), placement: &placement{name: fmt.Sprint("c", seed)}}
	g.imageSize = g.oneOf("90000000", "200000000", "600000000", "3000000000")
	themes := []func(){
		g.filters, g.onePreference, g.claimsOfAPod, g.preemption, g.batchOfPods,
		g.filters, g.onePreference, g.podsOfAClaim, g.mixedPreferences, g.scarceVolumes,
	}
	g.add(`{kind: Namespace, metadata: {name: $, labels: {case: $}}}`)
	themes[seed%uint64(len(themes))]()
	return g.placement
}

func (g *placementGenerator) add(format string, args ...any) {
	g.world = append(g.world, strings.Join(strings.Fields(fmt.Sprintf(format, args...)), " "))
}

func (g *placementGenerator) oneOf(choices ...string) string { return choices[g.IntN(len(choices))] }

// sometimes returns one of the choices once in n times, and otherwise "".
func (g *placementGenerator) sometimes(n int, choices ...string) string {
	if g.IntN(n) > 0 {
		return ""
	}
	return g.oneOf(choices...)
}

// some returns a list of one or two items.
func (g *placementGenerator) some(item func() string) string {
	return "[" + commas(item(), g.sometimes(3, item())) + "]"
}

// commas joins the fields that are not empty.
func commas(fields ...string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(fields), func(f string) bool { return f == "" }), ", ")
}

// draftNode and draftPod hold fields in YAML.
type draftNode struct{ zone, spec, size, status string }

type draftPod struct {
	namespace, labels, metadata, spec, status   string
	requests, container, sidecar, tolerations   string
	selector, nodeAffinity, attraction, refusal string
}

func (g *placementGenerator) addNodes(change func(*draftNode)) {
	for i := range 3 + g.IntN(3) {
		n := draftNode{zone: g.oneOf("a", "a", "b", "b", "c", ""), size: "cpu: 4, memory: 8Gi, pods: 110"}
		change(&n)
		name := fmt.Sprint("$-n", i)
		labels := commas("case: $", hostKey+": "+name, g.sometimes(2, "disk: ssd", "disk: hdd"),
			g.oneOf(rackKey+": r1", rackKey+": r2", rackKey+": r3", ""), fmt.Sprintf(`rank: "%d"`, i))
		if n.zone != "" {
			labels = commas(labels, zoneKey+": $-"+n.zone)
		}
		status := commas(n.status, `conditions: [{type: Ready, status: "True"}]`)
		g.add(`{kind: Node, metadata: {name: %s, labels: {%s}}, spec: {%s},
			status: {capacity: {%s}, allocatable: {%[4]s}, %s}}`, name, labels, n.spec, n.size, status)
		g.nodes = append(g.nodes, name)
	}
}

func equalNodes(*draftNode) {}

// weightless requests leave the score for resources as it is.
const weightless = "cpu: 0, memory: 0"

func (g *placementGenerator) draft() *draftPod {
	labels := commas("app: "+g.oneOf("web", "web", "db", "cache"), g.sometimes(2, "rev: r1", "rev: r2"))
	return &draftPod{namespace: "$", labels: labels, requests: weightless}
}

func (p *draftPod) render(name, label, spec string) string {
	within := func(format, fields string) string {
		if fields == "" {
			return ""
		}
		return fmt.Sprintf(format, fields)
	}
	affinity := commas(within("nodeAffinity: {%s}", p.nodeAffinity), within("podAffinity: {%s}", p.attraction),
		within("podAntiAffinity: {%s}", p.refusal))
	main := commas(`name: main, image: "example.com/$:1"`, within("resources: {requests: {%s}}", p.requests), p.container)
	spec = commas(spec, p.spec, within("affinity: {%s}", affinity), "containers: ["+commas("{"+main+"}", p.sidecar)+"]")
	metadata := commas("name: "+name, "namespace: "+p.namespace, "labels: {"+commas(p.labels, label)+"}", p.metadata)
	return "{" + commas("kind: Pod", "metadata: {"+metadata+"}", "spec: {"+spec+"}", within("status: {%s}", p.status)) + "}"
}

func (g *placementGenerator) addOldPod(p *draftPod, node string) {
	spec := "nodeName: " + node + ", tolerations: [{operator: Exists}], terminationGracePeriodSeconds: 3600"
	g.add("%s", p.render(fmt.Sprint("old", len(g.world)), "", spec))
}

// addOldPods adds up to a number of pods, on any nodes.
func (g *placementGenerator) addOldPods(most int, change func(*draftPod)) {
	for range most/2 + g.IntN(most/2+1) {
		p := g.draft()
		change(p)
		g.addOldPod(p, g.oneOf(g.nodes...))
	}
}

func (g *placementGenerator) addNewPod(p *draftPod) {
	spec := "nodeSelector: {" + commas("case: $", p.selector) + "}, tolerations: [" + p.tolerations + "]"
	g.pods = append(g.pods, p.render(fmt.Sprintf("new%02d", len(g.pods)), "new: pod", spec))
}

func (g *placementGenerator) addNewPods(change func(*draftPod)) {
	for range maxTurns {
		p := g.draft()
		change(p)
		g.addNewPod(p)
	}
}

// addOwner returns the metadata of a pod that a ReplicaSet controls. The ReplicaSet is being deleted, so it does
// not act.
func (g *placementGenerator) addOwner() string {
	g.add(`{kind: ReplicaSet, metadata: {name: own, namespace: $, labels: {terminating: now},
		finalizers: [example.com/stay]}, spec: {replicas: 0, selector: {matchLabels: {app: own}},
		template: {metadata: {labels: {app: own}}, spec: {containers: [{name: main, image: main}]}}}}`)
	return "ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: own, controller: true}]"
}

func (g *placementGenerator) addService(name, selector string) {
	g.add(`{kind: Service, metadata: {name: %s, namespace: $}, spec: {clusterIP: None, selector: {%s}}}`, name, selector)
}

func (g *placementGenerator) requests() string {
	return commas(g.oneOf("", "cpu: 10m", "cpu: 250m", "cpu: 500m", "cpu: 1"),
		g.oneOf("", "memory: 32Mi", "memory: 512Mi", "memory: 2Gi"))
}

func (g *placementGenerator) nodeSize() string {
	return commas(g.oneOf("cpu: 2", "cpu: 4", "cpu: 8"), g.oneOf("memory: 4Gi", "memory: 8Gi", "memory: 16Gi"), "pods: 110")
}

func (g *placementGenerator) taints(effects ...string) string {
	taint := func(key string) string {
		return g.sometimes(3, fmt.Sprintf("{key: %s, value: %s, effect: %s}", key, g.oneOf("a", "b"), g.oneOf(effects...)))
	}
	return "taints: [" + commas(taint("gpu"), taint("team")) + "]"
}

func (g *placementGenerator) toleration() string {
	return g.oneOf("", "{operator: Exists}", "{key: gpu, operator: Exists}", "{key: team, value: a}",
		"{operator: Exists, effect: NoSchedule}", "{key: gpu, value: b, effect: NoExecute}",
		"{key: team, operator: Exists, effect: PreferNoSchedule}")
}

func (g *placementGenerator) nodeTerm() string {
	if g.IntN(6) == 0 {
		operator, node := g.oneOf("In", "NotIn"), g.oneOf(g.nodes...)
		return fmt.Sprintf("{matchFields: [{key: metadata.name, operator: %s, values: [%s]}]}", operator, node)
	}
	return "{matchExpressions: " + g.some(func() string {
		return g.oneOf("{key: disk, operator: Exists}", "{key: disk, operator: DoesNotExist}",
			"{key: disk, operator: NotIn, values: [hdd]}", "{key: "+zoneKey+", operator: In, values: [$-a, $-c]}",
			`{key: rank, operator: Gt, values: ["1"]}`, `{key: rank, operator: Lt, values: ["3"]}`)
	}) + "}"
}

func (g *placementGenerator) podSelector() string {
	if g.IntN(7) == 0 {
		return g.oneOf("", "labelSelector: {}")
	}
	selector := g.oneOf("matchLabels: {app: web}", "matchLabels: {app: web}", "matchLabels: {app: db}",
		"matchExpressions: [{key: app, operator: NotIn, values: [web]}]", "matchExpressions: [{key: app, operator: Exists}]")
	return commas("labelSelector: {"+selector+"}", g.sometimes(5, "matchLabelKeys: [rev]"))
}

func (g *placementGenerator) podTerm() string {
	selector := strings.Replace(g.podSelector(), "matchLabelKeys", g.oneOf("matchLabelKeys", "mismatchLabelKeys"), 1)
	namespaces := g.sometimes(5, "namespaces: [$-other]", "namespaces: [$, $-other]",
		"namespaceSelector: {matchLabels: {case: $}}")
	return "{" + commas("topologyKey: "+g.oneOf(hostKey, hostKey, zoneKey, rackKey), selector, namespaces) + "}"
}

func (g *placementGenerator) weighted(field string, term func() string) string {
	return preferredTerms + ": " + g.some(func() string {
		return fmt.Sprintf("{weight: %s, %s: %s}", g.oneOf("20", "40", "60", "100"), field, term())
	})
}

func (g *placementGenerator) spreads(when string) string {
	keys := []string{hostKey, zoneKey, rackKey}
	g.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	return "topologySpreadConstraints: " + g.some(func() string {
		fields := commas("topologyKey: "+keys[0], "whenUnsatisfiable: "+when, "maxSkew: "+g.oneOf("1", "1", "2"),
			g.podSelector(), g.sometimes(3, "nodeTaintsPolicy: Honor"))
		if keys[0] == rackKey {
			fields = commas(fields, g.sometimes(2, "nodeAffinityPolicy: Ignore"))
		}
		if when == "DoNotSchedule" {
			fields = commas(fields, g.sometimes(4, "minDomains: 3", "minDomains: 5"))
		}
		keys = keys[1:]
		return "{" + fields + "}"
	})
}

func (g *placementGenerator) hostPort() string {
	return "ports: [{" + commas("containerPort: 80", "hostPort: "+g.oneOf("80", "80", "81"), g.sometimes(4, "protocol: UDP"),
		g.sometimes(2, "hostIP: 127.0.0.1", "hostIP: 127.0.0.2", "hostIP: 0.0.0.0")) + "}]"
}

// initContainer returns one that ends, or one that stays.
func (g *placementGenerator) initContainer() string {
	resources := g.oneOf("requests: {cpu: 3}", "requests: {memory: 1Gi}", "limits: {example.com/gpu: 1}",
		"requests: {ephemeral-storage: 6Gi}", "")
	return "initContainers: [{" + commas("name: init, image: init, resources: {"+resources+"}",
		g.sometimes(2, "restartPolicy: Always"), g.sometimes(3, "ports: [{containerPort: 82, hostPort: 82}]")) + "}]"
}
