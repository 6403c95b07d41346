package metrics

import (
	"context"
	"encoding/json"
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/wire"
)

func TestUsage(t *testing.T) {
	proc := t.TempDir()
	host := func(stat string) {
		t.Helper()
		meminfo := "MemTotal:  1000 kB\nMemFree: 1 kB\nMemAvailable: 400 kB\nHugePages_Total: 0\n"
		if err := errors.Join(os.WriteFile(filepath.Join(proc, "stat"), []byte(stat), 0o600), os.WriteFile(filepath.Join(proc, "meminfo"), []byte(meminfo), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	began := time.Now()
	stats := map[string]runtime.Stats{"old": {Time: began, CPUUsage: time.Hour}}
	w := &usageSampler{
		timestamp: time.Now,
		procfs:    proc, logger: hclog.NewNullLogger(),
		pods: func(context.Context) []runtime.PodStatus {
			return []runtime.PodStatus{{UID: "u", Containers: []runtime.ContainerStatus{
				{Name: "old", State: runtime.Running, StartedAt: began.Add(-2 * time.Hour)},
				{Name: "new", State: runtime.Running, StartedAt: began.Add(5 * time.Second)},
				{Name: "ended", State: runtime.Exited},
			}}}
		},
		stats: func(_ context.Context, _, name string) (runtime.Stats, error) {
			s, ok := stats[name]
			if !ok {
				return s, runtime.ErrNotRunning
			}
			return s, nil
		},
	}
	ask := func() (u wire.Usage) {
		t.Helper()
		response := httptest.NewRecorder()
		w.ServeHTTP(response, httptest.NewRequest("GET", "/usage", nil))
		if err := json.Unmarshal(response.Body.Bytes(), &u); err != nil {
			t.Fatal(err)
		}
		return u
	}
	broken := httptest.NewRecorder()
	w.ServeHTTP(broken, httptest.NewRequest("GET", "/usage", nil))
	if broken.Code != 503 {
		t.Errorf("without the kernel's counters: %d", broken.Code)
	}
	host("cpu  10 0 10 80 0 0 0 0 0 0\n")
	w.sample(t.Context())
	if u := ask(); u.Pods["u"]["old"].CPU != uint64(time.Second/2) || len(u.Pods["u"]) != 1 {
		t.Errorf("in the first look: %+v", u)
	}
	host("cpu  20 0 10 170 0 0 0 0 0 0\n")
	stats["old"] = runtime.Stats{Time: began.Add(10 * time.Second), CPUUsage: time.Hour + time.Second, MemoryWorkingSet: 7}
	stats["new"] = runtime.Stats{Time: began.Add(10 * time.Second), CPUUsage: time.Second}
	w.sample(t.Context())
	u := ask()
	if old := u.Pods["u"]["old"]; old != (wire.Used{CPU: uint64(time.Second / 10), Memory: 7}) {
		t.Errorf("one that runs on: %+v", old)
	}
	if fresh := u.Pods["u"]["new"]; fresh.CPU != uint64(time.Second/5) {
		t.Errorf("one that has begun meanwhile: %+v", fresh)
	}
	if u.Node.CPU == 0 || u.Node.CPU > uint64(time.Hour) || u.Node.Memory != 600<<10 {
		t.Errorf("the machine: %+v", u.Node)
	}
}
