package agent

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/internal/problem"
	"github.com/shepherd-project/shepherd/agent/network"
)

const (
	// filterInterval is how often it is looked whether somebody has changed the
	// machine's addresses or, where the kernel allows it, the agent's rules.
	filterInterval = time.Second
	// maxRest is the longest pause after an update of rules or names, on a busy machine
	// too: whoever waits for a new pod waits for that.
	maxRest = 200 * time.Millisecond
)

// throttle pauses after an update nine times as long as it took, up to maxRest. So many
// changes become one update, and quick updates take a tenth of a processor at most.
func throttle(ctx context.Context, began time.Time) {
	pause(ctx, min(9*time.Since(began), maxRest))
}

// packetFilter keeps the node's rules up to date. If that fails, pods go on running.
// The error is logged once, and the update is tried again.
type packetFilter struct {
	network  *network.Manager
	problems *problem.Set
	logger   hclog.Logger

	mu   sync.Mutex
	last string // error, as logged
}

// look brings everything in line, the machine's own changes included.
func (f *packetFilter) look(ctx context.Context) { f.report(ctx, f.network.SyncRules(ctx)) }

// follow applies changes of Services and pods until ctx ends.
func (f *packetFilter) follow(ctx context.Context, changed <-chan struct{}) {
	for {
		select {
		case <-changed:
		case <-f.network.Changed():
		case <-ctx.Done():
			return
		}
		began := time.Now()
		f.report(ctx, f.network.SyncServices(ctx))
		throttle(ctx, began)
	}
}

func (f *packetFilter) report(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	text := ""
	if err != nil {
		text = err.Error()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	repeated := text == f.last
	f.last = text
	switch {
	case err == nil:
		f.problems.Clear(problemFilter)
	case repeated:
		f.problems.Report(problem.Problem{Type: problemFilter, Cause: text,
			Remedy: "run one agent on this machine, as root, on a kernel with the modules of nftables, NAT and conntrack"})
	default:
		f.logger.Error("nftables", "error", err)
	}
}
