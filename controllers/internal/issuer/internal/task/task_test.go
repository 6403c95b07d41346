package task

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func addresses(text string) (all []netip.Addr) {
	for field := range strings.FieldsSeq(text) {
		all = append(all, netip.MustParseAddr(field))
	}
	return all
}

// The server stands at 127.0.0.1. It must get a request only if that is one of the cluster's addresses.
func TestCheckDialsOnlyTheCluster(t *testing.T) {
	for name, tc := range map[string]struct {
		dns, own, public string
		redirect, proven bool
		want             string
		dialled          bool
	}{
		"own":                               {dns: "127.0.0.1", own: "127.0.0.1", dialled: true},
		"behind a NAT":                      {dns: "192.0.2.1", own: "127.0.0.1", public: "192.0.2.0/24", dialled: true},
		"no record":                         {own: "127.0.0.1", want: "create an A record for 127.0.0.1"},
		"elsewhere":                         {dns: "127.0.0.1", own: "127.0.0.2", want: "resolves to 127.0.0.1, but the proxy is at 127.0.0.2"},
		"also elsewhere":                    {dns: "127.0.0.1 ::1", own: "127.0.0.1", want: "resolves to ::1"},
		"no ingress node":                   {dns: "127.0.0.1", want: "no ingress node"},
		"a new router address":              {dns: "192.0.2.7", own: "127.0.0.1", public: "192.0.2.1/32", proven: true, dialled: true},
		"a record that only the CA sees":    {own: "127.0.0.1", proven: true, dialled: true},
		"a renewal with another web server": {dns: "127.0.0.1", own: "127.0.0.1", proven: true, redirect: true, dialled: true, want: "status 302"},
		"a renewal without an ingress node": {dns: "127.0.0.1", proven: true, want: "no ingress node"},
		"another web server":                {dns: "127.0.0.1", own: "127.0.0.1", redirect: true, dialled: true, want: "status 302, not the challenge's response"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var dialled atomic.Bool
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				dialled.Store(true)
				if r.Host != "shop.example.test" || r.URL.Path != "/.well-known/acme-challenge/token" {
					t.Errorf("request for %s%s", r.Host, r.URL)
				} else if tc.redirect {
					http.Redirect(w, r, "/confidential", http.StatusFound)
				}
				fmt.Fprint(w, "response")
			}))
			defer server.Close()
			r := Runner{
				Lookup:   func(context.Context, string) ([]netip.Addr, error) { return addresses(tc.dns), nil },
				HTTPPort: server.Listener.Addr().(*net.TCPAddr).AddrPort().Port(),
			}
			if tc.redirect {
				r.PropagationTimeout = time.Nanosecond
			}
			task := Task{Kind: Check, Hosts: []string{"shop.example.test"}, Challenges: []Challenge{{"shop.example.test", "token", "response"}}, Addresses: Addresses{Own: addresses(tc.own)}}
			if tc.proven {
				task.Proven = task.Hosts
			}
			if tc.public != "" {
				task.Addresses.Public = []netip.Prefix{netip.MustParsePrefix(tc.public)}
			}
			err := r.Run(t.Context(), task).Err
			if text := fmt.Sprint(err); errors.Is(err, ErrNotHere) != (tc.want != "") || !strings.Contains(text, tc.want) || strings.Contains(text, "confidential") || dialled.Load() != tc.dialled {
				t.Errorf("error %v, dialled %v; want %q, %v", err, dialled.Load(), tc.want, tc.dialled)
			}
		})
	}
}

func TestANewNameMayLeadWhereAProvenOneDoes(t *testing.T) {
	dns := map[string]string{"old.example.test": "192.0.2.7", "new.example.test": "192.0.2.7", "typo.example.test": "192.0.2.8"}
	r := Runner{Lookup: func(_ context.Context, host string) ([]netip.Addr, error) { return addresses(dns[host]), nil }}
	task := Task{Kind: Check, Hosts: []string{"new.example.test", "old.example.test", "typo.example.test"},
		Proven: []string{"old.example.test"}, Addresses: Addresses{Own: addresses("127.0.0.1")}}
	failed, _ := errors.AsType[HostsError](r.Run(t.Context(), task).Err)
	if fmt.Sprint(failed.Hosts) != "[typo.example.test]" {
		t.Errorf("the check has failed for %v", failed.Hosts)
	}
}

func FuzzRetryAfter(f *testing.F) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	known := map[string]time.Duration{"120": 2 * time.Minute, "-1": 0, "18446744073709551615": maxRetryAfter, "Mon, 01 Jan 2001 01:00:00 GMT": time.Hour, "": 0}
	for header := range known {
		f.Add(header)
	}
	f.Fuzz(func(t *testing.T, header string) {
		got := parseRetryAfter(http.Header{"Retry-After": {header}, "Date": {"Mon, 01 Jan 2001 00:00:00 GMT"}}, now)
		if want, ok := known[header]; got < 0 || got > maxRetryAfter || ok && got != want {
			t.Errorf("%q: %v", header, got)
		}
	})
}

func TestPoolSharesSlotsAndSurvivesPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(func(ctx context.Context, task Task) Result {
			if task.Kind == Check {
				<-ctx.Done()
				return Result{}
			}
			panic("bad response")
		})
		go p.Run(t.Context(), func() {})
		for i := range maxRunning {
			p.Start(Request{Subject: fmt.Sprint(i), Namespace: "slow", Task: Task{Kind: Check}})
		}
		p.Start(Request{Subject: "web", Namespace: "default", Task: Task{Kind: Register}})
		synctest.Wait()
		if states := p.States(); len(states) != maxRunningPerNamespace+1 || !strings.Contains(fmt.Sprint(states["web"].Result.Err), "bad response") {
			t.Errorf("states %v", states)
		}
	})
}
