package machine

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

// The node IP changes only when the host has lost it.
func TestMachineGetsAnotherAddress(t *testing.T) {
	m := New(Config{Host: Host{InitialIP: netip.MustParseAddr("192.0.2.7")}})
	if changed, err := m.refreshIP(nil); changed || err == nil || m.IP().String() != "192.0.2.7" {
		t.Errorf("without a network: %v, %v, %v", m.IP(), changed, err)
	}
	if changed, err := m.refreshIP([]string{"[::1]:9"}); changed || err == nil {
		t.Errorf("with only IPv6: %v, %v, %v", m.IP(), changed, err)
	}
	if changed, err := m.refreshIP([]string{"127.0.0.1:9"}); !changed || err != nil || m.IP().String() != "127.0.0.1" {
		t.Errorf("the old address is gone: %v, %v, %v", m.IP(), changed, err)
	}
	if changed, err := m.refreshIP(nil); changed || err != nil {
		t.Errorf("it has this one: %v, %v", changed, err)
	}
}

func TestMissingFeatureIsNamed(t *testing.T) {
	f := Features{nodefeature.HugePages: nil, nodefeature.UserNamespaces: errors.New("they are turned off")}
	if got := f.Declared(); !slices.Contains(got, nodefeature.HugePages) || slices.Contains(got, nodefeature.UserNamespaces) {
		t.Errorf("declared %v", got)
	}
	pod := &corev1.Pod{}
	pod.Spec.HostUsers = new(false)
	const want = "this node lacks the feature UserNamespaces (for hostUsers: false): they are turned off"
	if err := f.Check(pod); err == nil || err.Error() != want {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestSecondaryIPIsStableAndNoVIP(t *testing.T) {
	address := func(cidr string, link, flags int) netlink.Addr {
		a, err := netlink.ParseAddr(cidr)
		if err != nil {
			t.Fatal(err)
		}
		a.LinkIndex, a.Flags = link, flags
		return *a
	}
	all := []netlink.Addr{address("192.0.2.7/24", 2, 0), address("fe80::1/64", 2, 0), address("2001:db8::1/64", 3, 0),
		address("2001:db8::2/128", 2, unix.IFA_F_DEPRECATED), address("2001:db8::3/64", 2, unix.IFA_F_TEMPORARY), address("2001:db8::5/64", 2, 0), address("2001:db8::4/128", 2, 0)}
	primary, kept := netip.MustParseAddr("192.0.2.7"), netip.MustParseAddr("2001:db8::5")
	if got := pickSecondary(all, primary, netip.Addr{}); got.String() != "2001:db8::4" {
		t.Errorf("picked %v", got)
	}
	if got := pickSecondary(all, primary, kept); got != kept {
		t.Errorf("moved to %v", got)
	}
	if got := pickSecondary(all[:5], primary, kept); got.IsValid() {
		t.Errorf("without a suitable address: %v", got)
	}
}
