// Package session is the frame of every command: it finds the machines, holds the cluster's lease, asks for consent,
// and updates the description. frame.go has that path. A session has a command's state only if shared code needs it.
package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/history"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// Options are what all operations share.
type Options struct {
	clusterfile.Spec
	// Note describes the command for the history, given its result. It may be nil.
	Note func(error) history.Note

	Operation         string // the name of the subcommand
	DryRun            bool
	Interactive       bool // ssh may ask on the terminal
	AcceptNewHostKeys bool
	Timeout           time.Duration // for one machine to become healthy
	Out               io.Writer
	In                io.Reader // for the question before a loss
	Yes               bool      // losses are accepted without that question
	AddRemoved        bool      // removed machines that the cluster file lists join again
	// Ask finds the kubeconfig's cluster, if the user has listed no servers.
	Ask func(context.Context) (Known, error)
	// Simulation is nil outside tests.
	Simulation machine.Simulation
}

// Session is one operation.
type Session struct {
	Options
	*dialogue.Console
	Link    *machine.Link
	Hosts   machine.Fleet
	aliases []*machine.Host // further addresses of hosts, and machines that are left out

	Cluster    wire.ClusterStatus // as it was last read; zero until the cluster exists
	Discovered bool               // the user has not listed the servers

	FormerVIP netip.Addr // which this run replaces or removes
	Restoring bool       // new nodes own no VIP until the restore is confirmed

	Removals     []pending.Removal
	RemovalsRead bool
	Returning    []pending.Removal // of the machines that join again

	lease  *lease // nil in a dry run
	leases serverLeases
	// Described is nil if the cluster has no description, or unless DescribedRead.
	Described     *description.Description
	DescribedRead bool
	Notes         description.Notes // what this run adds to it
	FileCurrent   bool              // the cluster file has the changes of all other commands
}

func (r *Session) validate() (err error) {
	for name, path := range map[string]*string{"ssh-key": &r.SSHKey, "ssh-config": &r.SSHConfig, "from": &r.From} {
		if *path, err = clusterfile.Resolve(".", *path); err == nil && *path != "" {
			_, err = os.Stat(*path)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	if r.Timeout <= 0 {
		return errors.New("--timeout must be positive, such as 5m")
	}
	if _, err := exec.LookPath("ssh"); err != nil && r.Simulation == nil {
		return fmt.Errorf("%w; install the OpenSSH client", err)
	}
	return nil
}

func (r *Session) Reachable() []*machine.Host {
	return slices.DeleteFunc(slices.Clone(r.Hosts), func(h *machine.Host) bool { return h.Err != nil })
}

// checkIdentities refuses machines of another cluster, and duplicate names.
func (r *Session) checkIdentities() error {
	var errs []error
	first := r.First()
	for _, s := range r.Services((*machine.Service).Member) {
		switch h := s.Host; {
		case !first.Member():
			errs = append(errs, fmt.Errorf("%s is %s %s of an existing cluster (%s), and %s is not a server of it. To use that cluster, list one of its servers first; otherwise leave %[1]s out",
				h.Label, s.Role, s.Name(), s.Joined.ClusterID, first.Host.Label))
		case s.Joined.ClusterID != first.Joined.ClusterID:
			errs = append(errs, fmt.Errorf("%s is %s %s of another cluster (%s) than %s (%s): leave it out, or remove Shepherd and its data from it",
				h.Label, s.Role, s.Name(), s.Joined.ClusterID, first.Host.Label, first.Joined.ClusterID))
		}
	}
	return errors.Join(append(errs, r.CheckNames())...)
}

func (r *Session) CheckNames() error {
	var errs []error
	names := map[string]*machine.Host{}
	for _, s := range r.Services(func(s *machine.Service) bool { return s.Member() || machine.Listed(s) }) {
		key := string(s.Role) + " " + s.Name()
		if other := names[key]; other != nil {
			errs = append(errs, fmt.Errorf("%s and %s both have the %s name %q: list each machine once, and give it its own host name (hostnamectl set-hostname)",
				other.Label, s.Host.Label, s.Role, s.Name()))
		}
		names[key] = s.Host
	}
	return errors.Join(errs...)
}

func (r *Session) First() *machine.Service { return r.Hosts.First() }

func (r *Session) Services(match func(*machine.Service) bool) []*machine.Service {
	return r.Hosts.Services(match)
}
