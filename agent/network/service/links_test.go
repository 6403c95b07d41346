package service

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestVariables(t *testing.T) {
	st := NewState()
	for name, s := range map[Name]*Service{
		{"default", "kubernetes"}: {ClusterIP: netip.MustParseAddr("10.43.0.1"), Ports: []Port{{Name: "https", Protocol: unix.IPPROTO_TCP, Port: 443}}},
		{"shop", "data-base"}:     {ClusterIP: netip.MustParseAddr("10.43.0.7"), Ports: []Port{{Protocol: unix.IPPROTO_UDP, Port: 53}}},
		{"other", "hidden"}:       {ClusterIP: netip.MustParseAddr("10.43.0.8"), Ports: []Port{{Port: 80}}},
	} {
		s.Name = name
		st.SetService(name, s)
	}
	const api = `KUBERNETES_SERVICE_HOST=10.43.0.1 KUBERNETES_SERVICE_PORT=443 KUBERNETES_SERVICE_PORT_HTTPS=443 ` +
		`KUBERNETES_PORT=tcp://10.43.0.1:443 KUBERNETES_PORT_443_TCP=tcp://10.43.0.1:443 KUBERNETES_PORT_443_TCP_PROTO=tcp ` +
		`KUBERNETES_PORT_443_TCP_PORT=443 KUBERNETES_PORT_443_TCP_ADDR=10.43.0.1 `
	const database = `DATA_BASE_SERVICE_HOST=10.43.0.7 DATA_BASE_SERVICE_PORT=53 DATA_BASE_PORT=udp://10.43.0.7:53 ` +
		`DATA_BASE_PORT_53_UDP=udp://10.43.0.7:53 DATA_BASE_PORT_53_UDP_PROTO=udp DATA_BASE_PORT_53_UDP_PORT=53 DATA_BASE_PORT_53_UDP_ADDR=10.43.0.7 `
	for _, c := range []struct {
		namespace string
		links     bool
		want      string
	}{{"shop", true, api + database}, {"shop", false, api}, {"default", true, api}, {"default", false, api}} {
		var got strings.Builder
		for _, v := range st.Variables(c.namespace, c.links) {
			fmt.Fprintf(&got, "%s=%s ", v.Name, v.Value)
		}
		if got.String() != c.want {
			t.Errorf("%+v:\n got %s\nwant %s", c, got.String(), c.want)
		}
	}
}
