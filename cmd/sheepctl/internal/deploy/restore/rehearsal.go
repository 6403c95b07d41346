package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rehearsal"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// A rehearsal is a restore onto spare machines, as another cluster. Its members isolate themselves; see package backup.
// For this command, every old machine counts as lost, and none is contacted.

// sharedSettings name addresses and services of the original cluster. A rehearsal gets none of them.
var sharedSettings = []string{
	machine.VIPKey, apiAddressKey, "floating-ip-program", "floating-ip-timeout", "node-external-ip", "cloud-provider", "provider-id",
	"backup-dir", "backup-interval", "backup-keep", "backup-passphrase-file", "backup-no-encryption",
	"oidc-issuer-url", "oidc-client-id", "oidc-ca-file", "oidc-username-claim", "oidc-username-prefix", "oidc-groups-claim", "oidc-groups-prefix",
}

const mayNeedOutside = "A rehearsal reaches nothing outside itself, so a workload that is not Ready may only need the outside"

// checkSpares refuses each machine that has anything of a real cluster.
func (t *restore) checkSpares(ctx context.Context) error {
	var errs []error
	for _, h := range t.Hosts {
		for _, role := range layout.Roles {
			s := h.Services[role]
			if s.HasData() && s.Joined.ClusterID != t.rehearsals.continuedID {
				errs = append(errs, fmt.Errorf("%s is %s %s of cluster %s, and a rehearsal needs spare machines: list another one",
					h.Label, role, s.Name(), s.Joined.ClusterID))
			}
		}
		if h.EndedRehearsal != "" || h.Services[layout.Agent].HasData() {
			continue
		}
		dir := transfer.VolumeDirOn(h.Services[layout.Agent])
		copies, err := copiesOn(ctx, h.Services[layout.Agent])
		if err == nil && len(copies.Directories) > 0 {
			err = fmt.Errorf("%s has volumes of an earlier cluster in or beside %s, which a rehearsal could change: "+
				"list another machine, or remove them", h.Label, dir)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// leaveOutShared removes what the rehearsal must not have from the user's settings, and from the backup's contents.
func (t *restore) leaveOutShared() {
	for _, key := range sharedSettings {
		for _, s := range t.Services(machine.Listed) {
			if s.Host.Wanted[s.Role].Get(key) != "" {
				t.SayOnce("the rehearsal does not get the setting %s", key)
			}
			delete(s.Host.Wanted[s.Role], key)
			delete(s.Settings, key)
		}
		for _, m := range t.machines {
			for _, settings := range m.settings {
				delete(settings, key)
			}
		}
	}
	t.saved.Pods = slices.DeleteFunc(t.saved.Pods, func(pod corev1.Pod) bool { return backup.RunsOnce(&pod) })
}

// whyNotStarted says why the agents of a rehearsal refuse a pod, or returns "".
func whyNotStarted(pod *corev1.Pod, volumes []corev1.PersistentVolume) string {
	if field := rehearsal.BypassesPodNetwork(pod); field != "" {
		return field
	}
	isInline := func(v corev1.Volume) bool { return v.CSI != nil || v.NFS != nil }
	isClaimed := func(v corev1.PersistentVolume) bool {
		ref := v.Spec.ClaimRef
		isOwn := ref != nil && ref.Namespace == pod.Namespace && slices.Contains(wire.PersistentClaims(pod), ref.Name)
		return isOwn && (v.Spec.CSI != nil || v.Spec.NFS != nil)
	}
	if slices.ContainsFunc(pod.Spec.Volumes, isInline) || slices.ContainsFunc(volumes, isClaimed) {
		return "a CSI or NFS volume"
	}
	return ""
}

func (t *restore) announceRehearsal(ctx context.Context) error {
	t.Say("this is a rehearsal: it makes another cluster, and only reads the backup's target. It runs no Jobs, " +
		"takes no VIP, and keeps the traffic of its pods inside")
	p, _ := planSuccession(t.lineage, t.Hosts, t.x.Heirs, t.saved)
	t.Show(p)
	refused := dialogue.Collect(t.saved.Pods, func(pod corev1.Pod) (string, bool) {
		why := whyNotStarted(&pod, t.saved.Volumes)
		return fmt.Sprintf("%s/%s (%s)", pod.Namespace, pod.Name, why), why != ""
	})
	dialogue.About(refused, t.Say, "warning: a rehearsal does not start these pods, because they could reach the outside: %s")
	return t.announceData(ctx)
}

// proveRehearsal does not visit the sites, whose names and VIP lead to the original.
func (t *restore) proveRehearsal(ctx context.Context) error {
	if len(t.x.Heirs) == 0 {
		t.Say("warning: the rehearsal has no node for the backup's pods, so it has restored only the objects")
		return nil
	}
	expected := slices.DeleteFunc(slices.Clone(t.saved.Pods), func(pod corev1.Pod) bool { return whyNotStarted(&pod, t.saved.Volumes) != "" })
	if err := t.proveWorkloads(ctx, expected); err != nil {
		return err
	}
	if err := transfer.ListMissing("the rehearsal runs, but this is missing:", slices.Concat(t.x.Lost, t.x.Missing)); err != nil {
		return fmt.Errorf("%w\n%s. Look with `%s`", err, mayNeedOutside, t.rehearsalCommand("doctor"))
	}
	return nil
}

func (t *restore) rehearsalCommand(args ...string) string {
	return remote.Quote(append([]string{"sheepctl", "--kubeconfig", t.Kubeconfig}, args...)...)
}
