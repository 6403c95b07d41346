package attachdetach_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodelifecycle"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
)

func TestFencedVolumeLeavesALostNodeThatIsStillReady(t *testing.T) {
	withWriter(t, "6s", func(c *csiCluster, pod *corev1.Pod) {
		due := time.Now().Add(12100 * time.Millisecond)
		plantest.Remove(c.Cluster, pod)
		c.user("new", "data", "w2", "6s")
		time.Sleep(4 * time.Second)
		c.Judge("w1", wire.Lost)
		time.Sleep(7 * time.Second)
		c.attachedTo("w1")
		time.Sleep(time.Until(due))
		c.attachedTo("w2")
		c.WantEvents("ForcedDetach", 1, "the fencing leases of its pods have expired")
	})
}

// The verdict proves nothing by itself: the node may only be partitioned.
func TestVerdictAloneDetachesNothing(t *testing.T) {
	for lease, kinds := range map[string][]driverKind{"": {cutsOff}, "6s": {trivialAttacher, noAttacher}} {
		withWriterOf(t, lease, kinds, func(c *csiCluster, pod *corev1.Pod) {
			c.Judge("w1", wire.Lost)
			c.forceDelete(pod)
			c.user("new", "data", "w2", "")
			time.Sleep(30 * time.Second)
			c.attachedTo("w1")
			c.WantEvents("FailedAttachVolume", 1, "sheepctl taint node w1 node.kubernetes.io/out-of-service")
		})
	}
}

// A storage operator evicts the pod of a Ready node with a grace period, and then deletes the attachment.
func TestStorageOperatorCutsOffALostNode(t *testing.T) {
	share := func(p *corev1.Pod) {
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "share", VolumeSource: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nfs", Path: "/"}}})
	}
	second := func(p *corev1.Pod) {
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "more", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "missing"}}})
	}
	for name, tt := range map[string]struct {
		driver         driverKind
		lease          string
		verdict        wire.Verdict
		edit           func(*corev1.Pod)
		moves, removed bool
	}{
		"lost":                      {driver: cutsOff, verdict: wire.Lost, moves: true, removed: true},
		"only unreachable":          {driver: cutsOff, verdict: wire.Unreachable},
		"the driver cannot cut off": {driver: trivialAttacher, verdict: wire.Lost},
		"fenced for longer":         {driver: cutsOff, lease: "30s", verdict: wire.Lost, moves: true},
		"it also writes to NFS":     {driver: cutsOff, verdict: wire.Lost, edit: share, moves: true},
		"it has another claim":      {driver: cutsOff, verdict: wire.Lost, edit: second, moves: true},
	} {
		t.Run(name, func(t *testing.T) {
			withWriterOf(t, tt.lease, []driverKind{tt.driver}, func(c *csiCluster, pod *corev1.Pod) {
				pod = plantest.Edit(c.Cluster, pod, withRunningContainer)
				if tt.edit != nil {
					pod = plantest.Edit(c.Cluster, pod, tt.edit)
				}
				c.Judge("w1", tt.verdict)
				time.Sleep(10 * time.Second)
				c.Heartbeat("w2")
				nodes := runner.New(c.Env(), nodelifecycle.Controller(&c.Config, c.GatherAges))
				plantest.WithoutTicks(nodes)
				c.loops = append(c.loops, nodes)

				plantest.Remove(c.Cluster, pod)
				c.user("new", "data", "w2", "")
				c.work()
				plantest.Remove(c.Cluster, c.attachments()[0])
				c.work()
				if !c.Exists(pod) {
					c.T.Fatal("the pod was removed before the driver had finished the detach")
				}
				c.attachedTo(map[bool]string{true: "w2"}[tt.moves])
				if removed := !c.Exists(pod); removed != tt.removed {
					c.T.Errorf("the old pod is removed: %v, want %v", removed, tt.removed)
				}
			})
		})
	}
}

// The node gets no verdict, as when its kernel still responds, or when half of the nodes are off.
func TestWriterLeavesANodeThatWasShutDown(t *testing.T) {
	for name, tt := range map[string]struct {
		isRunning, isMounted bool
		// isTaken says that an operator removes the attachment or the grant.
		isTaken bool
		drivers []driverKind
		moves   bool
	}{
		"stopped and unmounted": {drivers: []driverKind{cutsOff, trivialAttacher, noAttacher}, moves: true},
		"still mounted":         {drivers: []driverKind{cutsOff, trivialAttacher, noAttacher}, isMounted: true},
		"still running":         {drivers: []driverKind{cutsOff, trivialAttacher, noAttacher}, isRunning: true},
		"taken while mounted":   {drivers: []driverKind{trivialAttacher, noAttacher}, isMounted: true, isTaken: true},
		"taken while running":   {drivers: []driverKind{trivialAttacher, noAttacher}, isRunning: true, isTaken: true},
	} {
		t.Run(name, func(t *testing.T) {
			withWriterOf(t, "", tt.drivers, func(c *csiCluster, pod *corev1.Pod) {
				if tt.isRunning {
					pod = plantest.Edit(c.Cluster, pod, withRunningContainer)
				}
				if !tt.isMounted {
					c.reportUse("w1")
				}
				time.Sleep(time.Minute)
				c.Heartbeat("w2")
				plantest.Remove(c.Cluster, pod)
				if tt.isTaken {
					c.takeVolume()
				}
				successor := c.user("new", "data", "", "")
				for range 4 {
					c.Settle(nodelifecycle.Plan)
					c.work()
					c.attacher()
				}
				if removed := !c.Exists(pod); removed != tt.moves {
					c.T.Errorf("the old pod is removed: %v, want %v", removed, tt.moves)
				}
				if tt.moves {
					c.attachedTo("w2")
				} else if node := plantest.Read(c.Cluster, successor).Spec.NodeName; node != "" {
					c.T.Errorf("the successor is bound to %s, want it to wait", node)
				}
			})
		})
	}
}

// A Node from a backup may say that a volume is unmounted, although its machine has mounted it since.
func TestWriterLeavesANodeThatWasShutDownAfterARestore(t *testing.T) {
	for name, tt := range map[string]struct{ isNew, isAnnotated, isUnconfirmed, moves bool }{
		"a confirmed node":                    {isAnnotated: true, moves: true},
		"a node that was left out":            {},
		"an old node without a confirmation":  {isUnconfirmed: true},
		"a later node":                        {isNew: true, moves: true},
		"a later node without a confirmation": {isNew: true, isUnconfirmed: true},
	} {
		t.Run(name, func(t *testing.T) {
			withCSI(t, func(c *csiCluster) {
				system := plantest.Create(c.Cluster, plantest.Namespace(metav1.NamespaceSystem))
				if !tt.isNew {
					c.addNode("w3")
				}
				if err := c.Store.Rebase(1); err != nil {
					c.T.Fatal(err)
				}
				c.Index = index.New(c.Store)
				c.newLeader()
				confirmed := map[string]string{wire.AnnotationRestoreEpoch: "1"}
				if !tt.isUnconfirmed {
					plantest.Edit(c.Cluster, system, func(ns *corev1.Namespace) { ns.Annotations = confirmed })
				}
				if tt.isAnnotated {
					plantest.Edit(c.Cluster, plantest.Node("w3"), func(n *corev1.Node) { n.Annotations = confirmed })
				}
				if tt.isNew {
					c.addNode("w3")
				}
				c.useDriver(trivialAttacher)
				c.disk("data", "data")
				pod := c.user("old", "data", "w3", "")
				c.attachedTo("w3")
				c.Heartbeat("w3")
				time.Sleep(time.Minute)
				c.Heartbeat("w1", "w2")
				plantest.Remove(c.Cluster, pod)
				for range 4 {
					c.Settle(nodelifecycle.Plan)
					c.work()
					c.attacher()
				}
				c.attachedTo("")
				if removed := !c.Exists(pod); removed != tt.moves {
					c.T.Errorf("the old pod is removed: %v, want %v", removed, tt.moves)
				}
			})
		})
	}
}

// takeVolume removes the attachments and the grant of the volume "data".
func (c *csiCluster) takeVolume() {
	for _, a := range c.attachments() {
		c.forceDelete(a)
	}
	if c.driver == noAttacher {
		plantest.Edit(c.Cluster, c.source("data"), func(v *corev1.PersistentVolume) { delete(v.Annotations, wire.AnnotationMountGrant) })
	}
}
