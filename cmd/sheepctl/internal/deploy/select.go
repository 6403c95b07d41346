package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// selectListed needs every listed machine, except those that were removed from the cluster.
func (r *run) selectListed(ctx context.Context) error {
	if restored := r.services(r.leavesBehind); len(restored) > 0 {
		r.putFirst(restored[0].host)
	}
	for _, s := range r.services(func(s *service) bool { return serves(s) }) {
		if r.readRemovals(ctx, s) == nil { // else another server may respond
			if err := r.leaveOutRemoved(ctx); err != nil {
				return err
			}
			break
		}
	}
	var errs []error
	for _, h := range r.hosts {
		errs = append(errs, h.err, h.services[layout.Server].damaged)
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return r.checkIdentities()
}

// serves reports whether this is a running server, which can make API requests.
func serves(s *service) bool {
	return s.role == layout.Server && s.host.err == nil && s.member() && s.running != ""
}

// leavesBehind reports whether a server was restored or recovered without another listed one.
func (r *run) leavesBehind(s *service) bool {
	return slices.ContainsFunc(r.hosts, func(h *host) bool {
		return slices.Contains(s.joined.LeftBehind, h.services[layout.Server].joined.ID)
	})
}

func (r *run) putFirst(h *host) {
	r.hosts = slices.Insert(slices.DeleteFunc(r.hosts, func(other *host) bool { return other == h }), 0, h)
}

// leaveOut ends the work on a machine.
func (r *run) leaveOut(h *host) {
	r.hosts, r.aliases = slices.DeleteFunc(r.hosts, func(other *host) bool { return other == h }), append(r.aliases, h)
}

func (r *run) readRemovals(ctx context.Context, via *service) (err error) {
	var records corev1.ConfigMapList
	if err := via.get(ctx, pending.RemovalsPath, &records); err != nil {
		return err
	}
	r.removals, err = pending.Removals(records.Items)
	r.removalsRead = err == nil
	return err
}

// leaveOutRemoved keeps an outdated cluster file from bringing removed machines back. A machine
// on the command line is meant to come back.
func (r *run) leaveOutRemoved(ctx context.Context) error {
	for _, h := range slices.Clone(r.hosts) {
		i := slices.IndexFunc(r.removals, func(gone pending.Removal) bool { return h.isAt(ctx, gone.Addresses...) && !isOther(h, gone) })
		if i < 0 {
			continue
		}
		switch gone := r.removals[i]; {
		case gone.ServerOnly && h.wanted[layout.Server] == nil:
		case r.file == "" || r.AddRemoved || gone.Finished && rejoined(h, gone):
			r.returning = append(r.returning, gone)
		case gone.ServerOnly && h.wanted[layout.Agent] != nil && h.err == nil:
			h.say("warning: its server was removed from the cluster, so it stays a worker. List it under workers in %s, or give --add-removed", r.file)
			delete(h.wanted, layout.Server)
			h.anyRole, h.services[layout.Server] = false, &service{host: h, role: layout.Server}
		default:
			h.say("warning: left out, because %s", r.explainRemoval(gone))
			r.leaveOut(h)
		}
	}
	if len(r.hosts) == 0 {
		return fmt.Errorf("%s lists only machines that were removed from the cluster: list its servers there", r.file)
	}
	// The first server speaks for the cluster, so it must not be one that was removed.
	servers := r.services(func(s *service) bool { return s.role == layout.Server && s.member() && !r.wasRemoved(s) })
	if len(r.removals) > 0 && len(servers) > 0 && (r.file != "" || r.first().member()) {
		r.putFirst(servers[0].host)
	}
	return nil
}

func (r *run) explainRemoval(gone pending.Removal) string {
	switch {
	case !gone.Finished:
		return fmt.Sprintf("its removal is not finished. Run `%s` again, or keep it with `sheepctl cluster up --add-removed`", gone.Command())
	case gone.Successor != "":
		return fmt.Sprintf("%s has replaced it. Write %[1]s in its place in %s", gone.Successor, r.file)
	}
	return fmt.Sprintf("it was removed from the cluster. Delete it from %s, or add it again with `sheepctl cluster up --add-removed`", r.file)
}

// isOther reports whether the machine is a member that has only taken over the address.
func isOther(h *host, gone pending.Removal) bool {
	joined := fleet{h}.services((*service).member)
	return len(joined) > 0 && !slices.ContainsFunc(joined, func(s *service) bool { return slices.Contains(gone.Addresses, s.name()) })
}

// rejoined reports whether a removed machine has been added again by other means.
func rejoined(h *host, gone pending.Removal) bool {
	server, agent := h.services[layout.Server], h.services[layout.Agent]
	if gone.ServerID != "" {
		return server.member() && server.joined.ID != gone.ServerID
	}
	return server.member() || agent.member() && !gone.Offline
}

// wasRemoved reports whether the data directory still holds a server that was removed.
func (r *run) wasRemoved(s *service) bool {
	return s.joined.ID != "" && slices.ContainsFunc(r.removals, func(gone pending.Removal) bool { return gone.ServerID == s.joined.ID })
}
