package proxysync

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

func TestAFrozenTableGetsNewRestrictions(t *testing.T) {
	type rules = []routetable.Rule
	type hosts = []*routetable.Host
	web := routetable.Rule{Route: "web", Targets: []routetable.Target{{Backend: "web", Weight: 1}}}
	other := routetable.Rule{Route: "other", Targets: []routetable.Target{{Backend: "other", Weight: 1}}}
	refused := routetable.Rule{Match: routetable.Match{Path: "/admin"}, Response: &routetable.Response{Status: 503}}
	redirect := routetable.Rule{Redirect: &routetable.Redirect{Scheme: "https"}}
	secure, huge := web, refused
	protected := web
	protected.Level, protected.Response, protected.Access = 1, refused.Response, &routetable.Access{Basic: &routetable.BasicAuth{Passwords: "users"}}
	secure.Redirect = redirect.Redirect
	huge.Match.Path = strings.Repeat("x", maxTableBytes)
	table := func(h hosts) *routetable.Table {
		return &routetable.Table{Listeners: []routetable.Listener{{Port: 80, Hosts: h}}}
	}
	frozen := hosts{{Rules: rules{web}}}
	s := &Syncer{}
	if _, err := s.admit(table(frozen)); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		name           string
		wanted, served hosts
	}{
		{"a new backend", hosts{{Rules: rules{other}}, {Name: "a", Rules: rules{other}}}, frozen},
		{"a refusal", hosts{{Rules: rules{refused, other}}}, hosts{{Rules: rules{refused, web}}}},
		{"a refusal of lower precedence", hosts{{Rules: rules{web, refused}}}, hosts{{Rules: rules{web, refused}}}},
		{"new protection", hosts{{Rules: rules{protected}}}, hosts{{Rules: rules{withheld(protected)}}}},
		{"TLS", hosts{{Rules: rules{secure}}}, hosts{{Rules: rules{secure}}}},
		{"an HTTPRoute's redirect", hosts{{Rules: rules{redirect}}}, hosts{{Rules: rules{redirect, web}}}},
		{"a refusal under the catch-all", hosts{{Name: "a", Rules: rules{refused}}}, hosts{{Rules: rules{web}}, {Name: "a", Fallthrough: true, Rules: rules{refused}}}},
		{"a refusal that does not fit", hosts{{Rules: rules{huge, web}}}, hosts{{}}},
		{"its removal", frozen, hosts{{Rules: rules{web}}}},
	} {
		got, err := s.admit(table(append(step.wanted, &routetable.Host{Name: "huge", Rules: rules{huge}})))
		if !errors.Is(err, errTooLarge) {
			t.Fatalf("%s: error = %v, want a table that is too large", step.name, err)
		}
		if !reflect.DeepEqual(got, table(step.served)) {
			t.Errorf("%s: hosts = %+.80v, want %+v", step.name, got.Listeners[0].Hosts, step.served)
		}
	}

	// A refusal that the table has already is not added again.
	both := table(hosts{{Rules: rules{protected, web, refused}}})
	both.Passwords = cowmap.Of(map[string]map[string]string{"users": {"alice": "1", "bob": "2"}})
	if got := restrict(both, both, maxTableBytes); !reflect.DeepEqual(got, both) {
		t.Errorf("without changes, table = %+v, want %+v", got, both)
	}
	changed := *both
	changed.Passwords = cowmap.Of(map[string]map[string]string{"users": {"alice": "1", "bob": "3"}})
	if got := restrict(both, &changed, maxTableBytes).Passwords.Get("users"); !reflect.DeepEqual(got, map[string]string{"alice": "1"}) {
		t.Errorf("after bob's password has changed, users = %v, want only alice", got)
	}
	if r := withheld(protected); r.Level != 0 || r.Targets != nil || r.Response.Status != 503 {
		t.Errorf("withheld rule = %+v, want a refusal", r)
	}
}
