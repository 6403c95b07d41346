package deleted

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

type object interface {
	runtime.Object
	metav1.Object
}

// cluster is a real store with a clock of its own, and the namespace shop.
type cluster struct {
	testing.TB
	store    *fsm.Store
	recorder *Recorder
	now      time.Time
	uids     int
}

var shop = fsm.Key{Resource: namespaces, Name: "shop"}

func newCluster(t testing.TB) *cluster {
	c := &cluster{TB: t, store: fsm.New(fsm.DefaultConfig()), now: time.Date(2026, 5, 1, 6, 0, 0, 0, time.UTC)}
	c.recorder = NewRecorder(c.store, "c1")
	c.put(namespaces, &corev1.Namespace{Name: "shop"})
	return c
}

func (c *cluster) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) apply(op fsm.Op) {
	c.Helper()
	cmd := fsm.Command{Term: 1, Time: c.now.UnixNano(), Ops: []fsm.Op{op}}
	entry := &raft.Log{Index: c.store.View().Index() + 1, Term: 1, Type: raft.LogCommand, Data: fsm.EncodeEntry([]fsm.Command{cmd})}
	if result := c.store.Apply(entry).([]fsm.Result)[0]; result.Code != fsm.OK {
		c.Fatalf("%s: %+v", op.Key, result)
	}
}

func (c *cluster) put(groupResource string, o object, owners ...fsm.Key) fsm.Key {
	op := fsm.Op{Verb: fsm.Create, Key: fsm.Key{Resource: groupResource, Namespace: o.GetNamespace(), Name: o.GetName()}}
	c.uids++
	op.UID = fmt.Sprint("uid-", c.uids)
	if old := c.store.View().Get(op.Key); old != nil {
		op.Verb, op.UID = fsm.Update, old.UID
	}
	resource.SetCreated(o, types.UID(op.UID), c.now)
	for _, owner := range owners {
		o.SetOwnerReferences([]metav1.OwnerReference{{APIVersion: "apps/v1", UID: types.UID(c.store.View().Get(owner).UID)}})
	}
	var err error
	op.Data, err = resource.Encode(o)
	c.must(err)
	c.apply(op)
	return op.Key
}

func (c *cluster) secret(name, status string) fsm.Key {
	return c.put("secrets", &corev1.Secret{Namespace: "shop", Name: name, Labels: map[string]string{"status": status}})
}

// remove takes two steps, as for an object with a finalizer.
func (c *cluster) remove(keys ...fsm.Key) {
	for _, key := range keys {
		o := c.store.View().Get(key)
		c.apply(fsm.Op{Verb: fsm.Update, Key: key, UID: o.UID, Data: o.Data, Deleting: true})
		c.apply(fsm.Op{Verb: fsm.Delete, Key: key, UID: o.UID})
	}
}

// deleteShop empties the namespace, and returns its last state.
func (c *cluster) deleteShop() *State {
	c.Helper()
	o := c.store.View().Get(shop)
	c.apply(fsm.Op{Verb: fsm.Update, Key: shop, UID: o.UID, Data: o.Data, Deleting: true})
	for content := range c.store.View().All() {
		if content.Key.Namespace == "shop" {
			c.remove(content.Key)
		}
	}
	c.apply(fsm.Op{Verb: fsm.Delete, Key: shop, UID: o.UID})
	states, err := c.recorder.CatchUp()
	if c.must(err); len(states) != 1 {
		c.Fatalf("%d states", len(states))
	}
	return states[0]
}

// describe lists NAME or NAME=STATUS, with a minus for an object that was deleted earlier, and in parentheses if it is withheld.
func (c *cluster) describe(s *State) string {
	var names []string
	for _, o := range s.Objects {
		meta, err := metaOf(o.Object)
		c.must(err)
		name := strings.TrimSuffix(strings.TrimPrefix(o.Key.Name, helmSecretPrefix)+"="+meta.GetLabels()["status"], "=")
		if !o.Deleted.IsZero() {
			name = "-" + name
		}
		if o.Withheld {
			name = "(" + name + ")"
		}
		if o.Deleting {
			name += " (deleting)"
		}
		if o.Key != shop {
			names = append(names, name)
		}
	}
	return strings.Join(names, " ")
}

func TestLastState(t *testing.T) {
	const release = helmSecretPrefix + "shop."
	web := func(c *cluster) (deployment, pod fsm.Key) {
		deployment = c.put("deployments.apps", &appsv1.Deployment{Namespace: "shop", Name: "web"})
		return deployment, c.put("pods", &corev1.Pod{Namespace: "shop", Name: "web-1"}, deployment)
	}
	uninstall := func(c *cluster) {
		first, key := c.secret(release+"v1", "superseded"), c.secret("key", "new")
		c.secret(release+"v2", "deployed")
		c.secret(release+"v2", "uninstalling")
		c.remove(key, first, c.secret(release+"v2", "uninstalled"))
	}
	for name, test := range map[string]struct {
		do   func(*cluster)
		want string
	}{
		"the last version": {func(c *cluster) { c.secret("key", "old"); c.secret("key", "new") }, "key=new"},
		"helm uninstall":   {uninstall, "-key=new -shop.v1=superseded -shop.v2=deployed"},
		"helm uninstall --keep-history": {func(c *cluster) {
			for _, status := range []string{"deployed", "uninstalling", "uninstalled"} {
				c.secret(release+"v1", status)
			}
		}, "-shop.v1=deployed"},
		"installed again": {func(c *cluster) {
			uninstall(c)
			c.secret(release+"v1", "deployed")
			c.secret("key", "newer")
		}, "key=newer shop.v1=deployed"},
		"deleted twice":     {func(c *cluster) { c.remove(c.secret("key", "old")); c.remove(c.secret("key", "new")) }, "-key=new"},
		"deleted long ago":  {func(c *cluster) { c.remove(c.secret("key", "")); c.now = c.now.Add(Window + time.Second) }, ""},
		"a workload's pods": {func(c *cluster) { c.remove(web(c)) }, "-web -web-1"},
		"a replaced pod": {func(c *cluster) {
			_, pod := web(c)
			c.remove(c.secret("key", ""), pod)
		}, "web (-key)"},
		"pods of a replaced workload": {func(c *cluster) {
			c.remove(web(c))
			c.put("deployments.apps", &appsv1.Deployment{Namespace: "shop", Name: "web"})
		}, "web"},
		"a revoked grant": {func(c *cluster) {
			grant := c.put("clusterrolebindings.rbac.authorization.k8s.io", &rbacv1.ClusterRoleBinding{Name: "grant"})
			c.remove(grant, c.put("rolebindings.rbac.authorization.k8s.io", &rbacv1.RoleBinding{Namespace: "shop", Name: "user"}, grant))
		}, ""},
		"cluster-wide objects": {func(c *cluster) {
			const roles = "clusterroles.rbac.authorization.k8s.io"
			c.remove(c.put(roles, &rbacv1.ClusterRole{Name: "chart", Annotations: map[string]string{helmNamespace: "shop"}}))
			c.put(roles, &rbacv1.ClusterRole{Name: "shop-of-another"})
			c.put("secrets", &corev1.Secret{Namespace: "shop", Name: "owned"}, c.put(roles, &rbacv1.ClusterRole{Name: "owner"}))
			c.put("secrets", &corev1.Secret{Namespace: "other", Name: "shop"})
			claim := &corev1.ObjectReference{Namespace: "shop", Name: "data"}
			c.put("persistentvolumes", &corev1.PersistentVolume{Name: "pv", Spec: corev1.PersistentVolumeSpec{ClaimRef: claim}})
		}, "-chart owner pv owned"},
		"an earlier namespace": {func(c *cluster) {
			c.remove(c.secret("deleted", ""))
			c.secret("emptied", "")
			c.deleteShop()
			c.put(namespaces, &corev1.Namespace{Name: "shop"})
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			test.do(c)
			s := c.deleteShop()
			if got := c.describe(s); got != test.want || s.Incomplete {
				t.Errorf("got %q, want %q; incomplete: %v", got, test.want, s.Incomplete)
			}
		})
	}
}

func TestServerSaysWhatItHasNotSeen(t *testing.T) {
	for wait, want := range map[time.Duration]bool{time.Minute: true, Window: false} {
		c := newCluster(t)
		c.remove(c.secret("key", ""))
		var snapshot bytes.Buffer
		c.must(c.store.View().Export(&snapshot))
		c.must(c.store.Restore(nopCloser{&snapshot}))
		c.now = c.now.Add(wait)
		if s := c.deleteShop(); s.Incomplete != want {
			t.Errorf("%v after a snapshot, incomplete: %v", wait, s.Incomplete)
		}
	}
}

type nopCloser struct{ *bytes.Buffer }

func (nopCloser) Close() error { return nil }

func TestBusyNamespaceTakesNoMemoryOfOthers(t *testing.T) {
	c := newCluster(t)
	c.remove(c.secret("key", ""))
	for i := range 40 {
		c.remove(c.put("secrets", &corev1.Secret{Namespace: "ci", Name: fmt.Sprint(i), Data: map[string][]byte{"a": make([]byte, 1<<20)}}))
		_, err := c.recorder.CatchUp()
		if c.must(err); c.recorder.recent.bytes > maxRecent {
			t.Fatalf("it holds %d bytes", c.recorder.recent.bytes)
		}
	}
	if s := c.deleteShop(); c.describe(s) != "-key" || s.Incomplete {
		t.Errorf("got %q; incomplete: %v", c.describe(s), s.Incomplete)
	}
}

func TestStoredForm(t *testing.T) {
	const name = "deleted.shop.c1.20260501T060000Z.7.3600s"
	const text = `{"incomplete":true,"count":1}
{"resource":"secrets","namespace":"shop","name":"key","uid":"u","created":2,"modified":3,"deleted":"2026-05-01T05:59:00Z","data":"eA=="}
`
	at := time.Date(2026, 5, 1, 6, 0, 0, 0, time.UTC)
	if f, ok := ParseName(name); !ok || f != (File{Namespace: "shop", Cluster: "c1", Time: at, Revision: 7, Lifetime: time.Hour}) {
		t.Errorf("the name means %+v", f)
	}
	want := &State{Incomplete: true, Count: 1, Objects: []Object{{Deleted: at.Add(-time.Minute), Object: &fsm.Object{
		Key: fsm.Key{Resource: "secrets", Namespace: "shop", Name: "key"}, UID: "u", Created: 2, Modified: 3, Data: []byte("x"),
	}}}}
	if got, err := Read(strings.NewReader(text)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v", got, err)
	}
	var written strings.Builder
	if err := want.Write(&written); err != nil || written.String() != text {
		t.Errorf("wrote %s, %v", &written, err)
	}
	if _, err := Read(strings.NewReader(`{"count":2}` + "\n{}")); err == nil {
		t.Error("a state without its last object is read")
	}
}

func FuzzParseName(f *testing.F) {
	f.Add("deleted.shop.c1.20260501T060000Z.7.3600s")
	f.Fuzz(func(t *testing.T, name string) {
		if file, ok := ParseName(name); ok && (file.Name() != name || strings.ContainsAny(name, "/\n")) {
			t.Errorf("%q is taken for %+v", name, file)
		}
	})
}

// A CI system deletes a namespace every minute, for six days after somebody has deleted one that was two hours old.
func TestChurnPushesOutOnlyItself(t *testing.T) {
	start := time.Date(2026, 5, 1, 6, 0, 0, 0, time.UTC)
	real := File{Namespace: "shop", Time: start, Revision: 1, Lifetime: 2 * time.Hour, Size: 50 << 10}
	files, now := []File{real}, start
	age := func(at time.Time) time.Duration { return now.Sub(at) }
	for minute := range 6 * 24 * 60 {
		now = now.Add(time.Minute)
		files = append(files, File{Namespace: "ci", Time: now, Revision: uint64(2 + minute), Lifetime: 5 * time.Minute, Size: 50 << 10})
		if minute%600 == 0 {
			surplus := Surplus(files, age, 50<<20)
			files = slices.DeleteFunc(files, func(f File) bool { return slices.Contains(surplus, f) })
			if len(files) > 1024 || files[0] != real || files[len(files)-1].Time != now {
				t.Fatalf("after %d minutes there are %d files, from %+v", minute, len(files), files[0])
			}
		}
	}
	now = start.Add(7*24*time.Hour + time.Second)
	if surplus := Surplus(files, age, 1<<40); !slices.Equal(surplus, []File{real}) {
		t.Errorf("after 7 days, these go: %v", surplus)
	}
	if surplus := Surplus(files[1:2], age, 1); surplus != nil {
		t.Error("the newest file does not stay")
	}
}

func BenchmarkLastState(b *testing.B) {
	for _, size := range []struct{ own, others int }{{20, 1000}, {10_000, 100_000}} {
		b.Run(fmt.Sprint(size.own, " of ", size.own+size.others), func(b *testing.B) {
			c := newCluster(b)
			for i := range size.own + size.others {
				secret := &corev1.Secret{Namespace: "other", Name: fmt.Sprint(i), Data: map[string][]byte{"a": make([]byte, 1000)}}
				if i < size.own {
					secret.Namespace = "shop"
				}
				c.put("secrets", secret)
			}
			for b.Loop() {
				s := &State{File: File{Namespace: "shop"}}
				c.must(s.addPresent(c.store.View()))
				c.must(s.Write(new(bytes.Buffer)))
			}
		})
	}
}

func TestRestoredNamespaceOutlastsItsPredecessor(t *testing.T) {
	now := time.Date(2026, 5, 1, 6, 0, 0, 0, time.UTC)
	files := []File{
		{Namespace: "shop", Time: now.Add(-3 * time.Hour), Revision: 1, Lifetime: 100 * time.Hour},
		{Namespace: "shop", Time: now.Add(-2 * time.Hour), Revision: 2, Lifetime: time.Minute},
		{Namespace: "ci-1", Time: now.Add(-time.Hour), Revision: 3, Lifetime: 5 * time.Minute},
		{Namespace: "ci-2", Time: now, Revision: 4, Lifetime: 5 * time.Minute},
	}
	if surplus := Surplus(files, now.Sub, 2*blockSize); !slices.Equal(surplus, []File{files[2], files[0]}) {
		t.Errorf("these go: %v", surplus)
	}
}

func TestDeletionReadsNoOtherNamespace(t *testing.T) {
	c := newCluster(t)
	key := c.secret("key", "")
	for _, namespace := range []string{"a", "shop-2"} {
		c.put("secrets", &corev1.Secret{Namespace: namespace, Name: "key"})
	}
	catalog := fsm.Key{Resource: imported.Resource, Name: "shop"}
	c.apply(fsm.Op{Verb: fsm.Create, Key: catalog, UID: "catalog", Data: []byte("{}")})
	var read []fsm.Key
	for o := range candidates(c.store.View(), "shop") {
		read = append(read, o.Key)
	}
	if !slices.Equal(read, []fsm.Key{catalog, shop, key}) {
		t.Errorf("it reads %v", read)
	}
}

func TestMissedEventsAreReported(t *testing.T) {
	c := newCluster(t)
	_, err := c.recorder.CatchUp()
	c.must(err)
	c.remove(c.secret("key", ""))
	var snapshot bytes.Buffer
	c.must(c.store.View().Export(&snapshot))
	c.must(c.store.Restore(nopCloser{&snapshot}))
	if _, err := c.recorder.CatchUp(); !strings.Contains(fmt.Sprint(err), "were not read") {
		t.Errorf("got %v", err)
	}
}
