package restore

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
)

func TestOnlyTheOperatorPutsABackupBesideLiveMembers(t *testing.T) {
	const choice = "`sheepctl volume accept n/db-2 --yes`"
	for name, c := range map[string]struct {
		nodes   string // whose volumes the command fills
		missing []int
		change  func(*deploytest.Database, *transfer.Transfer)
		want    []string
	}{
		"one member":                  {"c", []int{2}, nil, nil},
		"two members":                 {"b c", []int{1, 2}, nil, nil},
		"all members":                 {"a b c", []int{0, 1, 2}, nil, []string{"db-0", "db-1", "db-2"}},
		"the others are lost already": {"c", []int{0, 1, 2}, nil, []string{"db-2"}},
		"its pod is gone":             {"c", []int{2}, func(d *deploytest.Database, _ *transfer.Transfer) { d.Pods = d.Pods[:2] }, nil},
		"all pods have gone since the plan": {"c", []int{2}, func(d *deploytest.Database, x *transfer.Transfer) {
			x.Members.Sets = d.Sets()
			d.Pods = nil
		}, nil},
		"a lone database": {"c", []int{2}, func(d *deploytest.Database, _ *transfer.Transfer) {
			d.Pods, d.StatefulSets[0].Spec.Replicas = d.Pods[2:], new(int32(1))
		}, []string{"db-2"}},
	} {
		t.Run(name, func(t *testing.T) {
			d := deploytest.NewDatabase()
			x := transfer.New(d.Begin())
			for node := range strings.FieldsSeq(c.nodes) {
				x.Keepers[node] = nil // such a node reports its directories through the API
			}
			for _, member := range c.missing {
				d.SetState(member, handover.VolumeMissing)
			}
			if c.change != nil {
				c.change(d, x)
			}
			if err := x.FillVolumes(t.Context()); err != nil || !slices.Equal(d.Restored, c.want) {
				t.Fatalf("%v has restored %q, want %q", err, d.Restored, c.want)
			}
			if len(x.Lost) > 0 {
				t.Errorf("the command would fail with %q", x.Lost)
			}
			results, err := x.CheckVolumes(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			last := results[len(results)-1]
			if waits := last.Verdict == transfer.VerdictLost && strings.Contains(last.Text, choice); waits != (c.want == nil) {
				t.Errorf("the result is %+v", last)
			}
		})
	}
}

// lostReplicas takes a word for each member: "lost" without both copies, "one" with a copy left, or "-".
func lostReplicas(d *deploytest.Database, words string) (all []transfer.LostVolume) {
	for i, word := range strings.Fields(words) {
		if survivor, isLost := map[string]string{"lost": "", "one": "b"}[word]; isLost {
			all = append(all, transfer.LostVolume{Name: d.Volumes[i].Name, Claim: &d.Claims[i], Survivor: survivor})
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
		d := deploytest.NewDatabase()
		r := newVolumeRestore(transfer.New(d.Begin()), &content{})
		r.x.Members.Sets = d.Sets()
		replicas := lostReplicas(d, words)
		r.x.Members.AddReplicas(replicas)
		replicas = slices.DeleteFunc(replicas, func(v transfer.LostVolume) bool { return v.Survivor != "" })
		if err := r.fillFromCatalog(t.Context(), replicas); err != nil || !slices.Equal(d.Restored, want) {
			t.Errorf("%s: %v has restored %q, want %q", words, err, d.Restored, want)
		}
		if waits := r.x.Of("n/db-0").Undecided != nil; waits != (want == nil) {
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
			d, x := deploytest.NewDatabase(), transfer.New(nil)
			for i := range d.Backups {
				d.Backups[i].Cut = c.cut
			}
			for node := range strings.FieldsSeq(c.nodes) {
				x.Heirs[node] = deploytest.FleetOf("x:a")[0].Services[layout.Agent]
			}
			saved := backupcontent.Objects{Sets: d.Sets(), Volumes: d.Volumes}
			own := x.PickVolumes(d.Volumes, d.Claims)
			p := planLostData(saved, own, nil, lostReplicas(d, c.replicas), d.Backups, nil, time.Time{})
			deploytest.CheckPlan(t, p, nil, c.want)
		})
	}
}
