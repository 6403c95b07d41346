package podsync

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/agent/internal/agenttest"
)

const (
	restartOn42     = "restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]"
	restartUnless42 = "restartPolicyRules: [{action: Restart, exitCodes: {operator: NotIn, values: [42]}}]"
)

// podWithPolicy returns a pod that always restarts. Its first container has its own policy and rules.
func podWithPolicy(t *testing.T, policy string, containers ...string) *corev1.Pod {
	pod := agenttest.Pod(containers...)
	if err := yaml.UnmarshalStrict([]byte("{restartPolicy: "+policy+"}"), &pod.Spec.Containers[0]); err != nil {
		t.Fatal(err)
	}
	return pod
}

func TestRestartRules(t *testing.T) {
	for name, test := range map[string]struct {
		policy string
		init   bool
		exits  []int // Only the last one is final.
		want   corev1.PodPhase
	}{
		"never":              {"Never", false, []int{1}, corev1.PodFailed},
		"on failure":         {"OnFailure", false, []int{1, 0}, corev1.PodSucceeded},
		"listed codes":       {"Never, " + restartOn42, false, []int{42, 42, 1}, corev1.PodFailed},
		"other codes":        {"Never, " + restartUnless42, false, []int{0, 1, 42}, corev1.PodFailed},
		"policy after rules": {"OnFailure, " + restartOn42, false, []int{1, 0}, corev1.PodSucceeded},
		"init fails":         {"Never, " + restartOn42, true, []int{42, 1}, corev1.PodFailed},
		"init succeeds":      {"Never, " + restartUnless42, true, []int{1, 0}, corev1.PodRunning},
	} {
		t.Run(name, func(t *testing.T) {
			onNode(t, func(n *node) {
				pod := podWithPolicy(n.t, test.policy, "a")
				if test.init {
					pod.Spec.InitContainers = pod.Spec.Containers
					pod.Spec.Containers = agenttest.Pod("b").Spec.Containers
				}
				n.run(pod)
				for _, code := range test.exits { // Each exit happens while no agent runs.
					n.after(time.Minute)
					n.stop()
					n.runtime.exit(string(pod.UID), "a", code)
					n.start(n.cfg.RunDir)
					n.run(n.cluster.Pod())
				}
				got := n.after(time.Minute).Status
				runs := 1 + int(slices.Concat(got.InitContainerStatuses, got.ContainerStatuses)[0].RestartCount)
				if got.Phase != test.want || runs != len(test.exits) {
					n.t.Errorf("%s after %d runs, want %s after %d", got.Phase, runs, test.want, len(test.exits))
				}
			})
		})
	}
}

func TestShutdownWithOwnRestartPolicy(t *testing.T) {
	for policy, want := range map[string]corev1.PodPhase{
		"Always":                    corev1.PodRunning,
		"Never, " + restartUnless42: corev1.PodRunning,
		"OnFailure":                 corev1.PodFailed,
		"Never":                     corev1.PodFailed,
	} {
		onNode(t, func(n *node) {
			n.run(podWithPolicy(n.t, policy, "a", "b"))
			n.after(time.Minute)
			n.ShutDown(n.t.Context(), time.Now().Add(time.Hour))
			got := n.after(time.Minute).Status.Phase
			if got != want || !slices.Contains(n.runtime.requests(), "stop a 30s") {
				n.t.Errorf("%s: %s after %q, want %s after a graceful stop", policy, got, n.runtime.requests(), want)
			}
		})
	}
}
