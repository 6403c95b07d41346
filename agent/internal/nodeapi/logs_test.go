package nodeapi

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

func TestPreviousLogIsThatOfLastState(t *testing.T) {
	waiting := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{}}
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	ended := func(id string) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ContainerID: id}}
	}
	for name, c := range map[string]struct {
		state, last corev1.ContainerState
		want        int
	}{
		"in CrashLoopBackOff":       {waiting, ended("third"), 2},
		"during its postStart hook": {waiting, ended("second"), 1},
		"running":                   {running, ended("second"), 1},
		"terminated":                {ended("third"), ended("second"), 1},
		"without a last state":      {running, corev1.ContainerState{}, -1},
	} {
		s := corev1.ContainerStatus{ContainerID: "third", RestartCount: 2, State: c.state, LastTerminationState: c.last}
		if got := ptr.Deref(attemptOfLastState(s), -1); got != c.want {
			t.Errorf("%s: attempt %d, want %d", name, got, c.want)
		}
	}
}
