package routetable

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
)

func encode(t *testing.T, v any) []byte {
	t.Helper()
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func changeMap[V any](r *rand.Rand, old cowmap.Map[string, V], value V) cowmap.Map[string, V] {
	now := old.Clone()
	switch key := fmt.Sprint(r.IntN(5)); r.IntN(4) {
	case 0:
		now.Set(key, value)
	case 1:
		now.Delete(key)
	}
	return now
}

// changeHost changes any one field.
func changeHost(t *testing.T, r *rand.Rand, h *Host) {
	text := fmt.Sprint(r.IntN(30))
	value := reflect.ValueOf(h).Elem()
	switch field := value.Field(r.IntN(value.NumField())).Addr().Interface().(type) {
	case *bool:
		*field = !*field
	case *string:
		*field = text
	case *[]string:
		*field = []string{text}
	case *[]Rule:
		*field = []Rule{{Route: text}, {}}[:r.IntN(3)]
	case **Passthrough:
		*field = &Passthrough{Route: text}
	default:
		t.Fatalf("Host has a %T", field)
	}
}

func changeTable(t *testing.T, r *rand.Rand, old *Table) *Table {
	now := new(*old)
	now.NoAccessLog = r.IntN(2) == 0
	now.Certificates = changeMap(r, old.Certificates, Certificate{Chain: []byte{byte(r.IntN(2))}, Key: []byte{byte(r.IntN(2))}})
	now.Backends = changeMap(r, old.Backends, Backend{Protocol: []Protocol{H2C, HTTPS}[r.IntN(2)], Endpoints: []Endpoint{{Ready: r.IntN(2) == 0}}})
	now.Passwords = changeMap(r, old.Passwords, map[string]string{"user": fmt.Sprint(r.IntN(2))})
	now.Listeners = slices.Clone(old.Listeners)
	if n := len(now.Listeners); n < 2 && r.IntN(10) == 0 {
		now.Listeners = slices.Insert(now.Listeners, r.IntN(n+1), Listener{Port: uint16(r.IntN(99))})
	} else if n > 0 && r.IntN(50) == 0 {
		now.Listeners = now.Listeners[1:]
	}
	for i := range now.Listeners {
		hosts := slices.DeleteFunc(slices.Clone(now.Listeners[i].Hosts), func(*Host) bool { return r.IntN(20) == 0 })
		hosts = append(hosts, &Host{Name: fmt.Sprint(r.IntN(30))})
		at := r.IntN(len(hosts))
		hosts[at] = new(*hosts[at])
		changeHost(t, r, hosts[at])
		if r.IntN(10) > 0 {
			slices.SortStableFunc(hosts, func(a, b *Host) int { return strings.Compare(a.Name, b.Name) })
		}
		now.Listeners[i].Hosts = hosts
	}
	return now
}

func TestPatchesRebuildEachTable(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	sent, received := &Table{}, &Table{}
	for step := range 1000 {
		next := changeTable(t, r, sent)
		var patch Patch
		if err := json.Unmarshal(encode(t, Diff(sent, next)), &patch); err != nil {
			t.Fatal(err)
		}
		patched, err := patch.Apply(received)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := string(encode(t, patched)), string(encode(t, next)); got != want {
			t.Fatalf("step %d:\n got %s\nwant %s", step, got, want)
		}
		if string(encode(t, received)) != string(encode(t, sent)) {
			t.Fatalf("step %d has changed the earlier table", step)
		}
		sent, received = next, patched
	}
}

// Earlier releases have Go maps in a Table, and read the same saved tables and control messages.
func TestTheMapsOfATableAreJSONObjects(t *testing.T) {
	for _, text := range []string{
		`{"version":1}`,
		`{"version":1,"certificates":{"a/tls":{"chain":"YQ==","key":"Yg=="}},"backends":{"a/api:80":{},"a/web:80":{"protocol":"h2c"}},` +
			`"passwords":{"a/users":{"alice":"hash"}}}`,
	} {
		var table Table
		if err := json.Unmarshal([]byte(text), &table); err != nil {
			t.Fatal(err)
		}
		table.Backends.Set("gone", Backend{})
		table.Backends.Delete("gone")
		if got := string(encode(t, table)); got != text {
			t.Errorf("%s has become %s", text, got)
		}
	}
}

func TestAPatchHasOnlyTheChange(t *testing.T) {
	var hosts []*Host
	for n := range 1000 {
		hosts = append(hosts, &Host{Name: fmt.Sprintf("%04d", n), Rules: []Rule{{}}})
	}
	old := &Table{Listeners: []Listener{{Hosts: hosts}}}
	hosts = slices.Concat(hosts[1:500], []*Host{{Name: "0500"}, {Name: "0500a"}}, hosts[501:])
	patch := Diff(old, &Table{Listeners: []Listener{{Hosts: hosts}}})
	if text := encode(t, patch); len(text) > 200 {
		t.Errorf("the patch is %.1000s", text)
	}
	for _, other := range []*Table{nil, {}} {
		if _, err := patch.Apply(other); err == nil {
			t.Errorf("the patch fits %v", other)
		}
	}
}
