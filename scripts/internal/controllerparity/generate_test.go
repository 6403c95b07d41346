package controllerparity

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// generator makes one sequence. It creates a workload named web and some objects around it, disturbs them, and then
// repairs what it has broken. It does not see the cluster, so a step may find nothing to act on.
type generator struct {
	*rand.Rand
	steps []string
	// workload is the kind of web.
	workload string
	// templates are those used so far; the last one is current.
	templates []string
	// actions are the disturbances that fit the objects of this sequence.
	actions []action
	// repairs are the last steps.
	repairs []string
}

type action struct {
	weight int
	take   func()
}

func generate(seed uint64) sequence {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0))}
	g.workload = g.pick("Deployment", "Deployment", "Deployment", "StatefulSet", "StatefulSet", "StatefulSet",
		"DaemonSet", "DaemonSet", "Job", "Job", "Job", "CronJob", "CronJob", "ReplicaSet", "Pod")
	if g.chance(15) {
		g.quota()
	}
	g.createWorkload()
	g.podActions()
	g.nodeActions()
	if g.chance(30) || g.workload == "Pod" {
		g.service()
	}
	if g.chance(25) {
		g.budget()
	}
	if g.isScalable() && g.chance(25) {
		g.autoscaler()
	}
	for range 3 + g.IntN(5) {
		g.disturb()
	}
	if g.chance(6) {
		g.add("delete Namespace/")
	}
	g.steps = append(g.steps, g.repairs...)
	g.repairWorkload()
	return sequence{name: fmt.Sprint("seed-", seed), steps: g.steps}
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func (g *generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

// fill replaces each <a|b|c> with one of its choices. Choices may nest.
func (g *generator) fill(text string) string {
	for {
		end := strings.IndexByte(text, '>')
		if end < 0 {
			return text
		}
		start := strings.LastIndexByte(text[:end], '<')
		text = text[:start] + g.pick(strings.Split(text[start+1:end], "|")...) + text[end+1:]
	}
}

// add appends steps, with their choices made.
func (g *generator) add(steps ...string) {
	for _, step := range steps {
		g.steps = append(g.steps, strings.TrimSpace(g.fill(step)))
	}
}

// may offers a step as a disturbance. If it is taken, the sequence ends with its repairs.
func (g *generator) may(weight int, step string, repairs ...string) {
	g.mayDo(weight, func() {
		g.add(step)
		g.repairWith(repairs...)
	})
}

func (g *generator) mayDo(weight int, take func()) {
	g.actions = append(g.actions, action{weight, take})
}

func (g *generator) repairWith(repairs ...string) {
	for _, repair := range repairs {
		if !slices.Contains(g.repairs, repair) {
			g.repairs = append(g.repairs, repair)
		}
	}
}

func (g *generator) disturb() {
	total := 0
	for _, a := range g.actions {
		total += a.weight
	}
	n := g.IntN(total)
	for _, a := range g.actions {
		if n -= a.weight; n < 0 {
			a.take()
			return
		}
	}
}

// some returns about a third of the fields, for a YAML map.
func (g *generator) some(fields ...string) (text string) {
	for _, field := range fields {
		if g.chance(35) {
			text += g.fill(field) + ", "
		}
	}
	return text
}

func (g *generator) isScalable() bool {
	return g.workload == "Deployment" || g.workload == "StatefulSet" || g.workload == "ReplicaSet"
}

const anyPod = "Pod/#<0|1|2|3|4|5>"

func (g *generator) podActions() {
	g.may(5, "delete "+anyPod+" <|||Now>")
	g.may(3, "evict "+anyPod)
	g.may(5, "report "+anyPod+" <ok|ok|unready|unready|crash|evicted|done>")
	g.may(4, "hold - true", "hold - false")
	g.mayDo(3, func() {
		pod := g.fill(anyPod)
		g.add("patch " + pod + " {metadata: {labels: {app: <other|null>}}}")
		if g.chance(40) {
			g.add("patch Pod/#0 {metadata: {labels: {app: web}}}")
		}
	})
}

func (g *generator) nodeActions() {
	weight := 1
	if g.workload == "DaemonSet" {
		weight = 3
	}
	for _, node := range []string{"a", "a", "b"} {
		target := " Node/" + node
		g.may(weight, "patch"+target+" {spec: {unschedulable: true}}", "patch"+target+" {spec: {unschedulable: null}}")
		g.may(weight, "patch"+target+" {spec: {taints: [{key: test, effect: <NoSchedule|NoExecute>}]}}",
			"patch"+target+" {spec: {taints: null}}")
	}
	g.may(weight, "patch Node/a {metadata: {labels: {sequence: null}}}", "patch Node/a {metadata: {labels: {sequence: $ns}}}")
	g.may(weight+1, "delete Node/a", "create Node/a")
	g.may(weight, "create Node/c")
}

func (g *generator) quota() {
	const hard = "{spec: {hard: {<pods: <0|1|2|3>|requests.cpu: <0|200m|300m>|count/pods: <2|3>|persistentvolumeclaims: 1>}}}"
	g.add("create ResourceQuota/limit " + hard)
	g.may(5, "patch ResourceQuota/limit "+hard)
	g.repairWith("delete ResourceQuota/limit")
}

func (g *generator) service() {
	const ports = "ports: [{name: web, port: 80, targetPort: <http|http|8080|admin|missing>}]"
	const create = "create Service/web {spec: {<|clusterIP: None, ><||publishNotReadyAddresses: true, >"
	const subsets = "{subsets: [{<addresses|addresses|notReadyAddresses>: [{ip: 192.0.2.<1|2>}], ports: [{name: web, port: 81}]}]}"
	if g.chance(25) {
		g.add(create+ports+"}}", "create Endpoints/web "+subsets)
		g.may(4, "patch Endpoints/web "+subsets)
	} else {
		g.add(create + "selector: {app: web}, " + ports + "}}")
	}
	g.may(6, "patch Service/web {spec: {<selector: <null|{app: web}|{app: other}>|publishNotReadyAddresses: <true|false>|"+ports+">}}")
	g.may(2, "delete Service/web <||Orphan|Foreground>")
	g.may(1, "delete Endpoints/web")
}

func (g *generator) budget() {
	const limit = "<minAvailable: <0|1|2|50%|100%>, maxUnavailable: null|maxUnavailable: <0|1|50%>, minAvailable: null>"
	const policy = "unhealthyPodEvictionPolicy: <AlwaysAllow|IfHealthyBudget|null>"
	g.add("create PodDisruptionBudget/web {spec: {" + g.some(policy) + "selector: <{matchLabels: {app: web}}|{}>, " + limit + "}}")
	g.may(4, "patch PodDisruptionBudget/web {spec: {<"+limit+"|"+policy+"|selector: null>}}")
	g.may(12, "evict "+anyPod)
}

func (g *generator) autoscaler() {
	const target = "target: <{type: Utilization, averageUtilization: <50|100>}|{type: AverageValue, averageValue: 100m}>"
	const metrics = "metrics: [<{type: Resource, resource: {name: cpu, " + target + "}}|" +
		"{type: ContainerResource, containerResource: {name: cpu, container: <main|main|sidecar>, " + target + "}}>]"
	const behavior = "behavior: {<scaleUp: {selectPolicy: Disabled}, ||>scaleDown: {stabilizationWindowSeconds: 0, " +
		"<selectPolicy: Disabled|policies: [{type: Percent, value: 100, periodSeconds: 1}]>}}"
	const load = "load - <0|60|180|240|360|1200>"
	g.add(load, "create HorizontalPodAutoscaler/web {spec: {"+g.some("minReplicas: <1|2>", metrics, behavior)+
		"maxReplicas: <2|3|4>, scaleTargetRef: {apiVersion: apps/v1, kind: "+g.workload+", name: web}}}")
	g.may(15, load)
	g.may(6, "patch HorizontalPodAutoscaler/web {spec: {<minReplicas: <1|2|null>|maxReplicas: <2|4>|"+metrics+">}}")
	g.may(1, "delete HorizontalPodAutoscaler/web")
}
