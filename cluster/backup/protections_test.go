package backup

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

var savedAt = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// objects is a cluster's state.
type objects map[fsm.Key]object

// add takes NAMESPACE/NAME or a name, which is also the UID.
func add[T object](all objects, groupResource, name string, obj T) T {
	key := keyOf(groupResource, name)
	obj.SetNamespace(key.Namespace)
	obj.SetName(key.Name)
	obj.SetUID(types.UID(groupResource + "/" + name))
	obj.SetCreationTimestamp(metav1.NewTime(savedAt.Add(-time.Hour)))
	all[key] = obj
	return obj
}

func keyOf(groupResource, name string) fsm.Key {
	if namespace, name, found := strings.Cut(name, "/"); found {
		return fsm.Key{Resource: groupResource, Namespace: namespace, Name: name}
	}
	return fsm.Key{Resource: groupResource, Name: name}
}

func (all objects) binding(name string, users ...string) *rbacv1.RoleBinding {
	b := &rbacv1.RoleBinding{RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "edit"}}
	for _, user := range users {
		b.Subjects = append(b.Subjects, rbacv1.Subject{Kind: "User", Name: user})
	}
	return add(all, roleBindings, name, b)
}

// token adds a Secret of the namespace's account robot.
func (all objects) token(name, value string) *corev1.Secret {
	s := add(all, secrets, name, &corev1.Secret{Type: corev1.SecretTypeServiceAccountToken, Data: map[string][]byte{"token": []byte(value)}})
	account := add(all, serviceAccounts, s.Namespace+"/robot", &corev1.ServiceAccount{})
	s.Annotations = map[string]string{corev1.ServiceAccountNameKey: "robot", corev1.ServiceAccountUIDKey: string(account.UID)}
	s.OwnerReferences = []metav1.OwnerReference{{Kind: "ServiceAccount", Name: "robot", UID: account.UID}}
	return s
}

func (all objects) backup(t testing.TB, ca *pki.CA) *Backup {
	b := &Backup{CA: ca, Store: fsm.New(fsm.DefaultConfig()), Header: Header{ClusterID: ca.ClusterID(), Created: savedAt}}
	for key, obj := range all {
		data, err := resource.Encode(obj)
		noError(t, err)
		noError(t, applyOps(b.Store, b.Store.View().Index()+1, 1, fsm.Op{Verb: fsm.Create, Key: key, UID: string(obj.GetUID()), Data: data}))
	}
	b.Header.Revision = b.Store.View().Revision()
	return b
}

// at returns the state as that of a server which is that many revisions past 1,000,000.
func (all objects) at(t testing.TB, ca *pki.CA, revisions uint64) LaterState {
	s := all.backup(t, ca).AsLaterState()
	s.Revision, s.Time = 1e6+revisions, savedAt.Add(time.Hour)
	return s
}

func testCA(t testing.TB) *pki.CA {
	ca, err := pki.NewCA(savedAt)
	noError(t, err)
	return ca
}

func replaced(t testing.TB, ca *pki.CA) *pki.CA {
	both, err := ca.WithSuccessor(savedAt)
	noError(t, err)
	return both.Switched().Settled()
}

func restoredWith(t *testing.T, b *Backup, states ...LaterState) (Protections, *fsm.View) {
	t.Helper()
	done, err := b.Restore(RestoreConfig{DataDir: t.TempDir(), Name: "a", Address: "127.0.0.1:1", Now: savedAt.Add(2 * time.Hour), LaterStates: states})
	noError(t, err)
	return done.Protections, b.Store.View()
}

func stored[T object](t *testing.T, view *fsm.View, groupResource, name string) T {
	t.Helper()
	key := keyOf(groupResource, name)
	obj, _, err := resource.Get[T](resource.NewDecoder(0), view, groupResource, key.Namespace, key.Name)
	noError(t, err)
	return obj
}

// usersOf returns "-" for a missing binding.
func usersOf(t *testing.T, view *fsm.View, name string) string {
	b := stored[*rbacv1.RoleBinding](t, view, roleBindings, name)
	if b == nil {
		return "-"
	}
	var users []string
	for _, s := range b.Subjects {
		users = append(users, s.Name)
	}
	return strings.Join(users, ",")
}

func TestWhichBindingsReturn(t *testing.T) {
	before, after := objects{}, objects{}
	add(before, namespaces, "gone", &corev1.Namespace{})
	add(before, namespaces, "n", &corev1.Namespace{})
	maps.Copy(after, before)
	delete(after, keyOf(namespaces, "gone"))
	want := map[string]string{
		"n/deleted": "-", "n/instance": "-", "n/weaker": "ann", "n/shrunk": "ann", "n/helm-shrunk": "ann", "n/grown": "ann,bob",
		"gone/b": "ann,bob", "n/owned": "ann,bob", "n/helm": "ann,bob", "n/argo": "ann,bob", "n/argo2": "ann,bob", "n/flux": "ann,bob",
	}
	saved := map[string]*rbacv1.RoleBinding{}
	for name := range want {
		saved[name] = before.binding(name, "ann", "bob")
	}
	saved["n/owned"].OwnerReferences = []metav1.OwnerReference{{Kind: "Database", Name: "db", UID: "db"}}
	saved["n/helm"].Annotations = map[string]string{"meta.helm.sh/release-name": "shop"}
	saved["n/helm-shrunk"].Annotations = saved["n/helm"].Annotations
	saved["n/argo"].Annotations = map[string]string{"argocd.argoproj.io/tracking-id": "shop"}
	saved["n/argo2"].ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "argocd-controller"}}
	saved["n/flux"].Labels = map[string]string{"kustomize.toolkit.fluxcd.io/name": "shop"}
	saved["n/instance"].Labels = map[string]string{"app.kubernetes.io/instance": "shop"}
	after.binding("n/shrunk", "ann")
	after.binding("n/helm-shrunk", "ann").UID = "again"
	after.binding("n/grown", "ann", "bob", "eve")
	weaker := after.binding("n/weaker", "ann", "eve")
	weaker.UID, weaker.RoleRef.Name = "weaker", "view"
	add(before, clusterRoleBindings, "wide", &rbacv1.ClusterRoleBinding{})

	ca := testCA(t)
	p, view := restoredWith(t, before.backup(t, ca), after.at(t, ca, 1))
	for name, users := range want {
		if got := usersOf(t, view, name); got != users {
			t.Errorf("%s has %s, want %s", name, got, users)
		}
		isListed := slices.ContainsFunc(p.Kept, func(line string) bool { return strings.HasSuffix(line, "RoleBinding "+name) })
		if isListed != (users != "ann,bob") {
			t.Errorf("%s is listed: %v", name, isListed)
		}
	}
	if role := stored[*rbacv1.RoleBinding](t, view, roleBindings, "n/weaker").RoleRef.Name; role != "view" {
		t.Errorf("the binding whose role was changed has %s", role)
	}
	if view.Get(keyOf(clusterRoleBindings, "wide")) != nil || p.Unknown != nil {
		t.Errorf("the ClusterRoleBinding has returned, or: %v", p)
	}
	if !slices.Equal(p.Returning, []string{"gone/b"}) {
		t.Errorf("the plan warns of %q", p.Returning)
	}
}

func TestNoDeletedTokenReturns(t *testing.T) {
	before, after := objects{}, objects{}
	add(before, namespaces, "gone", &corev1.Namespace{})
	for _, name := range []string{"n/stays", "n/deleted", "n/replaced", "gone/t"} {
		before.token(name, "old")
	}
	helm := before.token("n/helm", "old")
	helm.Labels, helm.Immutable = map[string]string{"app.kubernetes.io/managed-by": "Helm"}, new(true)
	add(before, "configmaps", "gone/owned", &corev1.ConfigMap{}).OwnerReferences = before[keyOf(secrets, "gone/t")].GetOwnerReferences()
	add(before, secrets, "n/password", &corev1.Secret{Data: map[string][]byte{"token": []byte("old")}})
	after.token("n/stays", "old")
	after.token("n/replaced", "new").UID = "again"

	ca := testCA(t)
	p, view := restoredWith(t, before.backup(t, ca), after.at(t, ca, 1))
	for name, want := range map[string]string{"n/stays": "old", "n/password": "old", "n/replaced": "new", "gone/t": "", "n/helm": ""} {
		key, s := keyOf(secrets, name), stored[*corev1.Secret](t, view, secrets, name)
		hasOldUID := view.Get(key).UID == string(before[key].GetUID())
		if string(s.Data["token"]) != want || hasOldUID != (want == "old") || view.Get(key).UID != string(s.UID) || s.Immutable != nil {
			t.Errorf("%s: %+v", name, s)
		}
	}
	if view.Get(keyOf(secrets, "n/deleted")) != nil || !slices.Contains(p.Kept, "the deletion of the token Secret n/deleted") {
		t.Errorf("the deleted token has returned, or is not among %q", p.Kept)
	}
	account := stored[*corev1.ServiceAccount](t, view, serviceAccounts, "gone/robot")
	if account.UID == before[keyOf(serviceAccounts, "gone/robot")].GetUID() {
		t.Error("the tokens of the deleted account are valid again")
	}
	for _, owned := range []object{stored[*corev1.Secret](t, view, secrets, "gone/t"), stored[*corev1.ConfigMap](t, view, "configmaps", "gone/owned")} {
		if owner := owned.GetOwnerReferences()[0]; owner.UID != account.UID {
			t.Errorf("%s has lost its owner: %v", owned.GetName(), owner)
		}
	}
}

func TestTheNewestOldServerWins(t *testing.T) {
	before, after := objects{}, objects{}
	before.binding("n/b", "ann", "bob")
	after.binding("n/b", "ann")
	old := testCA(t)
	fresh := replaced(t, old)
	stale, newest := before.at(t, old, 1), after.at(t, fresh, 2)
	damaged := LaterState{Source: "c", CA: fresh.Encode(), Problem: "entry 7"}
	keyless := objects{}.at(t, fresh, 9)
	keyless.CA = fresh.EncodePublic()
	for name, c := range map[string]struct {
		states           []LaterState
		users            string
		newCA, isUnknown bool
	}{
		"a stale server first":          {states: []LaterState{stale, newest}, users: "ann", newCA: true},
		"a stale server last":           {states: []LaterState{newest, damaged, stale}, users: "ann", newCA: true},
		"only a damaged one has the CA": {states: []LaterState{stale, damaged}, users: "ann,bob", newCA: true, isUnknown: true},
		"another cluster":               {states: []LaterState{stale, objects{}.at(t, testCA(t), 9)}, users: "ann,bob"},
		"a worker without the CA's key": {states: []LaterState{keyless}, users: "ann,bob", isUnknown: true},
	} {
		p, view := restoredWith(t, before.backup(t, old), c.states...)
		if got := usersOf(t, view, "n/b"); got != c.users || (p.ca != nil) != c.newCA || (p.Unknown != nil) != c.isUnknown {
			t.Errorf("%s: the binding has %s. %v", name, got, p)
		}
		if isExposed := policyIn(t, view).isExposed; isExposed != (c.newCA && c.isUnknown) {
			t.Errorf("%s: the passphrase counts as exposed: %v", name, isExposed)
		}
	}
}

// An operator has restored too old a backup, and now restores the right one.
func TestWhatAnOlderBackupLacksWasNotDeleted(t *testing.T) {
	right, original, older := objects{}, objects{}, objects{}
	right.binding("n/grown", "ann", "bob")
	right.binding("n/deleted", "ann")
	right.binding("n/recent", "ann").CreationTimestamp = metav1.NewTime(savedAt)
	right.binding("n/revoked", "ann").CreationTimestamp = metav1.NewTime(savedAt)
	maps.Copy(original, right)
	delete(original, keyOf(roleBindings, "n/revoked"))
	older.binding("n/grown", "ann")

	ca := testCA(t)
	fork := older.at(t, ca, 1)
	fork.Epoch, fork.Restore = 5, fsm.Restore{Epoch: 5, Saved: savedAt.Add(-time.Minute)}
	p, view := restoredWith(t, right.backup(t, ca), fork, original.at(t, ca, 1))
	for name, users := range map[string]string{"n/grown": "ann,bob", "n/recent": "ann", "n/deleted": "-", "n/revoked": "-"} {
		if got := usersOf(t, view, name); got != users || p.Unknown != nil {
			t.Errorf("%s has %s, want %s. %v", name, got, users, p)
		}
	}
	if p := right.backup(t, ca).Protections([]LaterState{fork}); !errors.Is(p.Unknown, errOnlyForks) {
		t.Errorf("without the original's data: %v", p)
	}
}

func TestOldServersAreReadInPlaceAndSetAside(t *testing.T) {
	state, ca, dir := objects{}, testCA(t), t.TempDir()
	state.binding("n/b", "ann")
	add(state, secrets, "n/password", &corev1.Secret{})
	aside, damaged := filepath.Join(dir, "set-aside", "server-1"), filepath.Join(dir, "set-aside", "server-2")
	_, err := state.backup(t, ca).Restore(RestoreConfig{DataDir: dir, Name: "a", Address: "127.0.0.1:1", Now: savedAt})
	noError(t, err)
	entries, err := os.ReadDir(dir)
	noError(t, err)
	var files []string
	for _, e := range entries {
		files = append(files, e.Name())
	}
	for _, to := range []string{aside, damaged} {
		noError(t, os.CopyFS(to, selection{os.DirFS(dir), files}))
	}
	noError(t, os.WriteFile(filepath.Join(damaged, "raft.db"), []byte("garbage"), 0o600))

	states, err := OldServers{ClusterID: ca.ClusterID(), DataDir: dir, Files: files}.Read()
	noError(t, err)
	if len(states) != 3 || states[2].Err() == nil || states[2].CA == nil {
		t.Fatalf("%+v", states)
	}
	for _, s := range states[:2] {
		has := func(groupResource string) bool {
			return slices.ContainsFunc(s.Objects, func(o fsm.Object) bool { return o.Key.Resource == groupResource })
		}
		if s.Err() != nil || !has(roleBindings) || has(secrets) || s.Epoch != s.Restore.Epoch {
			t.Errorf("%+v", s)
		}
	}
	if left, err := os.ReadDir(filepath.Dir(aside)); err != nil || len(left) != 2 {
		t.Errorf("the reading has left %v, %v", left, err)
	}
	if states, err := (OldServers{ClusterID: "another", DataDir: dir, Files: files}).Read(); err != nil || states != nil {
		t.Errorf("for another cluster: %v, %v", states, err)
	}
}

// BenchmarkProtections has deleted every tenth namespace, each with a token and five bindings.
func BenchmarkProtections(b *testing.B) {
	for _, size := range []int{10, 2000} {
		before, after := objects{}, objects{}
		for i := range size {
			one := objects{}
			add(one, namespaces, fmt.Sprint("n", i), &corev1.Namespace{})
			one.token(fmt.Sprint("n", i, "/t"), "old")
			for j := range 5 {
				one.binding(fmt.Sprint("n", i, "/b", j), "ann")
			}
			if maps.Copy(before, one); i%10 != 0 {
				maps.Copy(after, one)
			}
		}
		ca := testCA(b)
		saved, later := before.backup(b, ca), after.at(b, ca, 1)
		b.Run(fmt.Sprint(size, " namespaces"), func(b *testing.B) {
			for b.Loop() {
				noError(b, saved.Protections([]LaterState{later, later, later}).Unknown)
			}
		})
	}
}
