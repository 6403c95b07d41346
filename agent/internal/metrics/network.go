package metrics

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// cacheTTL is how long counters are cached: listing ten thousand Services is expensive for the kernel.
const cacheTTL = 10 * time.Second

// networkMetrics are the nftables counters. They are read only on request.
type networkMetrics struct {
	count  func() (*network.Counts, error)
	owners func(*service.Node) map[service.Front]service.Owner

	mu   sync.Mutex // held while reading, so that concurrent requests share the result
	text []byte
	read time.Time
}

// current returns them in the text format of Prometheus.
func (m *networkMetrics) current() ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.text == nil || time.Since(m.read) > cacheTTL {
		counts, err := m.count()
		if err != nil {
			return nil, fmt.Errorf("read nftables counters: %w", err)
		}
		m.text, m.read = metricsText(counts, m.owners(counts.Node)), time.Now()
	}
	return m.text, nil
}

// metricsText writes counts in the text format of Prometheus.
func metricsText(c *network.Counts, owners map[service.Front]service.Owner) []byte {
	var lines []string
	for front, n := range c.Fronts {
		if o := owners[front]; o.Service != nil {
			lines = append(lines, fmt.Sprintf("shepherd_service_connections_total{namespace=%q,service=%q,address=%q,port=\"%d\",protocol=%q} %d",
				o.Namespace, o.Service.Name.Name, front.IP, front.Port, podspec.Protocols[front.Protocol], n))
		}
	}
	slices.Sort(lines)
	var out bytes.Buffer
	fmt.Fprintf(&out, "# HELP shepherd_service_connections_total Connections to Services that this node has forwarded or rejected, by destination address.\n"+
		"# TYPE shepherd_service_connections_total counter\n"+
		"%s", strings.Join(append(lines, ""), "\n"))
	lines = lines[:0]
	for direction, pods := range map[string]map[service.Name]uint64{"egress": c.DeniedOut, "ingress": c.DeniedIn} {
		for pod, n := range pods {
			lines = append(lines, fmt.Sprintf("shepherd_policy_denied_packets_total{namespace=%q,pod=%q,direction=%q} %d", pod.Namespace, pod.Name, direction, n))
		}
	}
	slices.Sort(lines)
	fmt.Fprintf(&out, "# HELP shepherd_policy_denied_packets_total Packets denied by NetworkPolicies, by isolated pod and direction.\n"+
		"# TYPE shepherd_policy_denied_packets_total counter\n"+
		"%s", strings.Join(append(lines, ""), "\n"))
	return out.Bytes()
}
