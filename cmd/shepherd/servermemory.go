package main

import (
	"cmp"
	"context"
	"os"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/cgrouplimit"
)

// serverMemory is the memory that a server may use, and the limits that follow from it, in bytes.
// It is safe for concurrent use.
type serverMemory struct {
	machine    int64
	givenQuota int64 // by --max-state-bytes; 0 if none was

	limit    atomic.Int64 // the machine's memory, or the cgroup's limit if that is lower
	cpuQuota atomic.Bool  // the cgroup has one; it is read together with the limit
}

// memoryInterval is how often the cgroup's limit is read. It can change while the server runs.
const memoryInterval = 2 * time.Second

// read returns the machine's memory with an error.
func (m *serverMemory) read() (int64, error) {
	limits, err := cgrouplimit.Read(os.DirFS("/"))
	if err == nil {
		m.cpuQuota.Store(limits.CPUQuota)
	}
	return min(limits.Memory, m.machine), err
}

// gcHeadroom is how much garbage the server may carry under load.
func (m *serverMemory) gcHeadroom() uint64 { return uint64(cmp.Or(m.givenQuota, m.limit.Load()/10)) }

// connections is how many of one sort fit: each takes up to 64 KB outside the budget of requests.
func (m *serverMemory) connections() int { return int(max(1, m.limit.Load()/4/(64<<10))) }

// follow applies the limit and its changes until ctx ends.
func (m *serverMemory) follow(ctx context.Context, logger hclog.Logger) {
	tick := time.NewTicker(memoryInterval)
	defer tick.Stop()
	for applied := int64(-1); ; {
		limit, err := m.read()
		if err != nil {
			logger.Debug("cannot read the cgroup's memory limit, keeping the last one", "error", err)
			limit = m.limit.Load()
		}
		if limit != applied {
			m.apply(limit, logger)
			applied = limit
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (m *serverMemory) apply(limit int64, logger hclog.Logger) {
	m.limit.Store(limit)
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(limit / 4 * 3) // the rest is for the program, sockets and the page cache
	}
	logger.Info("memory limit", "MB", limit>>20)
	if m.givenQuota > limit/3 {
		logger.Warn("--max-state-bytes is above a third of the memory limit, so a full state can exhaust this server's memory: lower it, or omit it",
			"max_state_MB", m.givenQuota>>20, "limit_MB", limit>>20)
	}
}
