package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// Describe reads the machines that respond, and returns the cluster's description, updated with them.
func Describe(ctx context.Context, o Options) (*description.Description, error) {
	r := o.Begin()
	observe := func(ctx context.Context) (err error) {
		_, r.Described, err = r.observe(ctx)
		return err
	}
	err := r.Execute(ctx, Command{EveryMachine: true, NeedsLeader: true,
		Choose: []Step{r.SelectReachable}, Plan: []Step{observe}, Verify: []Step{r.StoreDescription}})
	return r.Described, err
}

// SelectReachable leaves out the machines that do not respond.
func (r *Session) SelectReachable(context.Context) error {
	for _, h := range slices.Clone(r.Hosts) {
		if h.Err != nil {
			r.SayOnce("warning: %v", h.Err)
			r.LeaveOut(h)
		}
	}
	KeepJoinedRoles(r.Hosts)
	return r.checkIdentities()
}

// runningServers are those of the first server's cluster.
func (r *Session) runningServers() []*machine.Service {
	return r.Services(func(s *machine.Service) bool {
		return Serves(s) && s.Joined.ClusterID == r.First().Joined.ClusterID && !r.WasRemoved(s)
	})
}

// UpdateLeaseServers lets the lease go through the servers that run now.
func (r *Session) UpdateLeaseServers() { r.leases.use(r.runningServers()) }

// exclusively does the work under the cluster's lease, and then updates the description.
func (r *Session) exclusively(ctx context.Context, work func() error) error {
	r.UpdateLeaseServers()
	if !r.DryRun {
		r.lease = &lease{store: &r.leases, holder: fmt.Sprintf("%s (run %s)", description.Author(), r.Link.ID), operation: r.Operation}
		r.Link.CheckLease = r.lease.check
	}
	reachable := len(r.runningServers()) > 0
	if reachable && !r.DryRun {
		err := r.lease.acquire(ctx, r.Say)
		if errors.As(err, &heldError{}) || ctx.Err() != nil {
			return Unchanged(orInterrupt(ctx, cmp.Or(err, ctx.Err())))
		}
		if err != nil {
			r.Say("warning: the cluster's lease cannot be taken now, so make sure that nobody else changes its machines: %v", err)
		}
	}
	if reachable {
		if err := r.ReadDescription(ctx); err != nil && ctx.Err() == nil {
			r.Say("warning: the cluster's description cannot be read now: %v", err)
		}
	}
	if r.DryRun {
		return work()
	}
	release := r.lease.keep(ctx)
	defer func() {
		r.UpdateLeaseServers()
		if err := release(); err != nil {
			r.Say("warning: the cluster's lease stays, so the next command waits %v for it: %v", leaseDuration, err)
		}
	}()
	stage := remote.StagePrefix + r.Link.ID
	// This removes what a killed run left, and stops a concurrent one that has no lease.
	if err := machine.Each(r.Reachable(), func(h *machine.Host) error { return machine.Do(ctx, h, remote.RemoveOtherStages, stage) }); err != nil {
		return Unchanged(orInterrupt(ctx, err))
	}
	err := work()
	r.addToHistory(ctx, err)
	if ctx.Err() != nil || r.lease.check() != nil || errors.As(err, &untouched{}) || !r.First().Member() {
		return err
	}
	if r.Restoring && err == nil {
		r.FileCurrent = r.HasFile()
	}
	if err := r.saveDescription(ctx); err != nil {
		r.Say("warning: the cluster's description is not updated; the next `sheepctl cluster up` does that: %v", err)
	}
	return err
}

// ReadDescription sets r.Described, which stays nil if the cluster has none yet.
func (r *Session) ReadDescription(ctx context.Context) error {
	d, err := r.storedDescription(ctx)
	if err != nil {
		return err
	}
	r.Described = d
	if !r.DescribedRead {
		r.FileCurrent = d != nil && r.Revision == d.Revision && len(r.Services(r.hasDrifted)) == 0
	}
	r.DescribedRead = true
	return nil
}

func (r *Session) storedDescription(ctx context.Context) (*description.Description, error) {
	var secret corev1.Secret
	if err := r.First().Get(ctx, objects.SecretsPath+"/"+description.SecretName, &secret); err != nil {
		return nil, machine.UnlessAbsent(err)
	}
	return description.From([]corev1.Secret{secret})
}

// observe returns the stored description, and that of the cluster as it is now.
func (r *Session) observe(ctx context.Context) (stored, now *description.Description, err error) {
	first := r.First()
	status, errStatus := first.Status(ctx)
	nodes, errNodes := r.Nodes(ctx)
	if err := cmp.Or(errStatus, errNodes); err != nil {
		return nil, nil, err
	}
	o := description.Observation{Members: status.Members, Nodes: nodes, SSHUser: r.SSHUser, Notes: r.Notes,
		Named: r.FileCurrent || (r.Operation == "up" && !r.Discovered),
		By:    fmt.Sprintf("%s with `sheepctl cluster %s`", description.Author(), r.Operation), At: time.Now()}
	for _, h := range r.Reachable() {
		m := description.Machine{SSH: h.Label, Services: map[layout.Role]description.Service{}}
		for role, s := range h.Services {
			_, gone := s.In(status)
			if s.Joined.ClusterID == first.Joined.ClusterID && !s.OnTrial && (role == layout.Agent || gone == nil) {
				m.Services[role] = description.Service{Name: s.Name(), Settings: machine.WithoutJoining(s.Settings), Declared: s.RecordedKeys()}
			}
		}
		o.Machines = append(o.Machines, m)
	}
	stored, err = r.storedDescription(ctx)
	return stored, stored.Updated(o), err
}

// saveDescription inspects the machines again and records what they have, whatever became of the command.
func (r *Session) saveDescription(ctx context.Context) error {
	_ = machine.Each(r.Reachable(), func(h *machine.Host) error { // one that does not respond keeps its entry
		h.Err = h.Inspect(ctx)
		return nil
	})
	if servers := r.runningServers(); len(servers) > 0 && !Serves(r.First()) {
		r.PutFirst(servers[0].Host)
	}
	return r.StoreDescription(ctx)
}

func (r *Session) StoreDescription(ctx context.Context) error {
	stored, now, err := r.observe(ctx)
	if err != nil {
		return err
	}
	if r.FileCurrent { // it may be of the time before a restore, and a revision must not be used twice
		now.Revision = max(now.Revision, r.Revision)
	}
	if !reflect.DeepEqual(stored, now) {
		secret, err := now.Secret()
		if err == nil {
			err = r.First().Put(ctx, objects.SecretsPath, secret)
		}
		if err != nil {
			return err
		}
	}
	r.Described = now
	r.updateFileRevision()
	return nil
}
