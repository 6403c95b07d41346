package consensus

import (
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/election"
)

// Server a is old, and b claims to lead in term 5. Only a silent server may know of a's vote in term 6.
func TestLogWithoutMarksNeedsProofOfItsLeader(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, voters, followers, later string
		unmarked, want                 bool
	}{
		{"the watermark proves it for a copy", "abc", "ab", "", false, true},
		{"only the leader responds", "abc", "ab", "", true, false},
		{"all respond", "abc", "abc", "", true, true},
		{"one has a later term", "abc", "ab", "c", true, false},
		{"a quorum of the others follows", "abcde", "abcd", "", true, true},
		{"the quorum needs this server", "abcde", "abc", "", true, false},
		{"the quorum needs a non-voter", "abc", "abx", "", true, false},
	} {
		logs := &logComparison{Logs: election.Logs{Voters: strings.Split(c.voters, "")}}
		for _, name := range strings.Split(c.followers+c.later, "") {
			r := election.LogReport{ID: name, Name: name, Leader: "b", Term: 5}
			if name == c.later {
				r.Leader, r.Term = name, 6
			}
			logs.Reports = append(logs.Reports, r)
		}
		if got := provesLeader(logs, election.Leader{ID: "b", Term: 5}, true, c.unmarked); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
	if provesLeader(nil, election.Leader{ID: "b", Term: 5}, true, true) {
		t.Error("it follows before its first comparison")
	}
}
