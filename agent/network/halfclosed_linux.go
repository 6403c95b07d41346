package network

import (
	"errors"
	"io/fs"
)

const (
	closeWaitSysctl = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait"
	// closeWaitSeconds is kube-proxy's value. The kernel's default is 60.
	closeWaitSeconds = 3600
)

// keepHalfClosed raises the time for which conntrack keeps a half-closed connection that is silent. Without
// its entry, a late reply from a Service's endpoint is not translated, and never reaches the client.
// A full table still evicts such entries for new ones.
func (k *kernelTuning) keepHalfClosed() {
	err := k.inNode(func() error { return raiseSysctl(closeWaitSysctl, closeWaitSeconds) })
	if err == nil || errors.Is(err, fs.ErrNotExist) { // conntrack is not loaded yet
		return
	}
	k.closeWaitWarning.Do(func() {
		k.logger.Warn("half-closed connections lose replies after a minute of silence: set the sysctl "+
			"net.netfilter.nf_conntrack_tcp_timeout_close_wait to 3600", "error", err)
	})
}
