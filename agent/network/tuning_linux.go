package network

import (
	"sync"

	"github.com/hashicorp/go-hclog"
)

// kernelTuning sets the sysctls that the node works better with. It warns once about each one that it cannot set.
type kernelTuning struct {
	*nodeNamespace
	logger hclog.Logger

	closeWaitWarning, evictionWarning, tableSizeWarning sync.Once
}

// apply is idempotent.
func (k *kernelTuning) apply() {
	k.keepHalfClosed()
	k.keepNeighbours()
	k.growConntrackTable(netfilterSysctls)
}
