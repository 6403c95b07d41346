package restore

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// planRollback names the old servers whose changes since the backup are lost.
func planRollback(old []*machine.Service, created time.Time) (p dialogue.Plan) {
	holding := dialogue.Collect(old, func(s *machine.Service) (string, bool) { return s.Host.Label, s.HasData() })
	dialogue.About(holding, p.Cost, "the servers on %s will be stopped, and every change since %s will be undone. Their data is set aside, not deleted",
		created.Format(time.RFC3339))
	return p
}

// firstSettings returns what the first server keeps. A blank one gets the cluster-wide settings that the old
// machines or the backup still know. With other CIDRs, the restored Services and nodes would not work.
func firstSettings(hosts machine.Fleet, from backupcontent.Objects) (layout.Settings, error) {
	first := hosts.First()
	known := layout.Settings{}
	var cidr, pods string // an early release has recorded neither, and an IPv4 cluster of v0.11.0 only the first
	if list := from.CIDRs; len(list) > 0 {
		cidr = strings.Join(list[0].Spec.CIDRs, ",")
		pods = list[0].Annotations[wire.AnnotationClusterCIDR]
	}
	if cidr != "" && cidr != setting.DefaultCIDR("service-cidr", false) {
		known["service-cidr"] = []string{cidr}
	}
	if pods != "" && pods != setting.DefaultCIDR("cluster-cidr", false) {
		known["cluster-cidr"] = []string{pods}
	}
	for _, s := range slices.Backward(hosts.Services(func(s *machine.Service) bool { return s.Member() || machine.Listed(s) })) { // servers come last, and win
		known = machine.Merged(known, setting.Inherited(s.Settings, layout.Server))
	}
	kept := machine.Merged(first.Kept)
	if !first.HasData() {
		kept = machine.Merged(known, kept)
	}
	settings := machine.Merged(first.Settings, kept, first.Host.Wanted[layout.Server])
	if got := setting.Value(settings, "service-cidr"); cidr != "" && got != cidr && !strings.HasPrefix(got, cidr+",") {
		return nil, fmt.Errorf("the backup's Services are in %s, but service-cidr would be %s: give --set service-cidr=%[1]s", cidr, got)
	}
	return kept, checkPodCIDRs(from.Nodes, setting.Value(settings, "cluster-cidr"))
}

func checkPodCIDRs(nodes []corev1.Node, setting string) error {
	var all []netip.Prefix
	for text := range strings.SplitSeq(setting, ",") {
		cidr, err := netip.ParsePrefix(text)
		if err != nil {
			return nil // the machine's check explains it
		}
		all = append(all, cidr)
	}
	for _, node := range nodes {
		for _, text := range append([]string{node.Spec.PodCIDR}, node.Spec.PodCIDRs...) {
			if own, err := netip.ParsePrefix(text); err == nil && !slices.ContainsFunc(all, own.Overlaps) {
				return fmt.Errorf("node %s of the backup has the pod CIDR %s, which is outside %s: give the old cluster's cluster-cidr, with --set or in the cluster file", node.Name, own, setting)
			}
		}
	}
	return nil
}

// planAbsentNodes names the backup's nodes that have neither a listed machine nor an heir.
func planAbsentNodes(hosts machine.Fleet, nodes []corev1.Node, heirs map[string]*machine.Service) (p dialogue.Plan) {
	agents := hosts.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && (machine.Listed(s) || s.Member()) })
	absent := dialogue.Collect(nodes, func(node corev1.Node) (string, bool) {
		isListed := slices.ContainsFunc(agents, func(s *machine.Service) bool { return s.Name() == node.Name })
		return node.Name, heirs[node.Name] == nil && !isListed
	})
	dialogue.About(absent, p.Say, "warning: these nodes of the backup are not listed: %s. One that runs returns if it knows a server's address; remove a lost one with `sheepctl cluster remove`")
	return p
}

// keepsPrograms reports whether a machine stays at its release. Only a worker that has joined can. It keeps
// a supported release that is older than the servers', unless --from names one that can be installed there.
func keepsPrograms(h *machine.Host, installed, release string, hasFrom bool) bool {
	if machine.Missing(h.Services[layout.Agent]) || machine.Missing(h.Services[layout.Server]) {
		return false
	}
	if installed == release {
		return true
	}
	canGetRelease := hasFrom && h.Packager == ""
	return wire.Supported(installed) && machine.Older(installed, release) && !canGetRelease
}

// planRelease says that the uploaded release replaces the installed one.
func planRelease(h *machine.Host, installed string) (p dialogue.Plan, err error) {
	switch {
	case h.Packager != "" && !wire.Supported(installed):
		return nil, fmt.Errorf("%s has the package of %s, which the restored cluster cannot use: install the package of %s there, or leave the machine out", h.Label, installed, h.Version)
	case h.Packager != "":
		return nil, fmt.Errorf("%s has the package of %s, not of %s: give --from with that release, or install the other package there", h.Label, installed, h.Version)
	case machine.Older(h.Version, installed):
		p.Cost("%s goes back from %s to the older %s", h.Label, installed, h.Version)
	default:
		p.SayOf(h.Label, "will get %s in place of %s", h.Version, installed)
	}
	return p, nil
}

// planSuccession says what the new machines take over. It also returns the old machine of each address
// that may be given up.
func planSuccession(l lineage, hosts machine.Fleet, heirs map[string]*machine.Service, from backupcontent.Objects) (p dialogue.Plan, addresses map[string]string) {
	addresses = map[string]string{}
	for _, h := range hosts {
		if m := l.predecessor(h); m != nil {
			p.SayOf(h.Label, "takes the place of %s", m.Name)
			for _, address := range m.Addresses {
				addresses[address] = m.Name
			}
		}
	}
	var removed []string
	for _, old := range slices.Sorted(maps.Keys(heirs)) {
		heir, m := heirs[old], l.machine(old)
		switch {
		case heir.Name() == old:
		case l.succeeds(old, heir):
			removed = append(removed, old)
			p = append(p, transfer.PlanRole(old, heir, succession.RoleOf(m.node, from.Drivers))...)
		default:
			removed = append(removed, old)
			p.Cost("no machine takes the place of node %s. Its volumes and images go to %s, but not its settings, labels and taints", old, heir.Host.Label)
		}
		if m.Arch != "" && m.Arch != heir.Host.Arch {
			p.Cost("node %s was %s, but %s is %s: its imported images will not run there", old, m.Arch, heir.Host.Label, heir.Host.Arch)
		}
		for _, address := range m.Addresses {
			addresses[address] = old
		}
	}
	if !l.decided.Rehearses {
		dialogue.About(removed, p.Cost, "these nodes are not listed and do not respond, so they will be removed as lost: %s. Make sure that they stay off, or their pods run twice")
	}
	p = append(p, transfer.PlanPins(from.Workloads, heirs)...)
	p = append(p, planLostPods(from.Pods, heirs)...)
	return p, addresses
}

// planLostPods names the pods of lost nodes that do not come back as they were.
func planLostPods(pods []corev1.Pod, heirs map[string]*machine.Service) (p dialogue.Plan) {
	var tasks, hostPaths []string
	for i := range pods {
		pod := &pods[i]
		heir, name := heirs[pod.Spec.NodeName], pod.Namespace+"/"+pod.Name
		if heir == nil || wire.PodFinished(pod) {
			continue
		}
		owner := metav1.GetControllerOf(pod)
		if owner == nil && heir.Name() != pod.Spec.NodeName && succession.Recreated(pod, nil) == nil {
			tasks = append(tasks, name)
		}
		if path := resource.OwnTies(pod).HostPath; path != "" && (owner == nil || owner.Kind != "DaemonSet") {
			hostPaths = append(hostPaths, name+" ("+path+")")
		}
	}
	dialogue.About(tasks, p.Cost, "these pods have no controller and may have finished their work, so they are not started again: %s")
	dialogue.About(hostPaths, p.Cost, "the data in the hostPath volumes of these pods is in no backup: %s")
	return p
}

// planForeignVolumes covers those that are not of the local class.
func planForeignVolumes(volumes []corev1.PersistentVolume, heirs map[string]*machine.Service, confirms bool) (p dialogue.Plan) {
	foreign := slices.DeleteFunc(slices.Clone(volumes), func(v corev1.PersistentVolume) bool { return resource.IsLocalData(&v) })
	for _, old := range slices.Sorted(maps.Keys(heirs)) {
		if claims := objects.ClaimsOn(old, foreign); len(claims) > 0 {
			p.Cost("these volumes on node %s are not of the local class, so they are neither backed up nor moved: %s", old, dialogue.Some(claims))
		}
	}
	if !confirms && slices.ContainsFunc(foreign, func(v corev1.PersistentVolume) bool { return v.Spec.CSI != nil }) {
		p.Say("warning: new nodes get no CSI volumes until the restore is confirmed. If the old cluster is permanently lost, give --confirm")
	}
	return p
}

// planLaterClaims names the claims that have a volume backup, but are not in the cluster's backup.
func planLaterClaims(claims []corev1.PersistentVolumeClaim, backups []volumebackup.Backup, created time.Time) (p dialogue.Plan) {
	var later []string
	for _, b := range backups {
		known := slices.ContainsFunc(claims, func(c corev1.PersistentVolumeClaim) bool { return c.Namespace == b.Namespace && c.Name == b.Claim })
		if name := b.Namespace + "/" + b.Claim; !known && b.Time.After(created) && !slices.Contains(later, name) {
			later = append(later, name)
		}
	}
	dialogue.About(later, p.Say, "warning: these claims are newer than the backup, so only their data is saved: %s. If no node has newer data, `sheepctl backup restore-volume` brings each back")
	return p
}

// planLostData says where the data of the local and the replicated volumes comes from. See PlanFills.
func planLostData(saved backupcontent.Objects, local []transfer.LocalVolume, present map[string]bool, replicas []transfer.LostVolume,
	backups []volumebackup.Backup, unknown error, now time.Time) dialogue.Plan {
	d := transfer.MemberData{Sets: saved.Sets, Lost: map[string]bool{}}
	d.AddLocal(local, present, saved.Volumes)
	d.AddReplicas(replicas)
	claims := transfer.ClaimsOfVolumes(local)
	var decided []transfer.LostVolume
	for _, v := range replicas {
		claims = append(claims, &v.Claim.ObjectMeta)
		if d.Undecided(&v.Claim.ObjectMeta, backups) == nil {
			decided = append(decided, v)
		}
	}
	return slices.Concat(
		planLostReplicas(decided, backups, now),
		transfer.PlanFills(d.WithoutUndecided(local, backups), present, backups, unknown, now),
		d.Plan(claims, backups),
	)
}

// planLostReplicas says what becomes of the replicated volumes that have lost a copy.
func planLostReplicas(volumes []transfer.LostVolume, backups []volumebackup.Backup, now time.Time) (p dialogue.Plan) {
	for _, v := range volumes {
		switch b, saved := volumebackup.NewestOf(backups, &v.Claim.ObjectMeta); {
		case v.Survivor != "":
			p.Cost("the replicated claim %s %s", v, v.Choice())
		case saved && !b.Dump:
			p.Cost("the replicated claim %s will get the data of its backup (%s); later changes are lost", v, transfer.DescribeBackup(b, now))
			for _, doubt := range transfer.DoubtsAbout(transfer.LocalVolume{Claim: v.String(), Owner: v.Claim.ObjectMeta}, nil, nil, backups, now) {
				p.Cost("%s", doubt)
			}
		case !saved && transfer.OfferEarlierBackup(&v.Claim.ObjectMeta, backups, now) != "":
			offer := transfer.OfferEarlierBackup(&v.Claim.ObjectMeta, backups, now)
			p.Cost("the replicated claim %s has lost both copies, and has no backup yet, so its pods will wait. %s", v, offer)
		default:
			p.Cost("the replicated claim %s has lost both copies, and no backup of its files is listed. Its pods will wait", v)
		}
	}
	return p
}

// vipsToOwn returns the cluster's VIP if it has one, and those of the backup's Services that had an owner.
func vipsToOwn(clusterVIP netip.Addr, services []corev1.Service) (vips []netip.Addr) {
	if clusterVIP.IsValid() {
		vips = append(vips, clusterVIP)
	}
	ingress := access.IngressService(services)
	for i := range services {
		s := &services[i]
		for _, in := range s.Status.LoadBalancer.Ingress {
			ip, err := netip.ParseAddr(in.IP)
			replaced := s == ingress && ip.BitLen() == clusterVIP.BitLen()
			if err == nil && s.Annotations[wire.AnnotationVIPOwner] != "" && !replaced {
				vips = append(vips, ip)
			}
		}
	}
	return vips
}
