package metrics

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/volume"
)

// Dashboards and alert rules for Kubernetes look for these names and labels.
func TestNodeMetrics(t *testing.T) {
	asked := 0
	kubelet := &kubeletMetrics{
		node: "w1",
		pods: func(context.Context) []runtime.PodStatus {
			return []runtime.PodStatus{{Alive: true, Containers: []runtime.ContainerStatus{{State: runtime.Running}, {State: runtime.Running}, {State: runtime.Exited}}}, {}}
		},
		space: func() (map[types.NamespacedName]*volume.Space, error) {
			asked++
			return map[types.NamespacedName]*volume.Space{
				{Namespace: "shop", Name: "data"}:  {Capacity: 100, Available: 2, Used: 90, Files: 10, FilesFree: 3, FilesUsed: 7},
				{Namespace: "shop", Name: "hangs"}: nil,
			}, nil
		},
	}
	leaf := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour)}
	kubelet.tls = func() (*tls.Config, error) {
		return &tls.Config{GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &tls.Certificate{Leaf: leaf}, nil }}, nil
	}
	m := newNodeMetrics(&networkMetrics{count: func() (*network.Counts, error) { return nil, errors.New("no\nnf_tables") }}, podstatus.NewStartHistogram(), kubelet)
	var text string
	for range 2 {
		w := httptest.NewRecorder()
		m.ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		text = w.Body.String()
	}
	if asked != 1 {
		t.Errorf("the file systems were asked %d times for two answers in a row", asked)
	}
	const claim = `{namespace="shop",persistentvolumeclaim="data"} `
	for _, want := range []string{
		`kubelet_node_name{node="w1"} 1`, "kubelet_running_pods 1", "kubelet_certificate_manager_client_ttl_seconds 8", `kubelet_running_containers{container_state="running"} 2`, "kubelet_pod_start_duration_seconds_count 0",
		"kubelet_volume_stats_capacity_bytes" + claim + "100", "kubelet_volume_stats_available_bytes" + claim + "2", "kubelet_volume_stats_used_bytes" + claim + "90",
		"kubelet_volume_stats_inodes" + claim + "10", "kubelet_volume_stats_inodes_free" + claim + "3", "kubelet_volume_stats_inodes_used" + claim + "7",
		"kubelet_volume_stats_health_status_abnormal" + claim + "0", `kubelet_volume_stats_health_status_abnormal{namespace="shop",persistentvolumeclaim="hangs"} 1`,
		"process_resident_memory_bytes ", "go_goroutines ", `# Network metrics are unavailable: "read nftables counters: no\nnf_tables"`,
	} {
		if !strings.Contains(text, "\n"+want) {
			t.Errorf("there is no %s in:\n%s", want, text)
		}
	}
	if strings.Contains(text, `capacity_bytes{namespace="shop",persistentvolumeclaim="hangs"}`) {
		t.Error("a file system that does not answer has a size")
	}
	if _, err := promlint.New(strings.NewReader(text)).Lint(); err != nil {
		t.Errorf("Prometheus cannot read it: %v", err)
	}
}
