package machine

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/nodefeature"
)

// The node IP changes only when the host has lost it.
func TestMachineGetsAnotherAddress(t *testing.T) {
	m := New(Config{Host: Host{InitialIP: netip.MustParseAddr("192.0.2.7")}})
	if changed, err := m.refreshIP(nil); changed || err == nil || m.IP().String() != "192.0.2.7" {
		t.Errorf("without a network: %v, %v, %v", m.IP(), changed, err)
	}
	if changed, err := m.refreshIP([]string{"127.0.0.1:9"}); !changed || err != nil || m.IP().String() != "127.0.0.1" {
		t.Errorf("the old address is gone: %v, %v, %v", m.IP(), changed, err)
	}
	if changed, err := m.refreshIP(nil); changed || err != nil {
		t.Errorf("it has this one: %v, %v", changed, err)
	}
}

func TestMissingFeatureIsNamed(t *testing.T) {
	f := Features{nodefeature.HostnameFQDN: nil, nodefeature.UserNamespaces: errors.New("they are turned off")}
	if got := f.Declared(); !slices.Contains(got, nodefeature.HostnameFQDN) || slices.Contains(got, nodefeature.UserNamespaces) {
		t.Errorf("declared %v", got)
	}
	pod := &corev1.Pod{}
	pod.Spec.SetHostnameAsFQDN, pod.Spec.HostUsers = new(true), new(false)
	const want = "this node lacks the feature UserNamespaces (for hostUsers: false): they are turned off"
	if err := f.Check(pod); err == nil || err.Error() != want {
		t.Errorf("got %v, want %q", err, want)
	}
}
