package acmeserver

import (
	"io"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

func TestOneOrder(t *testing.T) {
	issued, open := &order{host: "a", chain: []byte{1}, missedBy: 1}, &order{host: "a", missedBy: 1}
	for name, c := range map[string]struct {
		second *order
		excuse func(*Server)
		fails  bool
	}{
		"another host":            {&order{host: "b"}, func(*Server) {}, false},
		"a second order":          {open, func(*Server) {}, true},
		"a late order":            {open, (*Server).MayDelay, false},
		"no search":               {&order{host: "a"}, (*Server).MayDelay, true},
		"a second certificate":    {issued, (*Server).MayDelay, true},
		"another after a restore": {issued, (*Server).Restored, false},
	} {
		s := &Server{Config: Config{Trace: trace.New(io.Discard)}, orders: map[string]*order{"1": issued, "2": c.second}}
		c.excuse(s)
		s.checkLimits("a")
		if s.Trace.Failed() != c.fails {
			t.Errorf("%s: got the problems %q", name, s.Trace.Result().Problems)
		}
	}
}
