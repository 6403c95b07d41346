package metrics

import (
	"context"
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// oneDisk has I/O on the devices that it was asked to count.
type oneDisk map[string]cgroup.DiskIO

func (d oneDisk) IO(string, string) (map[string]cgroup.DiskIO, error) { return d, nil }

func (d oneDisk) CountIO(_ string, devices []string) error {
	for _, device := range devices {
		d[device] = cgroup.DiskIO{Reads: 21, Writes: 22, ReadBytes: 23, WrittenBytes: 24}
	}
	return nil
}

// Dashboards for Kubernetes look for these names and labels.
func TestContainerMetrics(t *testing.T) {
	proc := t.TempDir()
	if err := errors.Join(os.WriteFile(filepath.Join(proc, "stat"), []byte("cpu  100 0 50 900 0 0 0 0 0 0\n"), 0o600),
		os.WriteFile(filepath.Join(proc, "meminfo"), []byte("MemTotal: 1000 kB\nMemAvailable: 400 kB\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(proc, fstest.MapFS{"block/sda/dev": {Data: []byte("8:0\n")}, "block/loop0/dev": {Data: []byte("7:0\n")}}); err != nil {
		t.Fatal(err)
	}
	m := &containerMetrics{
		procfs: proc, sysfs: proc, disks: oneDisk{},
		pods: func(context.Context) []runtime.PodStatus {
			return []runtime.PodStatus{{UID: "u", Namespace: "shop", Name: "web-0", Containers: []runtime.ContainerStatus{
				{Name: "web", State: runtime.Running, StartedAt: time.Unix(1000, 0)}, {Name: "ended", State: runtime.Exited}, {Name: "ending", State: runtime.Running},
			}}}
		},
		stats: func(_ context.Context, _, name string) (runtime.Stats, error) {
			if name != "web" {
				return runtime.Stats{}, runtime.ErrNotRunning
			}
			return runtime.Stats{CPUUsage: 1500 * time.Millisecond, CPUPeriods: 8, CPUThrottled: 6, MemoryAnonymous: 5, MemoryCache: 4, MemorySwap: 2, MemoryWorkingSet: 7, MemoryUsage: 9, MemoryLimit: 10, OOMKills: 1, Pids: 3}, nil
		},
		traffic: func() (map[string]network.Traffic, error) {
			return map[string]network.Traffic{"u": {Received: network.Packets{Bytes: 11, Packets: 12, Dropped: 13}, Sent: network.Packets{Bytes: 14, Packets: 15, Dropped: 16}}, "stray": {}}, nil
		},
		find: func(string) *corev1.Pod {
			return &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "web:1"}}}}
		},
	}
	for path, want := range map[string][]string{
		"/metrics/cadvisor": {"container_cpu_usage_seconds_total{C} 1.5", "container_memory_working_set_bytes{C} 7", "container_memory_usage_bytes{C} 9",
			"container_spec_memory_limit_bytes{C} 10", "container_start_time_seconds{C} 1000", "container_oom_events_total{C} 1", "machine_memory_bytes 1.024e+06",
			"container_memory_rss{C} 5", "container_memory_cache{C} 4", "container_cpu_cfs_periods_total{C} 8", "container_cpu_cfs_throttled_periods_total{C} 6",
			"container_memory_swap{C} 2", "container_fs_reads_total{D} 21", "container_fs_writes_total{D} 22", "container_fs_reads_bytes_total{D} 23", "container_fs_writes_bytes_total{D} 24",
			"container_network_receive_bytes_total{P} 11", "container_network_receive_packets_total{P} 12", "container_network_receive_packets_dropped_total{P} 13",
			"container_network_transmit_bytes_total{P} 14", "container_network_transmit_packets_total{P} 15", "container_network_transmit_packets_dropped_total{P} 16"},
		"/metrics/resource": {"container_cpu_usage_seconds_total{C} 1.5", "node_cpu_usage_seconds_total 1.5", "node_memory_working_set_bytes 614400"},
	} {
		w := httptest.NewRecorder()
		m.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		_, id, _ := strings.Cut(podspec.ContainerID("u", "web", 0), "://")
		labels := `{namespace="shop",pod="web-0",container="web",id="/u/web",name="` + id + `",image="web:1"}`
		for _, line := range want {
			if line = strings.NewReplacer("{C}", labels, "{D}", strings.Replace(labels, "}", `,device="/dev/sda"}`, 1), "{P}", `{namespace="shop",pod="web-0",id="/u",interface="eth0"}`).Replace(line); !strings.Contains(w.Body.String(), "\n"+line+"\n") {
				t.Errorf("%s lacks %s:\n%s", path, line, w.Body)
			}
		}
		if strings.Contains(w.Body.String(), "loop0") {
			t.Errorf("%s has turned on counting for a loop device", path)
		}
		if strings.Contains(w.Body.String(), "end") {
			t.Errorf("%s tells of containers that do not run", path)
		}
	}
}
