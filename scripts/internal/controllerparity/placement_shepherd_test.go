package controllerparity

import (
	"encoding/json"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// shepherdStage is a Shepherd with the world of one case.
type shepherdStage struct {
	stage
	server *shepherd
	test   *testing.T
}

func withWorld(t *testing.T, p *placement, use func(shepherdStage)) {
	synctest.Test(t, func(t *testing.T) {
		c := &shepherd{store: fsm.New(fsm.DefaultConfig()), term: 1, termEnded: make(chan struct{})}
		c.start(t)
		s := shepherdStage{stage{t, c}, c, t}
		for _, o := range p.decode(p.world) {
			s.create(o)
			if o.kind() == "Namespace" || o.kind() == "PersistentVolumeClaim" {
				s.settle() // claims compete in their order
			}
		}
		s.settle()
		use(s)
	})
}

func (shepherdStage) settle() {
	time.Sleep(time.Second)
	synctest.Wait()
}

// schedule shows the pods to the scheduler in one command. The scheduler tries a nominated node first.
func (s shepherdStage) schedule(pods []object, nominated string) (decisions []decision) {
	command := fsm.Command{Term: 1}
	for _, o := range pods {
		o.child("spec")["schedulingGates"] = []object{{"name": "example.com/test"}}
		s.create(o)
		var pod corev1.Pod
		if err := json.Unmarshal(must(send(s, "GET", objectPath(o), nil)), &pod); err != nil {
			s.t.Fatal(err)
		}
		pod.Spec.SchedulingGates = nil
		pod.Status.NominatedNodeName = nominated
		command.Ops = append(command.Ops, must(resource.UpdateOp(&pod)))
	}
	if result := must(s.server.Propose(s.test.Context(), command)); result.Code != fsm.OK {
		s.t.Fatal("remove the scheduling gates: ", result.Detail)
	}
	s.settle()
	s.provision()
	s.settle()
	for _, o := range pods {
		pod := s.do("GET", objectPath(o), nil)
		d, isDecided := decisionOf(pod)
		if !isDecided {
			s.t.Fatal("no decision about the pod ", pod)
		}
		decisions = append(decisions, d)
	}
	return decisions
}

// placeBatchOnShepherd gives the scheduler a number of pods at a time.
func placeBatchOnShepherd(t *testing.T, p *placement, atOnce int) *placed {
	result := &placed{}
	withWorld(t, p, func(s shepherdStage) {
		for pods := range slices.Chunk(p.decode(p.pods), atOnce) {
			result.Pods = append(result.Pods, s.schedule(pods, "")...)
		}
		s.readEffects(map[string]*placed{p.name: result})
	})
	return result
}

// placeOnShepherd places each pod once freely, and then once for each node, to see whether it fits there.
func placeOnShepherd(t *testing.T, p *placement) *placed {
	result := &placed{}
	world, pods := p.decode(p.world), p.decode(p.pods)
	try := func(s shepherdStage, pod object, nominated string) decision {
		defer s.remove(pod)
		return s.schedule([]object{pod}, nominated)[0]
	}
	findFit := func(inWorld func(use func(shepherdStage))) {
		for i, pod := range pods {
			d := &result.Pods[i]
			for _, node := range ofKind(world, "Node") {
				fits := d.Node == node.name()
				if !fits && d.Node != "" {
					inWorld(func(s shepherdStage) { fits = try(s, pod, node.name()).Node == node.name() })
				}
				if fits {
					d.Fit = append(d.Fit, node.name())
				}
			}
		}
	}
	hasClaims := len(ofKind(world, "PersistentVolumeClaim")) > 0
	withWorld(t, p, func(s shepherdStage) {
		for _, pod := range pods {
			result.Pods = append(result.Pods, try(s, pod, ""))
		}
		s.readEffects(map[string]*placed{p.name: result})
		if !hasClaims {
			findFit(func(use func(shepherdStage)) { use(s) })
		}
	})
	if hasClaims { // a claim stays bound, so each node needs a new world
		findFit(func(use func(shepherdStage)) { withWorld(t, p, use) })
	}
	return result
}
