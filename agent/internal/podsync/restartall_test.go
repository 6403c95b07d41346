package podsync

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const restartAllOn42 = "restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [42]}}]"

// wantAttempts compares the pod's phase, whether it is restarting, and each container's restart count. A * marks one that runs.
func (n *node) wantAttempts(want string) {
	n.t.Helper()
	status := n.after(time.Minute).Status
	got := string(status.Phase)
	for _, c := range status.Conditions {
		if c.Type == corev1.AllContainersRestarting && c.Status == corev1.ConditionTrue {
			got += " restarting"
		}
	}
	for _, c := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		got += fmt.Sprint(" ", c.Name, "=", c.RestartCount)
		if c.State.Running != nil {
			got += "*"
		}
	}
	if got != want {
		n.t.Fatalf("the pod is %q, want %q", got, want)
	}
}

func TestRestartAllContainers(t *testing.T) {
	onNode(t, func(n *node) {
		pod := podWithPolicy(n.t, "Never, "+restartAllOn42, "init", "a", "b", "done")
		pod.Spec.RestartPolicy = corev1.RestartPolicyNever
		exit := func(name string, code int) { n.runtime.exit(string(pod.UID), name, code) }
		n.run(pod)
		n.after(time.Minute)
		exit("init", 0)
		n.after(time.Minute)
		exit("done", 0)
		n.wantAttempts("Running init=0 a=0* b=0* done=0")

		exit("a", 42)
		n.wantAttempts("Running restarting init=1* a=0 b=0 done=0")
		if !slices.Contains(n.runtime.requests(), "stop b 0s") {
			n.t.Errorf("b was not killed: %q", n.runtime.requests())
		}
		exit("init", 0)
		n.wantAttempts("Running init=1 a=1* b=1* done=1*")

		// The next agent must not take the killed containers for failed ones.
		exit("a", 42)
		n.wantAttempts("Running restarting init=2* a=1 b=1 done=1")
		n.restartAgent(func() {})
		n.wantAttempts("Running restarting init=3* a=1 b=1 done=1")
		exit("init", 0)
		n.wantAttempts("Running init=3 a=2* b=2* done=2*")

		exit("a", 1)
		n.wantAttempts("Running init=3 a=2 b=2* done=2*")
		exit("b", 0)
		exit("done", 0)
		n.wantAttempts("Failed init=3 a=2 b=2 done=2")
	})
}

func TestSidecarRestartsAllContainers(t *testing.T) {
	onNode(t, func(n *node) {
		rule := "restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: NotIn, values: [7]}}]"
		pod := podWithPolicy(n.t, "Always, "+rule, "watcher", "work")
		pod.Spec.InitContainers, pod.Spec.Containers = pod.Spec.Containers[:1], pod.Spec.Containers[1:]
		pod.Spec.RestartPolicy = corev1.RestartPolicyNever
		n.run(pod)
		n.wantAttempts("Running watcher=0* work=0*")
		n.runtime.exit(string(pod.UID), "watcher", 1)
		n.wantAttempts("Running watcher=1* work=1*")
		n.runtime.exit(string(pod.UID), "work", 0) // the sidecar's stop matches its rule, and restarts nothing
		n.wantAttempts("Succeeded watcher=1 work=1")
	})
}

func TestNewImageDoesNotRestartAll(t *testing.T) {
	onNode(t, func(n *node) {
		rule := "restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: NotIn, values: [7]}}]"
		n.run(podWithPolicy(n.t, "Always, "+rule, "a", "b"))
		n.wantAttempts("Running a=0* b=0*")
		pod := n.cluster.Pod().DeepCopy()
		pod.Spec.Containers[0].Image = "other"
		n.run(pod)
		n.wantAttempts("Running a=1* b=0*")
	})
}

func TestRestartAllEndsWithAFailedInitContainer(t *testing.T) {
	onNode(t, func(n *node) {
		pod := podWithPolicy(n.t, "Never, "+restartAllOn42, "init", "a")
		pod.Spec.RestartPolicy = corev1.RestartPolicyNever
		n.run(pod)
		for _, step := range []struct {
			name string
			code int
		}{{"init", 0}, {"a", 42}, {"init", 1}} {
			n.after(time.Minute)
			n.runtime.exit(string(pod.UID), step.name, step.code)
		}
		n.wantAttempts("Failed init=1 a=0")
	})
}
