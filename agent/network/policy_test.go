package network

import (
	"errors"
	"io"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// ruled is policies that a test changes. A pod's label says which it is.
type ruled struct{ *policy.State }

func (r ruled) Plan(pods map[string]netip.Addr) *policy.Plan {
	var own []policy.Pod
	for uid, ip := range pods {
		pod := policy.Pod{UID: uid, Namespace: "default", Name: uid, Labels: labels.Set{"pod": uid}}
		pod.IP = ip
		own = append(own, pod)
	}
	return policy.Make(r.State, own)
}

// TestPolicies asks the kernel what the planner's own tests work out: who is refused is
// told so, on the way out and on the way in, through a Service too.
func TestPolicies(t *testing.T) {
	p := newPair(t)
	p.a.cfg.MasqueradeExempt = []netip.Prefix{prefix("203.0.113.0/24")} // the street may connect to pods
	rules := ruled{policy.NewState()}
	p.a.UsePolicies(rules)
	p.b.UsePolicies(rules)
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7")}, map[string]string{p.atB: "b"})
	const web = "10.43.0.7:80"
	set := func(name, pod string, in, out *policy.Side) {
		n := service.Name{Namespace: "default", Name: name}
		rules.SetPolicy(n, &policy.Policy{Name: n, Pods: labels.SelectorFromSet(labels.Set{"pod": pod}), In: in, Out: out})
		p.sync(t)
	}
	see := func(what string, from netns.NsHandle, to string, want bool) {
		t.Helper()
		_, err := ask(t, from, to)
		if want && err != nil || !want && !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%s: %v", what, err)
		}
	}
	see("without policies", p.podA, p.atB, true)
	set("in", "pod-b", &policy.Side{}, nil)
	see("to a pod that takes nobody", p.podA, p.atB, false)
	see("by its Service", p.podA, web, false)
	if c, err := p.b.Counts(); err != nil || c.DeniedIn[service.Name{Namespace: "default", Name: "pod-b"}] != 2 {
		t.Errorf("two connections were refused, counted are %+v, %v", c, err)
	}
	if c, err := p.a.Counts(); err != nil || c.Fronts[service.Front{IP: ipOf("10.43.0.7"), Protocol: unix.IPPROTO_TCP, Port: 80}] != 1 {
		t.Errorf("one connection went to the Service, counted are %+v, %v", c, err)
	}
	see("from its own node", p.nsB, p.atB, true)
	see("to itself", p.podB, p.atB, true)
	see("on its way out", p.podB, p.atA, true)

	peers := service.Name{Namespace: "default", Name: "peers"}
	rules.SetPeers(peers, &policy.Peers{Name: peers, Selected: "a", Addresses: []netip.Addr{p.ipA}})
	set("in", "pod-b", &policy.Side{Rules: []policy.Rule{{Peers: []policy.Peer{{Selected: "a"}}}}}, nil)
	see("a peer", p.podA, p.atB, true)
	see("a peer, by the Service", p.podA, web, true)

	set("out", "pod-a", nil, &policy.Side{Rules: []policy.Rule{{
		Ports: []policy.Ports{{Protocol: unix.IPPROTO_TCP, First: 1, Last: 1023}},
		Peers: []policy.Peer{{Block: []service.Span{{First: ipOf("10.42.0.0"), Last: ipOf("10.42.255.255")}}}},
	}}})
	see("at another port than allowed", p.podA, p.atB, false)
	set("out", "pod-a", nil, &policy.Side{Rules: []policy.Rule{{Ports: []policy.Ports{{Protocol: unix.IPPROTO_TCP, First: 1, Last: 65535}}}}})
	see("at any port", p.podA, web, true)

	rules.SetPolicy(service.Name{Namespace: "default", Name: "in"}, nil)
	rules.SetPolicy(service.Name{Namespace: "default", Name: "out"}, nil)
	p.sync(t)
	see("from outside, without policies", p.street, p.atA, true)
}

// TestPolicyEndsOpenConnections that it forbids, and leaves the others alone. As long as it is
// not known whom it means, and if it means a caller again at once, nothing has happened.
func TestPolicyEndsOpenConnections(t *testing.T) {
	p := newPair(t)
	rules := ruled{policy.NewState()}
	p.a.UsePolicies(rules)
	p.b.UsePolicies(rules)
	at := func(ip netip.Addr) string { return netip.AddrPortFrom(ip, 999).String() }
	for ip, pod := range map[netip.Addr]netns.NsHandle{p.ipA: p.podA, p.ipB: p.podB} {
		echo(t, pod, at(ip))
		parrot(t, pod, at(ip))
	}
	in, out, tcp := talk(t, p.podA, at(p.ipB)), talk(t, p.podB, at(p.ipA)), dial(t, p.podA, at(p.ipB))
	in.hears(t, at(p.ipB))
	out.hears(t, at(p.ipA))
	goesOn(t, tcp)
	name, peers := service.Name{Namespace: "default", Name: "some"}, service.Name{Namespace: "default", Name: "peers"}
	know := func(addresses ...netip.Addr) {
		t.Helper()
		rules.SetPeers(peers, &policy.Peers{Name: peers, Selected: "peers", Addresses: addresses})
		p.sync(t)
	}
	rules.SetPolicy(name, &policy.Policy{Name: name, Pods: labels.SelectorFromSet(labels.Set{"pod": "pod-b"}),
		In: &policy.Side{Rules: []policy.Rule{{Peers: []policy.Peer{{Selected: "peers"}}}}}})
	p.sync(t)
	if got, err := in.askWithin(patience); err != nil {
		t.Errorf("the peers are not known yet: %q, %v", got, err)
	}
	know()
	var err error
	for range 20 { // answers to earlier questions may still be there
		if _, err = in.askWithin(100 * time.Millisecond); err != nil {
			break
		}
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a pod that takes nobody any more goes on answering: %v", err)
	}
	out.hears(t, at(p.ipA))
	if _, err := tcp.Write([]byte("lost?")); err != nil {
		t.Error(err)
	}
	know(p.ipA)
	in.hears(t, at(p.ipB))
	heard := make([]byte, 5)
	if err := tcp.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(tcp, heard); err != nil || string(heard) != "lost?" {
		t.Errorf("an open connection that was forbidden for a moment: %q, %v", heard, err)
	}
}

// TestPeersThatAreNotKnownYet get no answer at first, on the way out and on the way in: a
// moment later they may be allowed. Only who is not is told so.
func TestPeersThatAreNotKnownYet(t *testing.T) {
	p := newPair(t)
	at := netip.AddrPortFrom(p.ipB, 999).String()
	echo(t, p.podB, at)
	talk(t, p.podA, at).hears(t, at)
	rules := ruled{policy.NewState()}
	p.a.UsePolicies(rules)
	p.b.UsePolicies(rules)
	name, peers := service.Name{Namespace: "default", Name: "some"}, service.Name{Namespace: "default", Name: "peers"}
	know := func(addresses ...netip.Addr) {
		t.Helper()
		rules.SetPeers(peers, &policy.Peers{Name: peers, Selected: "peers", Addresses: addresses})
		p.sync(t)
	}
	refused := func() uint64 {
		t.Helper()
		a, err := p.a.Counts()
		b, err2 := p.b.Counts()
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		return a.DeniedOut[service.Name{Namespace: "default", Name: "pod-a"}] + b.DeniedIn[service.Name{Namespace: "default", Name: "pod-b"}]
	}
	side := &policy.Side{Rules: []policy.Rule{{Peers: []policy.Peer{{Selected: "peers"}}}}}
	for _, c := range []struct {
		policy policy.Policy
		peer   netip.Addr
	}{
		{policy.Policy{Name: name, Pods: labels.SelectorFromSet(labels.Set{"pod": "pod-a"}), Out: side}, p.ipB},
		{policy.Policy{Name: name, Pods: labels.SelectorFromSet(labels.Set{"pod": "pod-b"}), In: side}, p.ipA},
	} {
		rules.SetPolicy(name, &c.policy)
		know()
		early := talk(t, p.podA, at)
		if got, err := early.ask(); !errors.Is(err, os.ErrDeadlineExceeded) || refused() != 0 {
			t.Errorf("while %v is not known, its peer hears %q, %v; refused are %d packets", c.peer, got, err, refused())
		}
		know(c.peer)
		early.hears(t, at)
	}
	know()
	late := talk(t, p.podA, at)
	var told error
	for range 20 { // not at once
		if _, told = late.ask(); !errors.Is(told, os.ErrDeadlineExceeded) {
			break
		}
	}
	if !errors.Is(told, unix.EHOSTUNREACH) {
		t.Fatal("who is denied for good is told ", told)
	}
	if _, err := late.askWithin(patience); !errors.Is(err, unix.EHOSTUNREACH) {
		t.Errorf("who is denied for good is not told each time: %v", err)
	}
	if _, err := ask(t, p.podA, p.atB); !errors.Is(err, syscall.ECONNREFUSED) || refused() != 3 {
		t.Errorf("a TCP connection: %v; refused are %d packets of 3", err, refused())
	}
}
