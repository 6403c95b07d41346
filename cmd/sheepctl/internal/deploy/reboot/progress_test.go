package reboot

import (
	"reflect"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestResumedProgress(t *testing.T) {
	now := time.Now()
	fresh := func(command string) rebootProgress { return *(*rebootProgress)(nil).resumed(command, now) }
	begun := rebootProgress{At: now.Add(-time.Hour), Command: fresh("patch").Command, BootID: "1", Unready: map[string]int{"web": 0}}
	done := begun
	done.Done = true
	for name, c := range map[string]struct {
		stored  rebootProgress
		command string
		now     time.Time
		want    rebootProgress
	}{
		"the same command":       {done, "patch", now, done},
		"the next day":           {done, "patch", now.Add(progressLifetime), fresh("patch")},
		"another command":        {done, "fix", now, fresh("fix")},
		"another, after a drain": {begun, "fix", now, rebootProgress{At: begun.At, Command: fresh("fix").Command, Unready: begun.Unready}},
	} {
		if got := *c.stored.resumed(c.command, c.now); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestOwnsCordon(t *testing.T) {
	for _, c := range []struct {
		manager        string
		recorded, want bool
	}{{cordonManager, false, true}, {"sheepctl", true, false}, {"", true, true}, {"", false, false}} {
		node := &corev1.Node{Spec: corev1.NodeSpec{Unschedulable: true}}
		if c.manager != "" {
			node.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: c.manager, FieldsV1: metav1.NewFieldsV1(`{"f:spec":{"f:unschedulable":{}}}`)}}
		}
		if got := (&rebootProgress{Cordoned: c.recorded}).ownsCordon(node); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestLessReady(t *testing.T) {
	pod := func(kind, owner, node string, ready corev1.ConditionStatus) corev1.Pod {
		return corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "n", OwnerReferences: []metav1.OwnerReference{{Kind: kind, Name: owner, Controller: new(true)}}},
			Spec:       corev1.PodSpec{NodeName: node}, Status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}}},
		}
	}
	before := unreadyByOwner([]corev1.Pod{
		pod("StatefulSet", "db", "a", "True"), pod("ReplicaSet", "broken", "a", "False"), pod("ReplicaSet", "deleted", "a", "True"),
		pod("Job", "once", "a", "True"), pod("ReplicaSet", "elsewhere", "b", "True"),
	}, "a")
	got := lessReady([]corev1.Pod{
		pod("StatefulSet", "db", "", "False"), pod("ReplicaSet", "broken", "b", "False"), pod("Job", "once", "b", "False"), pod("ReplicaSet", "elsewhere", "b", "False"),
	}, before)
	if want := []string{"StatefulSet n/db"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
