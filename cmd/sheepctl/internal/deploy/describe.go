package deploy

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
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// Describe reads the machines that respond, and returns the cluster's description, updated with them.
func Describe(ctx context.Context, o Options) (*description.Description, error) {
	r := o.begin()
	observe := func(ctx context.Context) (err error) {
		_, r.described, err = r.observe(ctx)
		return err
	}
	err := r.execute(ctx, command{everyMachine: true, needsLeader: true,
		choose: []step{r.selectReachable}, plan: []step{observe}, verify: []step{r.storeDescription}})
	return r.described, err
}

// selectReachable leaves out the machines that do not respond.
func (r *run) selectReachable(context.Context) error {
	for _, h := range slices.Clone(r.hosts) {
		if h.err != nil {
			r.sayOnce("warning: %v", h.err)
			r.leaveOut(h)
		}
	}
	keepJoinedRoles(r.hosts)
	return r.checkIdentities()
}

// runningServers are those of the first server's cluster.
func (r *run) runningServers() []*service {
	return r.services(func(s *service) bool {
		return serves(s) && s.joined.ClusterID == r.first().joined.ClusterID && !r.wasRemoved(s)
	})
}

// updateLeaseServers lets the lease go through the servers that run now.
func (r *run) updateLeaseServers() { r.leases.use(r.runningServers()) }

// exclusively does the work under the cluster's lease, and then updates the description.
func (r *run) exclusively(ctx context.Context, work func() error) error {
	r.updateLeaseServers()
	if !r.DryRun {
		r.lease = &lease{store: &r.leases, holder: fmt.Sprintf("%s (run %s)", description.Author(), r.link.id), operation: r.Operation}
		r.link.checkLease = r.lease.check
	}
	reachable := len(r.runningServers()) > 0
	if reachable && !r.DryRun {
		err := r.lease.acquire(ctx, r.say)
		if errors.As(err, &heldError{}) || ctx.Err() != nil {
			return unchanged(orInterrupt(ctx, cmp.Or(err, ctx.Err())))
		}
		if err != nil {
			r.say("warning: the cluster's lease cannot be taken now, so make sure that nobody else changes its machines: %v", err)
		}
	}
	if reachable {
		if err := r.readDescription(ctx); err != nil && ctx.Err() == nil {
			r.say("warning: the cluster's description cannot be read now: %v", err)
		}
	}
	if r.DryRun {
		return work()
	}
	release := r.lease.keep(ctx)
	defer func() {
		r.updateLeaseServers()
		if err := release(); err != nil {
			r.say("warning: the cluster's lease stays, so the next command waits %v for it: %v", leaseDuration, err)
		}
	}()
	stage := remote.StagePrefix + r.link.id
	// This removes what a killed run left, and stops a concurrent one that has no lease.
	if err := each(r.reachable(), func(h *host) error { return do(ctx, h, remote.RemoveOtherStages, stage) }); err != nil {
		return unchanged(orInterrupt(ctx, err))
	}
	err := work()
	r.addToHistory(ctx, err)
	if ctx.Err() != nil || r.lease.check() != nil || errors.As(err, &untouched{}) || !r.first().member() {
		return err
	}
	if r.restoring && err == nil {
		r.fileCurrent = r.hasFile()
	}
	if err := r.saveDescription(ctx); err != nil {
		r.say("warning: the cluster's description is not updated; the next `sheepctl cluster up` does that: %v", err)
	}
	return err
}

// readDescription sets r.described, which stays nil if the cluster has none yet.
func (r *run) readDescription(ctx context.Context) error {
	d, err := r.storedDescription(ctx)
	if err != nil {
		return err
	}
	r.described = d
	if !r.describedRead {
		r.fileCurrent = d != nil && r.revision == d.Revision && len(r.services(r.hasDrifted)) == 0
	}
	r.describedRead = true
	return nil
}

func (r *run) storedDescription(ctx context.Context) (*description.Description, error) {
	var secret corev1.Secret
	if err := r.first().get(ctx, secretsPath+"/"+description.SecretName, &secret); err != nil {
		return nil, unlessAbsent(err)
	}
	return description.From([]corev1.Secret{secret})
}

// observe returns the stored description, and that of the cluster as it is now.
func (r *run) observe(ctx context.Context) (stored, now *description.Description, err error) {
	first := r.first()
	status, errStatus := first.status(ctx)
	nodes, errNodes := r.nodes(ctx)
	if err := cmp.Or(errStatus, errNodes); err != nil {
		return nil, nil, err
	}
	o := description.Observation{Members: status.Members, Nodes: nodes, SSHUser: r.SSHUser, Notes: r.notes,
		Named: r.fileCurrent || (r.Operation == "up" && !r.discovered),
		By:    fmt.Sprintf("%s with `sheepctl cluster %s`", description.Author(), r.Operation), At: time.Now()}
	for _, h := range r.reachable() {
		m := description.Machine{SSH: h.label, Services: map[layout.Role]description.Service{}}
		for role, s := range h.services {
			_, gone := s.in(status)
			if s.joined.ClusterID == first.joined.ClusterID && !s.onTrial && (role == layout.Agent || gone == nil) {
				m.Services[role] = description.Service{Name: s.name(), Settings: withoutJoining(s.settings), Declared: s.recordedKeys()}
			}
		}
		o.Machines = append(o.Machines, m)
	}
	stored, err = r.storedDescription(ctx)
	return stored, stored.Updated(o), err
}

// saveDescription inspects the machines again and records what they have, whatever became of the command.
func (r *run) saveDescription(ctx context.Context) error {
	_ = each(r.reachable(), func(h *host) error { // one that does not respond keeps its entry
		h.err = h.inspect(ctx)
		return nil
	})
	if servers := r.runningServers(); len(servers) > 0 && !serves(r.first()) {
		r.putFirst(servers[0].host)
	}
	return r.storeDescription(ctx)
}

func (r *run) storeDescription(ctx context.Context) error {
	stored, now, err := r.observe(ctx)
	if err != nil {
		return err
	}
	if r.fileCurrent { // it may be of the time before a restore, and a revision must not be used twice
		now.Revision = max(now.Revision, r.revision)
	}
	if !reflect.DeepEqual(stored, now) {
		secret, err := now.Secret()
		if err == nil {
			err = r.first().put(ctx, secretsPath, secret)
		}
		if err != nil {
			return err
		}
	}
	r.described = now
	r.updateFileRevision()
	return nil
}
