package drill

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

var faultTime = time.Unix(1e6, 0)

// running is a container with that uptime at faultTime, whose previous run took lastRun.
func running(restarts int32, uptime, lastRun time.Duration) corev1.ContainerStatus {
	start := metav1.NewTime(faultTime.Add(-uptime))
	c := corev1.ContainerStatus{Name: "c", RestartCount: restarts, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: start}}}
	if restarts > 0 {
		c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, StartedAt: metav1.NewTime(start.Add(-lastRun)), FinishedAt: start}
	}
	return c
}

func TestComparePods(t *testing.T) {
	pod := func(c corev1.ContainerStatus) []corev1.Pod {
		return []corev1.Pod{{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyAlways},
			Status: corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{c}}}}
	}
	job := func(phase corev1.PodPhase, c corev1.ContainerStatus) []corev1.Pod {
		p := pod(c)
		p[0].Spec.RestartPolicy, p[0].Status.Phase = corev1.RestartPolicyNever, phase
		p[0].OwnerReferences = []metav1.OwnerReference{{Kind: "Job", UID: "job", Controller: new(true)}}
		return p
	}
	exited := func(code int32) corev1.ContainerStatus {
		return corev1.ContainerStatus{Name: "c", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code}}}
	}
	withSidecar := func(p []corev1.Pod, c corev1.ContainerStatus) []corev1.Pod {
		c.Name = "sidecar"
		p[0].Status.InitContainerStatuses = []corev1.ContainerStatus{c}
		return p
	}
	up, restarted := running(0, time.Hour, 0), pod(running(9, 0, 0))
	backoff := corev1.ContainerStatus{Name: "c", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}}
	working, replacement, terminating := job(corev1.PodRunning, up), job(corev1.PodRunning, up), pod(up)
	task := pod(up)
	task[0].Spec.Containers = []corev1.Container{{Name: "c", RestartPolicy: new(corev1.ContainerRestartPolicyNever)}}
	assisted := withSidecar(job(corev1.PodRunning, up), up)
	replacement[0].UID, terminating[0].DeletionTimestamp = "new", &metav1.Time{}
	for name, tt := range map[string]struct {
		before, after        []corev1.Pod
		restarted, unrelated int
	}{
		"unchanged":                  {pod(up), pod(up), 0, 0},
		"restarted":                  {pod(up), restarted, 1, 0},
		"stopped, not yet restarted": {pod(up), pod(exited(0)), 1, 0},
		"a container's task ends":    {task, pod(exited(0)), 0, 0},
		"begins to crash":            {pod(up), pod(backoff), 1, 0},
		"deleted":                    {pod(up), nil, 1, 0},
		"being evicted":              {pod(up), terminating, 1, 0},
		"was terminating":            {terminating, nil, 0, 1},
		"in backoff":                 {pod(backoff), restarted, 0, 1},
		"between two crashes":        {pod(running(3, time.Second, 2*time.Second)), restarted, 0, 1},
		"crashed long ago":           {pod(running(3, time.Hour, time.Second)), restarted, 1, 0},
		"one recent restart":         {pod(running(1, time.Second, time.Hour)), restarted, 1, 0},
		"Job succeeds":               {working, job(corev1.PodSucceeded, exited(0)), 0, 1},
		"Job fails":                  {working, job(corev1.PodFailed, exited(1)), 0, 1},
		"Job fails with 128":         {working, job(corev1.PodFailed, exited(128)), 0, 1},
		"Job fails with 255":         {working, job(corev1.PodFailed, exited(255)), 0, 1},
		"Job with a sidecar fails":   {assisted, withSidecar(job(corev1.PodFailed, exited(1)), exited(143)), 0, 1},
		"Job and sidecar are killed": {assisted, withSidecar(job(corev1.PodFailed, exited(137)), exited(137)), 1, 0},
		"only the sidecar is killed": {assisted, withSidecar(job(corev1.PodRunning, up), exited(137)), 1, 0},
		"Job ends and is removed":    {working, nil, 0, 1},
		"Job's pod is killed":        {working, job(corev1.PodFailed, exited(137)), 1, 0},
		"finished pod is removed":    {job(corev1.PodSucceeded, exited(0)), nil, 0, 0},
	} {
		if got := comparePods(tt.before, tt.after, nil, faultTime); len(got.Restarted) != tt.restarted || len(got.Unrelated) != tt.unrelated {
			t.Errorf("%s: %+v", name, got)
		}
	}

	// Whether a missing pod is harm depends on its Job, as the server reports it.
	for name, tt := range map[string]struct {
		conditions string
		after      []corev1.Pod
		restarted  int
	}{
		"replaced":         {"", replacement, 1},
		"not yet replaced": {"", nil, 1},
		"Job was resumed":  {`{"type":"Suspended","status":"False"}`, nil, 1},
		"Job is failing":   {`{"type":"FailureTarget","status":"True"}`, nil, 0},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/apis/batch/v1/jobs" {
				t.Errorf("request for %s", r.URL)
			}
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"apiVersion":"batch/v1","kind":"JobList","items":[{"metadata":{"uid":"job"},"status":{"conditions":[%s]}}]}`, tt.conditions)
		}))
		r := &run{api: corev1client.NewForConfigOrDie(&rest.Config{Host: server.URL})}
		jobs, err := r.jobs(t.Context(), working)
		server.Close()
		if got := comparePods(working, tt.after, jobs, faultTime); err != nil || len(got.Restarted) != tt.restarted {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}
