package attachdetach_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodelifecycle"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

var attachSeeds = flag.Uint64("attach-seeds", 16, "number of seeds for TestAttachNeverHasTwoWriters")

// The steps of an agent for one pod. Anything can happen between two of them.
const (
	useRecorded = iota
	useReported
	useMounted
	useRunning
)

type modelUse struct {
	pod     *corev1.Pod
	step    int
	expires time.Time // its lease, if it is fenced
}

func (u *modelUse) writes() bool {
	return u.step == useRunning && (resource.FenceAfter(u.pod) == 0 || time.Since(u.expires) < nodeutil.KillTimeout)
}

type modelAgent struct {
	*csiCluster
	name        string
	partitioned bool
	uses        []*modelUse
}

// mounts is what counts if nothing cuts off a node: the kernel may write after the pod's death.
func (u *modelUse) mounts() bool { return u.step >= useMounted }

func (a *modelAgent) heartbeat() {
	a.Heartbeat(a.name)
	for _, u := range a.uses {
		if time.Now().Before(u.expires) {
			u.expires = time.Now().Add(resource.FenceAfter(u.pod))
		}
	}
}

// hasAttachment is also true for a grant.
func (a *modelAgent) hasAttachment() bool {
	if volumeutil.GrantOf(plantest.Read(a.Cluster, testCSIVolume("data", "", "data"))).Node() == a.name {
		return true
	}
	return slices.ContainsFunc(a.attachments(), func(v *storagev1.VolumeAttachment) bool {
		return v.Spec.NodeName == a.name && v.Status.Attached && v.DeletionTimestamp == nil
	})
}

func (a *modelAgent) wanted(u *modelUse) bool {
	return a.Exists(u.pod) && podutil.Active(plantest.Read(a.Cluster, u.pod))
}

func (a *modelAgent) report() {
	var pods []*corev1.Pod
	for _, u := range a.uses {
		pods = append(pods, u.pod)
	}
	a.reportUse(a.name, pods...)
}

// start takes each pod one step further.
func (a *modelAgent) start() {
	for _, pod := range a.ActivePods("") {
		if pod.Spec.NodeName == a.name && !slices.ContainsFunc(a.uses, func(u *modelUse) bool { return u.pod.UID == pod.UID }) {
			a.uses = append(a.uses, &modelUse{pod: pod})
		}
	}
	for _, u := range a.uses {
		switch lease := resource.FenceAfter(u.pod); {
		case u.step == useRecorded:
			a.report()
			u.step++
		case u.step == useReported && a.hasAttachment():
			u.step++
		case u.step == useMounted:
			a.heartbeat()
			if lease == 0 || a.wanted(u) {
				u.step, u.expires = useRunning, time.Now().Add(lease)
			}
		case u.step == useRunning && !u.writes():
			u.step = useRecorded
		}
	}
}

// stop ends the pods that are deleted. The report follows later.
func (a *modelAgent) stop() {
	a.uses = slices.DeleteFunc(a.uses, func(u *modelUse) bool { return !a.wanted(u) })
	for _, pod := range a.Pods("") {
		if pod.Spec.NodeName == a.name && pod.DeletionTimestamp != nil {
			a.forceDelete(pod)
		}
	}
}

func (a *modelAgent) becomeReady() {
	if node := plantest.Read(a.Cluster, plantest.Node(a.name)); nodeutil.ReadyStatus(node) != corev1.ConditionTrue {
		plantest.Edit(a.Cluster, node, plantest.AsReady)
	}
}

type attachModel struct {
	*csiCluster
	*rand.Rand
	agents   []*modelAgent
	inFlight []fsm.Command
	leases   []string
}

func (m *attachModel) elapse(d time.Duration) {
	for ; d > 0; d -= 5 * time.Second {
		time.Sleep(5 * time.Second)
		for _, a := range m.agents {
			if !a.partitioned {
				a.heartbeat()
			}
		}
	}
	m.Settle(nodelifecycle.Plan)
}

func (m *attachModel) step(n int) {
	a, pods := m.agents[m.IntN(len(m.agents))], m.Pods("")
	switch dice := m.IntN(100); {
	case dice < 8:
		if len(pods) < 2 {
			m.user(fmt.Sprint("p", n), []string{"data", "alias"}[m.IntN(2)], a.name, m.leases[m.IntN(len(m.leases))])
		}
	case dice < 12 && len(pods) > 0:
		if pod := pods[m.IntN(len(pods))]; dice < 10 || !podutil.Active(pod) {
			m.forceDelete(pod)
		} else {
			plantest.Remove(m.Cluster, pod)
		}
	case dice < 16:
		if a.partitioned = !a.partitioned && dice < 14; !a.partitioned { // an operator removes the taint first
			if node := plantest.Read(m.Cluster, plantest.Node(a.name)); nodeutil.OutOfService(node) {
				plantest.Edit(m.Cluster, node, func(n *corev1.Node) { n.Spec.Taints = nil })
			}
		}
	case dice < 17:
		if a.partitioned && nodeutil.ReadyStatus(plantest.Read(m.Cluster, plantest.Node(a.name))) == corev1.ConditionUnknown {
			a.uses = nil // switched off
			plantest.Edit(m.Cluster, plantest.Node(a.name), asOutOfService)
		}
	case dice < 19: // a verdict can be wrong, and outlasts the agent's return
		if verdict := []wire.Verdict{wire.Lost, wire.Reachable}[dice%2]; wire.VerdictOf(plantest.Read(m.Cluster, plantest.Node(a.name))) != verdict {
			m.Judge(a.name, verdict)
		}
	case dice < 23:
		m.elapse(time.Duration(m.IntN(50)) * time.Second)
	case dice < 38:
		p, err := newAttachPlanner()(m.World())
		if err != nil {
			m.T.Fatal(err)
		}
		m.inFlight = append(m.inFlight, plantest.Commands(p)...)
	case dice < 45:
		for _, command := range m.inFlight {
			m.Apply(&plan.Change{Pre: command.Pre, Ops: command.Ops})
		}
		fallthrough
	case dice < 46: // a new leader
		m.inFlight = nil
	case dice < 58:
		m.attacher()
	case a.partitioned:
	case dice < 85:
		a.start()
	default:
		[]func(){a.stop, a.report, a.becomeReady}[dice%3]()
	}
}

func (m *attachModel) checkSafety() {
	if n := len(m.attachments()); n > 1 {
		m.T.Fatalf("%d attachments of a single-node volume", n)
	}
	for _, a := range m.agents {
		if (slices.ContainsFunc(a.uses, (*modelUse).writes) || m.driver != cutsOff && slices.ContainsFunc(a.uses, (*modelUse).mounts)) && !a.hasAttachment() {
			m.T.Fatalf("the volume is detached from %s while a pod writes there", a.name)
		}
	}
}

// TestAttachNeverHasTwoWriters interleaves agents, an attacher, partitions, forced deletions and
// delayed commands. In the end a new pod must get the volume. If all pods were fenced, it must get
// it although the other node stays lost, if the driver can cut that off.
func TestAttachNeverHasTwoWriters(t *testing.T) {
	for seed := range *attachSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withCSI(t, func(c *csiCluster) {
				c.useDriver([]driverKind{cutsOff, trivialAttacher, cutsOff, noAttacher}[seed/2%4])
				m := &attachModel{csiCluster: c, Rand: rand.New(rand.NewPCG(seed, 3)), leases: []string{"10s", "2m", ""}[:2+seed%2],
					agents: []*modelAgent{{csiCluster: c, name: "w1"}, {csiCluster: c, name: "w2"}}}
				c.disk("data", "data")
				c.disk("alias", "data")
				c.work()
				for n := range 2000 {
					m.step(n)
					m.checkSafety()
				}
				for _, pod := range c.Pods("") {
					c.forceDelete(pod)
				}
				if m.agents[0].hasAttachment() {
					slices.Reverse(m.agents)
				}
				for i, a := range m.agents {
					a.partitioned = i > 0 && !slices.Contains(m.leases, "") && c.driver == cutsOff
					plantest.Edit(c.Cluster, plantest.Node(a.name), func(n *corev1.Node) { n.Spec.Taints = nil })
				}
				c.user("last", "data", m.agents[0].name, "")
				for range 20 {
					for _, a := range m.agents {
						if !a.partitioned {
							a.becomeReady()
							a.stop()
							a.report()
							a.start()
						}
					}
					m.elapse(10 * time.Second)
					c.SettleNew(newAttachPlanner)
					c.attacher()
					m.checkSafety()
				}
				if !slices.ContainsFunc(m.agents[0].uses, (*modelUse).writes) {
					c.T.Errorf("the last pod does not run: %v", c.attachments())
				}
			})
		})
	}
}
