package backup

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// The revisions of a record in a witness that was restored at restoredAt.
const beforeBackup, sinceBackup, restoredAt, sinceRestore = 0, 100, 200, 300

var (
	adminKey = fsm.Key{Resource: fsm.ReservationResource, Name: "admin/generation"}
	nodeKey  = fsm.Key{Resource: fsm.ReservationResource, Name: "nodename/d"}
)

// records are the internal objects of a state. A string is stored as it is, and anything else in JSON.
type records map[fsm.Key]any

func (r records) objects(t *testing.T, modified uint64) (all []fsm.Object) {
	for key, value := range r {
		data, err := json.Marshal(value)
		noError(t, err)
		if text, ok := value.(string); ok {
			data = []byte(text)
		}
		all = append(all, fsm.Object{Key: key, UID: key.Name, Modified: modified, Data: data})
	}
	return all
}

func (r records) backup(t *testing.T, ca *pki.CA) *Backup {
	b := objects{}.backup(t, ca)
	for _, o := range r.objects(t, 0) {
		noError(t, applyOps(b.Store, b.Store.View().Index()+1, 1, fsm.Op{Verb: fsm.Create, Key: o.Key, UID: o.UID, Data: o.Data}))
	}
	return b
}

func (r records) at(t *testing.T, ca *pki.CA, modified uint64) LaterState {
	s := objects{}.at(t, ca, 1)
	s.Objects = r.objects(t, modified)
	return s
}

// restoredFrom moves a state into a later epoch, which began with a backup of that time.
func restoredFrom(saved time.Time, s LaterState) LaterState {
	s.Epoch, s.Restore = 5, fsm.Restore{Epoch: 5, Saved: saved}
	s.Objects = append(s.Objects, fsm.Object{Key: fsm.LastRestoreKey, UID: "last", Modified: restoredAt, Data: []byte("{}")})
	return s
}

func scheduleWith(dir, passphrase string, earlier ...string) policy {
	return policy{Version: 1, Interval: time.Hour, Count: 7, Dir: dir, Passphrase: passphrase, Earlier: earlier}
}

func policyIn(t *testing.T, view *fsm.View) *policy {
	p, err := readPolicy(view)
	noError(t, err)
	return p
}

func TestAnOlderBackupsCredentialsStayRevoked(t *testing.T) {
	ca := testCA(t)
	older := records{adminKey: "leaked", policyKey: scheduleWith("/old", "old")}
	right := records{adminKey: "second", policyKey: scheduleWith("/new", "new", "old")}
	edited := records{policyKey: scheduleWith("/old", "old")}
	before := savedAt.Add(-time.Hour)
	for name, c := range map[string]struct {
		states     []LaterState
		generation string
	}{
		"a fork":                 {[]LaterState{restoredFrom(before, older.at(t, ca, beforeBackup))}, "second"},
		"a rotation in the fork": {[]LaterState{restoredFrom(before, records{adminKey: "third"}.at(t, ca, sinceRestore))}, "third"},
		"a restore that has read a stale server": {[]LaterState{
			restoredFrom(savedAt, records{adminKey: "stale"}.at(t, ca, sinceBackup)), records{adminKey: "third"}.at(t, ca, sinceBackup),
		}, "third"},
		"an edited fork without a generation": {[]LaterState{
			restoredFrom(before, edited.at(t, ca, sinceRestore)), records{adminKey: "third"}.at(t, ca, sinceBackup),
		}, "third"},
	} {
		p, view := restoredWith(t, right.backup(t, ca), c.states...)
		if got := join.AdminGeneration(view); got != c.generation {
			t.Errorf("%s: the generation is %q. %v", name, got, p)
		}
		if got := policyIn(t, view); got.Passphrase != "new" || got.Dir != "/new" {
			t.Errorf("%s: the schedule is %+v", name, got)
		}
	}
}

// Server a was off during rotate-ca. The backup was restored onto a alone, and its schedule was edited there.
func TestNoNewCAKeyGoesOutUnderAnOldPassphrase(t *testing.T) {
	old := testCA(t)
	fresh := replaced(t, old)
	saved := records{policyKey: scheduleWith("/first", "old")}
	rotated := records{
		policyKey:  scheduleWith("/second", "new", "old"),
		join.CAKey: join.CARecord{Version: 1, Phase: join.CADone, Pin: fresh.Pin(), RetiresPassphrase: true},
		renewedKey: renewal{Version: 1, CA: fresh.Pin()},
	}.at(t, fresh, sinceBackup)
	longer := scheduleWith("/first", "old")
	longer.Interval *= 2
	for want, edited := range map[string]policy{"new": longer, "of a": scheduleWith("/first", "of a", "old")} {
		alone := restoredFrom(savedAt, records{policyKey: edited}.at(t, old, sinceRestore))
		p, view := restoredWith(t, saved.backup(t, old), alone, rotated)
		got, isExposed := policyIn(t, view), want != "new"
		if got.Passphrase != want || got.Dir != "/second" || got.isExposed != isExposed {
			t.Errorf("want the passphrase %q: %+v", want, got)
		}
		if errors.Is(p.Held, errExposed) != isExposed || strings.Contains(p.String(), "--passphrase-file") != isExposed {
			t.Errorf("with the passphrase %q: %v", want, p)
		}
	}
}

func TestARestoreSaysWhenItHoldsBackups(t *testing.T) {
	old := testCA(t)
	fresh := replaced(t, old)
	during := func(phase join.CAPhase, ca *pki.CA) LaterState {
		record := join.CARecord{Version: 1, Phase: phase, Pin: fresh.Pin(), RetiresPassphrase: true}
		return records{policyKey: scheduleWith("/b", "old"), join.CAKey: record}.at(t, ca, sinceBackup)
	}
	for name, c := range map[string]struct {
		state  LaterState
		isHeld bool
	}{
		"before the new CA issues": {during(join.CATrust, old), false},
		"an interrupted rotation":  {during(join.CARenew, fresh), true},
		"a damaged log":            {LaterState{CA: fresh.Encode(), Problem: "entry 7"}, true},
	} {
		p, view := restoredWith(t, records{policyKey: scheduleWith("/b", "old")}.backup(t, old), c.state)
		if isExposed := policyIn(t, view).isExposed; isExposed != c.isHeld || (p.Held != nil) != c.isHeld {
			t.Errorf("%s: the passphrase counts as exposed: %v. %v", name, isExposed, p)
		}
	}
}

func TestALaterEpochHidesNoRevokedNodeKey(t *testing.T) {
	ca := testCA(t)
	saved := records{nodeKey: `{"version":1,"keyHash":"stolen"}`}
	expelled := records{nodeKey: `{"version":1,"keyHash":"revoked","revoked":["stolen"]}`}.at(t, ca, sinceBackup)
	unaware := restoredFrom(savedAt, records{nodeKey: `{"version":1,"keyHash":"another"}`}.at(t, ca, sinceRestore))
	_, view := restoredWith(t, saved.backup(t, ca), unaware, expelled)
	if err := join.CheckNodeKey(view, "d", "stolen"); !errors.Is(err, join.ErrRevoked) {
		t.Errorf("the expelled key gets %v", err)
	}
	noError(t, join.CheckNodeKey(view, "d", "another"))
}

func TestABindingDeletedAfterItsNamespaceReturnedStaysDeleted(t *testing.T) {
	saved := objects{}
	add(saved, namespaces, "n", &corev1.Namespace{})
	saved.binding("n/team", "ann")
	returned := maps.Clone(saved)
	saved.binding("n/intern", "bob")
	ca := testCA(t)
	p, view := restoredWith(t, saved.backup(t, ca), objects{}.at(t, ca, 1), restoredFrom(savedAt, returned.at(t, ca, 2)))
	if usersOf(t, view, "n/intern") != "-" || usersOf(t, view, "n/team") != "ann" {
		t.Errorf("the wrong bindings have returned. %v", p)
	}
	if !slices.Equal(p.Kept, []string{"the deletion of the RoleBinding n/intern"}) {
		t.Errorf("the plan lists %q", p.Kept)
	}
}

func TestUnreadableServersMayKnowMore(t *testing.T) {
	ca := testCA(t)
	b := objects{}.backup(t, ca)
	b.Servers = make([]wire.Server, 3)
	live := objects{}.at(t, ca, 1)
	disk := func(machine string) LaterState {
		s := live
		s.IsLive, s.Machine = false, machine
		return s
	}
	full := LaterState{Source: "c", Problem: "no space left on device"}
	for name, c := range map[string]struct {
		states    []LaterState
		isUnknown bool
	}{
		"one of three":       {[]LaterState{disk("a"), full, full}, true},
		"the same one twice": {[]LaterState{disk("a"), disk("a"), full, full}, true},
		"a majority":         {[]LaterState{disk("a"), disk("b"), full}, false},
		"the leader's state": {[]LaterState{disk("a"), live, full, full}, false},
	} {
		if p := b.Protections(c.states); (p.Unknown != nil) != c.isUnknown {
			t.Errorf("%s: %v", name, p)
		}
	}
}

func TestABindingRevokedBeforeItsNamespaceWentStaysDeleted(t *testing.T) {
	saved, last := objects{}, objects{}
	namespace := add(saved, namespaces, "n", &corev1.Namespace{})
	saved.binding("n/team", "ann", "bob")
	saved.binding("n/intern", "eve")
	last.binding("n/team", "ann").RoleRef.Name = "view"
	ca := testCA(t)
	live, disk := objects{}.at(t, ca, 2), objects{}.at(t, ca, 1)
	disk.Ends = []NamespaceEnd{{Name: "n", UID: string(namespace.UID), Bindings: last.at(t, ca, 1).Objects}}
	p, view := restoredWith(t, saved.backup(t, ca), live, disk)
	if usersOf(t, view, "n/intern") != "-" || usersOf(t, view, "n/team") != "ann" || p.Returning != nil {
		t.Errorf("the wrong bindings have returned. %v", p)
	}
	if role := stored[*rbacv1.RoleBinding](t, view, roleBindings, "n/team").RoleRef.Name; role != "view" {
		t.Errorf("the reduced role is %s again", role)
	}
}
