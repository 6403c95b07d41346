package proxysync

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// withHost returns a table with one more host on its first listener.
func withHost(table *routetable.Table, name string) *routetable.Table {
	next := new(*table)
	next.Listeners = slices.Clone(table.Listeners)
	next.Listeners[0].Hosts = append(slices.Clone(table.Listeners[0].Hosts), &routetable.Host{Name: name})
	return next
}

func TestOnlyAProxyThatKnowsPatchesGetsThem(t *testing.T) {
	known := &routetable.Table{Listeners: []routetable.Listener{{}}}
	known.Certificates.Set("a", routetable.Certificate{Chain: []byte("a")})
	next := withHost(known, "new")
	if r := (&process{patches: true}).requestFor(next); r.Table != next || r.Patch != nil {
		t.Errorf("a new proxy gets %+v", r)
	}
	if r := (&process{patches: true, table: known}).requestFor(next); r.Table != nil || r.Patch == nil {
		t.Errorf("a proxy with a table gets %+v", r)
	}
	r := (&process{table: known}).requestFor(next)
	if c, listed := r.Table.Certificates.Lookup("a"); r.Patch != nil || !listed || c.Chain != nil {
		t.Errorf("an earlier proxy gets %+v", r.Table)
	}
}

func TestSmallChangesCannotExceedTheLimit(t *testing.T) {
	const limit = 10_000
	table := &routetable.Table{Listeners: []routetable.Listener{{}}}
	a := admission{limit: limit}
	for n := range 100 {
		table = withHost(table, fmt.Sprintf("%0100d", n))
		left, exact := a.leftBy(table, limit), remaining(reflect.ValueOf(table), limit)
		if left > exact || (left < 0) != (exact < 0) {
			t.Fatalf("%d hosts leave %d bytes, but are taken to leave %d", n+1, exact, left)
		}
		if left >= 0 {
			a.whole, a.left = table, left
		}
	}
	if a.whole == table {
		t.Error("the limit was not reached")
	}
}

func TestTheSavedTableIsAJournal(t *testing.T) {
	n := newNode(t)
	s := New(n.cfg)
	read := func() string {
		t.Helper()
		text, err := os.ReadFile(s.savedPath())
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	table, rewrites := n.table(says(strings.Repeat("x", 2000))), 0
	for i := range 50 {
		table = withHost(table, fmt.Sprintf("%02d", i))
		s.save(table)
		if got := New(n.cfg).table; got == nil || !reflect.DeepEqual(got.Listeners, table.Listeners) {
			t.Fatalf("after change %d, the next agent has %+v", i, got)
		}
		if !strings.Contains(read(), "\n") {
			rewrites++
		}
	}
	if rewrites < 2 || rewrites > 10 {
		t.Errorf("50 changes have rewritten the file %d times", rewrites)
	}
	s.compact()
	if err := json.Unmarshal([]byte(read()), &savedTable{}); err != nil {
		t.Errorf("an earlier release cannot read the file: %v", err)
	}
	if err := os.WriteFile(s.savedPath(), []byte(read()+"\n{\"rest\":"), 0o600); err != nil {
		t.Fatal(err)
	}
	if New(n.cfg).table != nil {
		t.Error("a journal that was cut off is used")
	}
}
