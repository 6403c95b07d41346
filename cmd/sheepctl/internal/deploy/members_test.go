package deploy

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
)

func TestOnlyTheOperatorPutsABackupBesideLiveMembers(t *testing.T) {
	const choice = "`sheepctl volume accept n/db-2 --yes`"
	for name, c := range map[string]struct {
		nodes   string // whose volumes the command fills
		missing []int
		change  func(*database, *transfer)
		want    []string
	}{
		"one member":                  {"c", []int{2}, nil, nil},
		"two members":                 {"b c", []int{1, 2}, nil, nil},
		"all members":                 {"a b c", []int{0, 1, 2}, nil, []string{"db-0", "db-1", "db-2"}},
		"the others are lost already": {"c", []int{0, 1, 2}, nil, []string{"db-2"}},
		"its pod is gone":             {"c", []int{2}, func(d *database, _ *transfer) { d.Pods = d.Pods[:2] }, nil},
		"all pods have gone since the plan": {"c", []int{2}, func(d *database, x *transfer) {
			x.members.sets = d.Sets()
			d.Pods = nil
		}, nil},
		"a lone database": {"c", []int{2}, func(d *database, _ *transfer) {
			d.Pods, d.StatefulSets[0].Spec.Replicas = d.Pods[2:], new(int32(1))
		}, []string{"db-2"}},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDatabase()
			x := newTransfer(d.begin())
			for node := range strings.FieldsSeq(c.nodes) {
				x.keepers[node] = nil // such a node reports its directories through the API
			}
			for _, member := range c.missing {
				d.setState(member, handover.VolumeMissing)
			}
			if c.change != nil {
				c.change(d, x)
			}
			if err := x.fillVolumes(t.Context()); err != nil || !slices.Equal(d.restored, c.want) {
				t.Fatalf("%v has restored %q, want %q", err, d.restored, c.want)
			}
			if len(x.lost) > 0 {
				t.Errorf("the command would fail with %q", x.lost)
			}
			results, err := x.checkVolumes(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			last := results[len(results)-1]
			if waits := last.verdict == lost && strings.Contains(last.text, choice); waits != (c.want == nil) {
				t.Errorf("the result is %+v", last)
			}
		})
	}
}

// lostReplicas takes a word for each member: "lost" without both copies, "one" with a copy left, or "-".
func lostReplicas(d *database, words string) (all []lostVolume) {
	for i, word := range strings.Fields(words) {
		if survivor, isLost := map[string]string{"lost": "", "one": "b"}[word]; isLost {
			all = append(all, lostVolume{name: d.volumes[i].Name, claim: &d.Claims[i], survivor: survivor})
		}
	}
	return all
}

func TestReplicatedMemberWaitsBesideLiveMembers(t *testing.T) {
	for words, want := range map[string][]string{
		"lost - -":       nil,
		"lost lost one":  nil,
		"lost lost lost": {"db-0", "db-1", "db-2"},
	} {
		d := newDatabase()
		r := &restore{run: d.begin(), switched: map[string]bool{}}
		r.x = newTransfer(r.run)
		r.x.members.sets = d.Sets()
		replicas := lostReplicas(d, words)
		r.x.members.addReplicas(replicas)
		replicas = slices.DeleteFunc(replicas, func(v lostVolume) bool { return v.survivor != "" })
		if err := r.fillFromCatalog(t.Context(), replicas); err != nil || !slices.Equal(d.restored, want) {
			t.Errorf("%s: %v has restored %q, want %q", words, err, d.restored, want)
		}
		if waits := r.x.undecided["n/db-0"] != nil; waits != (want == nil) {
			t.Errorf("%s: db-0 waits for a choice: %t", words, waits)
		}
	}
}

func TestPlanOfLostMembers(t *testing.T) {
	const (
		waits      = "cost: claim n/db-0 gets no backup unasked, because other members of statefulset/n/db have newer ..."
		local      = "cost: claim n/db-... will get the data of its backup ..."
		replicated = "cost: the replicated claim n/db-... will get the data of its backup ..."
		apart      = "warning: the members of statefulset/n/db were saved 8s apart, ..."
	)
	for name, c := range map[string]struct {
		nodes, replicas string
		cut             string
		want            []string
	}{
		"a local volume":       {"a", "", "", []string{waits}},
		"a replicated volume":  {"", "lost", "", []string{waits}},
		"all, saved together":  {"a b c", "", "cut", []string{local, local, local}},
		"all, saved apart":     {"a b c", "", "", []string{local, local, local, apart}},
		"all, of both classes": {"b c", "lost", "", []string{replicated, local, local, apart}},
	} {
		t.Run(name, func(t *testing.T) {
			d, x := newDatabase(), newTransfer(nil)
			for i := range d.backups {
				d.backups[i].Cut = c.cut
			}
			for node := range strings.FieldsSeq(c.nodes) {
				x.heirs[node] = fleetOf("x:a")[0].services[layout.Agent]
			}
			saved := backupcontent.Objects{Sets: d.Sets(), Volumes: d.volumes}
			own := x.pickVolumes(d.volumes, d.Claims)
			p := planLostData(saved, own, nil, lostReplicas(d, c.replicas), d.backups, nil, time.Time{})
			checkPlan(t, p, nil, c.want)
		})
	}
}
