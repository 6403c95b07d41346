package resource

import (
	"strings"
	"testing"
)

func TestAutoRollbackIsValidated(t *testing.T) {
	const on = `{annotations: {shepherd.io/auto-rollback: "true"}}`
	for _, c := range []struct{ kind, patch, err, warning string }{
		{"deployments", `metadata: ` + on, "", ""},
		{"deployments", `metadata: {annotations: {shepherd.io/auto-rollback: "false"}}`, "", ""},
		{"deployments", `metadata: {annotations: {shepherd.io/auto-rollback: "True"}}`, `Unsupported value: "True": supported values: "true", "false"`, ""},
		{"deployments", `metadata: {annotations: {shepherd.io/auto-rollback: ""}}`, `metadata.annotations[shepherd.io/auto-rollback]`, ""},
		{"deployments", `{metadata: ` + on + `, spec: {progressDeadlineSeconds: 2147483647}}`, "needs a progress deadline", ""},
		{"deployments", `spec: {template: {metadata: ` + on + `}}`, "", "spec.template.metadata.annotations[shepherd.io/auto-rollback]: has no effect"},
		{"statefulsets", `metadata: ` + on, "", "metadata.annotations[shepherd.io/auto-rollback]: has no effect"},
	} {
		obj := patched(t, c.kind, c.patch)
		expect(t, c.kind+" "+c.patch, ForObject(obj).Validate(obj), c.err)
		if got := strings.Join(ForObject(obj).Warnings(obj), "\n"); !strings.Contains(got, c.warning) || c.warning == "" && strings.Contains(got, "rollback") {
			t.Errorf("%s %s: warnings %q, want %q", c.kind, c.patch, got, c.warning)
		}
	}
}
