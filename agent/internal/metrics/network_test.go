package metrics

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

func TestNetworkMetrics(t *testing.T) {
	st := service.NewState()
	web := service.Name{Namespace: "shop", Name: "web"}
	st.SetService(web, &service.Service{Name: web, ClusterIP: netip.MustParseAddr("10.43.0.7"), Ports: []service.Port{{Protocol: 6, Port: 80, NodePort: 30080}}})
	node := &service.Node{Name: "a", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}
	reads, failure := 0, errors.New("no nf_tables")
	m := &networkMetrics{
		owners: func(n *service.Node) map[service.Front]service.Owner { return service.NewGuide(st, n).Owners },
		count: func() (*network.Counts, error) {
			reads++
			return &network.Counts{Node: node, Fronts: map[service.Front]uint64{
				{IP: netip.MustParseAddr("10.43.0.7"), Protocol: 6, Port: 80}:    5,
				{IP: netip.MustParseAddr("192.0.2.1"), Protocol: 6, Port: 30080}: 2,
				{IP: netip.MustParseAddr("10.43.0.8"), Protocol: 6, Port: 80}:    1, // its Service has just gone
			}, DeniedIn: map[service.Name]uint64{web: 3}, DeniedOut: map[service.Name]uint64{web: 4}}, failure
		},
	}
	if text, err := m.current(); !errors.Is(err, failure) || text != nil {
		t.Errorf("%s, %v", text, err)
	}
	failure = nil
	const want = `# HELP shepherd_service_connections_total Connections to Services that this node has forwarded or rejected, by destination address.
# TYPE shepherd_service_connections_total counter
shepherd_service_connections_total{namespace="shop",service="web",address="10.43.0.7",port="80",protocol="TCP"} 5
shepherd_service_connections_total{namespace="shop",service="web",address="192.0.2.1",port="30080",protocol="TCP"} 2
# HELP shepherd_policy_denied_packets_total Packets denied by NetworkPolicies, by isolated pod and direction.
# TYPE shepherd_policy_denied_packets_total counter
shepherd_policy_denied_packets_total{namespace="shop",pod="web",direction="egress"} 4
shepherd_policy_denied_packets_total{namespace="shop",pod="web",direction="ingress"} 3
`
	for range 3 {
		if text, err := m.current(); err != nil || string(text) != want {
			t.Errorf("%v\n%s", err, text)
		}
	}
	if reads != 2 {
		t.Errorf("the kernel was asked %d times, want once for each answer that is new", reads)
	}
}
