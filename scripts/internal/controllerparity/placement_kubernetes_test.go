package controllerparity

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"
	"time"
)

// placementsPerCluster limits the cases on one Kubernetes, whose scheduler filters the nodes of all of them.
const placementsPerCluster = 250

// scoringConfig makes kube-scheduler score every node that fits, as it does in a small cluster.
const scoringConfig = `---
{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, percentageOfNodesToScore: 100,
  leaderElection: {leaderElect: false}, clientConnection: {kubeconfig: %q, qps: 5000, burst: 5000}, parallelism: 1,
  podInitialBackoffSeconds: 5, podMaxBackoffSeconds: 5}`

// kubeStage is a Kubernetes on which cases run side by side, each on its own nodes.
type kubeStage struct {
	stage
	plane *controlPlane
}

// placeOnKubernetes returns the results by the name of their case.
func placeOnKubernetes(t *testing.T, cases []*placement) map[string]*placed {
	plane := startAPIServer(t)
	k := kubeStage{stage{t, plane.api}, plane}
	plane.write("kubeconfig", fmt.Sprintf(kubeconfig, plane.api.address, plane.file("apiserver.crt"), plane.token))
	k.start("kube-controller-manager", "/healthz", "--kubeconfig", plane.file("kubeconfig"), "--leader-elect=false",
		"--controllers=disruption,persistentvolume-binder", "--kube-api-qps=5000", "--kube-api-burst=5000",
		"--pvclaimbinder-sync-period", syncPeriod.String())
	k.createWorlds(cases)

	// The scheduler starts last, so that its caches have every object. It logs its scores, and it has deleted a
	// pod's victims before it reports on that pod.
	plane.write("scheduler", fmt.Sprintf(scoringConfig, plane.file("kubeconfig")))
	k.start("kube-scheduler", "/readyz", "--config", plane.file("scheduler"), "--vmodule=schedule_one=10",
		"--feature-gates=SchedulerAsyncPreemption=false")
	results := map[string]*placed{}
	for _, p := range cases {
		results[p.name] = &placed{}
	}
	for turn := range maxTurns {
		k.playTurn(cases, turn, results)
	}
	k.awaitBinder("last")
	k.readEffects(results)
	k.readScores(cases, results)
	return results
}

func (k kubeStage) start(program, path string, args ...string) {
	args = append(args, "--tls-cert-file", k.plane.file("apiserver.crt"))
	args = append(args, "--tls-private-key-file", k.plane.file("apiserver.key"))
	k.plane.serve(program, path, args...)
}

// await polls rarely, because each check lists many objects.
func (k kubeStage) await(what string, left func() []object) {
	timeout := time.After(5 * time.Minute)
	for objects := left(); len(objects) > 0; objects = left() {
		select {
		case <-time.After(2 * time.Second):
		case <-timeout:
			k.t.Fatal("still waiting for ", what, ": ", objects[0])
		}
	}
}

// createWorlds creates claims and budgets last, so that their controllers have seen the volumes and pods.
func (k kubeStage) createWorlds(cases []*placement) {
	var worlds [][]object
	for _, p := range cases {
		worlds = append(worlds, p.decode(p.world))
	}
	allNodes := len(ofKind(slices.Concat(worlds...), "Node"))
	var last []object
	for _, world := range worlds {
		enlargeImages(ofKind(world, "Node"), allNodes)
		for _, o := range world {
			if o.kind() == "PersistentVolumeClaim" || o.kind() == "PodDisruptionBudget" {
				last = append(last, o)
			} else {
				k.create(o)
			}
		}
	}
	k.awaitBinder("volumes")
	for _, o := range last {
		k.create(o)
	}
	k.awaitBinder("claims")
	<-time.After(syncPeriod) // the binder retries a conflict only at its next sync
	k.awaitBinder("retries")
	k.await("the status of a budget", func() []object {
		isCounted := func(b object) bool { return b.number("status.observedGeneration") > 0 }
		return slices.DeleteFunc(k.list("PodDisruptionBudget", ""), isCounted)
	})
}

// enlargeImages makes up for the nodes of other cases: kube-scheduler divides an image's size by the number of nodes.
func enlargeImages(nodes []object, allNodes int) {
	for _, node := range nodes {
		for _, image := range node.list("status.images") {
			image["sizeBytes"] = image.number("sizeBytes") * allNodes / len(nodes)
		}
	}
}

// awaitBinder sends a marker through the binder's two queues, each of which has one worker.
func (k kubeStage) awaitBinder(name string) {
	marker := &placement{name: "marker-" + name}
	for _, o := range marker.decode([]string{
		`{kind: PersistentVolume, metadata: {name: $}, spec: {accessModes: [ReadWriteOnce], storageClassName: $,
			capacity: {storage: 1Gi}, hostPath: {path: /data}}}`,
		`{kind: PersistentVolumeClaim, metadata: {name: $, namespace: default}, spec: {accessModes: [ReadWriteOnce],
			storageClassName: $, resources: {requests: {storage: 1Gi}}}}`,
	}) {
		k.create(o)
		k.await("the binder", func() []object {
			if current := k.do("GET", objectPath(o), nil); current.text("status.phase") == "Pending" {
				return []object{current}
			}
			return nil
		})
	}
}

func (k kubeStage) playTurn(cases []*placement, turn int, results map[string]*placed) {
	var created []object
	for _, p := range cases {
		turns := p.turns()
		if turn >= len(turns) {
			continue
		}
		if turn > 0 {
			k.remove(turns[turn-1][0])
		}
		created = append(created, turns[turn]...)
	}
	<-time.After(batchDelay) // kube-scheduler handles deleted and new pods in separate queues
	for _, pod := range created {
		k.create(pod)
	}
	decisions := map[string]decision{}
	k.await("a decision about a pod", func() (left []object) {
		k.provision()
		for _, pod := range k.list("Pod", "new") {
			d, isDecided := decisionOf(pod)
			decisions[pod.text("metadata.namespace")+"/"+pod.name()] = d
			if !isDecided {
				left = append(left, pod)
			}
		}
		return left
	})
	for _, pod := range created {
		name := pod.text("metadata.namespace")
		results[name].Pods = append(results[name].Pods, decisions[name+"/"+pod.name()])
	}
}

// readScores reads the scheduler's log. It has the scores of all nodes that fit, unless only one does.
func (k kubeStage) readScores(cases []*placement, results map[string]*placed) {
	type podOnNode struct{ pod, node string }
	byPlugin := map[podOnNode]map[string]int{}
	for line := range bytes.Lines(must(os.ReadFile(k.plane.file("kube-scheduler.log")))) {
		_, rest, found := bytes.Cut(line, []byte(`"Plugin scored node for pod" `))
		if !found {
			continue
		}
		var at podOnNode
		var plugin string
		var score int
		must(fmt.Sscanf(string(rest), "pod=%q plugin=%q node=%q score=%d", &at.pod, &plugin, &at.node, &score))
		if byPlugin[at] == nil {
			byPlugin[at] = map[string]int{}
		}
		byPlugin[at][plugin] = score
	}
	for _, p := range cases {
		if p.batch {
			continue
		}
		nodes := ofKind(p.decode(p.world), "Node")
		for i, pod := range p.decode(p.pods) {
			d := &results[p.name].Pods[i]
			d.Scores = map[string]map[string]int{}
			for _, node := range nodes {
				scores := byPlugin[podOnNode{p.name + "/" + pod.name(), node.name()}]
				if scores != nil || node.name() == d.Node {
					d.Scores[node.name()] = scores
				}
			}
			d.Fit = slices.Sorted(maps.Keys(d.Scores))
		}
	}
}

func (r *placed) String() string { return string(must(json.Marshal(r))) }
