package volumes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	corev1 "k8s.io/api/core/v1"
	quantity "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/retention"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/fsm"
)

// site is a Service on a real store with a log of one server, in simulated time. The test is its
// nodes. No restic is in its PATH, so repositories are not checked or pruned.
type site struct {
	*Service
	t   *testing.T
	dir vault.Dir
	mux routes.Mux

	mu       sync.Mutex
	schedule Schedule
}

func newSite(t *testing.T, store *fsm.Store) *site {
	anyone := func(*http.Request) (string, error) { return "", nil }
	node := func(r *http.Request) (string, error) {
		if name := r.Header.Get("Node"); name != "" {
			return name, nil
		}
		return "", errors.New("it is no node")
	}
	mux := routes.NewMux(routes.Guards{routes.Node: node, routes.Administrator: anyone, routes.AdminCertificate: anyone})
	s := &site{t: t, mux: mux, dir: vault.Dir{Path: t.TempDir(), Admit: func(context.Context, int64) error { return nil }}}
	s.schedule = Schedule{Enabled: true, Interval: 10 * time.Minute, Keep: retention.Rule{Newest: 3}, Target: "dir", Store: s.dir, Passphrases: []string{"shepherd-ABCDEFGHIJKLMNOPQRSTUVWXYZ"}}
	runner, err := loop.NewRunner(hclog.NewNullLogger(), nil)
	s.must(err)
	s.Service = New(Config{
		Runner:    runner,
		ClusterID: "c1", Name: "s1", Store: store, Decoder: resource.NewDecoder(1 << 20), Node: s, Logger: hclog.NewNullLogger(),
		Schedule: func(*fsm.View) (Schedule, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.schedule, nil
		},
	})
	s.Register(s.mux)
	for _, name := range []string{"shop", "other"} {
		s.put("namespaces", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	s.setNode("a", corev1.ConditionTrue)
	s.setNode("b", corev1.ConditionTrue)
	return s
}

func inSite(t *testing.T, test func(*site)) {
	t.Setenv("PATH", t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, fsm.New(fsm.DefaultConfig()))
		stopCh := make(chan struct{})
		defer close(stopCh)
		go s.Run(stopCh)
		test(s)
	})
}

func (s *site) Leadership() (uint64, bool)         { return 1, true }
func (s *site) LeadershipChanged() <-chan struct{} { return nil }
func (s *site) ReadIndex(context.Context) error    { return nil }
func (s *site) Now() time.Time                     { return time.Now() }

func (s *site) Forward(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	return s.HandleForwarded(ctx, req), nil
}

func (s *site) Propose(_ context.Context, cmd fsm.Command) (fsm.Result, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	entry := &raft.Log{Index: s.cfg.Store.View().Index() + 1, Term: 1, Type: raft.LogCommand, Data: fsm.EncodeEntry([]fsm.Command{cmd})}
	return s.cfg.Store.Apply(entry).([]fsm.Result)[0], nil
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) putRaw(key fsm.Key, data []byte) {
	c := new(change)
	c.write(key, s.cfg.Store.View().Get(key), "uid", data, nil)
	s.must(s.commit(s.t.Context(), 1, c))
}

func (s *site) put(groupResource string, obj object) {
	s.t.Helper()
	if obj.GetUID() == "" {
		resource.SetCreated(obj, types.UID("uid-"+obj.GetName()), time.Now())
	}
	c := new(change)
	c.saveObject(s.cfg.Store.View(), groupResource, obj)
	s.must(s.commit(s.t.Context(), 1, c))
}

func (s *site) remove(key fsm.Key) {
	c := new(change)
	c.remove(s.cfg.Store.View().Get(key))
	s.must(s.commit(s.t.Context(), 1, c))
}

func (s *site) setNode(name string, ready corev1.ConditionStatus) {
	s.put("nodes", &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}})
}

// addClaim binds a claim in the namespace shop to the volume pv-NAME.
func (s *site) addClaim(name, node string, edits ...func(*corev1.PersistentVolumeClaim, *corev1.PersistentVolume)) {
	size := corev1.ResourceList{corev1.ResourceStorage: quantity.MustParse("1Gi")}
	pvc := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}, Status: corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound},
		Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName: "pv-" + name, StorageClassName: new("local"), AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, Resources: corev1.VolumeResourceRequirements{Requests: size},
		},
	}
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv-" + name}, Spec: corev1.PersistentVolumeSpec{
		Capacity: size, StorageClassName: "local", NodeAffinity: resource.OnNode(node), PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimDelete,
		ClaimRef:               &corev1.ObjectReference{Namespace: "shop", Name: name, UID: types.UID("uid-" + name)},
		PersistentVolumeSource: corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "pv-" + name}},
	}}
	for _, edit := range edits {
		edit(pvc, pv)
	}
	s.put(volumeResource, pv)
	s.put(claimResource, pvc)
}

func (s *site) addPod(name, node string, claims ...string) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}, Spec: corev1.PodSpec{NodeName: node}}
	for _, claim := range claims {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}})
	}
	s.put("pods", pod)
}

// changeSchedule makes all backups due, as `sheepctl backup schedule` does.
func (s *site) changeSchedule(edit func(*Schedule)) {
	synctest.Wait() // this schedule is not read from a view, so a step in flight would pair it with an older one
	s.putRaw(fsm.Key{Resource: "backups.shepherd.internal", Name: "schedule"}, fmt.Append(nil, s.cfg.Store.View().Revision()))
	s.mu.Lock()
	s.schedule.Revision, s.schedule.Changed = s.cfg.Store.View().Revision(), time.Now()
	edit(&s.schedule)
	s.mu.Unlock()
	s.pass(2 * time.Second)
}

func (s *site) backUpNow() { s.changeSchedule(func(*Schedule) {}) }

func (s *site) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// call sends in as JSON, unless it is bytes.
func (s *site) call(node, method, path string, in, out any) (int, string) {
	s.t.Helper()
	body, raw := in.([]byte)
	if !raw {
		var err error
		body, err = json.Marshal(in)
		s.must(err)
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, bytes.NewReader(body))
	r.Header.Set("Node", node)
	s.mux.ServeHTTP(w, r)
	synctest.Wait()
	if out != nil && w.Code == http.StatusOK {
		s.must(json.Unmarshal(w.Body.Bytes(), out))
	}
	return w.Code, w.Body.String()
}

func (s *site) want(status int, node, method, path string, in, out any) string {
	s.t.Helper()
	got, body := s.call(node, method, path, in, out)
	if got != status {
		s.t.Fatalf("%s %s from %q: %d %s, want %d", method, path, node, got, body, status)
	}
	return body
}

// wantTask expects a node to have one task for these claims, or none.
func (s *site) wantTask(node string, claims ...string) (task volumebackup.Task) {
	s.t.Helper()
	var tasks []volumebackup.Task
	s.want(200, node, "GET", volumebackup.PathTasks, nil, &tasks)
	var got []string
	for _, task = range tasks {
		for _, v := range task.Volumes {
			got = append(got, v.Claim)
		}
	}
	if len(tasks) > 1 || !slices.Equal(got, claims) {
		s.t.Fatalf("node %s has %d tasks for %v, want %v", node, len(tasks), got, claims)
	}
	return task
}

// upload gives each volume a file that its key decrypts, in place of restic's snapshot.
func (s *site) upload(node string, task volumebackup.Task) volumebackup.Report {
	s.t.Helper()
	report := volumebackup.Report{Task: task.ID, Done: true}
	for _, v := range task.Volumes {
		var keys []vault.ListedFile
		s.want(200, node, "GET", v.Repository+"keys/", nil, &keys)
		key, err := restic.OpenKeyFile([]byte(s.want(200, node, "GET", v.Repository+"keys/"+keys[0].Name, nil, nil)), v.Password)
		s.must(err)
		file := key.Config()
		s.want(200, node, "POST", v.Repository+"snapshots/"+restic.ID(file), file, nil)
		report.Snapshots = append(report.Snapshots, volumebackup.Snapshot{Volume: v.Name, ID: restic.ID(file), Bytes: 10})
	}
	return report
}

func (s *site) report(node string, report volumebackup.Report) {
	s.t.Helper()
	s.want(200, node, "POST", volumebackup.PathTasks, report, nil)
	s.pass(2 * time.Second)
}

func (s *site) backUp(node string, claims ...string) {
	s.t.Helper()
	s.report(node, s.upload(node, s.wantTask(node, claims...)))
}

func (s *site) catalog() (backups []volumebackup.Backup) {
	s.want(200, "", "GET", volumebackup.PathCatalog, nil, &backups)
	return backups
}

func (s *site) status() (status volumebackup.Status) {
	s.want(200, "", "GET", volumebackup.PathStatus, nil, &status)
	return status
}

func (s *site) wantError(claim, part string) {
	s.t.Helper()
	claims := s.status().Claims
	c := claims[slices.IndexFunc(claims, func(c volumebackup.Claim) bool { return c.Name == claim })]
	if !strings.Contains(c.Error, part) || (part == "") != (c.Error == "") || c.Pending {
		s.t.Fatalf("%+v, want the error %q", c, part)
	}
}

func TestSchedule(t *testing.T) {
	inSite(t, func(s *site) {
		for _, name := range []string{"data", "wal", "logs", "single"} {
			s.addClaim(name, "a")
		}
		s.addPod("db", "a", "data", "wal")
		s.addPod("shipper", "a", "wal", "logs", "cache")
		s.addClaim("cache", "a", func(c *corev1.PersistentVolumeClaim, _ *corev1.PersistentVolume) {
			c.Annotations = map[string]string{volumebackup.AnnotationBackup: "false"}
		})
		s.addClaim("scratch", "b", func(c *corev1.PersistentVolumeClaim, _ *corev1.PersistentVolume) {
			c.OwnerReferences = []metav1.OwnerReference{{Kind: "Pod", Controller: new(true)}}
		})
		s.addClaim("own", "b", func(_ *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) { v.Spec.Local.Path = "/srv/own" })
		s.pass(firstBackupAfter - 5*time.Second)
		s.wantTask("a")
		s.pass(10 * time.Second)
		s.wantTask("b")
		s.backUp("a", "data", "logs", "wal")
		s.backUp("a", "single")
		first := s.catalog()
		if len(first) != 4 || first[1].Group != first[3].Group || first[1].GroupSize != 3 || first[0].Claim != "single" {
			s.t.Fatalf("catalog: %+v", first)
		}
		if c := s.status().Claims[1]; c.Name != "data" || c.Newest.IsZero() || c.Pending || !strings.Contains(c.Warning, "restic is not installed on server s1") {
			s.t.Errorf("%+v", c)
		}
		s.pass(9 * time.Minute)
		s.wantTask("a")
		s.pass(time.Minute)
		if got := s.wantTask("a", "data", "logs", "wal").Volumes[0].Snapshot; got != first[1].Snapshot {
			s.t.Errorf("the parent is %q", got)
		}

		// A task ends with the passphrase that its repository has.
		old := s.wantTask("a", "data", "logs", "wal")
		s.changeSchedule(func(p *Schedule) {
			p.Passphrases = append([]string{"shepherd-ZYXWVUTSRQPONMLKJIHGFEDCBA"}, p.Passphrases...)
		})
		s.want(410, "a", "GET", old.Volumes[0].Repository+"config", nil, nil)
		s.backUp("a", "data", "logs", "wal")
		newest := s.catalog()[0]
		if _, err := vault.Open(s.t.Context(), s.dir, newest.Repository, "shepherd-ZYXWVUTSRQPONMLKJIHGFEDCBA"); err != nil || newest.Repository == first[1].Repository {
			s.t.Errorf("the new passphrase has no repository of its own: %+v, %v", newest, err)
		}
		s.backUp("a", "single")
		s.changeSchedule(func(p *Schedule) { p.Generation++ })
		s.backUp("a", "data", "logs", "wal")
		if got := s.catalog()[0]; got.Claim != newest.Claim || got.Repository == newest.Repository {
			s.t.Errorf("a full backup has no repository of its own: %+v", got)
		}
		s.changeSchedule(func(p *Schedule) { p.Enabled = false })
		s.wantTask("a")
	})
}

func TestOnlyTheNodeOfATaskGetsItsRepository(t *testing.T) {
	inSite(t, func(s *site) {
		s.addClaim("data", "a")
		s.addClaim("secret", "b")
		s.backUpNow()
		own, foreign := s.wantTask("a", "data"), s.wantTask("b", "secret")
		s.want(200, "a", "GET", own.Volumes[0].Repository+"config", nil, nil)
		s.want(401, "", "GET", own.Volumes[0].Repository+"config", nil, nil)
		s.want(410, "a", "GET", foreign.Volumes[0].Repository+"config", nil, nil)
		s.want(410, "a", "GET", volumebackup.PathRelay+own.ID+"/pv-secret/config", nil, nil)
		s.want(410, "a", "POST", volumebackup.PathTasks, volumebackup.Report{Task: foreign.ID, Done: true, Error: "x"}, nil)
		s.want(410, "a", "POST", volumebackup.PathTasks, volumebackup.Report{Done: true}, nil)
		report := s.upload("a", own)
		s.report("a", report)
		s.want(410, "a", "POST", volumebackup.PathTasks, report, nil)
		s.want(410, "a", "GET", own.Volumes[0].Repository+"config", nil, nil)
		s.addClaim("secret", "a") // it has moved
		s.want(410, "b", "GET", foreign.Volumes[0].Repository+"config", nil, nil)
	})
}

func TestANodeDatesABackupOnlyWithinItsTask(t *testing.T) {
	inSite(t, func(s *site) {
		s.addClaim("data", "a")
		for _, c := range []struct{ reported, want time.Duration }{{-time.Hour, 0}, {30 * time.Second, 30 * time.Second}, {time.Hour, 0}} {
			s.backUpNow()
			w, err := s.world()
			s.must(err)
			report, start := s.upload("a", s.wantTask("a", "data")), w.tasks[0].Time
			s.pass(time.Minute)
			report.Snapshots[0].Time, report.Snapshots[0].Dump = start.Add(c.reported), true
			s.report("a", report)
			if got := s.catalog()[0]; got.Time.Sub(start) != c.want || !got.Dump {
				s.t.Errorf("reported %v after the start at %v: %+v", c.reported, start, got)
			}
		}
	})
}

func TestFailuresCountAsNoBackup(t *testing.T) {
	inSite(t, func(s *site) {
		s.addClaim("data", "a")
		s.addClaim("wal", "a")
		s.addPod("db", "a", "data", "wal")
		for _, c := range []struct {
			want string
			edit func(*volumebackup.Report)
		}{
			{"node a: the pause was too long", func(r *volumebackup.Report) { r.Error = "the pause was too long" }},
			{"no new snapshot of claim shop/wal", func(r *volumebackup.Report) { r.Snapshots = r.Snapshots[:1] }},
			{"no new snapshot of claim shop/data", func(r *volumebackup.Report) { r.Snapshots[0].ID = "../config" }},
			{"no such file", func(r *volumebackup.Report) { r.Snapshots[1].ID = restic.ID(nil) }},
		} {
			s.backUpNow()
			report := s.upload("a", s.wantTask("a", "data", "wal"))
			c.edit(&report)
			s.report("a", report)
			s.wantError("data", c.want)
			s.wantTask("a")
		}
		s.pass(backupRetry.Delay(3))
		s.wantTask("a", "data", "wal")
		s.pass(silenceTimeout + 5*time.Second)
		s.wantError("wal", "node a has not begun it")
		s.setNode("a", corev1.ConditionUnknown)
		s.pass(25 * time.Minute)
		s.wantError("data", "node a is not ready")
		if got := s.catalog(); len(got) != 0 || !s.status().Claims[0].Overdue {
			s.t.Errorf("catalog: %+v; status: %+v", got, s.status())
		}
		s.setNode("a", corev1.ConditionTrue)
		s.pass(2 * time.Second)
		s.backUp("a", "data", "wal")
		s.wantError("data", "")
	})
}

func (s *site) volume(name string) *corev1.PersistentVolume {
	w, err := s.world()
	s.must(err)
	volume, err := w.volume(name)
	s.must(err)
	return volume
}

func (s *site) restoreOK(req volumebackup.RestoreRequest) (r volumebackup.Restore) {
	s.t.Helper()
	req.Namespace, req.Claim = "shop", "data"
	s.want(200, "", "POST", volumebackup.PathRestore, req, &r)
	return r
}

func TestRestore(t *testing.T) {
	inSite(t, func(s *site) {
		s.addClaim("data", "a")
		for range 2 {
			s.backUpNow()
			s.backUp("a", "data")
		}
		older := s.catalog()[1].Snapshot
		for want, req := range map[string]volumebackup.RestoreRequest{
			"claim shop/data exists":        {Namespace: "shop", Claim: "data"},
			"no backup of claim other/data": {Namespace: "other", Claim: "data", Snapshot: older},
			"no valid name":                 {Namespace: "other", Claim: "../shop/data"},
			"has no backup":                 {Namespace: "shop", Claim: "data", Into: "copy", Snapshot: restic.ID(nil)},
			"is not bound":                  {Namespace: "shop", Claim: "data", Into: "copy", InPlace: true},
		} {
			if got := s.want(422, "", "POST", volumebackup.PathRestore, req, nil); !strings.Contains(got, want) {
				s.t.Errorf("%+v: %s, want %q", req, got, want)
			}
		}

		req := volumebackup.RestoreRequest{Into: "copy", Snapshot: older, Node: "b"}
		r := s.restoreOK(req)
		if again := s.restoreOK(req); again.Volume != r.Volume || !bytes.Contains(r.Manifest, []byte(`"volumeName":"`+r.Volume)) {
			s.t.Errorf("first %+v, then %+v", r, again)
		}
		task := s.wantTask("b", "copy")
		v := task.Volumes[0]
		s.want(200, "b", "GET", v.Repository+"snapshots/"+older, nil, nil)
		s.want(403, "b", "POST", v.Repository+"index/"+restic.ID([]byte("x")), []byte("x"), nil)
		s.report("b", volumebackup.Report{Task: task.ID, Done: true, Error: "the disk is full"})
		s.wantTask("b")
		if got := s.status().Restores[0]; got.Failures != 1 || got.Done || s.volume(r.Volume).Spec.ClaimRef.Name == "copy" {
			s.t.Errorf("after a failure: %+v, %+v", got, s.volume(r.Volume).Spec.ClaimRef)
		}
		s.pass(restoreRetry.Base)
		s.report("b", volumebackup.Report{Task: s.wantTask("b", "copy").ID, Done: true})
		if got := s.status().Restores[0]; !got.Done || got.Error != "" || s.volume(r.Volume).Spec.ClaimRef.Name != "copy" {
			s.t.Errorf("after the retry: %+v, %+v", got, s.volume(r.Volume).Spec.ClaimRef)
		}

		r = s.restoreOK(volumebackup.RestoreRequest{Replace: true})
		old := s.volume("pv-data")
		if r.Retained != "pv-data" || r.Node != "a" || old.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain || old.Spec.ClaimRef.UID == "uid-data" {
			s.t.Errorf("%+v leaves %+v", r, old.Spec)
		}
		s.restoreOK(volumebackup.RestoreRequest{Replace: true, Snapshot: older})
		if got := s.wantTask("a", "data").Volumes[0].Snapshot; got != older || s.volume(r.Volume).DeletionTimestamp == nil || s.volume("pv-data").DeletionTimestamp != nil {
			s.t.Errorf("a second restore must replace the first, and leave the original data: it restores %s", got)
		}
	})
}

// The restored state is older than the claim's repository, so only the passphrase opens that.
func TestUnconfirmedClusterOnlyReads(t *testing.T) {
	inSite(t, func(s *site) {
		s.addClaim("data", "a")
		s.backUpNow()
		s.backUp("a", "data")
		s.backUpNow()
		running := s.wantTask("a", "data")
		s.putRaw(fsm.RestoreKey, []byte("{}"))
		s.want(410, "a", "POST", running.Volumes[0].Repository+"index/"+restic.ID([]byte("x")), []byte("x"), nil)
		s.remove(fsm.Key{Resource: recordResource, Name: "shop/data"})
		before, err := s.dir.Walk(s.t.Context(), "volumes")
		s.must(err)
		s.addClaim("data", "c")
		s.restoreOK(volumebackup.RestoreRequest{InPlace: true})
		s.pass(15 * time.Minute)
		if got := s.status(); !got.Paused || got.Restores[0].Failures != 0 || got.Restores[0].Error != "node c does not exist" {
			s.t.Errorf("%+v", got)
		}
		s.setNode("c", corev1.ConditionTrue)
		task := s.wantTask("c", "data")
		s.want(200, "c", "GET", task.Volumes[0].Repository+"config", nil, nil)
		s.report("c", volumebackup.Report{Task: task.ID, Done: true})
		s.wantTask("c")
		if after, err := s.dir.Walk(s.t.Context(), "volumes"); err != nil || !slices.Equal(after, before) {
			s.t.Errorf("the target has changed from %v to %v, %v", before, after, err)
		}
		s.remove(fsm.RestoreKey)
		s.pass(2 * time.Second)
		s.wantTask("c", "data")
	})
}

func TestNewestPrefersACompleteGroup(t *testing.T) {
	got := volumebackup.Newest([]volumebackup.Backup{
		{Claim: "data", Group: "cut off", GroupSize: 2}, {Claim: "alone", Group: "part", GroupSize: 2},
		{Claim: "data", Group: "whole", GroupSize: 2}, {Claim: "wal", Group: "whole", GroupSize: 2},
	})
	if got["/data"].Group != "whole" || got["/wal"].Group != "whole" || got["/alone"].Group != "part" {
		t.Errorf("%+v", got)
	}
}
