package workloads

import (
	"strings"
	"testing"
)

// causeIn returns the cause of the only workload.
func causeIn(t *testing.T, o objects) Cause {
	t.Helper()
	report, err := Examine(t.Context(), o.get, "")
	if err != nil || len(report.Workloads) != 1 || report.Workloads[0].Cause == nil {
		t.Fatalf("got %+v, %v", report, err)
	}
	return *report.Workloads[0].Cause
}

func TestWarningOfAnEphemeralClaimIsQuoted(t *testing.T) {
	spec := strings.Replace(unschedulable("unbound PersistentVolumeClaims"),
		"persistentVolumeClaim: {claimName: data}", "name: scratch, ephemeral: {volumeClaimTemplate: {spec: {}}}", 1)
	event := "{involvedObject: {kind: PersistentVolumeClaim, namespace: ns, name: p-scratch}, reason: ProvisioningFailed, message: no class}"
	got := causeIn(t, web("", object("p", "rs", old, spec), event))
	if want := "unbound PersistentVolumeClaims; claim ns/p-scratch: no class"; got.Detail != want {
		t.Errorf("the detail is %q, want %q", got.Detail, want)
	}
}
