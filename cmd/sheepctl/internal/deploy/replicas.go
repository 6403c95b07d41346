package deploy

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/replica/drbdhost"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// checkDRBD is the agent's own check. A failure to ask the machine is a problem too.
func checkDRBD(ctx context.Context, h *host) remote.DRBD {
	agent := h.services[layout.Agent]
	settings := merged(merged(agent.kept, agent.settings), h.wanted[layout.Agent])
	found, err := query(ctx, h, remote.CheckDRBD, path.Join(settings.DataDir(), drbdhost.Dir))
	if err != nil {
		found.Problem = err.Error()
	}
	found.Problem = printable(found.Problem)
	return found
}

// ensureDRBD installs the programs for replicated volumes on the listed nodes that lack nothing else.
// A cluster works without them, so a failure is only a note.
func ensureDRBD(ctx context.Context, r *run) {
	agents := slices.DeleteFunc(r.services(listed), func(s *service) bool { return s.role != layout.Agent })
	if len(r.hosts) < 2 { // a single new agent may join others
		return
	}
	defer r.gatherNotes()()
	_ = each(hostsOf(agents), func(h *host) error {
		if problem := installDRBD(ctx, h, r.DryRun); problem != "" && ctx.Err() == nil {
			h.note("note: this node cannot hold replicated volumes, because " + problem + "; all else works without them")
		}
		return nil
	})
}

func installDRBD(ctx context.Context, h *host, dryRun bool) (problem string) {
	switch found := checkDRBD(ctx, h); {
	case !found.OnlyPackages:
		return found.Problem
	case dryRun:
		h.say("will install drbd-utils and dmsetup, for replicated volumes")
		return ""
	}
	h.say("installing drbd-utils and dmsetup, for replicated volumes")
	lastWords, err := query(ctx, h, remote.InstallDRBD, remote.None{})
	if err != nil {
		return err.Error()
	}
	if found := checkDRBD(ctx, h); found.Problem != "" {
		return fmt.Sprintf("%s (%s)", found.Problem, lastWords)
	}
	return ""
}

// soleCopies names the claims that would be unavailable without the node.
func soleCopies(node string, volumes []corev1.PersistentVolume) []string {
	claims, _ := replicatedClaims(volumes, func(r *replica.Record) bool { return isSoleCopy(r, node) })
	return claims
}

func isSoleCopy(r *replica.Record, node string) bool {
	return r.Needs(node) && r.On(node).State != replica.Stale
}

func claimsWithCopyOn(ctx context.Context, r *run, node string) ([]string, error) {
	volumes, err := listOf[corev1.PersistentVolume](ctx, r.first(), "/api/v1/persistentvolumes")
	claims, _ := replicatedClaims(volumes, func(r *replica.Record) bool { return r.On(node) != nil })
	return claims, err
}

// awaitReplicaFeature fails at once if the machine cannot hold copies. An agent needs a moment to notice that it can.
func awaitReplicaFeature(ctx context.Context, r *run, agent *service) error {
	return r.await(ctx, min(r.Timeout, time.Minute), 1, func() error {
		var node corev1.Node
		if err := r.first().get(ctx, nodesPath+"/"+agent.name(), &node); err != nil || replica.Supports(&node) {
			return err
		}
		if found := checkDRBD(ctx, agent.host); found.Problem != "" {
			return permanent(errors.New(found.Problem))
		}
		return fmt.Errorf("agent %s does not offer them; its log says why", node.Name)
	})
}

// awaitReplicas waits until no replicated volume is pending. It has no timeout while a resync makes progress,
// because a large volume takes hours.
func awaitReplicas(ctx context.Context, r *run, problem string, pending func(*replica.Record) bool) error {
	for before := ""; ; {
		progress := ""
		err := r.await(ctx, r.Timeout, 1, func() error {
			var list corev1.PersistentVolumeList
			if err := r.first().get(ctx, "/api/v1/persistentvolumes", &list); err != nil {
				return err
			}
			var claims []string
			if claims, progress = replicatedClaims(list.Items, pending); len(claims) > 0 {
				return fmt.Errorf("%s %s%s; see `sheepctl volume list`", problem, some(claims), progress)
			}
			return nil
		})
		if err == nil || ctx.Err() != nil || progress == "" || progress == before {
			return err
		}
		before = progress
	}
}

// replicatedClaims names those whose record matches, and describes their resyncs.
func replicatedClaims(all []corev1.PersistentVolume, match func(*replica.Record) bool) (claims []string, progress string) {
	var percents []string
	for i := range all {
		r, err := replica.Of(&all[i])
		if err != nil || all[i].DeletionTimestamp != nil || !match(&r) {
			continue
		}
		claims = append(claims, replica.ClaimOf(&all[i]))
		if a, b := r.Copies[0], r.Copies[1]; a.Connected || b.Connected {
			percents = append(percents, fmt.Sprintf("%d%%", max(a.Percent, b.Percent)))
		}
	}
	if len(percents) > 0 {
		progress = " (resync at " + strings.Join(percents, ", ") + ")"
	}
	return claims, progress
}
