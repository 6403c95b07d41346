package runtime

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

type cgroupOperations struct{ sync.Map }

func (o *cgroupOperations) ObserveCgroup(operation string, _ time.Duration) { o.Store(operation, true) }

func TestDiskIO(t *testing.T) {
	cfg, operations := testConfig(t), &cgroupOperations{}
	cfg.CgroupObserver = operations
	r := openRuntime(t, cfg)
	createPod(t, r)
	disk := loopDevice(t)
	var st unix.Stat_t
	if err := unix.Stat(disk, &st); err != nil {
		t.Fatal(err)
	}
	device := fmt.Sprintf("%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev))
	writer := guest("writer", "sleep")
	writer.Devices = []Device{{Source: disk, Target: "/dev/xvda"}}
	start(t, r, writer)
	start(t, r, guest("idle", "sleep"))
	if err := r.CountIO("uid-1", []string{device}); err != nil {
		t.Fatal(err)
	}

	guestSays(t, r, "writer", "", "direct", "/dev/xvda")
	all, err := r.IO("uid-1", "writer")
	if got := all[device]; err != nil || got.Reads != 1 || got.ReadBytes != 4096 || got.Writes != 2 || got.WrittenBytes != 8192 {
		t.Errorf("after one read and two writes of 4096 bytes: %+v, %v", all, err)
	}
	all, err = r.IO("uid-1", "idle")
	if got := all[device]; err != nil || got.Reads+got.Writes > 0 {
		t.Errorf("the idle container has %+v, %v", all, err)
	}

	if err := r.RemovePod(testContext(t), "uid-1", 0); err != nil {
		t.Fatal(err)
	}
	for _, operation := range []string{"create", "destroy"} {
		if _, ok := operations.Load(operation); !ok {
			t.Errorf("no %s of a cgroup was observed", operation)
		}
	}
}
