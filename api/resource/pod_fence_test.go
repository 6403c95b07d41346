package resource

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestFenceIsValidated(t *testing.T) {
	const hint = `must be a duration from 4s to 1h0m0s, such as 30s`
	for _, c := range []struct{ kind, patch, want string }{
		{"pods", `metadata: {annotations: {shepherd.io/fence-after: 30s}}`, ""},
		{"pods", `metadata: {annotations: {shepherd.io/fence-after: "true"}}`, `metadata.annotations[shepherd.io/fence-after]: Invalid value: "true": ` + hint},
		{"pods", `metadata: {annotations: {shepherd.io/fence-after: 3s}}`, hint},
		{"pods", `metadata: {annotations: {shepherd.io/fence-after: 2h}}`, hint},
		{"pods", `{metadata: {annotations: {shepherd.io/fence-after: 30s}}, spec: {hostPID: true}}`, `spec.hostPID: Forbidden: a fenced pod needs`},
		{"pods", `{metadata: {annotations: {shepherd.io/fence-after: 30s}}, spec: {terminationGracePeriodSeconds: 0}}`, `spec.terminationGracePeriodSeconds: Invalid value: 0`},
		{"statefulsets", `spec: {template: {metadata: {annotations: {shepherd.io/fence-after: 30s}}}}`, ""},
		{"statefulsets", `spec: {template: {metadata: {annotations: {shepherd.io/fence-after: soon}}}}`, `spec.template.metadata.annotations[shepherd.io/fence-after]: Invalid value: "soon"`},
		{"deployments", `spec: {template: {metadata: {annotations: {shepherd.io/fence-after: 30s}}}}`, `spec.strategy.type: Invalid value: "RollingUpdate": must be Recreate`},
		{"deployments", `spec: {strategy: {type: Recreate, rollingUpdate: null}, template: {metadata: {annotations: {shepherd.io/fence-after: 30s}}}}`, ""},
		{"replicasets", `spec: {template: {metadata: {annotations: {shepherd.io/fence-after: 30s}}}}`, ""},
		{"daemonsets", `spec: {template: {metadata: {annotations: {shepherd.io/fence-after: 30s}}}}`, `pods of a DaemonSet or a Job cannot be fenced`},
		{"jobs", `spec: {template: {metadata: {annotations: {shepherd.io/fence-after: 30s}}}}`, `pods of a DaemonSet or a Job cannot be fenced`},
	} {
		obj := patched(t, c.kind, c.patch)
		expect(t, c.kind+" "+c.patch, ForObject(obj).Validate(obj), c.want)
	}
}

// TestFenceStaysAsItIs checks that the annotation is immutable, because the agent has already given
// the pod its lease.
func TestFenceStaysAsItIs(t *testing.T) {
	old := patched(t, "pods", `metadata: {resourceVersion: "1", annotations: {shepherd.io/fence-after: 30s}}`).(*corev1.Pod)
	if got := FenceAfter(old); got != 30*time.Second {
		t.Errorf("it ends after %v", got)
	}
	for _, value := range []string{"30s", "60s", ""} {
		changed := old.DeepCopy()
		want := `metadata.annotations[shepherd.io/fence-after]: Invalid value`
		switch value {
		case "30s":
			want = ""
		case "":
			delete(changed.Annotations, AnnotationFence)
		}
		if value != "" {
			changed.Annotations[AnnotationFence] = value
		}
		errs, _ := ForObject(old).ValidateUpdate(changed, old)
		expect(t, "to "+value, errs, want)
	}
}
