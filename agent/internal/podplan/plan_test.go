package podplan

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

func TestBackoff(t *testing.T) {
	var b Backoff
	var got []time.Duration
	for range 8 {
		b.Exited(time.Second)
		got = append(got, b.Delay())
		b.Restarted()
	}
	want := []time.Duration{0, 10, 20, 40, 80, 160, 300, 300}
	for i := range want {
		want[i] *= time.Second
	}
	if !slices.Equal(got, want) {
		t.Fatalf("delays %v, want %v", got, want)
	}
	b.Exited(restartReset)
	if b.Delay() != 0 {
		t.Fatalf("after a long run the delay is %v", b.Delay())
	}
	for range 1000 {
		b.Restarted()
	}
	if b.Delay() != restartLimit {
		t.Fatalf("after 1000 restarts the delay is %v", b.Delay())
	}
}

var (
	ended     = time.Unix(1000, 0)
	absent    = Container{Attempt: -1}
	running   = Container{State: runtime.Running, Started: true}
	succeeded = Container{State: runtime.Exited, Finished: ended, RestartAt: ended.Add(time.Minute)}
	crashed   = Container{State: runtime.Exited, ExitCode: 1, Finished: ended, RestartAt: ended.Add(time.Minute)}
)

func TestPlanPod(t *testing.T) {
	always, onFailure, never := corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever
	type views = map[string]Container
	for name, c := range map[string]struct {
		policy       corev1.RestartPolicy
		inits        []string
		views        views
		starts       []string
		later        bool // the starts wait for the back-off
		done, failed bool
	}{
		"all are started together":         {always, nil, views{"a": absent, "b": absent}, []string{"a", "b"}, false, false, false},
		"what runs is left alone":          {always, nil, views{"a": running, "b": running}, nil, false, false, false},
		"always repeats a success":         {always, nil, views{"a": succeeded, "b": running}, []string{"a"}, true, false, false},
		"on failure repeats a failure":     {onFailure, nil, views{"a": crashed, "b": running}, []string{"a"}, true, false, false},
		"on failure keeps a success":       {onFailure, nil, views{"a": succeeded, "b": running}, nil, false, false, false},
		"never repeats nothing":            {never, nil, views{"a": crashed, "b": running}, nil, false, false, false},
		"done well":                        {onFailure, nil, views{"a": succeeded, "b": succeeded}, nil, false, true, false},
		"done badly":                       {never, nil, views{"a": succeeded, "b": crashed}, nil, false, true, true},
		"init containers come first":       {always, []string{"i", "j"}, views{"i": absent, "j": absent, "a": absent, "b": absent}, []string{"i"}, false, false, false},
		"one init container after another": {always, []string{"i", "j"}, views{"i": succeeded, "j": absent, "a": absent, "b": absent}, []string{"j"}, false, false, false},
		"then the others":                  {always, []string{"i"}, views{"i": succeeded, "a": absent, "b": absent}, []string{"a", "b"}, false, false, false},
		"a failed init is repeated":        {always, []string{"i"}, views{"i": crashed, "a": absent, "b": absent}, []string{"i"}, true, false, false},
		"unless the policy is never":       {never, []string{"i"}, views{"i": crashed, "a": absent, "b": absent}, nil, false, true, true},
		"init is not looked at again":      {always, []string{"i"}, views{"i": absent, "a": running, "b": running}, nil, false, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: c.policy, Containers: []corev1.Container{{Name: "a"}, {Name: "b"}}}}
			for _, i := range c.inits {
				pod.Spec.InitContainers = append(pod.Spec.InitContainers, corev1.Container{Name: i})
			}
			p := Make(pod, c.views)
			var starts []string
			for _, s := range p.Starts {
				starts = append(starts, s.Container.Name)
				if s.Attempt != c.views[s.Container.Name].Attempt+1 {
					t.Errorf("%s gets attempt %d after %d", s.Container.Name, s.Attempt, c.views[s.Container.Name].Attempt)
				}
				if at := ended.Add(time.Minute); c.later != s.At.Equal(at) {
					t.Errorf("%s starts at %v", s.Container.Name, s.At)
				}
			}
			if !slices.Equal(starts, c.starts) || p.Done != c.done || (p.Done && p.Failed != c.failed) {
				t.Fatalf("starts %v done %v failed %v", starts, p.Done, p.Failed)
			}
		})
	}
}
