package claimdata

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

func TestRepeatedRestoreThatSeesLessKeepsTheWait(t *testing.T) {
	for _, b := range []string{"b", "worker-2.rack.internal.example.com"} {
		t.Run(b, func(t *testing.T) { testRepeatedRestores(t, b) })
	}
}

// testRepeatedRestores takes the name of node b, which the table may clip.
func testRepeatedRestores(t *testing.T, b string) {
	named := strings.NewReplacer("b", b).Replace
	used := func(node string, from, to time.Time) volumemove.Directory {
		return volumemove.Directory{
			Place: volumemove.Place{Node: named(node), Volume: "pvc-" + node}, Claim: "shop/data", UIDs: []types.UID{"u"},
			Uses: []volumemove.Use{{From: from, To: to}},
		}
	}
	own, fork := used("a", hour(1), hour(3)), used("b", hour(4), hour(5))
	moved := own
	moved.Left = &volumemove.Switch{To: fork.Place, Time: hour(3)}
	sees := func(nodes string, all ...volumemove.Directory) Evidence {
		return Evidence{Directories: all, Unseen: func(node string) bool { return !slices.Contains(strings.Fields(named(nodes)), node) }}
	}
	unmounted := sees("a", own)
	unmounted.Unmounted, unmounted.MayHideForks = map[string]string{b: "mount /dev/sdb on /data"}, true
	forked := sees("a b", own, fork)
	c := Claim{Object: &metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: "u"}, Place: own.Place, Time: hour(2), Bound: true}
	for name, test := range map[string]struct {
		restores []Evidence
		waits    bool
	}{
		"the fork's node is off":    {[]Evidence{forked, sees("a", own), sees("a", own)}, true},
		"the fork is gone":          {[]Evidence{forked, sees("a b", own)}, true},
		"all were off meanwhile":    {[]Evidence{forked, sees(""), sees("a", own)}, true},
		"the fork is back":          {[]Evidence{forked, sees("a", own), forked}, true},
		"the fork looks older":      {[]Evidence{forked, sees("a b", own, used("b", hour(0), hour(1)))}, true},
		"the disk's node is off":    {[]Evidence{unmounted, sees("a", own)}, true},
		"the disk is mounted":       {[]Evidence{unmounted, sees("a", own), sees("a b", own)}, false},
		"the move's target is back": {[]Evidence{sees("a", moved), sees("a b", moved, fork)}, false},
		"the move's target is off":  {[]Evidence{sees("a", moved), sees("a", moved)}, true},
	} {
		var l Location
		volume, advice := &corev1.PersistentVolume{}, ""
		for i, e := range test.restores {
			l = e.Resume(e.Locate(c), cmp.Or(volumemove.WaitOf(volume).Choice, &volumemove.Choice{}))
			choice := l.Choice(Waiting{Claim: "shop/data", On: volumemove.Place{Node: "a", Volume: "pvc-wait"}})
			volumemove.Wait{Reason: volumemove.WaitChoice, Choice: choice}.Begin(volume).Apply(volume)
			advice = choice.String()
			if i == 0 && !l.Waits() {
				t.Fatalf("%s: the first restore does not wait", name)
			}
		}
		if l.Waits() != test.waits || (l.Newest == nil) != test.waits {
			t.Errorf("%s: the newest is %v, and the advice: %s", name, l.Newest, advice)
		}
		if mentions := strings.Count(advice, (" " + b)[max(0, len(b)-20):]+" "); test.waits && mentions != 1 {
			t.Errorf("%s: the advice names node b %d times: %s", name, mentions, advice)
		}
	}
}

// Nothing shows which copies the message of v0.11.0 names, so no repetition ends its wait.
func TestWaitOfAnEarlierReleaseEndsOnlyByAChoice(t *testing.T) {
	const message = "it has:\n  12345  b  -  cannot be seen"
	e := evidenceOf(of("u", "a/1").used(1, 7))
	choice := &volumemove.Choice{Earlier: message}
	for range 2 {
		l := e.Resume(e.Locate(savedClaim()), choice)
		choice = l.Choice(Waiting{Claim: "shop/data"})
		if text := choice.String(); l.Newest != nil || strings.Count(text, message) != 1 || !strings.Contains(text, place("a/1").ID()) {
			t.Fatalf("the newest is %v, and the message: %s", l.Newest, text)
		}
	}
}
