package agent

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/internal/podsize"
)

// A pod whose scheduling gate was removed is checked like a resized one, and a rejection is final.
func TestScheduledPodIsRejectedOnlyForHeldRoom(t *testing.T) {
	for name, tt := range map[string]struct {
		desired, applied int64
		deleted          bool
		want             string
	}{
		"neighbor waits to grow":   {desired: 5000, applied: 1},
		"neighbor force-deleted":   {desired: 8, applied: 8, deleted: true},
		"neighbor waits to shrink": {desired: 1, applied: 8, want: "OutOfmemory"},
	} {
		m := &podManager{machine: &machine{memory: 11 << 30}, workers: map[string]*podWorker{}, source: &podSource{pods: map[types.UID]*corev1.Pod{}}}
		add := func(uid string, gib int64) *podWorker {
			w := newPodWorker(m, uid)
			w.pod = sizedPod(gib)
			w.pod.UID, w.pod.Status.Conditions = types.UID(uid), []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionTrue}}
			m.workers[uid], m.source.pods[w.pod.UID] = w, w.pod
			return w
		}
		add("neighbor", tt.desired).pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", Resources: new(memoryOf(tt.applied))}}
		if tt.deleted {
			delete(m.source.pods, "neighbor")
		}
		w := add("new", 6)
		if got := m.take(w, w.pod).reason; got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

// Two pods grow and two are bound, and the node has room for two of the four. All see the objects
// of all, or only those that came before.
func TestNoOrderOfResizesAndBindingsOvercommits(t *testing.T) {
	var orders func(done, left []string)
	orders = func(done, left []string) {
		for i := range left {
			orders(append(slices.Clone(done), left[i]), slices.Delete(slices.Clone(left), i, i+1))
		}
		for _, listedFirst := range []bool{false, true} {
			if len(left) > 0 {
				return
			}
			if got := admittedOf(done, listedFirst); len(got) != 2 {
				t.Errorf("order %v, listed first %t: admitted %v, want two", done, listedFirst, got)
			}
		}
	}
	orders(nil, []string{"grow1", "grow2", "new1", "new2"})
}

// admittedOf lets each pod ask for 3 GiB more, on a node with at least 6 and less than 9 GiB free.
func admittedOf(order []string, listedFirst bool) (admitted []string) {
	m := &podManager{machine: &machine{memory: 10 << 30}, workers: map[string]*podWorker{}, source: &podSource{pods: map[types.UID]*corev1.Pod{}}}
	list := func(uid string, gib int64) *podWorker {
		if m.workers[uid] == nil {
			m.workers[uid] = newPodWorker(m, uid)
		}
		w := m.workers[uid]
		w.pod = sizedPod(gib)
		w.pod.UID, w.pod.Status.Conditions = types.UID(uid), []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionTrue}}
		if strings.HasPrefix(uid, "grow") {
			w.pod.Generation, w.pod.Status.StartTime = gib, &metav1.Time{}
			w.pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", Resources: new(memoryOf(1))}}
		}
		m.source.pods[w.pod.UID] = w.pod
		return w
	}
	wants := map[string]int64{"grow1": 4, "grow2": 4, "new1": 3, "new2": 3}
	for _, uid := range []string{"grow1", "grow2"} {
		w := list(uid, 1)
		w.seedSize(w.pod, false)
	}
	for uid, gib := range wants {
		if listedFirst {
			list(uid, gib)
		}
	}
	for _, uid := range order {
		var refused refusal
		if w := list(uid, wants[uid]); strings.HasPrefix(uid, "grow") {
			refused = m.admitResize(w, w.pod, podsize.Desired(w.pod))
		} else {
			refused = m.take(w, w.pod)
		}
		if refused.reason == "" {
			admitted = append(admitted, uid)
		}
	}
	return admitted
}

// After a restart, the agent would take the old size from the status, beside a neighbor that has grown.
func TestShrunkPodKeepsItsRoomUntilItIsReported(t *testing.T) {
	w := newPodWorker(&podManager{}, "u1")
	pod := sizedPod(1)
	w.placed, w.reserved.held = true, memoryOf(1).Requests
	for _, gib := range []int64{8, 1} {
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", Resources: new(memoryOf(gib))}}
		if held := reservationOf(pod, w).held; held.Memory().Value() != gib<<30 {
			t.Errorf("it holds %s while its status has %d GiB", held.Memory(), gib)
		}
	}
}
