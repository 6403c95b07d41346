package podstatus

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestReportOfDataHasTheTimeOfTheFirstFileAndStays(t *testing.T) {
	found := time.Unix(1_000, 0)
	var status corev1.PodStatus
	r := &Report{Pod: &corev1.Pod{}, Now: found.Add(time.Hour), HasData: map[string]bool{"v": true}, DataSince: map[string]time.Time{"v": found}}
	r.addDataReports(&status)
	r.HasData, r.DataSince = map[string]bool{"v": false}, nil
	r.addDataReports(&status)
	if c := status.Conditions; len(c) != 1 || c[0].Status != corev1.ConditionTrue || !c[0].LastTransitionTime.Time.Equal(found) {
		t.Errorf("the conditions are %+v", c)
	}
}
