package nsrestore

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/fsm"
)

// withLastStates is hourly, but lists the last states as such.
type withLastStates struct{ hourly }

func (w withLastStates) List(ctx context.Context) ([]backup.Entry, error) {
	entries, err := w.hourly.List(ctx)
	for i, e := range entries {
		if saved := w.hourly[e.Revision]; saved != nil && saved.last != nil {
			entries[i].Kind, entries[i].Location = backup.KindDeleted, "elsewhere"
		}
	}
	return entries, err
}

func asLastState(s *Saved, incomplete bool) *Saved {
	s.last = &lastState{incomplete: incomplete, notes: map[fsm.Key]string{}}
	return s
}

func TestLastStateBesideItsBackup(t *testing.T) {
	const pruned = "Secret v1 type: helm.sh/release.v1, metadata: {labels: {name: shop}}"
	backedUp := []string{
		"Namespace shop", "Secret key data: {a: b2xk}", "Secret gone", pruned, "Deployment.apps web", "Pod web-1" + ownedBy("web"),
		"StatefulSet.apps db", "Pod db-old" + ownedBy("db"),
	}
	last := []string{"Namespace shop", "Secret key data: {a: bmV3}", strings.Replace(pruned, "v1 ", "v2 ", 1), "StatefulSet.apps db"}
	for name, c := range map[string]struct {
		last       []string
		incomplete bool
		objects    string
		warning    string
		asks       bool
	}{
		"complete":   {last: last, objects: "db key v2", warning: "deployment/web, secret/gone had been deleted over 10 minutes before"},
		"incomplete": {last: last[:2], incomplete: true, objects: "db db-old gone key v1 web web-1", warning: "They come back as they were at"},
		"incomplete, and a workload is left": {
			last: last, incomplete: true, objects: "db key v2", warning: "deployment/web, secret/gone had been deleted before", asks: true,
		},
		"emptied": {last: last[:2], objects: "key", warning: "deployment/web, secret/gone, secret/v1 and 1 more had been", asks: true},
	} {
		t.Run(name, func(t *testing.T) {
			backups := withLastStates{hourly{savedWith(t, backedUp...), asLastState(savedWith(t, c.last...), c.incomplete), nil}}
			saved, err := Choose(t.Context(), backups, Request{Namespace: "shop"}, io.Discard)
			if err != nil || saved.Name != "1" {
				t.Fatalf("chosen: %v, %v", saved, err)
			}
			var names []string
			for _, o := range saved.objects {
				names = append(names, o.GetName())
				if o.GetName() == "key" && text(o.Unstructured, "data", "a") != "bmV3" {
					t.Error("the Secret is that of the backup")
				}
			}
			if slices.Sort(names); strings.Join(names, " ") != c.objects {
				t.Errorf("objects: %s", names)
			}
			p := plannerFor(t, nil, nil)
			p.saved = saved
			warnings, err := p.checkDoubts(p.plan())
			if said := fmt.Sprint(warnings, err); (err != nil) != c.asks || !strings.Contains(said, c.warning) {
				t.Errorf("it says %s", said)
			}
		})
	}
}

func TestWithheldObjectsComeOnlyByName(t *testing.T) {
	for only, want := range map[string]string{"": "new", "deployment": "new", "deployment/old": "data new old old-1"} {
		state := asLastState(savedWith(t, "Namespace shop", "Deployment.apps new"), false)
		for _, line := range []string{
			"PersistentVolumeClaim data", "Deployment.apps old spec: {claimName: data}", "ReplicaSet.apps old-1" + ownedBy("old"), "Secret other",
		} {
			state.last.withheld = append(state.last.withheld, parse(t, line))
		}
		p := plannerFor(t, nil, nil)
		var err error
		p.saved, err = Choose(t.Context(), withLastStates{hourly{nil, state}}, Request{Namespace: "shop", Only: strings.Fields(only)}, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, o := range p.saved.objects {
			names = append(names, o.GetName())
		}
		if slices.Sort(names); strings.Join(names, " ") != want {
			t.Errorf("--only %q has %q", only, names)
		}
		const listed = "stay deleted: persistentvolumeclaim/data, deployment/old, secret/other. To get one back"
		if warnings, err := p.checkDoubts(p.plan()); only == "" && (err != nil || !strings.Contains(fmt.Sprint(warnings), listed)) {
			t.Errorf("it says %q, %v", warnings, err)
		}
	}
}

func TestLastStateOfANamesakeIsOffered(t *testing.T) {
	second := savedWith(t, "Namespace shop metadata: {uid: new, creationTimestamp: '2026-05-01T01:30:00Z'}")
	backups := withLastStates{hourly{nil, asLastState(savedWith(t, "Namespace shop"), false), second}}
	_, err := Choose(t.Context(), backups, Request{Namespace: "shop"}, io.Discard)
	if !strings.Contains(fmt.Sprint(err), "restore-namespace shop 1") {
		t.Errorf("got %v", err)
	}
}

func TestNamedLastStateGetsItsVolumeUnlessThatWasUsedSince(t *testing.T) {
	for user, want := range map[string]bool{"data": true, "restored": false} {
		p := plannerFor(t, []string{savedClaim}, nil)
		asLastState(p.saved, false)
		p.req.Backup = "named"
		volume := &corev1.PersistentVolume{}
		volume.Spec.ClaimRef = &corev1.ObjectReference{UID: parse(t, "Secret "+user).GetUID()}
		p.now.volumes[volumeOf(p.saved.objects[0])] = volume
		if got := p.wantsNewestData(); got != want {
			t.Errorf("the volume was last used by %s: %v", user, got)
		}
	}
}

func TestPlanSaysWhatIsOfAnotherAge(t *testing.T) {
	p := plannerFor(t, []string{savedClaim, "Deployment.apps web"}, nil)
	for at, want := range map[int]int{6: 0, 9: 1} {
		p.now.catalog = []volumebackup.Backup{backupAt(at, "snapshot", "data")}
		if notes := p.ageNotes(p.plan()); len(notes) != want {
			t.Errorf("with data of hour %d: %q", at, notes)
		}
	}
	rollout := func(at int, name string) history.Event {
		return history.Event{
			Kind: history.Rollout, Start: hour(at), Resource: "deployments.apps", Namespace: "shop", Name: name,
			Subject: name, Message: fmt.Sprint("revision ", at),
		}
	}
	got := describeRollouts([]history.Event{rollout(5, "web"), rollout(7, "web"), rollout(8, "other")}, hour(6), p.plan())
	if want := []string{"this undoes the rollout of web at 2026-05-01T07:00:00Z: revision 7"}; !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestIncompleteLastStateWithoutABackupAsks(t *testing.T) {
	backups := withLastStates{hourly{nil, asLastState(savedWith(t, "Namespace shop", "Secret key"), true)}}
	p := plannerFor(t, nil, nil)
	var err error
	if p.saved, err = Choose(t.Context(), backups, Request{Namespace: "shop"}, io.Discard); err != nil {
		t.Fatal(err)
	}
	const want = "no backup has the namespace"
	if _, err := p.checkDoubts(p.plan()); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v", err)
	}
	p.req.At = p.afterNewest()
	if warnings, err := p.checkDoubts(p.plan()); err != nil || !strings.Contains(fmt.Sprint(warnings), want) {
		t.Errorf("after the confirmation: %q, %v", warnings, err)
	}
}

func TestVolumeThatIsNewerThanAllObjectsAsks(t *testing.T) {
	for name, c := range map[string]struct {
		isLastState bool
		user        types.UID
		released    int
		present     []string
		asks        bool
	}{
		"its own last state":        {isLastState: true, user: "data", released: 9},
		"an earlier last state":     {isLastState: true, user: "restored", released: 9, asks: true},
		"only a backup":             {user: "data", released: 9, asks: true},
		"a backup of that time":     {user: "data", released: 6},
		"only the claim is deleted": {user: "data", released: 9, present: []string{"Namespace shop"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := plannerFor(t, []string{savedClaim, "Secret key"}, c.present)
			if c.isLastState {
				asLastState(p.saved, false)
			}
			v := &corev1.PersistentVolume{Name: "old"}
			v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
			v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: "data", UID: c.user}
			v.Status.Phase, v.Status.LastPhaseTransitionTime = corev1.VolumeReleased, &metav1.Time{Time: hour(c.released)}
			p.now.volumes["old"] = v
			_, err := p.checkDoubts(p.plan())
			if (err != nil) != c.asks || (c.asks && !strings.Contains(err.Error(), "was in use until")) {
				t.Errorf("got %v", err)
			}
			p.req.At = p.afterNewest()
			steps := p.plan()
			isRebound := slices.ContainsFunc(steps, func(s *step) bool { return s.data != nil && s.data.retained == v })
			if _, err := p.checkDoubts(steps); err != nil || !isRebound {
				t.Errorf("after the confirmation: %v; it gets its volume: %v", err, isRebound)
			}
		})
	}
}
