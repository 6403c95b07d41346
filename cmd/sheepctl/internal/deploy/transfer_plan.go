package deploy

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// bequest is what a new service may get from an old one.
type bequest struct {
	from        string
	settings    layout.Settings
	sameAddress bool // the new machine has the old one's address
	toFirst     bool // the new service is the first server
}

// offeredTo returns the settings that suit the new service.
func (b bequest) offeredTo(s *service) layout.Settings {
	settings := succession.Settings(b.settings, b.sameAddress)
	if s.role == layout.Server && !b.toFirst { // it gets those of the first server
		for key := range setting.Inherited(settings, layout.Server) {
			if key != "tls-san" {
				delete(settings, key)
			}
		}
	}
	return settings
}

// planBequest also returns the settings that the service gets. absent are the keys whose files the machine
// lacks. They are left out, because the service would not start.
func planBequest(s *service, b bequest, absent []string) (p plan, settings layout.Settings) {
	h, given := s.host, merged(s.kept, s.host.wanted[s.role])
	settings = b.offeredTo(s)
	for _, key := range absent {
		path := settings.Get(key)
		if path == "" { // it has gone with an earlier key
			continue
		}
		var removed []string
		settings, removed = succession.Without(settings, key)
		p.cost("%s lacks the file %s, so its %s does not get these settings of %s: %s. To keep them, put the file there first", h.label, path, s.role, b.from, strings.Join(removed, ", "))
	}
	if address := b.settings.Get(succession.ExternalIP); address != "" && !b.sameAddress && given[succession.ExternalIP] == nil && s.role == layout.Agent {
		p.cost("%s does not get the external address %s of %s. If you move that address to it, give it the setting %s", h.label, address, b.from, succession.ExternalIP)
	}
	if keys := slices.DeleteFunc(settings.Keys(), func(key string) bool { return given[key] != nil }); len(keys) > 0 {
		p.sayOf(h.label, "its %s gets these settings of %s: %s", s.role, b.from, strings.Join(keys, ", "))
	}
	return p, settings
}

// planRole says what giveRole will do.
func planRole(old string, heir *service, role succession.Role) (p plan) {
	if parts := role.Parts(); len(parts) > 0 {
		p.sayOf(heir.host.label, "will take over from node %s: %s", old, some(parts))
	}
	return p
}

// planPins says what repin will do.
func planPins(workloads []succession.Workload, heirs map[string]*service) (p plan) {
	names := collect(workloads, func(w succession.Workload) (string, bool) { return w.Name(), w.Repin(successorsOf(heirs)) != nil })
	about(names, p.say, "warning: these workloads name an old node, and will name its successor: %s. Change your manifests too, or the next apply stops their pods")
	return p
}

// planLostAddresses names what leads to an address that the cluster gives up. old has the machine of each such
// address. published and resolved have the addresses of each site's name, by the cluster and by DNS.
func planLostAddresses(old map[string]string, services []corev1.Service, published, resolved map[string][]string) (p plan) {
	firstOld := func(addresses []string) string {
		for _, address := range addresses {
			if old[address] != "" {
				return address
			}
		}
		return ""
	}
	for _, s := range services {
		if ip := firstOld(s.Spec.ExternalIPs); ip != "" {
			p.cost("the Service %s/%s has the external IP %s, which stays with %s: give it another", s.Namespace, s.Name, ip, old[ip])
		}
	}
	const remedy = "Point it at a VIP (`sheepctl cluster up --vip`) or at another machine"
	for _, name := range slices.Sorted(maps.Keys(published)) {
		if ip := firstOld(resolved[name]); ip != "" {
			p.cost("%s leads to %s, which is the address of %s and cannot be handed over. %s, or it stops working", name, ip, old[ip], remedy)
		} else if ip := firstOld(published[name]); ip != "" && len(resolved[name]) == 0 {
			p.say("warning: %s may lead to %s, which is the address of %s and cannot be handed over. %s", name, ip, old[ip], remedy)
		}
	}
	return p
}

// planFills says where the data of each volume comes from. present has those whose directories are in place.
// unknown is why the backups could not be listed.
func planFills(volumes []localVolume, present map[string]bool, backups []volumebackup.Backup, unknown error, now time.Time) (p plan) {
	var lacking []string
	for _, v := range volumes {
		switch b, saved := volumebackup.NewestOf(backups, &v.owner); {
		case present[v.Name] && v.stays:
		case present[v.Name]:
			p.sayOf(v.heir.host.label, "has the data of %s already", v)
		case b.Dump:
			p.cost("the backup of %s is a dump (%s), which you must load yourself. Its pods will wait until then", v, describeBackup(b, now))
		case saved:
			p.cost("%s will get the data of its backup (%s) on %s; later changes are lost", v, describeBackup(b, now), v.heir.host.label)
			for _, doubt := range doubtsAbout(v, volumes, present, backups, now) {
				p.cost("%s", doubt)
			}
		default:
			lacking = append(lacking, v.String())
		}
	}
	const consequence = "Their pods will wait, and not start on empty volumes"
	switch {
	case len(lacking) > 0 && unknown != nil:
		p.cost("the volume backups cannot be listed now (%v), so these may have none: %s. %s", unknown, strings.Join(lacking, ", "), consequence)
	case len(lacking) > 0:
		p.cost("these have no backup, and no machine has their data: %s. %s", strings.Join(lacking, ", "), consequence)
	}
	return p
}

// doubtsAbout says why a volume that is filled from its newest backup does not count as restored.
func doubtsAbout(v localVolume, all []localVolume, present map[string]bool, backups []volumebackup.Backup, now time.Time) (doubts []string) {
	own := volumebackup.OfClaim(backups, &v.owner)
	if fuller := volumebackup.Fuller(own, v.owner.Annotations[volumebackup.AnnotationAcceptShrink]); len(fuller) > 0 {
		doubts = append(doubts, fmt.Sprintf("the newest backup of %s has almost nothing of an earlier one (%s). "+
			"For that, run `sheepctl backup restore-volume %s --replace --at %.8s`",
			v, describeBackup(fuller[0], now), v.claim, fuller[0].Snapshot))
	}
	if later := volumebackup.Unattributed(backups, &v.owner); len(later) > 0 {
		doubts = append(doubts, fmt.Sprintf("a newer backup (%s) is of %s, or of a later claim with its name. "+
			"For that, run `sheepctl backup restore-volume %s --replace --at %.8s`",
			describeBackup(later[0], now), v, v.claim, later[0].Snapshot))
	}
	b, _ := volumebackup.NewestOf(backups, &v.owner)
	for _, list := range volumebackup.ByOwner(backups, v.owner.Namespace, v.owner.Name) {
		later := list[0] // a restore of the namespace gives the claim a new UID
		if later.ClaimUID != "" && later.ClaimUID != v.owner.UID && later.Time.After(b.Time) && later.Time.After(v.owner.CreationTimestamp.Time) {
			doubts = append(doubts, fmt.Sprintf("a later claim with the name of %s has a newer backup (%s). "+
				"For that, run `sheepctl backup restore-volume %s --replace --at %.8s`", v, describeBackup(later, now), v.claim, later.Snapshot))
		}
	}
	for _, other := range all {
		if !other.stays || !present[other.Name] {
			continue
		}
		for _, sibling := range volumebackup.OfClaim(backups, &other.owner) {
			if sibling.Group == b.Group {
				doubts = append(doubts, fmt.Sprintf("%s may be newer than the backup of %s, which the same pod uses. To make them "+
					"match, run `sheepctl backup restore-volume %s --replace --at %.8s`", other, v, other.claim, sibling.Snapshot))
			}
		}
	}
	return doubts
}

func describeBackup(b volumebackup.Backup, now time.Time) string {
	return fmt.Sprintf("%s of %s, %s old", humanize.IBytes(uint64(b.Bytes)), b.Time.UTC().Format(time.RFC3339), duration.HumanDuration(max(0, now.Sub(b.Time))))
}
