package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// pool opens the records as each agent does.
func pool(t *testing.T, dir string) *ipam {
	t.Helper()
	p, err := openIPAM(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.configure(netip.MustParsePrefix("10.42.1.0/28")); err != nil {
		t.Fatal(err)
	}
	return p
}

func give(t *testing.T, p *ipam, uid string) netip.Addr {
	t.Helper()
	ip, err := p.allocate(uid, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	return ip
}

func TestDamagedRecord(t *testing.T) {
	for text, want := range map[string]string{
		`{"version":1,"uid":`:                          "unexpected end",
		`{"version":2,"uid":"a","ip":"10.42.1.2"}`:     "it holds",
		`{"version":1,"uid":"other","ip":"10.42.1.2"}`: "it holds",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "a.json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := openIPAM(dir)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "remove it when no pod runs here") || strings.Contains(err.Error(), "%!") {
			t.Errorf("%s: error %v", text, err)
		}
	}
}

// TestReleasedAddressRests: also one that comes next, and whichever agent gives the next
// one. When no other is free the one comes back that has rested longest.
func TestReleasedAddressRests(t *testing.T) {
	dir := t.TempDir()
	p := pool(t, dir)
	var given []netip.Addr
	for i := range 13 { // all that there are
		given = append(given, give(t, p, fmt.Sprint(i)))
	}
	for _, i := range []int{7, 0, 1, 12} {
		if err := p.release(fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
	}
	for i, want := range []int{7, 0, 1, 12} {
		p = pool(t, dir) // another agent
		if got := give(t, p, fmt.Sprint("next-", i)); got != given[want] {
			t.Errorf("pod %d has %v, want %v, which was released first", i, got, given[want])
		}
	}
	if _, err := p.allocate("more", nil, false); !errors.Is(err, ErrExhausted) {
		t.Errorf("all addresses are leased: %v, want ErrExhausted", err)
	}

	p = pool(t, t.TempDir())
	first, second := give(t, p, "first"), give(t, p, "second")
	p.last = first // as after a round
	if err := p.release("second"); err != nil {
		t.Fatal(err)
	}
	if got := give(t, p, "third"); got == second {
		t.Errorf("%v was released a moment ago", got)
	}
}

// TestKnownAddressesRest after a restart of the machine, as long as there are others.
func TestKnownAddressesRest(t *testing.T) {
	p := pool(t, t.TempDir())
	var known []netip.Addr
	for ip := p.cidr.Addr().Next().Next(); len(known) < 12; ip = ip.Next() {
		known = append(known, ip)
	}
	if err := p.coolDown(known); err != nil {
		t.Fatal(err)
	}
	if ip := give(t, p, "first"); slices.Contains(known, ip) {
		t.Errorf("%v is known as another pod's", ip)
	}
	if ip := give(t, p, "second"); ip != known[0] {
		t.Errorf("%v, want %v: there is no other", ip, known[0])
	}
}

// TestPodIsRemembered with its address, by the next agent too.
func TestPodIsRemembered(t *testing.T) {
	dir := t.TempDir()
	p := pool(t, dir)
	give(t, p, "one")
	for _, app := range []string{"old", "web"} {
		pod := &policy.Pod{Namespace: "shop", Labels: labels.Set{"app": app}, Ports: []service.Port{{Name: "http", Protocol: unix.IPPROTO_TCP, Port: 80}}}
		if err := p.savePod("one", pod); err != nil {
			t.Fatal(err)
		}
		if got := pool(t, dir).savedPod("one"); !reflect.DeepEqual(got, pod) {
			t.Errorf("remembered %+v, want %+v", got, pod)
		}
	}
	if err := p.release("one"); err != nil {
		t.Fatal(err)
	}
	if err := p.savePod("one", &policy.Pod{}); err != nil || pool(t, dir).savedPod("one") != nil {
		t.Errorf("a pod that is gone is remembered: %v", err)
	}
}
