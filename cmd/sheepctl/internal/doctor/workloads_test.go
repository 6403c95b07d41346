package doctor

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/workloads"
)

func TestWorkloads(t *testing.T) {
	report := func(health workloads.Health, cause *workloads.Cause, n int) *workloads.Report {
		return &workloads.Report{Workloads: slices.Repeat([]workloads.Workload{{Kind: "Job", Namespace: "ns", Name: "a", Health: health, Cause: cause}}, n)}
	}
	cause := &workloads.Cause{Reason: "Quota exceeded", Detail: "pods=1", Remedy: "raise it"}
	for want, r := range map[string]*workloads.Report{
		"cluster ok 0 healthy, 2 still starting":         report(workloads.Starting, nil, 2),
		"job/ns/a failed . Quota exceeded: pods=1 raise": report(workloads.Down, cause, 1),
		"job/ns/a warning":                               report(workloads.Degraded, cause, 1),
		"cluster warning 2 more":                         report(workloads.Down, cause, maxWorkloads+2),
		"cluster unknown not checked: you may not list":  {Forbidden: []string{"jobs"}},
		"cluster unknown not checked: timeout":           nil,
	} {
		e := healthy()
		if e.workloads = r; r == nil {
			e.workloadsErr = errors.New("timeout")
		}
		if got := fmt.Sprint(e.judge().Findings); !strings.Contains(got, "workload "+want) {
			t.Errorf("want %q in %s", want, got)
		}
	}
}
