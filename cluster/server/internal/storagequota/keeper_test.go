package storagequota

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/looptest"
	"github.com/shepherd-project/shepherd/fsm"
)

// faultyNode is a cluster of one server, whose proposals have the planted fault.
type faultyNode struct{ *looptest.Server }

func (faultyNode) ID() string                       { return "a" }
func (faultyNode) Members() []wire.Member           { return []wire.Member{{ID: "a", Role: wire.RoleLeader}} }
func (faultyNode) LinkTransport() http.RoundTripper { return nil }

func (n faultyNode) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	n.Fault()
	return n.Server.Propose(ctx, cmd)
}

func TestKeeperSurvivesFaults(t *testing.T) {
	looptest.Run(t, "storage quota", func(t *testing.T, s *looptest.Server) looptest.Work {
		var memory atomic.Int64
		memory.Store(4 << 30)
		k, err := New(Config{
			Node: faultyNode{s}, Store: s.Store, Memory: &memory, Apply: func(int64) {},
			Logger: hclog.NewNullLogger(), Registerer: s.Registry,
		})
		if err != nil {
			t.Fatal(err)
		}
		return looptest.Work{Run: k.Run, Done: func() bool { return s.Store.View().Get(key) != nil }}
	})
}
