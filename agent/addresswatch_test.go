package agent

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/network/address"
	"github.com/shepherd-project/shepherd/api/wire"
)

type claims map[netip.Addr]address.Claim

func (c *claims) Set(want map[netip.Addr]address.Claim) { *c = want }

// TestServiceHearsOfTroubleWithItsAddress: who else would say that a stranger has it?
func TestServiceHearsOfTroubleWithItsAddress(t *testing.T) {
	events, err := newRecorder(nil, "one", hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	w := newServiceWatch(nil, nil, false, hclog.NewNullLogger())
	w.node, w.addresses, w.events = "one", &claims{}, events
	h := newHeldAddresses("one")
	for name, holder := range map[string]string{"mine": "one", "theirs": "two"} {
		s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name), Annotations: map[string]string{wire.AnnotationVIPOwner: holder}}}
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
		h.set(s, false)
	}
	w.hold(h)
	w.tellTrouble(netip.MustParseAddr("192.0.2.2"), "nobody asked for it")
	w.tellTrouble(netip.MustParseAddr("192.0.2.1"), "another machine answers")
	if len(events.queue) != 1 {
		t.Fatalf("%d events", len(events.queue))
	}
	e := (<-events.queue).event
	if e.InvolvedObject.Kind != "Service" || e.InvolvedObject.Name != "mine" || e.Type != corev1.EventTypeWarning || !strings.Contains(e.Message, "192.0.2.1: another machine answers") {
		t.Errorf("%+v", e)
	}
}

func TestAddressesThatThisNodeHolds(t *testing.T) {
	var got claims
	h := newHeldAddresses("one")
	service := func(name, holder string, ips ...string) *corev1.Service {
		s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{UID: types.UID(name), Annotations: map[string]string{wire.AnnotationVIPOwner: holder}}}
		for _, ip := range ips {
			s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: ip})
		}
		return s
	}
	expect := func(after, want string) {
		t.Helper()
		have := map[string]bool{}
		for ip, c := range got {
			have[ip.String()] = c.Mine
		}
		if fmt.Sprint(have) != want {
			t.Errorf("after %s: %v, want %s", after, have, want)
		}
	}
	for _, s := range []*corev1.Service{
		service("mine", "one", "192.0.2.1", "2001:db8::1"), service("other", "two", "192.0.2.2"),
		service("shared", "two", "192.0.2.1"), service("nobody", "", "192.0.2.3"), service("pending", "one", "", "name"),
	} {
		h.set(s, false)
	}
	h.tell(&got)
	expect("the list", "map[192.0.2.1:true 192.0.2.2:false]")
	for _, step := range []struct {
		deleted bool
		s       *corev1.Service
		want    string
	}{
		{false, service("other", "one", "192.0.2.2"), "map[192.0.2.1:true 192.0.2.2:true]"},
		{true, service("mine", "one", "192.0.2.1"), "map[192.0.2.1:false 192.0.2.2:true]"},
		{false, service("other", "", "192.0.2.2"), "map[192.0.2.1:false]"},
	} {
		if !h.set(step.s, step.deleted) || h.set(step.s, step.deleted) {
			t.Errorf("%s: only the first time is a change", step.s.UID)
		}
		h.tell(&got)
		expect(string(step.s.UID), step.want)
	}
}
