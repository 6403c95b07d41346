package policy

import (
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

func TestClusterNamesOnly(t *testing.T) {
	const (
		isolated = "podSelector: {matchLabels: {app: web}}\npolicyTypes: [Egress]\negress: "
		toDB     = "to: [{podSelector: {matchLabels: {app: db}}}]"
	)
	for policies, denied := range map[string]bool{
		isolated + "[]": true,
		isolated + "[{" + toDB + ", ports: [{port: 5432}]}]":               true,
		isolated + "[{" + toDB + ", ports: [{port: 54, endPort: 99}]}]":    true,
		isolated + "[{" + toDB + ", ports: [{port: 53, protocol: SCTP}]}]": true,
		isolated + "[{ports: [{port: metrics}]}]":                          true,

		isolated + "[{}]":                      false,
		isolated + "[{ports: [{port: 443}]}]":  false,
		isolated + "[{" + toDB + "}]":          false,
		isolated + "[{ports: [{port: dns}]}]":  false,
		isolated + "[{ports: [{port: bind}]}]": false,

		isolated + "[{" + toDB + ", ports: [{port: 53}]}]":                          false,
		isolated + "[{" + toDB + ", ports: [{protocol: UDP}]}]":                     false,
		isolated + "[{" + toDB + ", ports: [{port: 1, endPort: 99}]}]":              false,
		isolated + "[{to: [{ipBlock: {cidr: 192.0.2.1/32}}], ports: [{port: 25}]}]": false,
		isolated + "[{to: [{ipBlock: {cidr: '2001::/16'}}], ports: [{port: 25}]}]":  false,

		isolated + "[]\n---\npodSelector: {}\npolicyTypes: [Egress]\negress: [{ports: [{port: 53}]}]": false,
		"podSelector: {}\npolicyTypes: [Ingress]":                                                     false,
	} {
		st := world(t, policies, nil)
		bind := &Peers{Name: service.Name{Namespace: "shop", Name: "bind"}}
		bind.Ports = []service.Port{{Name: "bind", Protocol: unix.IPPROTO_TCP, Port: 53}}
		st.SetPeers(bind.Name, bind)
		var want []netip.Addr
		if denied {
			want = append(want, pods[0].IP)
		}
		if got := Make(st, pods).ClusterNamesOnly; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v, under\n%s", got, want, policies)
		}
	}
}
