package api

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestKubectlDrain: a drain takes no more pods than their budget has to spare, says why it
// is not done, and goes on when the budget allows it.
func TestKubectlDrain(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	k := f.kubectl()
	f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}})
	f.guarded(3, 3, atLeast(2))
	left := func() int {
		r := f.want(f.do("GET", pods+"?labelSelector=app=db", "", ""), 200, "")
		return len(r.at("items").([]any))
	}
	drain := []string{"drain", "w1", "--force", "--grace-period=0"}
	k.refused("db-", append(drain, "--timeout=2s")...)
	if n := left(); n != 2 {
		t.Errorf("%d pods are left of 3, with a budget that wants 2", n)
	}
	k.run("true", "get", "node", "w1", "-o", "jsonpath={.spec.unschedulable}")
	k.run("patched", "patch", "pdb", "db", "--type=merge", "-p", `{"spec":{"minAvailable":0}}`)
	k.run("node/w1 ", drain...)
	if n := left(); n != 0 {
		t.Errorf("%d pods are left on a drained node", n)
	}
}
