package machine

import (
	"fmt"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestPodKeepsItsSecondHostIPOverARestart(t *testing.T) {
	m := New(Config{Host: Host{InitialIP: netip.MustParseAddr("192.0.2.1")}})
	want := func(first, want string) {
		t.Helper()
		if got := fmt.Sprint(m.HostIPs([]corev1.HostIP{{IP: first}, {IP: "2001:db8::1"}})); got != want {
			t.Errorf("a pod that had %s gets %s, want %s", first, got, want)
		}
	}
	want("192.0.2.1", "[192.0.2.1 2001:db8::1]")
	want("192.0.2.9", "[192.0.2.1]") // the machine has moved
	if err := m.RefreshSecondaryIP([]string{"10.42.0.0/24"}); err != nil {
		t.Fatal(err)
	}
	want("192.0.2.1", "[192.0.2.1]")
}
