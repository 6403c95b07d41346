package controllers

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/shepherd-project/shepherd/fsm"
)

// In a state without room for more, controllers make nothing new, and remove as before.
func TestFullStateGetsNoNewObjects(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		old := create(c, testReplicaSet("old", 4))
		c.settle(planReplication)
		edit(c, old, func(s *appsv1.ReplicaSet) { s.Spec.Replicas = new(int32) })
		create(c, testReplicaSet("new", 4))

		planned := func(limit int64) (made, removed int, full bool) {
			p, err := admitted(planReplication, c.world())
			if err != nil {
				t.Fatal(err)
			}
			p.fit(c.store.View(), limit)
			byTurns(p.chains) // as the runner does with what is left
			for _, cmd := range p.commands() {
				for _, op := range slices.DeleteFunc(slices.Clone(cmd.Ops), func(op fsm.Op) bool { return op.Key.Resource != resPods }) {
					switch op.Verb {
					case fsm.Create:
						made++
					case fsm.Delete:
						removed++
					}
				}
			}
			return made, removed, slices.Contains(p.problems, errNoRoom)
		}
		size := c.store.View().Size()
		for _, test := range []struct {
			limit int64
			made  int
			full  bool
		}{{0, 4, false}, {10 * size, 4, false}, {size / 2, 0, true}} {
			if made, removed, full := planned(test.limit); made != test.made || removed != 4 || full != test.full {
				t.Errorf("limit %d, the state has %d: %d made, %d removed, full %v", test.limit, size, made, removed, full)
			}
		}
	})
}
