package claimdata

import (
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/types"
)

func TestCutOffCopyWaitsForItsAbsentHeir(t *testing.T) {
	cutOff := of("u", "a/1").used(1, running)
	handover := func(claim types.UID, at int) Handover {
		return Handover{Claim: claim, Lost: place("a/1"), Heir: place("x/1"), Time: hour(at)}
	}
	namesake := Handover{Claim: "u", Lost: place("a/1"), Heir: place("a/1"), Time: hour(8)}
	heir := of("u", "a/1").used(7, running) // its clock is behind
	heir.Origin.Filled = hour(8)
	for name, c := range map[string]struct {
		own        dir
		handover   Handover
		heirIsSeen bool
		waits      bool
	}{
		"the heir is absent":                {own: cutOff, handover: handover("u", 8), waits: true},
		"its machine is there, and blank":   {own: cutOff, handover: handover("u", 8), heirIsSeen: true},
		"the backup has gone on with it":    {own: cutOff, handover: handover("u", 2)},
		"an operator has chosen the copy":   {own: cutOff.chosen(9), handover: handover("u", 8)},
		"an earlier choice, before a loss":  {own: cutOff.chosen(7), handover: handover("u", 8), waits: true},
		"the heir has the lost node's name": {own: cutOff, handover: namesake, heirIsSeen: true, waits: true},
		"that heir itself":                  {own: heir, handover: namesake},
		"a choice after that heir":          {own: cutOff.chosen(9), handover: namesake},
		"another claim":                     {own: cutOff, handover: handover("v", 8)},
	} {
		e := evidenceOf(c.own)
		e.Handovers = []Handover{c.handover}
		e.Unseen = func(node string) bool { return node == "x" && !c.heirIsSeen }
		if l := e.Locate(savedClaim()); l.Waits() != c.waits || l.Contested != c.waits || (l.Newest == nil) != c.waits {
			t.Errorf("%s: %s", name, describe(l))
		}
	}
}

func TestMergeHandoversKeepsTheLatest(t *testing.T) {
	first, again := Handover{Claim: "u", Time: hour(1)}, Handover{Claim: "u", Time: hour(3)}
	other := Handover{Claim: "v", Time: hour(2)}
	if got := MergeHandovers([]Handover{again, first}, []Handover{other, first}); !slices.Equal(got, []Handover{other, again}) {
		t.Errorf("got %v", got)
	}
}
