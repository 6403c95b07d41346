package restore

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// The old servers are asked twice: for the plan, and again when they have stopped, because nothing can be revoked after that.

const (
	// firstMergingRelease is the oldest whose `backup restore` takes the states of other machines.
	firstMergingRelease = "v0.12.0-0"
	// stateTimeout limits the download of a running cluster's state.
	stateTimeout = 2 * time.Minute
)

// revocations finds what the old servers have revoked since the backup, so that the restore keeps that in force.
type revocations struct {
	*session.Connection
	*content

	serverDirs    map[*machine.Host]string // the data directories, as they were before any was set aside
	planned       []backup.LaterState      // the states that the plan has read
	revivesGrants bool                     // the plan has warned of that
}

// announce lists the revocations that stay in force.
func (r *revocations) announce(ctx context.Context) error {
	r.serverDirs = map[*machine.Host]string{}
	byLeader := map[string]backup.LaterState{}
	var states []backup.LaterState
	for _, h := range r.Hosts { // one at a time, because reading a log takes memory and space from a server that runs
		server := h.Services[layout.Server]
		r.serverDirs[h] = server.DataDir()
		var files []string
		if !r.askRunning(ctx, server, byLeader) {
			files = server.IdentityFiles()
		}
		found, err := r.readOldServers(ctx, h, files)
		if err != nil {
			return err
		}
		states = append(states, found...)
	}
	states = slices.AppendSeq(states, maps.Values(byLeader))
	r.planned = states
	p := r.backup.Protections(states)
	r.Show(planProtections(p, states, r.First().Host.Version))
	if r.revivesGrants = len(r.saved.Grants) > 0 && p.Unknown != nil; r.revivesGrants {
		r.Say("%s", r.grantWarning())
	}
	return nil
}

func planProtections(p backup.Protections, states []backup.LaterState, release string) (plan dialogue.Plan) {
	for _, s := range states {
		if err := s.Err(); err != nil {
			plan.Say("warning: %v", err)
		}
	}
	if len(p.Kept) > 0 && machine.Older(release, firstMergingRelease) {
		plan.Cost("%s asks only the first server what was revoked, and revives deleted tokens and role bindings. "+
			"To keep the following changes, restore without --from, and go back to that release afterwards", release)
	}
	for _, change := range p.Kept {
		plan.Say("stays in force: %s", change)
	}
	if len(p.Returning) > 0 {
		plan.Say("warning: %s", p.DescribeReturning())
	}
	if p.Unknown != nil {
		plan.Say("warning: %s", p.Advice())
	}
	if p.Held != nil {
		plan.Say("warning: %v", p.Held)
	}
	return plan
}

// askRunning reports whether a server follows a leader whose state is known. It downloads that state once.
func (r *revocations) askRunning(ctx context.Context, s *machine.Service, byLeader map[string]backup.LaterState) bool {
	var status wire.ClusterStatus
	if !session.Serves(s) || s.Get(ctx, wire.PathStatus, &status) != nil || status.Leader == "" {
		return false
	}
	leader := fmt.Sprint(status.Leader, " ", status.Term)
	if _, known := byLeader[leader]; known {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	state, err := stateOf(ctx, s)
	if err != nil {
		s.Host.Say("its server does not send its state, so its disk is read: %v", err)
		return false
	}
	byLeader[leader] = state.AsLaterState()
	return true
}

// readOldServers does not fail for a broken disk, which may be the reason for the restore.
func (r *revocations) readOldServers(ctx context.Context, h *machine.Host, files []string) ([]backup.LaterState, error) {
	request := r.backup.OldServersOn(r.serverDirs[h])
	request.Files = files
	states, err := machine.Query(ctx, h, remote.ReadOldServers, request)
	if machine.FailedThere(err) {
		states, err = []backup.LaterState{{Source: request.DataDir, Problem: err.Error()}}, nil
	}
	for i := range states {
		states[i].Source += " on " + h.Label
		states[i].Machine = h.Label
	}
	return states, err
}

// sendLaterStates gives the first server what all stopped servers know. It returns the arguments for `backup restore`,
// and the objects that will differ from the backup's.
func (r *revocations) sendLaterStates(ctx context.Context) (args, protected []string, err error) {
	first := r.First().Host
	if machine.Older(first.Version, firstMergingRelease) {
		return nil, nil, nil
	}
	found := make([][]backup.LaterState, len(r.Hosts))
	err = machine.Each(r.Hosts, func(h *machine.Host) (err error) {
		found[slices.Index(r.Hosts, h)], err = r.readOldServers(ctx, h, nil)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	states := withPlanned(slices.Concat(found...), r.planned)
	if len(states) == 0 {
		return nil, nil, nil
	}
	for _, s := range states {
		if err := s.Err(); err != nil {
			r.Say("warning: %v", err)
		}
	}
	for _, key := range r.backup.Protections(states).Changed {
		protected = append(protected, key.String())
	}
	text, err := json.Marshal(states)
	if err != nil {
		return nil, nil, err
	}
	file := first.Stage + "/later-states"
	return []string{"--later-states", file}, protected, first.Write(ctx, file, string(text))
}

// withPlanned adds the states that the plan could read, so that its promises hold if a disk cannot be read now.
func withPlanned(stopped, planned []backup.LaterState) []backup.LaterState {
	readable := slices.DeleteFunc(slices.Clone(planned), func(s backup.LaterState) bool { return s.Problem != "" })
	return slices.Concat(stopped, readable)
}

func (r *revocations) grantWarning() string {
	return fmt.Sprintf("warning: the restore makes these access grants valid, even if they were revoked since the backup: %s. End one with `sheepctl access revoke NAME`",
		strings.Join(slices.Sorted(maps.Keys(r.saved.Grants)), ", "))
}
