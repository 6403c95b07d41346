package join

import (
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestUnknownServerHasACause(t *testing.T) {
	g := &Gate{}
	g.cfg.Store = fsm.New(fsm.DefaultConfig())
	got, err := g.describeAbsent("nobody")
	if err != nil || got.Cause != wire.CauseUnknownServer {
		t.Errorf("got %+v, %v", got, err)
	}
}
