package backup

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// The other log is that of a member which only the survivor knows.
func TestRecoveryKeepsTheNewestLog(t *testing.T) {
	r := &recovery{
		conf: raft.Configuration{Servers: []raft.Server{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d"}, {ID: "e"}}},
		out:  Recovery{Server: wire.Server{ID: "a"}, Term: 3, Index: 10},
	}
	for _, c := range []struct {
		term, index uint64
		want        error
	}{{3, 10, nil}, {2, 99, nil}, {0, 0, nil}, {3, 11, errNewerLog}, {4, 9, errNewerLog}} {
		status := wire.ClusterStatus{Members: []wire.Member{{ID: "f", LastTerm: c.term, LastIndex: c.index}}}
		if err := r.checkSurvivors([]survivor{{wire.Server{ID: "b"}, status}}); !errors.Is(err, c.want) {
			t.Errorf("entry %d of term %d: got %v, want %v", c.index, c.term, err, c.want)
		}
	}
}
