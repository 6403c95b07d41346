package deploy

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/release"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// linkOptions say how the machines are reached.
type linkOptions struct {
	SSHConfig, SSHKey string
	AcceptNewHostKeys bool
	From              string // where the programs are
	DryRun            bool
	// OnlyOwnServer sends a machine's API requests to no other server than its own.
	OnlyOwnServer bool
	Simulation    Simulation // nil outside tests
}

// link is what all machines of one command share: the SSH sessions, the programs to upload, and the console.
type link struct {
	*console
	id        string // of the run
	source    *release.Source
	checksums bool // inspections compare programs
	// checkLease fails once the command may no longer change anything. Each operation and request calls it first.
	checkLease func() error
	// sessions ends the connections through SSH. It outlasts an interrupt, which is followed by requests.
	sessions context.Context

	options   linkOptions
	sockets   string // directory of ssh's shared connections
	executors remote.Pool
	staged    sync.Map    // target -> *host, for each machine that has the run's directory
	closing   atomic.Bool // no executor is uploaded any more
}

func newLink(c *console) *link {
	return &link{console: c, id: rand.Text()[:8], checkLease: func() error { return nil }}
}

// open precedes the first operation. The sessions last until the context ends.
func (l *link) open(sessions context.Context, options linkOptions) (err error) {
	if runtime.GOOS != "windows" && options.Simulation == nil {
		if l.sockets, err = os.MkdirTemp("/tmp", "sheepctl-"); err != nil { // TMPDIR can be too long for a socket
			return err
		}
	}
	l.sessions = sessions
	l.options = options
	l.source = release.NewSource(options.From)
	return nil
}

// adopt prepares a machine for its first inspection.
func (l *link) adopt(h *host) {
	h.link, h.services = l, map[layout.Role]*service{}
	h.transport = h.newTransport()
	h.login.Store(&login{})
	for _, role := range layout.Roles {
		h.services[role] = &service{host: h, role: role}
	}
}

// close removes the run's directories, and disconnects from the machines.
func (l *link) close(hosts []*host) error {
	l.closing.Store(true)
	var staged []*host
	for _, h := range l.staged.Range {
		staged = append(staged, h.(*host))
	}
	leftover := each(staged, func(h *host) error {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		return do(ctx, h, remote.Remove, h.stage)
	})
	if leftover != nil {
		l.say("warning: cannot remove %s: %v", remote.StagePrefix+l.id, leftover)
	}
	l.executors.Close()
	_ = each(hosts, func(h *host) error {
		h.disconnect()
		return nil
	})
	return errors.Join(os.RemoveAll(l.sockets), l.source.Close())
}
