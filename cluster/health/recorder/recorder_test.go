package recorder

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cluster/health/recorder/internal/record"
	"github.com/shepherd-project/shepherd/cluster/internal/looptest"
	"github.com/shepherd-project/shepherd/cluster/internal/termlog"
	"github.com/shepherd-project/shepherd/fsm"
)

// member is a server with a real store and a real recorder. It leads unless it has a leader.
type member struct {
	*looptest.Server
	name      string
	terms     *termlog.Log
	recorder  *Recorder
	reports   chan *findings.Report
	leader    atomic.Pointer[member]
	ambiguous atomic.Bool // the outcome of its next command is lost
}

func newServer() *looptest.Server {
	return &looptest.Server{Store: fsm.New(fsm.DefaultConfig()), Registry: prometheus.NewRegistry()}
}

func newMember(t *testing.T, s *looptest.Server, name string) *member {
	m := &member{Server: s, name: name, terms: termlog.New(), reports: make(chan *findings.Report)}
	m.leader.Store(m)
	m.terms.Follow(1, "a", time.Time{})
	var err error
	m.recorder, err = New(Config{
		Node: m, Store: s.Store, Reports: m.reports, Logger: hclog.NewNullLogger(), Registerer: s.Registry,
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *member) ID() string                       { return m.name }
func (m *member) Name() string                     { return m.name }
func (m *member) Now() time.Time                   { return time.Now() }
func (m *member) Leader() (id, address string)     { return m.leader.Load().name, "leader" }
func (m *member) Servers() []wire.Server           { return nil }
func (m *member) Unheard() []wire.Server           { return nil }
func (m *member) TermLog() *termlog.Log            { return m.terms }
func (m *member) LinkTransport() http.RoundTripper { return m }
func (m *member) ReadIndex(context.Context) error  { return nil }

func (m *member) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	rpc.Handler(m.leader.Load().recorder.ServeLink).ServeHTTP(w, req)
	return w.Result(), nil
}

func (m *member) Forward(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	return m.leader.Load().recorder.HandleForwarded(ctx, req), nil
}

func (m *member) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	m.Fault()
	cmd.Term, _ = m.Leadership()
	result, err := m.Server.Propose(ctx, cmd)
	if m.ambiguous.Swap(false) {
		return fsm.Result{}, wire.ErrAmbiguous
	}
	return result, err
}

func start(run func(<-chan struct{})) (stop func()) {
	stopCh := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { run(stopCh) })
	return func() {
		close(stopCh)
		running.Wait()
	}
}

func (m *member) lead(term uint64) (stop func()) {
	m.leader.Store(m)
	m.terms.Follow(term, m.name, time.Time{})
	return start(func(stopCh <-chan struct{}) { m.recorder.lead(term, stopCh) })
}

// watch reports a working site, and a lasting warning whose message changes.
func (m *member) watch(d time.Duration) {
	for range d / (5 * time.Second) {
		time.Sleep(5 * time.Second)
		m.reports <- &findings.Report{
			Time:     time.Now(),
			Sites:    []findings.Site{{Namespace: "shop", State: findings.OK}},
			Findings: []findings.Finding{{Key: "backup", Status: findings.Warning, Message: time.Now().String()}},
		}
		synctest.Wait()
	}
}

var everything = history.Query{Since: history.Retention, MayRead: func(findings.Finding) bool { return true }}

func TestQuietClusterWritesOnceInFiveMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t, newServer(), "a")
		defer m.lead(1)()
		time.Sleep(startDelay - time.Millisecond)
		if m.Store.View().Index() != 0 {
			t.Error("a new leader writes at once")
		}
		m.watch(time.Minute)
		before := m.Store.View().Index()
		m.watch(2 * time.Hour)
		if writes := m.Store.View().Index() - before; writes != 24 {
			t.Errorf("%d writes in two hours, want 24", writes)
		}
	})
}

func TestUnstoredMinutesOutliveTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		a := newMember(t, s, "a")
		b := newMember(t, s, "b")
		b.leader.Store(a)
		defer start(b.recorder.Follow)()
		time.Sleep(time.Second)
		kill := a.lead(1)
		a.watch(4 * time.Minute)
		kill()
		b.ambiguous.Store(true)
		defer b.lead(2)()
		b.watch(6 * time.Minute)
		r := b.recorder.Read(t.Context(), everything)
		if site := r.Sites[0]; site.UpSeconds != 585 || site.UnknownSeconds != 10 || len(r.Events) != 3 {
			t.Errorf("%d s up, %d s unknown, and the events %+v", site.UpSeconds, site.UnknownSeconds, r.Events)
		}
	})
}

func TestLoopSurvivesFaults(t *testing.T) {
	looptest.Run(t, "history", func(t *testing.T, s *looptest.Server) looptest.Work {
		done := func() bool { return headRevision(s.Store.View()) != 0 }
		return looptest.Work{Run: newMember(t, s, "a").recorder.Run, Done: done}
	})
}

func TestNotes(t *testing.T) {
	r := newMember(t, newServer(), "a").recorder
	note := func(i int, kind history.Kind) history.Note {
		return history.Note{ID: fmt.Sprintf("%016d", i), Kind: kind, Message: strings.Repeat("<", 999), Seconds: 2}
	}
	for name, spoil := range map[string]func(*history.Note){
		"id":      func(n *history.Note) { n.ID = "../head" },
		"kind":    func(n *history.Note) { n.Kind = history.Quorum },
		"message": func(n *history.Note) { n.Message = "\n" },
		"seconds": func(n *history.Note) { n.Seconds = 1e300 },
		"lost":    func(n *history.Note) { n.LostSeconds = new(-1.0) },
	} {
		bad := note(0, history.Drill)
		spoil(&bad)
		if err := r.Add(t.Context(), "ann", bad); !apierrors.IsBadRequest(err) || !strings.Contains(err.Error(), name) {
			t.Errorf("a bad %s: got %v", name, err)
		}
	}
	for i := range 300 {
		err := errors.Join(r.Add(t.Context(), "ann", note(0, history.Command)), r.Add(t.Context(), "bob", note(i+1, history.Drill)))
		if err != nil {
			t.Fatal(err)
		}
	}
	events := r.Read(t.Context(), everything).Events
	kept := events[0].User == "ann" && events[1].User == "bob" && events[len(events)-1].ID == note(300, "").ID
	if size := r.cfg.Store.View().Size(); !kept || size > noteBytes+4096 {
		t.Errorf("%d notes in %d bytes, from %+v", len(events), size, events[0])
	}
}

func TestRollouts(t *testing.T) {
	s := newServer()
	put := func(kind, name string, obj runtime.Object) {
		data, err := resource.Encode(obj)
		op := fsm.Op{Verb: fsm.Create, Key: fsm.Key{Resource: kind, Namespace: "shop", Name: name}, UID: name, Data: data}
		if s.Store.View().Get(op.Key) != nil {
			op.Verb = fsm.Update
		}
		result, failure := s.Propose(t.Context(), fsm.Command{Ops: []fsm.Op{op}})
		if err := errors.Join(err, failure); err != nil || result.Code != fsm.OK {
			t.Fatal(result, err)
		}
	}
	now := time.Now().Truncate(time.Second)
	owned := func(kind string) metav1.ObjectMeta {
		owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: kind, Name: "web", UID: "web", Controller: new(true)}
		return metav1.ObjectMeta{CreationTimestamp: metav1.NewTime(now), OwnerReferences: []metav1.OwnerReference{owner}}
	}
	deploy := func(image, revision string) {
		set := &appsv1.ReplicaSet{ObjectMeta: owned("Deployment")}
		set.Annotations = map[string]string{"deployment.kubernetes.io/revision": revision}
		if image == "worse" {
			set.Annotations["shepherd.io/trial"] = `{"revision":6,"state":"failed","against":5,"proof":{"route":"Ingress/shop/web",
				"request":"GET /order","status":500,"new":{"requests":9,"failures":9},"old":{"requests":20,"failures":0}}}`
		}
		set.Spec.Template.Spec.Containers = []corev1.Container{{Image: image}}
		put("replicasets.apps", image, set)
	}
	rec := record.Load(record.Objects{}, nil)
	var reader rollouts
	var want []string
	round := func(status appsv1.DeploymentStatus, kept int, more ...string) {
		t.Helper()
		now = now.Add(2 * time.Minute)
		put("deployments.apps", "web", &appsv1.Deployment{Status: status})
		err := reader.follow(now, s.Store.View(), rec)
		var got []string
		for _, e := range rec.Report(now, everything, nil).Events {
			got = append(got, fmt.Sprintf("%s %s; %s", e.Status, e.Message, e.Detail))
		}
		want = append(want[:kept], more...)
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("got %q and the error %v, want %q", got, err, want)
		}
	}
	complete := appsv1.DeploymentStatus{Replicas: 1, UpdatedReplicas: 1, AvailableReplicas: 1}
	stuck := appsv1.DeploymentStatus{Conditions: []appsv1.DeploymentCondition{
		{Type: appsv1.DeploymentProgressing, Reason: "ProgressDeadlineExceeded"},
	}}
	deploy("old", "1")
	round(complete, 0)

	if err := s.Store.Rebase(1); err != nil { // a restore rolls nothing out
		t.Fatal(err)
	}
	reader = rollouts{}
	round(complete, 0)

	deploy("brief", "2")
	deploy("bad", "3")
	round(stuck, 0, "unknown revision 2 deploys brief; replaced by revision 3",
		"failed revision 3 deploys bad; it exceeded its progress deadline")

	reader = rollouts{} // a rollback during a failover
	deploy("old", "4")
	round(complete, 1, "failed revision 3 deploys bad; replaced by revision 4", "ok revision 4 goes back to old; completed")

	deploy("old", "4") // as when it is scaled
	round(stuck, 3)

	deploy("good", "5") // two releases and a rollback between two rounds
	deploy("worse", "6")
	deploy("good", "7")
	round(complete, 3, "failed revision 6 deploys worse; rolled back: revision 6 failed 9 of 9 requests for GET /order with status 500, "+
		"while revision 5 failed 0 of 20 (Ingress/shop/web)", "ok revision 7 goes back to good; completed")

	deploy("later", "9") // a restore creates them in any order, and then their workload
	deploy("earlier", "8")
	remove := fsm.Op{Verb: fsm.Delete, Key: fsm.Key{Resource: "deployments.apps", Namespace: "shop", Name: "web"}, UID: "web"}
	if result, err := s.Propose(t.Context(), fsm.Command{Ops: []fsm.Op{remove}}); err != nil || result.Code != fsm.OK {
		t.Fatal(result, err)
	}
	round(complete, 5, "unknown revision 8 deploys earlier; replaced by revision 9", "ok revision 9 deploys later; completed")

	template := runtime.RawExtension{Raw: []byte(`{"spec":{"template":{"spec":{"containers":[{"image":"db"}]}}}}`)}
	put("controllerrevisions.apps", "db", &appsv1.ControllerRevision{ObjectMeta: owned("StatefulSet"), Revision: 10, Data: template})
	round(complete, 7, "ok revision 10 deploys db; the workload was deleted")
}
