package eviction

import (
	"context"
	"slices"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/hostmemory"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/internal/nodestatus"
	"github.com/shepherd-project/shepherd/agent/internal/selftest"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/volume/localvolume"
)

// testPod is a pod and what it uses, in MiB.
type testPod struct {
	corev1.Pod
	heap, tmpfs, disk int64
}

// testNode has 500 MiB of memory and the pods a and b. Amounts are in MiB.
type testNode struct {
	*Manager
	a, b            *testPod
	others          int64
	evicted, killed []string
	held            map[string]string // the reason by claim
	claims          []localvolume.Claim
	isUnlisted      bool
}

func newTestPod(name string) *testPod {
	return &testPod{Pod: corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}, Spec: corev1.PodSpec{
		Containers: []corev1.Container{{Name: "main"}},
		Volumes: []corev1.Volume{
			{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
			{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}},
		},
	}}}
}

func newTestNode() *testNode {
	n, logger := &testNode{a: newTestPod("a"), b: newTestPod("b")}, hclog.NewNullLogger()
	n.held = map[string]string{}
	n.claims = []localvolume.Claim{{NamespacedName: types.NamespacedName{Name: "a"}, Dir: "/volumes/a", Size: 1 << 30}}
	n.Manager = New(Config{
		Pods: n, Runtime: n, Volumes: testVolumes{n}, LocalVolumes: n, Pressure: &nodestatus.Pressure{}, Logger: logger,
		SelfTest: selftest.New(selftest.Config{Problems: problem.NewSet(), Logger: logger}),
		BoundPods: func() (map[types.UID]*corev1.Pod, bool) {
			return map[types.UID]*corev1.Pod{"a": &n.a.Pod, "b": &n.b.Pod}, true
		},
		HostMemory: func() (hostmemory.Space, error) {
			held, _, err := n.Memory("")
			return hostmemory.Space{Total: 500 << 20, Available: (500-n.others)<<20 - held}, err
		},
	})
	return n
}

func amount(name corev1.ResourceName, text string) corev1.ResourceList {
	return corev1.ResourceList{name: resource.MustParse(text)}
}

func (n *testNode) pods() map[string]*testPod { return map[string]*testPod{"a": n.a, "b": n.b} }

func (n *testNode) Running() map[string]*corev1.Pod {
	running := map[string]*corev1.Pod{}
	for name, p := range n.pods() {
		if p.DeletionTimestamp == nil && !slices.Contains(n.evicted, name) {
			running[name] = &p.Pod
		}
	}
	return running
}

func (n *testNode) Evict(pod *corev1.Pod, _ string) { n.evicted = append(n.evicted, pod.Name) }

func (n *testNode) Memory(uid string) (held, limit int64, err error) {
	for name, p := range n.pods() {
		if uid == "" || uid == name {
			held += (p.heap + p.tmpfs) << 20
		}
	}
	return held, 450 << 20, nil
}

func (n *testNode) Claims() []localvolume.Claim { return n.claims }
func (n *testNode) IsListed() bool              { return !n.isUnlisted }

func (n *testNode) KillPod(_ context.Context, uid string) error {
	n.killed = append(n.killed, uid)
	return nil
}

func (*testNode) Pods(context.Context) []runtime.PodStatus   { return nil }
func (*testNode) PIDs(string) (used, limit int64, err error) { return 0, 1000, nil }
func (*testNode) DiskUsage(context.Context, string) (map[string]tree.Usage, error) {
	return map[string]tree.Usage{"main": {Bytes: 4096}}, nil
}

type testVolumes struct{ n *testNode }

func (v testVolumes) MemoryUsage(pod *corev1.Pod) int64 { return v.n.pods()[pod.Name].tmpfs << 20 }

func (v testVolumes) DiskUsage(_ context.Context, pod *corev1.Pod) (map[string]tree.Usage, error) {
	return map[string]tree.Usage{"scratch": {Bytes: v.n.pods()[pod.Name].disk << 20}}, nil
}

func (v testVolumes) HoldClaim(claim types.NamespacedName, reason string) {
	v.n.held[claim.Name] = reason
	if reason == "" {
		delete(v.n.held, claim.Name)
	}
}
