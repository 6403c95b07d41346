package deploy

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
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// Options are what all operations share.
type Options struct {
	Spec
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
	Simulation Simulation
}

// run is one operation.
type run struct {
	Options
	*console
	link    *link
	hosts   fleet
	aliases []*host // further addresses of hosts, and machines that are left out

	cluster    wire.ClusterStatus // as it was last read; zero until the cluster exists
	discovered bool               // the user has not listed the servers

	formerVIP netip.Addr // which this run replaces or removes
	restoring bool       // new nodes own no VIP until the restore is confirmed

	removals     []pending.Removal
	removalsRead bool
	returning    []pending.Removal // of the machines that join again

	lease  *lease // nil in a dry run
	leases serverLeases
	// described is nil if the cluster has no description, or unless describedRead.
	described     *description.Description
	describedRead bool
	notes         description.Notes // what this run adds to it
	fileCurrent   bool              // the cluster file has the changes of all other commands
}

func (r *run) validate() (err error) {
	for name, path := range map[string]*string{"ssh-key": &r.SSHKey, "ssh-config": &r.SSHConfig, "from": &r.From} {
		if *path, err = resolve(".", *path); err == nil && *path != "" {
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

func (r *run) reachable() []*host {
	return slices.DeleteFunc(slices.Clone(r.hosts), func(h *host) bool { return h.err != nil })
}

// checkIdentities refuses machines of another cluster, and duplicate names.
func (r *run) checkIdentities() error {
	var errs []error
	first := r.first()
	for _, s := range r.services((*service).member) {
		switch h := s.host; {
		case !first.member():
			errs = append(errs, fmt.Errorf("%s is %s %s of an existing cluster (%s), and %s is not a server of it. To use that cluster, list one of its servers first; otherwise leave %[1]s out",
				h.label, s.role, s.name(), s.joined.ClusterID, first.host.label))
		case s.joined.ClusterID != first.joined.ClusterID:
			errs = append(errs, fmt.Errorf("%s is %s %s of another cluster (%s) than %s (%s): leave it out, or remove Shepherd and its data from it",
				h.label, s.role, s.name(), s.joined.ClusterID, first.host.label, first.joined.ClusterID))
		}
	}
	return errors.Join(append(errs, r.checkNames())...)
}

func (r *run) checkNames() error {
	var errs []error
	names := map[string]*host{}
	for _, s := range r.services(func(s *service) bool { return s.member() || listed(s) }) {
		key := string(s.role) + " " + s.name()
		if other := names[key]; other != nil {
			errs = append(errs, fmt.Errorf("%s and %s both have the %s name %q: list each machine once, and give it its own host name (hostnamectl set-hostname)",
				other.label, s.host.label, s.role, s.name()))
		}
		names[key] = s.host
	}
	return errors.Join(errs...)
}

func (r *run) first() *service { return r.hosts.first() }

func (r *run) services(match func(*service) bool) []*service { return r.hosts.services(match) }
