package deploytest

import (
	"io"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// RoundTrip is what an operation takes on a machine of Distant.
const RoundTrip = time.Second

// sameExecutor is a simulation whose machines all respond alike.
type sameExecutor struct {
	machine.Simulation
	executor remote.Server
}

func (s sameExecutor) Executor(string) remote.Server {
	<-time.After(RoundTrip)
	return s.executor
}

// Distant returns the machines of FleetOf, which all have one executor. It is for a synctest bubble, whose clock then
// counts the operations in a row. from is the place of the programs to upload.
func Distant(t *testing.T, words, from string, executor remote.Server) machine.Fleet {
	t.Helper()
	link := machine.NewLink(dialogue.NewConsole(io.Discard))
	if err := link.Open(t.Context(), machine.LinkOptions{From: from, Simulation: sameExecutor{executor: executor}}); err != nil {
		t.Fatal(err)
	}
	hosts := FleetOf(words)
	for _, h := range hosts {
		h.Link = link
	}
	return hosts
}

// WithoutFiles returns the executor of a machine on which no file exists.
func WithoutFiles() remote.Server {
	executor := remote.Server{}
	remote.Handle(executor, remote.Read, func(*remote.Call, string) (bool, error) { return false, nil })
	return executor
}
