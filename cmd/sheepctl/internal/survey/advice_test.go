package survey

import (
	"errors"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

// leaderless is the view of a server that reaches nobody. The first of the voters is itself.
func leaderless(lastTerm, lastIndex uint64, voters ...string) *view {
	s := &wire.ClusterStatus{Server: voters[0], DataDir: "/" + voters[0], Term: 9}
	for _, name := range voters {
		s.Members = append(s.Members, wire.Member{ID: name + "-id", Name: name, Address: name, Role: wire.RoleVoter})
	}
	s.Members[0].LastTerm, s.Members[0].LastIndex = lastTerm, lastIndex
	return &view{url: "https://" + s.Server, status: s, alive: true}
}

func TestAdviceFollowsTheNewestLog(t *testing.T) {
	old, five := leaderless(2, 10, "s3", "s1", "s2"), leaderless(2, 10, "s3", "s4", "s1", "s2", "s5")
	asked := leaderless(2, 10, "s3", "s1", "s2")
	asked.status.Candidates = []wire.Server{{ID: "s4-id", Name: "s4", Address: "s4"}}
	seesNewer := leaderless(2, 10, "s3", "s4", "s1", "s2", "s5")
	seesNewer.status.Members[1].LastTerm, seesNewer.status.Members[1].LastIndex = 2, 20
	nonvoter := leaderless(2, 20, "s4", "s1", "s2", "s3")
	nonvoter.status.Members[0].Role = wire.RoleNonvoter
	const unread = "may be on s4 (s4): run sheepctl cluster status there"
	for name, c := range map[string]struct {
		views []*view
		want  string
	}{
		"a quorum of the newer members":  {[]*view{old, leaderless(2, 20, "s4", "s1", "s3")}, "2 of 3 voters respond, enough"},
		"no quorum of the newer members": {[]*view{asked, leaderless(2, 20, "s4", "s1", "s2", "s3")}, "recover --data-dir /s4"},
		"a shorter log of a later term":  {[]*view{five, leaderless(3, 8, "s4", "s1", "s2", "s3", "s5")}, "recover --data-dir /s4"},
		"a log without a term":           {[]*view{five, leaderless(0, 20, "s4", "s1", "s2", "s3", "s5")}, "recover --data-dir /s4"},
		"a non-voter":                    {[]*view{old, nonvoter}, "recover --data-dir /s4"},
		"a candidate out of reach":       {[]*view{asked, {url: "https://s4", err: errTimeout}}, unread},
		"a newer log out of reach":       {[]*view{seesNewer, {url: "https://s4", err: errTimeout}}, unread},
		"a server without a status":      {[]*view{five, {url: "https://s4", alive: true, err: errors.New("503")}}, unread},
		"the only survivor":              {[]*view{old}, "joined while s3 was down. Only if all of those are permanently lost: stop Shepherd on s3, and run there: shepherd recover"},
	} {
		for _, pinned := range []bool{false, true} {
			got := merge(c.views, pinned).Message
			if !strings.Contains(got, c.want) || strings.Contains(got, "recover") != strings.Contains(c.want, "recover") {
				t.Errorf("%s, pinned %v: got %q, want %q", name, pinned, got, c.want)
			}
		}
	}
}

func TestAdviceNamesAnOlderCopy(t *testing.T) {
	const notice = "the data of s2 is an older copy"
	witness := leaderless(2, 20, "s3", "s1", "s2")
	witness.status.Members[0].Detail, witness.status.Members[0].Cause = notice, wire.CauseOlderCopy
	if got := merge([]*view{leaderless(2, 10, "s2", "s1", "s3"), witness}, false).Message; got != "no leader; "+notice {
		t.Errorf("advice = %q, want %q", got, notice)
	}
}
