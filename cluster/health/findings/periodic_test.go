package findings

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

const siteFailure = "site:host/shop.test:ingress/shop/web"

func TestPeriodicEditsAreFolded(t *testing.T) {
	edits := func(resource, field string, ages ...time.Duration) (all []Lead) {
		for _, age := range ages {
			c := edit(resource, "shop", "db", age)
			c.Fields = []string{field}
			all = append(all, c)
		}
		return all
	}
	const renewal = "metadata.annotations.renewTime"
	for name, c := range map[string]struct {
		edits  []Lead
		folded bool
	}{
		"a leader's renewals":     {edits("endpoints", renewal, 3, 13, 23, 33), true},
		"one out of turn":         {edits("endpoints", renewal, 3, 13, 23, 25), true},
		"a status in a ConfigMap": {edits("configmaps", "data.status", 3, 13, 23, 33), true},
		"edits that have ended":   {edits("endpoints", renewal, 63, 73, 83, 93), false},
		"another annotation":      {append(edits("endpoints", "metadata.annotations.mine", 1), edits("endpoints", renewal, 3, 13, 23)...), false},
		"a person's two pauses":   {edits("configmaps", "data.conf", 3, 43, 86, 186), false},
		"a person who tries":      {edits("ingresses.networking.k8s.io", renewal, 3, 20, 31, 55), false},
		"a release each minute":   {edits("statefulsets.apps", "spec.template.spec", 3, 63, 123, 183), false},
		"a rotated password":      {edits("secrets", "data.password", 3, 63, 123, 183), false},
	} {
		s := shop(t)
		s.Probes[siteURL] = Probe{Code: 502, Reached: true}
		s.Journal = fixedJournal{changes: append(c.edits, edit("services", "shop", "web", 200))}
		leads := findingOf(t, s, siteFailure).Leads
		if first := leads.Changes[0].Subject; (first == "service/shop/web") != c.folded {
			t.Errorf("%s: the newest change is that of %s", name, first)
		}
		if line := "Periodic edits are left out: " + c.edits[0].Subject + "."; c.folded && !slices.Contains(leads.Text(now, time.UTC), line) {
			t.Errorf("%s: the text is %q", name, leads.Text(now, time.UTC))
		}
	}
}

func TestAMissingBackupToolIsNoSuspect(t *testing.T) {
	s := shop(t)
	s.Probes[siteURL] = Probe{Code: 502, Reached: true}
	s.VolumeBackups = &volumebackup.Status{Enabled: true, Claims: []volumebackup.Claim{
		{Namespace: "shop", Name: "files", Node: "w0", NoRestic: true, Error: "not found"},
	}}
	findingOf(t, s, "volume-backup:node/w0:restic")
	leads := findingOf(t, s, siteFailure).Leads
	if !slices.Contains(leads.Nodes, "w0") || strings.Contains(strings.Join(leads.Lines(time.UTC), " "), "restic") {
		t.Errorf("the leads are %+v", leads)
	}
}
