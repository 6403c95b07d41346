package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// announce says what the new machines take over, and what they cannot. All machines have their programs by now.
func (t *restore) announce(ctx context.Context) error {
	addresses := map[string]string{}
	for _, h := range t.hosts {
		if m := t.predecessor(h); m != nil {
			h.say("takes the place of %s", m.Name)
			for _, address := range m.Addresses {
				addresses[address] = m.Name
			}
		}
	}
	var removed []string
	for _, old := range slices.Sorted(maps.Keys(t.x.heirs)) {
		heir, m := t.x.heirs[old], t.machine(old)
		switch {
		case heir.name() == old:
		case t.succeeds(old, heir):
			removed = append(removed, old)
			t.show(planRole(old, heir, succession.RoleOf(m.node, t.saved.drivers)))
		default:
			removed = append(removed, old)
			t.cost("no machine takes the place of node %s. Its volumes and images go to %s, but not its settings, labels and taints", old, heir.host.label)
		}
		if m.Arch != "" && m.Arch != heir.host.arch {
			t.cost("node %s was %s, but %s is %s: its imported images will not run there", old, m.Arch, heir.host.label, heir.host.arch)
		}
		for _, address := range m.Addresses {
			addresses[address] = old
		}
	}
	about(removed, t.cost, "these nodes are not listed and do not respond, so they will be removed as lost: %s. Make sure that they stay off, or their pods run twice")
	t.show(planPins(t.saved.workloads, t.x.heirs))
	t.announcePods()
	if err := t.x.announceAddresses(ctx, addresses, t.saved.sites, t.saved.services); err != nil {
		return err
	}
	return steps(ctx, t.announceData, t.planOwnership, t.announceGrants)
}

func (t *restore) announcePods() {
	var tasks, hostPaths []string
	for i := range t.saved.pods {
		p := &t.saved.pods[i]
		heir, name := t.x.heirs[p.Spec.NodeName], p.Namespace+"/"+p.Name
		if heir == nil || finished(*p) {
			continue
		}
		owner := metav1.GetControllerOf(p)
		if owner == nil && heir.name() != p.Spec.NodeName && succession.Recreated(p, nil) == nil {
			tasks = append(tasks, name)
		}
		if path := resource.OwnTies(p).HostPath; path != "" && (owner == nil || owner.Kind != "DaemonSet") {
			hostPaths = append(hostPaths, name+" ("+path+")")
		}
	}
	about(tasks, t.cost, "these pods have no controller and may have finished their work, so they are not started again: %s")
	about(hostPaths, t.cost, "the data in the hostPath volumes of these pods is in no backup: %s")
}

// announceData covers volumes and imported images.
func (t *restore) announceData(ctx context.Context) error {
	deleted, err := t.deletedVolumes(ctx)
	if err != nil || len(t.x.heirs)+len(deleted) == 0 {
		return err
	}
	foreign := slices.DeleteFunc(slices.Clone(t.saved.volumes), func(v corev1.PersistentVolume) bool { return resource.IsLocalData(&v) })
	for _, old := range slices.Sorted(maps.Keys(t.x.heirs)) {
		if claims := claimsOn(old, foreign); len(claims) > 0 {
			t.cost("these volumes on node %s are not of the local class, so they are neither backed up nor moved: %s", old, some(claims))
		}
	}
	if !t.Confirm && slices.ContainsFunc(foreign, func(v corev1.PersistentVolume) bool { return v.Spec.CSI != nil }) {
		t.say("warning: new nodes get no CSI volumes until the restore is confirmed. If the old cluster is permanently lost, give --confirm")
	}
	h := t.first().host
	volumes := t.x.pickVolumes(t.saved.volumes, t.saved.claims)
	if older(h.version, "v0.5.0-0") {
		for _, v := range append(slices.DeleteFunc(volumes, func(v localVolume) bool { return v.stays }), deleted...) {
			t.cost("%s can neither move nor restore volumes. On a node with its old name, %s starts empty unless %s has it; otherwise its pods stay Pending", h.version, v, v.heir.volumeDir())
		}
		t.announceUnsavedImages()
		return nil
	}
	listing, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	backups, enabled, unknown := t.backup.VolumeBackups(listing)
	if !enabled {
		t.announceUnsavedImages()
	}
	var later []string
	for _, b := range backups {
		known := slices.ContainsFunc(t.saved.claims, func(c corev1.PersistentVolumeClaim) bool { return c.Namespace == b.Namespace && c.Name == b.Claim })
		if name := b.Namespace + "/" + b.Claim; !known && b.Time.After(t.backup.Header.Created) && !slices.Contains(later, name) {
			later = append(later, name)
		}
	}
	about(later, t.say, "warning: these claims are newer than the backup, so only their data is saved: %s. `sheepctl backup restore-volume` brings each back")
	if err := t.announceReplicas(ctx, backups); err != nil {
		return err
	}
	return t.x.announceFills(ctx, volumes, backups, unknown)
}

// announceUnsavedImages knows only the images that were imported through the API.
func (t *restore) announceUnsavedImages() {
	about(recordedImages(t.saved.configMaps, t.lostNodes()), t.cost, "these imported images are in no backup: %s. Unless a node still has them, import them again with `sheepctl image import --all-nodes`")
}

// planOwnership lets new nodes own VIPs before the restore is confirmed, if that can take none from the
// original cluster: each VIP is free on their network, and no program moves one in a cloud.
func (t *restore) planOwnership(ctx context.Context) error {
	first, ingress := t.first(), ingressService(t.saved.services)
	var vips []netip.Addr
	clusterVIP := vipOf(merged(first.settings, first.kept, first.host.wanted[layout.Server]))
	if clusterVIP.IsValid() {
		vips = append(vips, clusterVIP)
	}
	for i := range t.saved.services {
		s := &t.saved.services[i]
		for _, in := range s.Status.LoadBalancer.Ingress {
			ip, err := netip.ParseAddr(in.IP)
			replaced := s == ingress && ip.BitLen() == clusterVIP.BitLen()
			if err == nil && s.Annotations[wire.AnnotationVIPOwner] != "" && !replaced {
				vips = append(vips, ip)
			}
		}
	}
	if t.Confirm || len(vips) == 0 || len(t.services(func(s *service) bool { return s.role == layout.Agent && missing(s) })) == 0 {
		return nil
	}
	var why error
	if t.hasFloatingIP() {
		why = errors.New("a floating IP would be taken from the old cluster, if that still runs")
	}
	for _, ip := range vips {
		if why == nil {
			why = t.checkAddress(ctx, ip, true)
		}
	}
	if t.decided.MayOwnVIPs = why == nil; why != nil && ctx.Err() == nil {
		t.say("warning: new nodes own no VIP until the restore is confirmed, which --confirm does: %v", why)
	}
	return ctx.Err()
}

// announceGrants asks an old server that still runs which grants were revoked since the backup.
func (t *restore) announceGrants(ctx context.Context) error {
	if len(t.saved.grants) == 0 {
		return nil
	}
	for _, s := range t.old {
		if s.running == "" {
			continue
		}
		bindings, err := listOf[metav1.PartialObjectMetadata](ctx, s, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings")
		if err != nil { // it may be the reason for the restore
			continue
		}
		var revoked []string
		for _, name := range slices.Sorted(maps.Keys(t.saved.grants)) {
			if !slices.ContainsFunc(bindings, func(b metav1.PartialObjectMetadata) bool {
				return b.UID == t.saved.grants[name] && b.DeletionTimestamp == nil
			}) {
				revoked = append(revoked, name)
			}
		}
		if len(revoked) > 0 {
			t.cost("these access grants were revoked or replaced since the backup, and their kubeconfigs will work again: %s", strings.Join(revoked, ", "))
		}
		break
	}
	t.say("%s", t.grantWarning())
	return ctx.Err()
}

func (t *restore) grantWarning() string {
	return fmt.Sprintf("warning: the restore makes these access grants valid, even if they were revoked since the backup: %s. End one with `sheepctl access revoke NAME`",
		strings.Join(slices.Sorted(maps.Keys(t.saved.grants)), ", "))
}
