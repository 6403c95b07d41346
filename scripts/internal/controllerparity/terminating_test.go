package controllerparity

import (
	"maps"
	"testing"
)

// terminatingField is on by default only from Kubernetes 1.35, so the recording lacks it.
const terminatingField = "terminatingReplicas"

// checkTerminating compares that field with Shepherd's own pods, and returns the trace without it.
func checkTerminating(t *testing.T, s sequence, states trace) (without trace) {
	for i, now := range states {
		rest := state{}
		for key, f := range now {
			if got, want := amount(f[terminatingField]), now.terminating(key); got != want {
				t.Errorf("after the step %q, %s has %d as %s, want %d:\n%s", s.steps[i], key, got, terminatingField, want, now)
			}
			rest[key] = maps.Clone(f)
			delete(rest[key], terminatingField)
		}
		without = append(without, rest)
	}
	return without
}

// terminating counts the stopping pods of a ReplicaSet or a Deployment. It is 0 for any other object.
func (s state) terminating(key string) (n int) {
	for name, set := range s.where("ReplicaSet") {
		if name == key || set.owner() == key {
			n += s.countPods(ownedBy(name), fields.deleting, fields.unfinished)
		}
	}
	return n
}
