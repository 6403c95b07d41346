package nsrestore

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

const (
	mountsData = "spec: {volumes: [{persistentVolumeClaim: {claimName: data}}]}"
	savedSet   = "StatefulSet.apps db spec: {replicas: 1, volumeClaimTemplates: [{metadata: {name: data}}]}"
)

func planOf(p *planner) string {
	var all []string
	for _, s := range p.plan()[1:] {
		all = append(all, summarize(s, s.GetName()))
	}
	return strings.Join(all, ", ")
}

func TestOnlyBringsWhatAWorkloadNeeds(t *testing.T) {
	const claim, operated = "PersistentVolumeClaim ", "Database.example.com main"
	template := "spec: {template: {" + mountsData + "}}"
	for _, c := range []struct {
		only  string
		saved []string
		want  string
	}{
		{"sts/db", []string{savedSet, claim + "data-db-0", claim + "data-db-7", claim + "data-db-2-0", claim + "data-db-"},
			"create data-db-0, create data-db-7, create db"},
		{"statefulset", []string{"StatefulSet.apps db " + template, claim + "data"}, "create data, create db"},
		{"deployment/web", []string{"Deployment.apps web " + template, claim + "data"}, "create data, create web"},
		{"daemonset/web", []string{"DaemonSet.apps web " + template, claim + "data"}, "create data, create web"},
		{"replicaset/web", []string{"ReplicaSet.apps web " + template, claim + "data"}, "create data, create web"},
		{"job/load", []string{"Job.batch load " + template, claim + "data"}, "create data, create load"},
		{"cronjob/load", []string{"CronJob.batch load spec: {jobTemplate: {" + template + "}}", claim + "data"}, "create data, create load"},
		{"pod/db", []string{"Pod db " + mountsData, claim + "data"}, "create data, create db"},
		{"database/main", []string{operated, claim + "data" + ownedBy("main"), "Secret key" + ownedBy("main")},
			"create key, create data, create main"},
		{"database/main", []string{operated, savedSet + "," + ownedBy("main"), claim + "data-db-0"}, "create data-db-0, create main"},
		{"database/main", []string{operated, "Pod db " + mountsData + "," + ownedBy("main"), claim + "data"}, "create data, create main"},
		{"database/main", []string{operated, claim + "data metadata: {labels: {cluster: main}}"}, "create data, create main"},
		{"deployment/web", []string{"Deployment.apps web", "ReplicaSet.apps web-1 " + template + "," + ownedBy("web"), claim + "data"},
			"create web"},
		{"certificate/main", []string{"Certificate.cert-manager.io main", claim + "data metadata: {labels: {app: main}}"}, "create main"},
		{"pod/db", []string{
			"Pod db spec: {serviceAccountName: robot, volumes: [{configMap: {name: settings}}], containers: [{envFrom: [{secretRef: {name: key}}]}]}",
			"Secret key", "ConfigMap settings", "ServiceAccount robot", "ConfigMap key metadata: {uid: namesake}",
		}, "create key, create settings, create robot, create db"},
		{"secret/key", []string{"Secret key", savedSet, claim + "data-db-0"}, "create key"},
	} {
		p := plannerFor(t, append(c.saved, claim+"unrelated", "Secret unrelated metadata: {uid: secret}"), nil)
		if unmatched := p.saved.narrow([]string{c.only}); unmatched != "" {
			t.Fatal("no", unmatched)
		}
		if got := planOf(p); got != c.want {
			t.Errorf("--only %s of %q:\n got %s\nwant %s", c.only, c.saved, got, c.want)
		}
	}
}

func TestOverwriteSparesAClaimThatIsNotNamed(t *testing.T) {
	const present = "PersistentVolumeClaim data spec: {volumeName: other}, status: {phase: Bound}"
	for claim, want := range map[string]string{present: "keep data, create db", present + ", metadata: {uid: new}": "keep data fails, create db"} {
		p := plannerFor(t, []string{"Pod db " + mountsData, savedClaim}, []string{claim})
		p.now.catalog = []volumebackup.Backup{backupAt(6, "first", "data")}
		p.overwrite = true
		p.saved.narrow([]string{"pod/db"})
		s := p.plan()[1]
		if got := planOf(p); got != want || !strings.Contains(s.note+s.problem, "--overwrite --only persistentvolumeclaim/data") {
			t.Errorf("got %s (%s%s), want %s", got, s.note, s.problem, want)
		}
	}
}

func TestStatefulSetWithoutItsClaimNeedsAChoice(t *testing.T) {
	for _, only := range [][]string{nil, {"statefulset/db"}} {
		for claim, refused := range map[string]bool{"data-db-0": true, "data-db-1": false} {
			p := plannerFor(t, []string{savedSet, "PersistentVolumeClaim unrelated"}, nil)
			p.now.catalog = []volumebackup.Backup{{Namespace: "shop", Claim: claim, Time: hour(3)}}
			p.saved.narrow(only)
			if _, err := p.checkDoubts(p.plan()); strings.Contains(fmt.Sprint(err), "lacks the claim "+claim) != refused {
				t.Errorf("--only %q with a backup of %s: %v", only, claim, err)
			}
		}
	}
}

func TestManifestsWarnOfAMissingClaim(t *testing.T) {
	saved := savedWith(t, "Namespace shop", savedSet, "PersistentVolumeClaim data-db-0")
	saved.narrow([]string{"statefulset/db"})
	warnings := fmt.Sprint(saved.Warnings())
	if len(saved.Manifests()) != 1 || !strings.Contains(warnings, "statefulset/db needs persistentvolumeclaim/data-db-0") {
		t.Errorf("%d manifests, with the warnings %s", len(saved.Manifests()), warnings)
	}
}
