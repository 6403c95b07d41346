package recorder

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/fsm"
)

type object interface {
	runtime.Object
	metav1.Object
}

func metaOf(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID("uid-" + name), CreationTimestamp: metav1.Now()}
}

// send commits a request as a server does, a second after the last one. A controller is the user "".
func (m *member) send(t *testing.T, user, method string, obj object) {
	t.Helper()
	time.Sleep(time.Second)
	op := fsm.Op{Verb: fsm.Create, Key: resource.ForObject(obj).Key(obj.GetNamespace(), obj.GetName()), UID: string(obj.GetUID())}
	var invalid error
	if method == http.MethodDelete && len(obj.GetFinalizers()) == 0 {
		op.Verb = fsm.Delete
	} else if op.Data, invalid = resource.Encode(obj); m.Store.View().Get(op.Key) != nil {
		op.Verb, op.Deleting = fsm.Update, method == http.MethodDelete
	}
	ctx := t.Context()
	if user != "" {
		ctx = WithUser(ctx, &wire.Request{Method: method, User: user})
	}
	cmd, unnoted := m.recorder.NoteChanges(ctx, fsm.Command{Ops: []fsm.Op{op}})
	if err := errors.Join(invalid, unnoted, m.recorder.propose(ctx, cmd)); err != nil {
		t.Fatal(err)
	}
}

func (m *member) wantEvents(t *testing.T, query history.Query, kind history.Kind, want ...string) {
	t.Helper()
	var got []string
	for _, e := range m.recorder.Read(t.Context(), query).Events {
		if e.Kind == kind {
			got = append(got, fmt.Sprintf("%s: %s; by %s", e.Subject, e.Message, e.User))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%q\nwant\n%q", got, want)
	}
}

func tenant(namespace string) history.Query {
	return history.Query{Since: history.Retention, MayRead: func(f findings.Finding) bool { return f.Namespace == namespace }}
}

// The first leader dies before it has recorded anything, and the users follow each other between two rounds.
func TestRolloutsNameTheirUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t, newServer(), "a")
		web := &appsv1.Deployment{ObjectMeta: metaOf("shop", "web")}
		edit := func(user, image string) {
			web.Generation++
			web.Spec.Template.Spec.Containers = []corev1.Container{{Image: image}}
			m.send(t, user, http.MethodPut, web)
		}
		rollOut := func(revision string) {
			set := &appsv1.ReplicaSet{ObjectMeta: metaOf("shop", "web-"+web.Spec.Template.Spec.Containers[0].Image)}
			set.Annotations = map[string]string{"deployment.kubernetes.io/revision": revision}
			set.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(web, appsv1.SchemeGroupVersion.WithKind("Deployment"))}
			set.Spec.Template = web.Spec.Template
			set.Spec.Template.Labels = map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: "hash"}
			m.send(t, "", "", set)
			web.Status.ObservedGeneration = web.Generation
			m.send(t, "", "", web)
		}
		edit("ann", "one")
		rollOut("1")
		edit("bob", "two")
		edit("scaler", "two")
		rollOut("2")
		defer m.lead(2)()
		m.watch(time.Minute)

		web.Spec.Paused = true
		edit("cy", "one")
		web.Status.ObservedGeneration = web.Generation
		m.send(t, "", "", web)
		m.watch(10 * time.Minute)
		web.Spec.Paused = false
		edit("di", "one")
		resumed := time.Now()
		rollOut("3")
		m.watch(time.Minute)
		m.wantStart(t, "revision 3 ", resumed.Add(-10*time.Second), resumed.Add(time.Second))

		m.wantEvents(t, everything, history.Rollout, "deployment/shop/web: revision 1 deploys one; by ann",
			"deployment/shop/web: revision 2 deploys two; by bob", "deployment/shop/web: revision 3 goes back to one; by cy")
		if left := m.Store.View().Count(authorResource, ""); left > 0 {
			t.Errorf("%d authors are still stored", left)
		}

		// A rollback must not begin after the outage that it causes, wherever it falls between two rounds.
		for i := range 6 {
			edit("ed", []string{"two", "one"}[i%2])
			edited := time.Now()
			rollOut(fmt.Sprint(4 + i))
			m.watch(time.Minute)
			m.wantStart(t, fmt.Sprint("revision ", 4+i, " "), edited, edited.Add(time.Second))
		}
	})
}

func (m *member) wantStart(t *testing.T, prefix string, earliest, latest time.Time) {
	t.Helper()
	events := m.recorder.Read(t.Context(), everything).Events
	i := slices.IndexFunc(events, func(e history.Event) bool { return strings.HasPrefix(e.Message, prefix) })
	if i < 0 {
		t.Fatalf("no event begins with %q", prefix)
	}
	if start := events[i].Start; start.Before(earliest) || start.After(latest) {
		t.Errorf("%q starts at %v, want from %v to %v", events[i].Message, start, earliest, latest)
	}
}

func TestDeletions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t, newServer(), "a")
		remove := func(user string, obj object) {
			m.send(t, "", "", obj)
			m.send(t, user, http.MethodDelete, obj)
		}
		remove("ann", &corev1.Service{ObjectMeta: metaOf("shop", "web")})
		remove("", &corev1.Service{ObjectMeta: metaOf("shop", "collected")})
		remove("helm", &corev1.Secret{ObjectMeta: metaOf("shop", "sh.helm.release.v1.web.v1")})
		replica := &corev1.Pod{ObjectMeta: metaOf("shop", "web-1")}
		replica.OwnerReferences = []metav1.OwnerReference{{Controller: new(true)}}
		remove("ann", replica)
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metaOf("shop", "data")}
		claim.Finalizers = []string{"in-use"}
		remove("bob", claim)
		claim.Finalizers = nil
		m.send(t, "cy", http.MethodDelete, claim)
		want := []string{"service/shop/web: it was deleted; by ann", "pvc/shop/data: it was deleted; by bob"}
		m.wantEvents(t, everything, history.Deletion, want...)
		m.wantEvents(t, tenant("blog"), history.Deletion)

		for i := range 1500 {
			remove("ci", &corev1.ConfigMap{ObjectMeta: metaOf("blog", fmt.Sprint("preview-", i))})
		}
		defer m.lead(1)()
		m.watch(time.Minute)
		m.wantEvents(t, tenant("shop"), history.Deletion, want...)
		if size := m.Store.View().Size(); size > noteBytes+20_000 {
			t.Errorf("the store has %d bytes", size)
		}
	})
}

func TestGrants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t, newServer(), "a")
		grantOf := func(name, role string) *rbacv1.ClusterRoleBinding {
			grant := &rbacv1.ClusterRoleBinding{ObjectMeta: metaOf("", access.UserPrefix+name), RoleRef: rbacv1.RoleRef{Name: role}}
			grant.Annotations = map[string]string{access.AnnotationLifetime: "1h"}
			return grant
		}
		ann, ci := grantOf("ann", "view"), grantOf("ci", access.BaseRole)
		m.send(t, "admin", http.MethodPost, ann)
		m.send(t, "admin", http.MethodPost, ci)
		m.send(t, "tenant", http.MethodPost, &rbacv1.RoleBinding{ObjectMeta: metaOf("blog", ci.Name), RoleRef: rbacv1.RoleRef{Name: "view"}})
		m.send(t, "admin", http.MethodPost, &rbacv1.RoleBinding{ObjectMeta: metaOf("shop", ci.Name), RoleRef: rbacv1.RoleRef{Name: "edit"}})
		m.send(t, "admin", http.MethodPut, ci)
		ci.Annotations[access.AnnotationLifetime] = "5h"
		m.send(t, "bob", http.MethodPut, ci)
		time.Sleep(time.Hour)
		m.send(t, "cy", http.MethodDelete, ci)
		m.send(t, "cy", http.MethodDelete, ann)
		m.wantEvents(t, everything, history.Access,
			"user/ann: access was granted as view in all namespaces, until 2000-01-01T01:00:00Z; by admin",
			"user/ci: access was granted as edit in namespace shop, until 2000-01-01T01:00:00Z; by admin",
			"user/ci: access was renewed, until 2000-01-01T05:00:00Z; by bob",
			"user/ci: access was revoked; by cy", "user/ann: its expired grant was removed; by cy")
		m.wantEvents(t, tenant("shop"), history.Access)
	})
}

func TestEditsHaveTheirUsersAndNoValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t, newServer(), "a")
		secret := &corev1.Secret{ObjectMeta: metaOf("shop", "login"), Data: map[string][]byte{"user": []byte("web"), "password": nil}}
		secret.OwnerReferences = []metav1.OwnerReference{{UID: "operator", Controller: new(true)}}
		m.send(t, "ann", http.MethodPost, secret)
		secret.Data["password"] = []byte("hunter")
		m.send(t, "bob", http.MethodPut, secret)
		secret.Labels = map[string]string{"only": "metadata"}
		m.send(t, "bob", http.MethodPut, secret)
		secret.Data["password"] = []byte("renewed")
		m.send(t, "system:serviceaccount:shop:operator", http.MethodPut, secret)
		binding := &rbacv1.RoleBinding{ObjectMeta: metaOf("shop", "team"), RoleRef: rbacv1.RoleRef{Name: "view"}}
		m.send(t, "ann", http.MethodPost, binding)
		binding.Subjects = []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: "friend"}}
		m.send(t, "cy", http.MethodPut, binding)
		m.send(t, "ann", http.MethodDelete, binding)
		m.wantEvents(t, tenant("shop"), history.Edit, "secret/shop/login: it was edited; by bob",
			"rolebinding/shop/team: it was created with the role view; by ann", "rolebinding/shop/team: it was edited; by cy")
		m.wantEvents(t, tenant("shop"), history.Deletion, "rolebinding/shop/team: it was deleted; by ann")
		m.wantEvents(t, tenant("blog"), history.Edit)
	})
}
