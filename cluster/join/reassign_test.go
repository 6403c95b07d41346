package join

import (
	"errors"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestReassignmentMovesOnlyTheName(t *testing.T) {
	d := newDoor(t)
	s := d.newSource("agent")
	res, _, err := d.join(d.token(pki.RoleAgent), s, agentRequest("w1"))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Install([]byte(res.Certificate)); err != nil {
		t.Fatal(err)
	}
	d.createNode("w1")
	old := pki.CertKeyHash(s.Leaf())
	reassign := func(node, key string) error {
		return d.solo.gate.ask(t.Context(), pathReassign, Reassignment{Node: node, KeyHash: key})
	}
	for _, c := range []struct{ holder, other string }{{"heir", old}, {"heir", old}, {old, "heir"}} {
		if err := reassign("w1", c.holder); err != nil {
			t.Fatal(err)
		}
		view := d.solo.store.View()
		if err := CheckNodeKey(view, "w1", c.holder); err != nil || view.Get(fsm.Key{Resource: "nodes", Name: "w1"}) == nil {
			t.Errorf("the key %s is refused, or the Node is gone: %v", c.holder, err)
		}
		if err := CheckNodeKey(view, "w1", c.other); !errors.Is(err, ErrNodeName) || errors.Is(err, ErrRevoked) {
			t.Errorf("the key %s: got %v, want only ErrNodeName", c.other, err)
		}
	}
	for _, bad := range []Reassignment{{"w1", ""}, {"w1", noKey}, {"", "heir"}} {
		if reassign(bad.Node, bad.KeyHash) == nil {
			t.Errorf("%+v is accepted", bad)
		}
	}

	staysRevoked := func(when string) {
		if err := reassign("w1", old); err == nil || !strings.Contains(err.Error(), ErrRevoked.Error()) {
			t.Errorf("a revoked key %s: %v", when, err)
		}
	}
	deletion := fsm.Op{Verb: fsm.Delete, Key: fsm.Key{Resource: "nodes", Name: "w1"}, UID: nodeW1}
	cmd, err := RevokeDeletedNodes(d.solo.store.View(), fsm.Command{Term: 1, Ops: []fsm.Op{deletion}})
	if err != nil {
		t.Fatal(err)
	}
	if res, err := d.solo.Propose(t.Context(), cmd); err != nil || res.Code != fsm.OK {
		t.Fatalf("delete the Node: %v %v", res, err)
	}
	staysRevoked("while the name is free")
	if _, _, err := d.join(d.token(pki.RoleAgent), d.newSource("agent"), agentRequest("w1")); err != nil {
		t.Fatal(err)
	}
	staysRevoked("after another machine has joined")
}
