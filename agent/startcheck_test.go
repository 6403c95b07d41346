package agent

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/tree"
)

// cannotStart is the cause in the condition, "" without one.
func (n *node) cannotStart() string {
	for _, p := range n.problems.List() {
		if p.Type == conditionCannotStart {
			return p.Cause
		}
	}
	return ""
}

func (n *node) setDisk(free tree.Usage, used map[string]tree.Usage) {
	n.machine.mu.Lock()
	defer n.machine.mu.Unlock()
	n.space.free, n.machine.disk = free, used
}

func TestFullDiskTakesNoPods(t *testing.T) {
	const gi = 1 << 30
	small, large := tree.Usage{Bytes: 10 * gi, Files: 1000}, tree.Usage{Bytes: 1000 * gi, Files: 1000}
	for _, c := range []struct {
		name              string
		total, free, used tree.Usage
		want              string
		evicted           bool
	}{
		{"bytes", small, tree.Usage{Files: 500}, tree.Usage{}, "out of space", false},
		{"inodes", small, tree.Usage{Bytes: gi}, tree.Usage{Files: 15}, "out of inodes", false},
		{"a large disk has enough left", large, tree.Usage{Bytes: 40 * gi, Files: 500}, tree.Usage{}, "", false},
		{"a pod is to blame", small, tree.Usage{Files: 500}, tree.Usage{Bytes: 9 * gi}, "", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			onNode(t, func(n *node) {
				n.run(onePod("a"))
				n.after(time.Second)
				n.machine.mu.Lock()
				n.space.total = c.total
				n.machine.mu.Unlock()
				n.setDisk(c.free, map[string]tree.Usage{"a": c.used})
				pod := n.after(diskInterval + 5*time.Second)
				pressure := n.podManager.machine.pressure.condition(corev1.NodeDiskPressure)
				if got := n.cannotStart(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) || pressure.Status != corev1.ConditionTrue || (pod.Status.Reason == evicted) != c.evicted {
					t.Errorf("cause %q, pressure %+v, pod %s %s", got, pressure, pod.Status.Phase, pod.Status.Reason)
				}
				n.setDisk(c.total, nil)
				n.after(diskInterval)
				pressure = n.podManager.machine.pressure.condition(corev1.NodeDiskPressure)
				if got := n.cannotStart(); got != "" || (pressure.Status == corev1.ConditionTrue) != c.evicted {
					t.Errorf("with free space: cause %q, pressure %+v", got, pressure)
				}
			})
		})
	}
}

func TestOnlyTheSelfTestTakesANodeOutOfService(t *testing.T) {
	onNode(t, func(n *node) {
		var fault *nodeFault
		pods := 0
		check := func(times int) {
			for range times {
				n.checkStarts(t.Context(), func(_ context.Context, withPod bool) *nodeFault {
					if withPod {
						pods++
					}
					return fault
				})
			}
		}
		want := func(when, cause string) {
			t.Helper()
			if got := n.cannotStart(); (got == "") != (cause == "") || !strings.Contains(got, cause) {
				t.Errorf("%s: cause %q, want %q", when, got, cause)
			}
		}
		n.starts.suspect()
		if check(10); pods != 1 {
			t.Errorf("%d test pods after one failed start", pods)
		}
		want("a tenant's pod has failed", "")

		fault = &nodeFault{errors.New("no cgroup"), "repair"}
		check(startCheckFailures - 1)
		want("a short fault", "")
		n.podManager.machine.pressure.note(corev1.NodePIDPressure)
		check(1)
		want("the cause is being evicted", "")
		check(maxExcusedFailures)
		want("a lasting fault", "no cgroup")
		fault = nil
		check(1)
		want("repaired", "")

		fault = &nodeFault{unix.EROFS, "remount"}
		check(1)
		want("read-only", "read-only file system")
		n.checkStarts(t.Context(), func(context.Context, bool) *nodeFault {
			time.Sleep(selfTestTimeout + time.Second)
			want("hung", "has not finished")
			return nil
		})
		want("no longer hung", "")
	})
}

func TestPIDExhaustionEvictsItsCause(t *testing.T) {
	for _, c := range []struct {
		name      string
		all, mine int64 // of 1000
		want      bool
	}{{"enough left", 900, 900, false}, {"exhausted", 1000, 990, true}, {"the cause is already ending", 1000, 10, false}} {
		t.Run(c.name, func(t *testing.T) {
			onNode(t, func(n *node) {
				n.run(onePod("a"))
				n.after(time.Second)
				pidWatch{m: n.podManager, count: func(uid string) (int64, int64, error) {
					return map[string]int64{"": c.all, "u1": c.mine}[uid], 1000, nil
				}}.look(t.Context())
				status := n.after(5 * time.Second).Status
				if strings.Contains(status.Message, "out of PIDs") != c.want {
					t.Errorf("phase %s, message %q", status.Phase, status.Message)
				}
			})
		})
	}
}

func TestFinishedPodReleasesItsSandboxAndIP(t *testing.T) {
	onNode(t, func(n *node) {
		pod := onePod("a")
		pod.Spec.RestartPolicy = corev1.RestartPolicyNever
		n.run(pod)
		n.after(time.Second)
		n.machine.exit("u1", "a", 0)
		status := n.after(time.Minute).Status
		network := n.network.(*fakeNetwork)
		network.mu.Lock()
		defer network.mu.Unlock()
		if status.Phase != corev1.PodSucceeded || status.ContainerStatuses[0].State.Terminated == nil || len(n.machine.Pods(t.Context())) > 0 || !slices.Contains(network.removed, "u1") {
			t.Errorf("status %+v, sandboxes %v, removed networks %v", status, n.machine.Pods(t.Context()), network.removed)
		}
	})
}
