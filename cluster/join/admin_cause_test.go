package join

import (
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestUnknownServerHasACauseAndItsReleasedWords(t *testing.T) {
	g := &Gate{}
	g.cfg.Store = fsm.New(fsm.DefaultConfig())
	got, err := g.describeAbsent("nobody")
	if err != nil || got.Cause != wire.CauseUnknownServer || !strings.HasPrefix(got.Message, "there is no server") {
		t.Errorf("got %+v, %v", got, err)
	}
}
