package statefulset

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

// withUnreadyPod runs a test on each path by which a rollout reaches an unready pod. The pod has just started.
func withUnreadyPod(t *testing.T, test func(*testing.T, *plantest.Cluster, *corev1.Pod)) {
	for _, path := range []string{"ordered", "parallel", "superseded"} {
		t.Run(path, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.ReadyNodes("w1")
				set := plantest.StatefulSet("db", 2)
				if path == "parallel" {
					set.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
				}
				set = plantest.Create(c, set)
				c.Work(Plan, scheduling.NewPlanner)
				if path == "superseded" {
					plantest.Edit(c, set, plantest.WithSetImage("bad"))
					c.Work(Plan, scheduling.NewPlanner)
					c.RunAll(plantest.AnyPod)
				}
				time.Sleep(24 * time.Hour)
				c.SetReady("db-1", corev1.ConditionFalse)
				plantest.Edit(c, set, plantest.WithSetImage("v2"))
				test(t, c, plantest.Pod("db-1", nil))
			})
		})
	}
}

func wantActive(c *plantest.Cluster, when string, want int) {
	c.T.Helper()
	c.Settle(Plan)
	if got := len(c.ActivePods("default")); got != want {
		c.T.Fatalf("%s: %d pods stay, want %d", when, got, want)
	}
}

func TestRolloutReplacesOnlyStuckPodsEarly(t *testing.T) {
	type statuses = []corev1.ContainerStatus
	waiting := func(reason string) corev1.ContainerStatus {
		return corev1.ContainerStatus{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}}
	}
	running := corev1.ContainerStatus{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	restarted, ready := running, running
	restarted.RestartCount, ready.Ready = 4, true
	crashing, later := waiting("CrashLoopBackOff"), waiting("PodInitializing")
	var exited corev1.ContainerStatus
	exited.State.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1}
	slow := &corev1.Probe{FailureThreshold: 360, PeriodSeconds: 10}
	for name, test := range map[string]struct {
		init, main statuses
		startup    *corev1.Probe
		wait       time.Duration
	}{
		"it replays its log":          {main: statuses{running}, wait: 30 * time.Minute},
		"it replays after a restart":  {main: statuses{restarted}, wait: 30 * time.Minute},
		"its exporter misses it":      {main: statuses{running, crashing}, wait: 30 * time.Minute},
		"its init container works":    {init: statuses{running}, main: statuses{later}, wait: 30 * time.Minute},
		"its probe allows an hour":    {main: statuses{running}, startup: slow, wait: 90 * time.Minute},
		"it has exited":               {main: statuses{exited}},
		"it crashes beside a sidecar": {main: statuses{crashing, ready}},
		"its init container crashes":  {init: statuses{crashing}, main: statuses{later}},
		"its image is missing":        {main: statuses{waiting("ImagePullBackOff")}},
	} {
		t.Run(name, func(t *testing.T) {
			withUnreadyPod(t, func(_ *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
				plantest.Edit(c, pod, func(pod *corev1.Pod) {
					pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses = test.init, test.main
					pod.Spec.Containers[0].StartupProbe = test.startup
				})
				if test.wait > 0 {
					time.Sleep(test.wait - time.Second)
					wantActive(c, "before it is overdue", 2)
					c.WantEvents("RolloutWaiting", 1, "waits for pod db-1")
					time.Sleep(time.Second)
				}
				wantActive(c, "in the end", 1)
			})
		})
	}
}

func TestPodFinishesItsStartAfterALongOutage(t *testing.T) {
	withUnreadyPod(t, func(_ *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
		time.Sleep(time.Hour)
		plantest.Edit(c, pod, func(pod *corev1.Pod) {
			status := corev1.ContainerStatus{RestartCount: 1}
			status.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.Now()}
			status.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{
				ExitCode: 137, Reason: "ContainerStatusUnknown",
			}
			pod.Status.ContainerStatuses = []corev1.ContainerStatus{status}
		})
		wantActive(c, "while it starts", 2)
		c.SetReady(pod.Name, corev1.ConditionTrue)
		wantActive(c, "when it is ready", 1)
	})
}
