package machine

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
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/release"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// LinkOptions say how the machines are reached.
type LinkOptions struct {
	SSHConfig, SSHKey string
	AcceptNewHostKeys bool
	From              string // where the programs are
	DryRun            bool
	// OnlyOwnServer sends a machine's API requests to no other server than its own.
	OnlyOwnServer bool
	Simulation    Simulation // nil outside tests
}

// Link is what all machines of one command share: the SSH sessions, the programs to upload, and the console.
type Link struct {
	*dialogue.Console
	ID        string // of the run
	Source    *release.Source
	Checksums bool // inspections compare programs
	// CheckLease fails once the command may no longer change anything. Each operation and request calls it first.
	CheckLease func() error
	// Sessions ends the connections through SSH. It outlasts an interrupt, which is followed by requests.
	Sessions context.Context

	options   LinkOptions
	sockets   string // directory of ssh's shared connections
	executors remote.Pool
	staged    sync.Map    // Target -> *Host, for each machine that has the run's directory
	closing   atomic.Bool // no executor is uploaded any more
}

func NewLink(c *dialogue.Console) *Link {
	return &Link{Console: c, ID: rand.Text()[:8], CheckLease: func() error { return nil }}
}

// Open precedes the first operation. The sessions last until the context ends.
func (l *Link) Open(sessions context.Context, options LinkOptions) (err error) {
	if runtime.GOOS != "windows" && options.Simulation == nil {
		if l.sockets, err = os.MkdirTemp("/tmp", "sheepctl-"); err != nil { // TMPDIR can be too long for a socket
			return err
		}
	}
	l.Sessions = sessions
	l.options = options
	l.Source = release.NewSource(options.From)
	return nil
}

// Adopt prepares a machine for its first inspection.
func (l *Link) Adopt(h *Host) {
	h.Link, h.Services = l, map[layout.Role]*Service{}
	h.Transport = h.newTransport()
	h.login.Store(&login{})
	for _, role := range layout.Roles {
		h.Services[role] = &Service{Host: h, Role: role}
	}
}

// Close removes the run's directories, and disconnects from the machines.
func (l *Link) Close(hosts []*Host) error {
	l.closing.Store(true)
	var staged []*Host
	for _, h := range l.staged.Range {
		staged = append(staged, h.(*Host))
	}
	leftover := Each(staged, func(h *Host) error {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		return Do(ctx, h, remote.Remove, h.Stage)
	})
	if leftover != nil {
		l.Say("warning: cannot remove %s: %v", remote.StagePrefix+l.ID, leftover)
	}
	l.executors.Close()
	_ = Each(hosts, func(h *Host) error {
		h.Disconnect()
		return nil
	})
	return errors.Join(os.RemoveAll(l.sockets), l.Source.Close())
}
