package backup

import (
	"bytes"
	"io"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// timeline is a running cluster. All timelines of a test share the clock.
type timeline struct {
	t     *testing.T
	ca    *pki.CA
	store *fsm.Store
	clock *time.Time
}

// firstTimeline has the administrator generation "leaked", a binding for ann and bob, and a token.
func firstTimeline(t *testing.T) *timeline {
	state := objects{}
	add(state, namespaces, "n", &corev1.Namespace{})
	state.binding("n/b", "ann", "bob")
	state.token("n/t", "leaked")
	ca := testCA(t)
	l := &timeline{t: t, ca: ca, store: state.backup(t, ca).Store, clock: new(savedAt)}
	return l.rotateAdmin("leaked")
}

func (l *timeline) tick() time.Time {
	*l.clock = l.clock.Add(time.Hour)
	return *l.clock
}

func (l *timeline) change(edit func(*stateEdit)) *timeline {
	e := (&Backup{Store: l.store}).edit()
	edit(e)
	_, err := e.apply(l.store, l.store.View().Index(), 1)
	noError(l.t, err)
	return l
}

func (l *timeline) rotateAdmin(generation string) *timeline {
	return l.change(func(e *stateEdit) { e.put(adminKey, []byte(generation)) })
}

func (l *timeline) delete(groupResource, name string) *timeline {
	return l.change(func(e *stateEdit) { e.remove(keyOf(groupResource, name)) })
}

func (l *timeline) bind(users ...string) *timeline {
	data, err := resource.Encode(objects{}.binding("n/b", users...))
	noError(l.t, err)
	return l.change(func(e *stateEdit) { e.put(keyOf(roleBindings, "n/b"), data) })
}

func (l *timeline) labelToken() *timeline {
	return l.change(func(e *stateEdit) {
		rewrite(e, secrets, func(s *corev1.Secret) bool {
			s.Labels = map[string]string{"team": "a"}
			return true
		})
	})
}

// savedState restores a backup, with the disks of some old servers.
type savedState func(old ...*timeline) *timeline

func (l *timeline) save() savedState {
	view := l.store.View()
	header := Header{ClusterID: l.ca.ClusterID(), Created: l.tick(), Revision: view.Revision(), Epoch: view.Epoch()}
	return func(old ...*timeline) *timeline {
		var text bytes.Buffer
		noError(l.t, view.Export(&text))
		b := &Backup{CA: l.ca, Header: header, Store: fsm.New(fsm.DefaultConfig())}
		noError(l.t, b.Store.Restore(io.NopCloser(&text)))
		states := []LaterState{}
		for _, server := range old {
			states = append(states, (&Backup{CA: l.ca, Store: server.store}).AsLaterState())
		}
		_, err := b.Restore(RestoreConfig{DataDir: l.t.TempDir(), Name: "a", Address: "127.0.0.1:1", Now: l.tick(), LaterStates: states})
		noError(l.t, err)
		return &timeline{t: l.t, ca: l.ca, store: b.Store, clock: l.clock}
	}
}

func TestNoChainOfRestoresRevivesAnAdministrator(t *testing.T) {
	for name, chain := range map[string]func(original *timeline) *timeline{
		"the fork was restored from its own backup": func(original *timeline) *timeline {
			early := original.save()
			right := original.rotateAdmin("last").save()
			return right(early().save()())
		},
		"the fork's backup, and the original's disk": func(original *timeline) *timeline {
			early := original.save()
			return early().save()(original.rotateAdmin("last"))
		},
		"the fork's backup, and a disk that has carried the rotation over": func(original *timeline) *timeline {
			early := original.save()
			informed := early(original.rotateAdmin("last"))
			return early().save()(informed)
		},
		"a rotation in the fork, before its own restore": func(original *timeline) *timeline {
			early := original.save()
			fork := early(original.rotateAdmin("second")).rotateAdmin("last")
			return early(fork.save()(), original)
		},
		"the backup's rotation is later than the old disk's": func(original *timeline) *timeline {
			early := original.save()
			return early().rotateAdmin("last").save()(original.rotateAdmin("second"))
		},
		"a backup from before the first rotation": func(original *timeline) *timeline {
			earliest := original.change(func(e *stateEdit) { e.remove(adminKey) }).save()
			fork := original.rotateAdmin("leaked").save()()
			return earliest(fork, original.rotateAdmin("last"))
		},
	} {
		if got := join.AdminGeneration(chain(firstTimeline(t)).store.View()); got != "last" {
			t.Errorf("%s: the generation is %q", name, got)
		}
	}
}

func TestBindingsAcrossSeveralRestores(t *testing.T) {
	for name, c := range map[string]struct {
		chain func(original *timeline, early savedState) *timeline
		users string
	}{
		"an edit in a cluster that has missed the deletion": {func(original *timeline, early savedState) *timeline {
			return early(early().bind("ann", "bob", "eve"), original.delete(roleBindings, "n/b"))
		}, "-"},
		"an edit in a cluster that has missed the removal of a subject": {func(original *timeline, early savedState) *timeline {
			return early(early().bind("ann", "bob", "eve"), original.bind("ann"))
		}, "ann"},
		"the backup of a cluster that has missed the deletion": {func(original *timeline, early savedState) *timeline {
			return early().bind("ann", "bob", "eve").save()(original.delete(roleBindings, "n/b"))
		}, "-"},
		"a binding that was created again before the backup": {func(original *timeline, early savedState) *timeline {
			return early(original.delete(roleBindings, "n/b")).bind("bob").save()(original)
		}, "bob"},
		"a subject that was added again before the backup": {func(original *timeline, early savedState) *timeline {
			return early(original.bind("ann")).bind("ann", "bob").save()(original)
		}, "ann,bob"},
		"a binding that the fork never had": {func(original *timeline, _ savedState) *timeline {
			without := original.delete(roleBindings, "n/b").save()
			return original.bind("eve").save()(without().save()())
		}, "eve"},
	} {
		original := firstTimeline(t)
		if got := usersOf(t, c.chain(original, original.save()).store.View(), "n/b"); got != c.users {
			t.Errorf("%s: the binding has %s, want %s", name, got, c.users)
		}
	}
}

func TestALaterEditRevivesNoToken(t *testing.T) {
	original := firstTimeline(t)
	early := original.save()
	restored := early(early().labelToken(), original.delete(secrets, "n/t"))
	if s := stored[*corev1.Secret](t, restored.store.View(), secrets, "n/t"); s != nil {
		t.Errorf("the Secret has returned: %v", s)
	}
}
