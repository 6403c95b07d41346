package deploy

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// checkDRBD prints what a machine lacks for replicated volumes: "module", "programs" or nothing.
const checkDRBD = `PATH=$PATH:/usr/sbin:/sbin
if ! [ -e /proc/drbd ] && ! modprobe --dry-run drbd >/dev/null 2>&1; then echo module
elif ! command -v drbdsetup >/dev/null || ! command -v dmsetup >/dev/null; then echo programs
fi`

// keepDRBDUnloaded overrides the package's file, which would load the module at each boot. That takes
// over 30 MB. The agent loads it for the first volume.
const keepDRBDUnloaded = `
if command -v drbdsetup >/dev/null && ! [ -e /etc/modules-load.d/drbd.conf ]; then
	mkdir -p /etc/modules-load.d && echo '# The Shepherd agent loads drbd when a volume needs it.' >/etc/modules-load.d/drbd.conf
fi`

// ensureDRBD installs the programs for replicated volumes on the listed nodes whose kernel has the module.
// A cluster works without them, so a failure is only a note.
func (r *run) ensureDRBD(ctx context.Context) {
	agents := slices.DeleteFunc(r.services(listed), func(s *service) bool { return s.role != layout.Agent })
	if len(agents) < 2 {
		return
	}
	_ = each(hostsOf(agents), func(h *host) error {
		if problem := h.ensureDRBD(ctx); problem != "" && ctx.Err() == nil {
			h.say("note: this node cannot hold replicated volumes, because %s; all else works without them", problem)
		}
		return nil
	})
}

func (h *host) ensureDRBD(ctx context.Context) (problem string) {
	switch lacks, err := h.ask(ctx, checkDRBD); {
	case err != nil:
		return err.Error()
	case lacks == "module":
		return "its kernel has no module drbd (on Ubuntu, install linux-modules-extra)"
	case lacks == "":
		return ""
	case h.run.DryRun:
		h.say("will install drbd-utils and dmsetup, for replicated volumes")
		return ""
	}
	h.say("installing drbd-utils and dmsetup, for replicated volumes")
	log, err := h.output(ctx, installPackages("drbd-utils dmsetup", "drbd-utils device-mapper")+keepDRBDUnloaded)
	if err != nil {
		return err.Error()
	}
	if lacks, err := h.ask(ctx, checkDRBD); err != nil || lacks != "" {
		return fmt.Sprintf("drbd-utils and dmsetup could not be installed (%s)", lastLine(log))
	}
	return ""
}

// soleCopies names the claims that would be unavailable without the node.
func soleCopies(node string, volumes []corev1.PersistentVolume) (claims []string) {
	for i := range volumes {
		if r, err := replica.Of(&volumes[i]); err == nil && volumes[i].DeletionTimestamp == nil && r.Needs(node) && r.On(node).State != replica.Stale {
			claims = append(claims, replica.ClaimOf(&volumes[i]))
		}
	}
	return claims
}

// awaitResync has no timeout while a resync makes progress, because a large volume takes hours.
func (b *reboot) awaitResync(ctx context.Context, t *rebootTarget) error {
	if t.agent == nil {
		return nil
	}
	for before := ""; ; {
		progress := ""
		err := b.await(ctx, b.Timeout, 1, func() error {
			var list corev1.PersistentVolumeList
			if err := b.first().get(ctx, "/api/v1/persistentvolumes", &list); err != nil {
				return err
			}
			claims := soleCopies(t.agent.name(), list.Items)
			progress = resyncProgress(t.agent.name(), list.Items)
			if len(claims) > 0 {
				return fmt.Errorf("%s has the only up-to-date copy of %s%s; see `sheepctl volume list`", t.label, some(claims), progress)
			}
			return nil
		})
		if err == nil || ctx.Err() != nil || progress == "" || progress == before {
			return err
		}
		before = progress
	}
}

func resyncProgress(node string, volumes []corev1.PersistentVolume) (text string) {
	for i := range volumes {
		if r, err := replica.Of(&volumes[i]); err == nil && r.Needs(node) && r.On(node).Connected {
			text += fmt.Sprintf(" (resync at %d%%)", r.On(node).Percent)
		}
	}
	return text
}
