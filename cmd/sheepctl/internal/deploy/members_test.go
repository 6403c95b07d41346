package deploy

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// database is an API with the StatefulSet n/db, whose members are on the nodes a, b and c. They were saved 4 s apart.
type database struct {
	volumes.Lists
	volumes []corev1.PersistentVolume
	backups []volumebackup.Backup
	// restored has the claims for which a backup was requested.
	restored []string
	// onPods runs before each list of the pods.
	onPods func()
}

func newDatabase() *database {
	set := appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{UID: "db"}}
	set.Spec.Replicas = new(int32(3))
	d := &database{Lists: volumes.Lists{StatefulSets: []appsv1.StatefulSet{set}}, onPods: func() {}}
	for i, node := range []string{"a", "b", "c"} {
		name := fmt.Sprint("db-", i)
		pod := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: name}, Spec: corev1.PodSpec{NodeName: node}}
		pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", UID: "db", Controller: new(true)}}
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		pod.Spec.Volumes = []corev1.Volume{{VolumeSource: source}}
		v := volumeOn(node, name)
		v.Spec.ClaimRef.UID, v.Status.Phase = types.UID(name), corev1.VolumeBound
		claim := corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: name, UID: types.UID(name)}}
		claim.Spec.VolumeName = v.Name
		d.Pods, d.Claims, d.volumes = append(d.Pods, pod), append(d.Claims, claim), append(d.volumes, v)
		d.backups = append(d.backups, volumebackup.Backup{
			Namespace: "n", Claim: name, ClaimUID: claim.UID, Snapshot: name, Group: name, Time: time.Unix(int64(4*i), 0),
		})
		d.setReady(i, true)
		d.setState(i, handover.VolumeCreated)
	}
	return d
}

func (d *database) setReady(member int, ready bool) {
	d.Pods[member].Status.Conditions = nil
	if ready {
		d.Pods[member].Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	}
}

func (d *database) setState(member int, state handover.VolumeState) {
	d.volumes[member].Annotations = map[string]string{handover.AnnotationVolumeState: string(state)}
}

func (d *database) RoundTrip(req *http.Request) (*http.Response, error) {
	switch req.URL.Path {
	case podsPath:
		d.onPods()
	case volumebackup.PathRestore:
		var r volumebackup.RestoreRequest
		if err := json.NewDecoder(req.Body).Decode(&r); err != nil {
			return nil, err
		}
		d.restored = append(d.restored, r.Into)
	}
	list := func(items any) any { return map[string]any{"items": items} }
	bodies := map[string]any{
		podsPath:                               list(d.Pods),
		volumesPath:                            list(d.volumes),
		"/api/v1/persistentvolumeclaims":       list(d.Claims),
		"/apis/apps/v1/statefulsets":           list(d.StatefulSets),
		"/apis/policy/v1/poddisruptionbudgets": list(d.Budgets),
		volumebackup.PathCatalog:               d.backups,
	}
	for i, claim := range d.Claims {
		bodies["/api/v1/namespaces/n/persistentvolumeclaims/"+claim.Name] = claim
		bodies[volumesPath+"/"+claim.Spec.VolumeName] = d.volumes[i]
	}
	body, err := json.Marshal(bodies[req.URL.Path])
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body))}, err
}

func (d *database) begin() *run {
	r := Options{Out: io.Discard, Timeout: time.Minute}.begin()
	h := &host{label: "a", hostname: "a", link: r.link, transport: d}
	r.hosts, h.services = []*host{h}, map[layout.Role]*service{layout.Server: {host: h, role: layout.Server}}
	return r
}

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
func (d *database) lostReplicas(words string) (all []lostVolume) {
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
		replicas := d.lostReplicas(words)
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
			p := planLostData(saved, own, nil, d.lostReplicas(c.replicas), d.backups, nil, time.Time{})
			checkPlan(t, p, nil, c.want)
		})
	}
}

func TestRebootWaitsForTheMajority(t *testing.T) {
	const refusal = "statefulset/n/db has members that are not Ready (db-1), so it loses its majority without a"
	planned := func(member string) []weakenedSet { return []weakenedSet{{"statefulset/n/db", []string{member}}} }
	for name, c := range map[string]struct {
		planned []weakenedSet
		change  func(*database)
		want    string
	}{
		"the member stays away":           {nil, func(*database) {}, refusal},
		"its pod is missing":              {nil, func(d *database) { d.Pods = slices.Delete(d.Pods, 1, 2) }, refusal},
		"the plan has said so":            {planned("db-1"), func(*database) {}, "<nil>"},
		"the plan has named another one":  {planned("db-2"), func(*database) {}, refusal},
		"the node's own one is not Ready": {nil, func(d *database) { d.setReady(0, false) }, "<nil>"},
		"the member returns": {nil, func(d *database) {
			back := time.Now().Add(30 * time.Second)
			d.onPods = func() { d.setReady(1, time.Now().After(back)) }
		}, "<nil>"},
		"a budget decides": {nil, func(d *database) {
			budget := policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: "any"}}
			budget.Spec.Selector, budget.Spec.MinAvailable = &metav1.LabelSelector{}, new(intstr.FromInt32(1))
			d.Budgets = append(d.Budgets, budget)
		}, "<nil>"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDatabase()
				d.setReady(1, false)
				c.change(d)
				target := targetsOf("a:A", func(t *rebootTarget) { t.planned.weakened = c.planned })[0]
				err := (&reboot{run: d.begin()}).awaitMembers(t.Context(), target)
				if !strings.HasSuffix(fmt.Sprint(err), c.want) {
					t.Errorf("got %v, want %s", err, c.want)
				}
			})
		})
	}
}

func TestLostMajorityNeedsConsent(t *testing.T) {
	d := newDatabase()
	d.setReady(1, false)
	target := targetsOf("a:A", func(t *rebootTarget) { t.planned.weakened = findWeakened(d.Sets(), "a") })[0]
	checkPlan(t, planDrain(target), nil, []string{"cost: statefulset/n/db ... (db-1), ... during the reboot of a"})
}
